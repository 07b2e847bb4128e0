"""The security-sensitive differences between two deploys, which approvers see first.

They are read from the files that an approval binds, so approvers see exactly what they sign. Every field is
included unless explicitly excluded here, so future fields are shown too.
"""

from __future__ import annotations

import base64
import json
import shlex
from collections.abc import Iterator, Mapping
from itertools import chain
from typing import assert_never

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.codec import encode
from gitmesh.core.model.declaration import (
    AnswerHole,
    AssignmentSpec,
    ContainerSpec,
    Declaration,
    FileSpec,
    FillableText,
    Hole,
    LoginHole,
    SecretHole,
)
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.network import NETWORK_PATH, Network
from gitmesh.trust import canonical
from gitmesh.trust.declaration_bytes import network_blob, read_declaration, read_network
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.documents import Slice, SliceSecret

TITLES = (
    "users", "commands", "files", "ports", "mounts", "grants", "images", "recipients", "keys", "settings",
)  # fmt: skip
"""The change categories in display order. `settings` is the catch-all."""
_MAX_LINES = 12
"""The number of lines shown per file, starting at the first difference."""

Fact = tuple[str, str, str]
"""A (category, subject, value) tuple."""


class SensitiveChange(Struct, frozen=True):
    """The old and new value of `subject`. None means that the subject is absent on that side."""

    title: str
    subject: str
    was: str | None
    will_be: str | None


def sensitive_changes(before: Mapping[str, bytes], after: Mapping[str, bytes]) -> tuple[SensitiveChange, ...]:
    """Return the differences between two deploys, sorted by category and subject.

    Pass results of `approved_files` or `build_deploy_files`. Other files raise `VerificationError`.
    """
    old_facts, new_facts = _collect_facts(before), _collect_facts(after)
    subjects = sorted(old_facts.keys() | new_facts.keys(), key=lambda each: (TITLES.index(each[0]), each[1]))
    return tuple(
        SensitiveChange(*each, *_trim_common_lines(old_facts.get(each), new_facts.get(each)))
        for each in subjects
        if old_facts.get(each) != new_facts.get(each)
    )


def _collect_facts(files: Mapping[str, bytes]) -> dict[tuple[str, str], str]:
    """Return the security-sensitive values in a deploy's files, keyed by (category, subject)."""
    found: dict[tuple[str, str], list[str]] = {}
    # The network is listed once, instead of under each node.
    parts = {**files, NETWORK_PATH: network_blob(Network())}
    for path, blob in files.items():
        match path.split("/"):
            case ["nodes", node, "slice.json"]:
                facts = _slice_facts(read_slice(blob, parts, f"nodes/{node}/"))
            case ["nodes", node, "declaration.json"]:
                facts = _declaration_facts(read_declaration(blob, parts, f"nodes/{node}/"))
            case ["network.json"]:
                facts = _network_facts(read_network(blob))
            case _:
                continue  # parts, shards, the record, and handed files, whose digests are in slices
        for title, subject, fact in facts:
            values = found.setdefault((title, subject), [])
            if fact not in values:  # a secret appears in the slice of every recipient
                values.append(fact)
    return {key: " and ".join(sorted(fact)) for key, fact in found.items()}


def _slice_facts(slice_: Slice) -> Iterator[Fact]:
    """Yield a slice's node keys, grants, secrets and pause, for approvers to review."""
    keys = f"{slice_.state}, epoch {slice_.epoch}, signing key {slice_.sign}, sealing key {slice_.seal}"
    yield "keys", slice_.node, keys
    for assignment, granted in slice_.grants.items():
        yield "grants", assignment, ", ".join(sorted(granted))
    for id_, secret in slice_.secrets.items():
        gets = [f"{each.node} ({each.role})" for each in secret.recipients or ()]
        gets += [] if secret.reveal is None else [f"revealed to {secret.reveal}"]
        if gets:
            yield "recipients", id_, ", ".join(sorted(gets))
        yield "settings", id_, _describe_secret(secret)
    if slice_.pause is not None:
        yield "settings", f"{slice_.node} paused", _format_json(encode(slice_.pause))


def _describe_secret(secret: SliceSecret) -> str:
    """Describe a secret's settings without its recipients. The plan reports rotations separately."""
    fields = encode(replace(secret, recipients=None, reveal=None, role=None))
    return _format_json(
        {key: each for key, each in fields.items() if key not in ("generation", "contract-sha256")}
    )


def _network_facts(network: Network) -> Iterator[Fact]:
    yield from _remaining_facts(encode(network), "network", ("peers",))
    for name, peer in network.peers.items():
        yield "keys", f"{name} as a WireGuard peer", _format_json(encode(peer))


def _declaration_facts(declaration: Declaration) -> Iterator[Fact]:
    # The constraints on secrets and answers repeat their own nodes' slices and contracts.
    rest = replace(declaration, assignments={}, secrets={}, answers={})
    yield from _remaining_facts(encode(rest), declaration.node, ("node", "wireguard", "hosts", "renamed"))
    # Before 0.3.0, each declaration has a copy of the network. Equal entries are shown once.
    peers = declaration.wireguard.peers if declaration.wireguard else {}
    yield from _network_facts(Network(declaration.hosts, declaration.renamed, peers))
    if declaration.wireguard is not None:
        yield "ports", f"{declaration.node} WireGuard", f"{declaration.wireguard.port}/udp"
    yield from chain.from_iterable(
        _assignment_facts(id_, spec) for id_, spec in declaration.assignments.items()
    )


