"""Generate, validate and write the files of a new mesh repository."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct
from nacl.utils import random

from gitmesh import __version__, fsops
from gitmesh.app.errors import RefusedError
from gitmesh.app.workspace.shipped import STARTER_MODULES
from gitmesh.assets import asset
from gitmesh.catalogue.bundled import module_path, stamped
from gitmesh.core.contract.string_formats import FORMATS
from gitmesh.core.model.hostname import canonical_hostname
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Refusal, sort_refusals
from gitmesh.core.model.wireguard import free_address, free_network
from gitmesh.core.resolve.resolver import resolve
from gitmesh.deploy.standby import ROLE_VARIABLE, STANDBY
from gitmesh.repo.load.commit import load
from gitmesh.repo.yaml.edit import put
from gitmesh.repo.yaml.render import render
from gitmesh.trust.people import new_people_files

_TEMPLATE_FOLDERS = ("contracts", ".vscode", *(f"modules/{name}" for name in STARTER_MODULES))
_TEMPLATE_FILES = (".gitattributes", ".gitignore", ".pre-commit-config.yaml")


class InitOptions(Struct, frozen=True):
    """The settings of a new mesh.

    `operators` are the approvers' public key files; if empty, merging approves. Without an `address`, the
    node uses the mesh's own WireGuard network.
    """

    name: str
    domain: str
    origin: str
    mailbox: str
    forge: str
    node: str
    address: str | None
    operators: tuple[Path, ...] = ()
    threshold: int | None = None
    controller: str = "node"


class InvalidNewMeshError(RefusedError):
    """A new mesh that would not resolve, with its refusals and the files that they refer to."""

    def __init__(self, refusals: Sequence[Refusal], files: Mapping[str, bytes]) -> None:
        super().__init__("nothing was written: the mesh would not resolve")
        self.refusals, self.files = refusals, files


def create_mesh(folder: Path, options: InitOptions, ci_files: Mapping[str, bytes]) -> None:
    """Write a new mesh to `folder`. Raise InvalidNewMeshError, before writing, if it does not resolve."""
    files = {**ci_files, **mesh_files(options)}
    visible = {path: blob for path, blob in files.items() if not path.startswith(".")}
    mesh, refused = load(visible)
    if refusals := sort_refusals([*refused, *resolve(mesh, EMPTY).refusals]):
        raise InvalidNewMeshError(refusals, visible)
    for path, blob in files.items():
        file = folder / path
        if not file.parent.exists():
            fsops.make_directory(file.parent)
        fsops.write(file, blob, 0o644)


def mesh_files(options: InitOptions) -> dict[str, bytes]:
    """Return a new mesh's files by path: the bundled definitions and the generated configuration."""
    template = asset("mesh-repo-template")
    found = [
        each for part in _TEMPLATE_FOLDERS for each in sorted((template / part).rglob("*")) if each.is_file()
    ]
    found += [template / name for name in _TEMPLATE_FILES]
    found += [template / ".github/renovate.json"] if options.forge == "github" else []
    files = stamped({each.relative_to(template).as_posix(): each.read_bytes() for each in found})
    if options.forge == "github" and options.controller == "node":
        module = module_path("gitmesh-controller")
        files[module] = put(files[module], ["jobs", "deploy", "env", ROLE_VARIABLE], STANDBY)
    files["README.md"] = _render_readme(options).encode()
    files[f"nodes/{options.node}.yaml"] = _render_node_yaml(options).encode()
    for name in (
        "gitmesh-vault.yaml",
        *(["gitmesh-controller.yaml"] if options.controller == "node" else []),
    ):
        files[f"assignments/{options.node}/{name}"] = (template / "assignments/delphi" / name).read_bytes()
    files |= new_people_files(files, options.operators)
    # Written last, because this file marks the folder as a mesh repository.
    files["mesh.yaml"] = _render_mesh_yaml(options).encode()
    return files


def _render_mesh_yaml(options: InitOptions) -> str:
    return (
        "# Mesh-wide settings. Never change the id: every signed document contains it.\n"
        f"mesh: {options.name}\nid: {render(random(16).hex())}\n\n"
        "# Nodes read origin and write only to mailbox.\n"
        "# On a forge, disable Actions and other CI in the mailbox: a node could push a workflow.\n"
        f"origin: {render(options.origin)}\nmailbox: {render(options.mailbox)}\n\n"
        "# The gitmesh release that nodes run. `gitmesh upgrade` raises it.\n"
        f"gitmesh: {render(__version__)}\n\n"
        "# Keep recent requests on Caddy's node, for `gitmesh logs NAME --requests`.\n"
        "request-log: true\n\n"
        "# Quote the output of failed runs in reports and private pull requests. It may hold personal data.\n"
        "error-excerpts: true\n\n"
        "# In a terminal, commands that edit the mesh show their plan and ask whether to deploy it.\n"
        "ask-to-deploy: true\n\n"
        f"domain: {render(_domain_to_write(options.domain))}\n"
    )


def _render_node_yaml(options: InitOptions) -> str:
    ports = "ports: {from: 31000, to: 31999}\n"
    if options.address is not None:
        return f"address: {render(options.address)}\n{ports}"
    # `gitmesh node add --on` picks another network if the machine already uses this range.
    network = free_network(())
    assert network is not None
    return f"address: {render(free_address(network, ()))}\nwireguard: {{}}\n{ports}"


def _render_readme(options: InitOptions) -> str:
    gate = (
        "CI checks pull requests, and the controller deploys them once merged."
        if options.forge != "bare"
        else "The repository's hooks check and deploy each push to main (see `gitmesh help manual-setup`)."
    )
    who = (
        "Merging a change approves it, so anyone with the controller key can deploy."
        if not options.operators
        else "After a merge, operators approve the change by signing it with `gitmesh approve`."
    )
    return f"""\
# {options.name}

A mesh of machines, described in this repository and run by gitmesh.

| Path | Contents |
|---|---|
| `mesh.yaml` | Mesh name, repository URLs and domain |
| `nodes/<node>.yaml` | A machine's address, port range and public keys |
| `modules/<module>/module.yaml` | A service's containers and requirements, independent of any node |
| `contracts/<contract>.yaml` | The interface between consumers and providers |
| `assignments/<node>/<module>.yaml` | The settings of one module on one node |
| `trust/<N>.root.json` | Trusted keys and their roles |
| `trust/<name>.pub` | An operator's public keys |

This repository stores no secrets in plain text. {gate} {who}

```sh
gitmesh add MODULE --node NODE              # add a service: plan, commit and push
gitmesh node add NODE --on root@HOST        # add a machine, such as a fresh Debian server
gitmesh check                               # validate the mesh and suggest fixes
gitmesh plan                                # preview the changes on every node
gitmesh deploy                              # deploy your edits (scripts and servers: `sync --commit`)
gitmesh status                              # show running, waiting and failed services
```
"""


def _domain_to_write(domain: str) -> str:
    """Return a valid domain in its canonical form. Encoding an invalid one would hide the mistake."""
    return canonical_hostname(domain) if FORMATS["hostname"][1](domain) else domain
