"""Split a node's document by consuming node, so that no file grows with a provider's consumers.

The *index* (`slice.json`) has the node's own entries, and the digest of each part under `parts`. A *part*
(`slice/athens.json`) is a sparse document of the same shape with the entries of one other node. A document
without `parts` has the formats before 0.3.0, and is complete.

In all functions, `folder` is the prefix of the node's paths in `files`: `nodes/NAME/` on the deploy branch.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from types import MappingProxyType
from typing import Any

from msgspec import Struct

from gitmesh.core.model import size_limits
from gitmesh.core.model.identity import dns_label
from gitmesh.core.model.ids import NAME, node_of
from gitmesh.core.model.mesh import Json
from gitmesh.trust import canonical
from gitmesh.trust.errors import VerificationError, VerificationReason

PARTS = "parts"
MANY_ENTRIES = 256
"""A mailbox document is split only if it has more entries than this."""
EMPTY: Mapping[str, Any] = MappingProxyType({})


class Table(Struct, frozen=True):
    """A mapping or list at `path` in a document, whose entries belong to nodes.

    `owner(key, entry)` returns an entry's node, or "" to keep it in the index. A list is sorted by `id_key`,
    the field that has each entry's requirement ID. An empty table is omitted unless it is `required`.
    """

    path: tuple[str, ...]
    owner: Callable[[str, Json], str] = lambda id_, _: node_of(id_)
    id_key: str = ""
    required: bool = False


class Layout(Struct, frozen=True):
    """A document's file name without `.json`, and a function that lists its tables."""

    name: str
    tables: Callable[[Json], Iterator[Table]]

    def part_path(self, node: str) -> str:
        return f"{self.name}/{node}.json"


def _declaration_tables(value: Json) -> Iterator[Table]:
    yield Table(("secrets",))
    yield Table(("backup", "served"), id_key="password")
    for id_, spec in value.get("assignments", {}).items():
        nodes: dict[str, str] = {}
        for contract, provision in spec.get("provides", {}).items():
            at = ("assignments", id_, "provides", contract)
            nodes |= {each["as"]: each["node"] for each in provision.get("consumers", ())}
            yield Table((*at, "consumers"), id_key="to")
            yield Table((*at, "accounts", "nodes"), lambda node, _: node)
            yield from (Table((*at, key), lambda _, to: node_of(to)) for key in ("left", "purged"))
        for name, container in spec.get("containers", {}).items():
            if container.get("folders"):
                labels = {dns_label(identity): node for identity, node in nodes.items()}
                yield Table(
                    ("assignments", id_, "containers", name, "files"), partial(_file_owner, nodes | labels)
                )


def _file_owner(nodes: Mapping[str, str], path: str, _: Json) -> str:
    """Return the node of the consumer that a file is named after, or "" for any other file."""
    return next((nodes[word] for word in reversed(re.split(r"[./]", path)) if word in nodes), "")


def _slice_tables(_: Json) -> Iterator[Table]:
    yield Table(("secrets",), required=True)
    yield Table(("left",))


DECLARATION = Layout("declaration", _declaration_tables)
SLICE = Layout("slice", _slice_tables)


def split_document(layout: Layout, value: Json, kept: Mapping[str, str] = EMPTY) -> dict[str, bytes]:
    """Return a document's index and parts by path. Raises `NotCanonicalError`.

    `kept` has the digests of published parts to reuse, whose entries `value` may omit. Nested tables are
    moved out of `value`, not copied.
    """
    index, parts = dict(value), dict[str, Json]()
    for table, parent in _find_tables(layout, index):
        by_node: dict[str, Json] = {}
        for key, entry in _entries(table, parent.pop(table.path[-1])):
            by_node.setdefault(table.owner(key, entry) or index["node"], {})[key] = entry
        if table.required:
            by_node.setdefault(index["node"], {})
        for node, entries in by_node.items():
            target = index if node == index["node"] else parts.setdefault(node, {})
            for key in table.path[:-1]:
                target = target.setdefault(key, {})
            target[table.path[-1]] = list(entries.values()) if table.id_key else entries
    blobs = {node: canonical.encode(part) for node, part in parts.items() if node not in kept}
    index[PARTS] = {**kept, **{node: canonical.digest(blob) for node, blob in blobs.items()}}
    files = {layout.part_path(node): blob for node, blob in blobs.items()}
    return {f"{layout.name}.json": canonical.encode(index), **files}


