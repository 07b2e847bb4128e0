"""The security-sensitive differences between two deploys, which approvers see first.

They are read from the files that an approval binds, so approvers see exactly what they sign. Every field is
included unless explicitly excluded here, so future fields are shown too.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.codec import encode
from gitmesh.core.model.declaration import (
    Declaration,
)
from gitmesh.core.model.network import NETWORK_PATH, Network
from gitmesh.core.plan.facts import Fact, assignment_facts, format_json, leaf_facts
from gitmesh.trust.declaration_bytes import network_blob, read_declaration, read_network
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.documents import Slice, SliceSecret

TITLES = (
    "users", "commands", "files", "ports", "mounts", "grants", "images", "recipients", "keys", "settings",
)  # fmt: skip
"""The change categories in display order. `settings` is the catch-all."""
_MAX_LINES = 12
"""The number of lines shown per file, starting at the first difference."""

_Row = tuple[str, str, str]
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


def _slice_facts(slice_: Slice) -> Iterator[_Row]:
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
        yield "settings", f"{slice_.node} paused", format_json(encode(slice_.pause))


def _describe_secret(secret: SliceSecret) -> str:
    """Describe a secret's settings without its recipients. The plan reports rotations separately."""
    fields = encode(replace(secret, recipients=None, reveal=None, role=None))
    return format_json(
        {key: each for key, each in fields.items() if key not in ("generation", "contract-sha256")}
    )


def _network_facts(network: Network) -> Iterator[_Row]:
    yield from _owned_by("network", leaf_facts(encode(network), "", ("peers",)))
    for name, peer in network.peers.items():
        yield "keys", f"{name} as a WireGuard peer", format_json(encode(peer))


def _declaration_facts(declaration: Declaration) -> Iterator[_Row]:
    # The constraints on secrets and answers repeat their own nodes' slices and contracts.
    rest = replace(declaration, assignments={}, secrets={}, answers={})
    settings = leaf_facts(encode(rest), "", ("node", "wireguard", "hosts", "renamed"))
    yield from _owned_by(declaration.node, settings)
    # Before 0.3.0, each declaration has a copy of the network. Equal entries are shown once.
    peers = declaration.wireguard.peers if declaration.wireguard else {}
    yield from _network_facts(Network(declaration.hosts, declaration.renamed, peers))
    if declaration.wireguard is not None:
        yield "ports", f"{declaration.node} WireGuard", f"{declaration.wireguard.port}/udp"
    for id_, spec in declaration.assignments.items():
        yield from _owned_by(id_, assignment_facts(spec))


def _owned_by(owner: str, facts: Iterable[Fact]) -> Iterator[_Row]:
    for each in facts:
        yield each.title, " ".join(filter(None, (owner, each.part, each.key))), each.value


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