def _assignment_facts(id_: str, spec: AssignmentSpec) -> Iterator[Fact]:
    for name, directory in spec.directories.items():
        ownership = f"{directory.owner} {directory.mode}" if directory.owner else "image default"
        yield "mounts", f"{id_} {name}", f"{directory.location} ({ownership})"
        yield from _remaining_facts(encode(directory), f"{id_} {name}", ("location", "owner", "mode"))
    for name, container in spec.containers.items():
        yield from _container_facts(f"{id_} {name}", container)
    for name, job in spec.jobs.items():
        subject = f"{id_} {name}{' on the machine itself' if job.where == 'host' else ''}"
        yield from _container_facts(subject, job.spec)
        yield from _remaining_facts(encode(job), subject, ("spec",))
    # Start-up dependencies, credential checks and the release history confer no privilege.
    rest = replace(spec, directories={}, containers={}, jobs={}, needs=(), checks={}, release_images=())
    yield from _remaining_facts(encode(rest), id_)


def _container_facts(subject: str, container: ContainerSpec) -> Iterator[Fact]:
    yield "users", subject, container.user or ("image default" if container.image else "root")
    for what, words in ((f"{subject} entrypoint", container.entrypoint), (subject, container.command)):
        if words:
            yield "commands", what, " ".join(shlex.quote(_format_fillable(each)) for each in words)
    if container.image:
        yield "images", subject, container.image
    for each in container.publish:
        yield (
            "ports",
            f"{subject} {each.listens}/{each.protocol}",
            f"{each.address}:{each.port} ({each.reach})",
        )
    for at, mount in container.mounts.items():
        read_only = " read-only" if mount.read_only else ""
        yield "mounts", f"{subject} {at}", f"{mount.kind} {mount.location}{read_only}"
    for path, file in container.files.items():
        yield "files", f"{subject} {path}", _describe_file(file)
    for name, value in chain(container.env.items(), container.env_file.items()):
        yield "settings", f"{subject} {name}", _format_fillable(value)
    rest = replace(
        container, user=None, entrypoint=(), command=(), publish=(), mounts={}, files={}, env={},
        env_file={},
    )  # fmt: skip
    yield from _remaining_facts(encode(rest), subject, ("image",))


def _remaining_facts(value: Json, subject: str, without: tuple[str, ...] = ()) -> Iterator[Fact]:
    """Yield a fact for each leaf of a JSON object, skipping the top-level keys in `without`."""
    for key, each in value.items():
        if key in without:
            continue
        place = f"{subject} {key}"
        if isinstance(each, dict) and each:
            yield from _remaining_facts(each, place)
        elif key == "consumers":
            yield from (("settings", f"{place} {one['to']}", _format_json(one)) for one in each)
        else:
            yield "commands" if key == "command" else "settings", place, _format_json(each)


def _format_json(value: Json) -> str:
    """Format a string as is, a list of strings as shell words, and anything else as JSON."""
    if isinstance(value, list) and all(isinstance(each, str) for each in value):
        return shlex.join(value)
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, sort_keys=True)


def _format_fillable(text: FillableText) -> str:
    """Render holes as `${name}`, escaping literal `${` so that text cannot imitate a hole."""
    pieces = (text,) if isinstance(text, str) else text.pieces
    return "".join(
        each.replace("${", "$${") if isinstance(each, str) else _format_hole(each) for each in pieces
    )


def _format_hole(hole: Hole) -> str:
    match hole:
        case SecretHole():
            name = hole.secret
        case LoginHole():
            name = f"{hole.secret} login"
        case AnswerHole():
            name = f"{hole.to} {hole.field} of {hole.by}"
        case _:
            assert_never(hole)
    return f"${{{name}{' in a URL' if hole.url else ''}}}"


def _describe_file(file: FileSpec) -> str:
    """Describe a file's owner, mode and content. Any file may be run, whatever its name or first line."""
    header = f"{file.owner} {file.mode}"
    if file.content is not None:
        copied = base64.b64decode(file.content)
        try:
            return _with_header(header, copied.decode())
        except UnicodeDecodeError:
            return f"{header}, sha256 {canonical.digest(copied)}"
    if file.format == "text":
        return _with_header(header, _format_fillable(file.text))
    filled = {place: _format_fillable(each) for place, each in file.holes.items()}
    shown = json.dumps(file.tree, ensure_ascii=False, sort_keys=True, indent=1)
    return "\n".join(
        [f"{header} {file.format}", shown, *(f"{place}: {value}" for place, value in filled.items())]
    )


def _with_header(header: str, text: str) -> str:
    return f"{header}\n{text}" if "\n" in text else f"{header} {text}"


def _trim_common_lines(old_value: str | None, new_value: str | None) -> tuple[str | None, str | None]:
    """Return both texts without their common leading and trailing lines, truncated for display."""
    one, other = (None if each is None else each.split("\n") for each in (old_value, new_value))
    if one is not None and other is not None and len(one) + len(other) > 2:
        while one and other and one[0] == other[0]:
            del one[0], other[0]
        while one and other and one[-1] == other[-1]:
            del one[-1], other[-1]
    return _join_truncated(one), _join_truncated(other)


def _join_truncated(lines: list[str] | None) -> str | None:
    if lines is None:
        return None
    more = [f"… and {len(lines) - _MAX_LINES} more lines"] if len(lines) > _MAX_LINES else []
    return "\n".join([*lines[:_MAX_LINES], *more])
