"""Literals in a module (A2, A3, A10): they fit one mesh as it is today, or look like a slip.

Each may work, so that a check only warns, and the lint refuses those of `written_out` alone. A module that
means one lists it under `exceptions`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from ipaddress import ip_address

from msgspec import Struct, field

from gitmesh.core.contract.builtin import contract_of
from gitmesh.core.definition.checker import module_refusal, suggest
from gitmesh.core.definition.containers import named_paths
from gitmesh.core.definition.fallbacks import Fallback, fallbacks
from gitmesh.core.definition.files import mount_targets
from gitmesh.core.definition.literals import Literal, literal_text, literals
from gitmesh.core.definition.variables import parts
from gitmesh.core.model.identity import make_identity
from gitmesh.core.model.mesh import Assignment, Contract, Mesh, Module, ModuleText, TextPosition
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.reference import with_placeholders
from gitmesh.core.model.refusal import Code, Fix, Refusal, Respell
from gitmesh.core.resolve.bindings import private_name

_LABEL = r"([a-z][a-z0-9_-]*)"
_HOSTS = (
    re.compile(rf"\b(?:http|ws)s?://(?:[^\s/@]*@)?{_LABEL}(?=[/\s,;\"']|$)"),
    re.compile(rf"(?:^|[\s,=@]|://){_LABEL}:[0-9]{{2,5}}(?=[/?\s,;\"']|$)"),
)
"""A host's name of one label: in a URL of the web, and before a port."""
_WORDS = re.compile(r"[\w.-]+")
_ADDRESSES = (TextPosition.ENV, TextPosition.ENV_FILE, TextPosition.COMMAND)
"""Where a host's name is looked up. A file may define its own, as an `upstream` of nginx does."""
_IP = re.compile(
    r"(?:(?<=//)|(?<![\w./-]))(?:\d+\.){3}\d+(?![\w.-]|/\d)|(?<=\[)[0-9a-fA-F]*:[0-9a-fA-F:]+(?=\](?!/\d))"
)
"""An IP address that is no range, and no part of a word or a path."""
_SLIP = re.compile(
    r"\$\(([\w-]+)[:.]([\w-]+)\)|\$([\w-]+):([\w-]+)|(?<![${])\{([\w-]+):([\w-]+)\}"
    r"|\$?\{\{ *([\w-]+)[:.]([\w-]+) *\}\}"
)
"""A requirement and a field as other templates have them, or without a brace or the dollar."""
_HOST_FOLDERS = ("/srv/", "/mnt/", "/media/", "/home/")
"""Where people keep data on a host. Any other path in a command or a file is mostly the image's own."""


class MeshLiterals(Struct, frozen=True):
    """What is one mesh's own: names and addresses of its nodes, identities, paths on its hosts, contracts."""

    nodes: frozenset[str] = frozenset()
    addresses: frozenset[str] = frozenset()
    identities: frozenset[str] = frozenset()
    paths: frozenset[str] = frozenset()
    contracts: Mapping[str, Contract] = field(default_factory=dict)

    @classmethod
    def of(cls, mesh: Mesh) -> MeshLiterals:
        """Those of `mesh`."""
        nodes, assignments = mesh.nodes.values(), mesh.assignments.values()
        placed = {path for each in assignments for path in each.place.values() if isinstance(path, str)}
        return cls(
            frozenset(mesh.nodes),
            frozenset(each for node in nodes for each in (node.address, node.public) if each) - {"127.0.0.1"},
            frozenset(name for each in assignments for name in _derived(each)),
            frozenset({node.root for node in nodes} | placed) - {"/"},
            mesh.contracts,
        )


def literal_warnings(module: Module, mesh_literals: MeshLiterals) -> Iterator[Refusal]:
    """What the module's texts write out of `mesh_literals`, and the hosts they name that are no container of
    it."""
    own_hosts = _own_hosts(module)
    for spot in module.texts:
        for name, code, what, answer in _found(module, spot, mesh_literals, own_hosts):
            if name not in module.exceptions:
                listed = f"or add an exception: `exceptions: {{'{name}': REASON}}`"
                yield module_refusal(module, code, f"`{name}` is {what}", spot.where, answer, listed)
    for container in module.runs:
        if "/" in container.image_paths:
            message = "`/` under `image-paths` allows every path, including host paths"
            answer = "list only the directories that the image contains"
            yield module_refusal(
                module, Code.HOST_PATH_EXPOSED, message, container.place("image-paths"), answer
            )


def given_names(mesh: Mesh) -> set[str]:
    """The names that change with `mesh`. A mail server's does not, and may stand in a module of one's own."""
    values = (value for each in mesh.assignments.values() for value in each.values.values())
    private = (private_name(mesh, node) for node in mesh.nodes)
    return {mesh.name, *mesh.nodes, *private, *(each.lower() for each in values if isinstance(each, str))}


def written_out(
    module: Module, names: Collection[str], among: Collection[str] | None = None
) -> Iterator[Refusal]:
    """The fallback paths, domains and `names` that a module writes out without listing them; of the last two
    only those `among` the given ones."""
    found = literals(module, names)
    yield from (_literal(module, each) for each in found if among is None or each.name in among)
    for each in fallbacks(module):
        if each.path not in module.exceptions:
            yield _fallback(module, each)