def join_document(layout: Layout, index: Json, files: Mapping[str, bytes], folder: str = "") -> Json:
    """Merge the parts into a decoded `index` and return it.

    Raises `VerificationError`: missing, digest, malformed.
    """
    parts = _require_parts(layout, _listed_digests(index), files, folder)
    try:
        for blob in parts.values():
            _merge(index, canonical.decode(blob, size_limits.PART))
        for table, parent in _find_tables(layout, index) if parts else ():
            key = table.path[-1]
            if table.id_key:
                parent[key].sort(key=lambda each, field=table.id_key: each[field].partition("."))
            else:
                parent[key] = dict(sorted(parent[key].items()))
    except (canonical.NotCanonicalError, AttributeError, KeyError, TypeError):
        raise VerificationError(
            VerificationReason.MALFORMED, "its parts do not form a valid document", document=layout.name
        ) from None
    return without_parts(index)


def without_parts(index: Json) -> Json:
    """Return a decoded index as a document that has only the node's own entries."""
    return {key: each for key, each in index.items() if key != PARTS} if isinstance(index, dict) else index


def part_digests(index: bytes) -> Mapping[str, str]:
    """Return the digests of an index's parts, by node. Raises `VerificationError`: malformed."""
    try:
        # Most documents have no parts and need not be parsed.
        return _listed_digests(json.loads(index)) if f'"{PARTS}":{{"'.encode() in index else {}
    except (ValueError, RecursionError):
        raise VerificationError(VerificationReason.MALFORMED, "an index is not valid JSON") from None


def verified_parts(
    layout: Layout, index: bytes, files: Mapping[str, bytes], folder: str = ""
) -> dict[str, bytes]:
    """Return an index's parts by path, without decoding them. Raises like `require_digest`."""
    return _require_parts(layout, part_digests(index), files, folder)


def require_digest(blob: bytes | None, path: str, digest: str) -> bytes:
    """Return `blob` if it has `digest`. Raises `VerificationError`: missing, malformed, digest."""
    blob = require_file(blob, path, size_limits.PART)
    if canonical.digest(blob) != digest:
        raise VerificationError(VerificationReason.DIGEST, f"{path} does not match the approved digest")
    return blob


def require_file(blob: bytes | None, name: str, limit: int) -> bytes:
    """Return `blob`. Raise `VerificationError` if it is missing or exceeds `limit` bytes."""
    if blob is None:
        raise VerificationError(
            VerificationReason.MISSING, f"{name}: missing because the fetch was incomplete"
        )
    if len(blob) > limit:
        raise VerificationError(
            VerificationReason.MALFORMED, f"{name}: {len(blob)} bytes exceed the limit of {limit}"
        )
    return blob


def _require_parts(
    layout: Layout, digests: Mapping[str, str], files: Mapping[str, bytes], folder: str
) -> dict[str, bytes]:
    paths = {folder + layout.part_path(node): digest for node, digest in digests.items()}
    return {path: require_digest(files.get(path), path, digest) for path, digest in paths.items()}


def _listed_digests(index: Json) -> Mapping[str, str]:
    digests = index.get(PARTS, {}) if isinstance(index, dict) else {}
    if not isinstance(digests, dict) or not all(re.fullmatch(NAME, node) for node in digests):
        raise VerificationError(VerificationReason.MALFORMED, "`parts` must map node names to digests")
    return digests


def _find_tables(layout: Layout, value: Json) -> Iterator[tuple[Table, Json]]:
    """Yield each table that `value` has, with the object that contains it."""
    for table in list(layout.tables(value)):
        parent = value
        for key in table.path[:-1]:
            parent = parent.get(key, {})
        if table.path[-1] in parent:
            yield table, parent


def _entries(table: Table, entries: Json) -> Iterator[tuple[str, Json]]:
    return ((each[table.id_key], each) for each in entries) if table.id_key else iter(entries.items())


def _merge(target: Json, part: Json) -> None:
    """Add a part's entries to `target`. Raises `TypeError` if the part would replace a value."""
    for key, each in part.items():
        if key not in target:
            target[key] = each
        elif type(each) is type(target[key]) is dict:
            _merge(target[key], each)
        elif type(each) is type(target[key]) is list:
            target[key] += each
        else:
            raise TypeError(key)