def _literal(module: Module, found: Literal) -> Refusal:
    return Refusal(
        Code.NAME_WRITTEN_OUT,
        f"module {module.name}",
        f"`{found.name}` is hard-coded, but a module must not name a domain, node or mesh",
        found.at,
        answers=(
            Fix("read the name from a requirement, such as a route's `${web:name}` or an operator value"),
            _excepted(found.name),
        ),
    )


def _fallback(module: Module, found: Fallback) -> Refusal:
    return Refusal(
        Code.PATH_WRITTEN_OUT,
        f"module {module.name}",
        f"`{found.path}` is a hard-coded fallback for the environment variable `{found.variable}`",
        found.at,
        answers=(
            Fix(
                f"fail if `{found.variable}` is unset, for example with `${{{found.variable}:?}}` in a shell"
            ),
            _excepted(found.path),
        ),
    )


def _excepted(what: str) -> Fix:
    return Fix(f"or add an exception, which is counted: `exceptions: {{'{what}': REASON}}`")


def _found(
    module: Module, spot: ModuleText, mesh_literals: MeshLiterals, own_hosts: set[str]
) -> Iterator[tuple[str, Code, str, str | Fix]]:
    """Each literal of one text: itself, its code, what it is, and what would be right."""
    read = "read it from a requirement, such as `${database:host}`"
    text = literal_text(spot.text)
    for host in _hosts(spot, text) - own_hosts:
        if host in mesh_literals.nodes:
            yield host, Code.NAME_WRITTEN_OUT, "a node of this mesh", read
        elif spot.place in _ADDRESSES and not spot.on_host:
            near = suggest(host, module.containers, "container")
            yield (
                host,
                Code.CONTAINER_UNKNOWN,
                "used as a host name, but is not a container of the module",
                near,
            )
    for found in _SLIP.finditer(text):
        name, key = (each for each in found.groups() if each)
        contract = (
            contract_of(module.requires[name], mesh_literals.contracts) if name in module.requires else None
        )
        if contract is not None and key in (*contract.fields, *contract.asks):
            right = f"${{{name}:{key}}}"
            respelt = Fix(f"write `{right}`", edits=(Respell(found[0], right),))
            yield found[0], Code.REFERENCE_FORM, "plain text, though it looks like a reference", respelt
    for word in _WORDS.findall(text):
        if word in mesh_literals.addresses:
            yield word, Code.NAME_WRITTEN_OUT, "the address of a node of this mesh", read
        elif _is_derived(word, mesh_literals):
            answer = "read the name from a requirement's field, such as `${database:database}`"
            yield word, Code.NAME_WRITTEN_OUT, "derived from the names of a module and its node", answer
    for address in _IP.findall(text):
        if address not in mesh_literals.addresses and _is_machine(address):
            yield address, Code.NAME_WRITTEN_OUT, "the address of a machine", read
    mount = "mount the path and use the container path (a job on the host reads `${data:location}`)"
    for path in named_paths(spot.text):
        if any(is_at_or_below(path, each) for each in mesh_literals.paths) and not _has(module, path):
            yield path, Code.HOST_PATH_EXPOSED, "a host path", mount
        elif path.startswith(_HOST_FOLDERS) and not _has(module, path) and not _is_declared(module, path):
            answer = f"{mount}; list paths that belong to the image under `image-paths`"
            yield path, Code.HOST_PATH_EXPOSED, "outside every mount and looks like a host path", answer


def _is_machine(text: str) -> bool:
    """Whether it is the address of another machine: not one to listen at, nor a netmask."""
    try:
        address = ip_address(text)
    except ValueError:
        return False
    return not (address.is_loopback or address.is_unspecified or address.is_multicast or address.is_reserved)


def _is_declared(module: Module, path: str) -> bool:
    sides = (side for each in module.runs for side in (*each.image_paths, *each.plain.get("tmpfs", {})))
    return any(is_at_or_below(path, side) for side in sides)


def _hosts(spot: ModuleText, text: str) -> set[str]:
    if str(spot.at.keys[-1]).endswith("_HOST") and re.fullmatch(_LABEL, text):
        return {text} - {"true", "false"}
    return {host for form in _HOSTS for host in form.findall(text)} if ":" in text else set()


def _own_hosts(module: Module) -> set[str]:
    return {
        "localhost",
        *module.containers,
        *(with_placeholders(each.hostname) for each in module.runs if each.hostname),
    }


def _derived(assignment: Assignment) -> tuple[str, str]:
    """Its identity, and its two names the other way round, as people guess one."""
    module, node = assignment.module, assignment.node
    return make_identity(module, node), f"{node}_{module}".replace("-", "_")


def _is_derived(word: str, mesh_literals: MeshLiterals) -> bool:
    """Whether a word is an identity in either alphabet, perhaps with a prefix or an ending, as a login is."""
    pieces = word.replace("-", "_").split("_")
    return len(pieces) > 1 and any(
        "_".join(pieces[start:end]) in mesh_literals.identities for start in (0, 1) for end in (None, -1)
    )


def _has(module: Module, path: str) -> bool:
    """Whether a container has something of its own at `path`."""
    return any(
        is_at_or_below(path, side)
        for each in module.runs
        for part in parts(each)
        for side in mount_targets(part)
    )
