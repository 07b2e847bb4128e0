"""Keep the values of a mesh from before 0.8.0, whose services received `True` and `FALSE` in lower case."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from functools import lru_cache
from itertools import takewhile
from typing import TYPE_CHECKING

from gitmesh.core.model.mesh import Json
from gitmesh.repo.conversions.releases import predates
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.strict import CAPITALISED, holds_text, value_at
from gitmesh.text.decoding import decode_utf8

if TYPE_CHECKING:
    from gitmesh.repo.yaml.parse import YamlNode

_Keys = tuple[str | int, ...]
_FILES_WITH_TEXT = re.compile(
    r"(?:catalogue/[^/]+/)?modules/[^/]+/module(?:\.override)?\.yaml|(?:assignments|spreads|values)/.+\.yaml"
)
_ANY_CAPITALISED = re.compile("|".join(CAPITALISED).encode())


def lower_booleans(files: Mapping[str, bytes], release: str | None) -> dict[str, bytes]:
    """Return the files that change if each boolean gets the spelling that `release` deployed.

    Lines and columns stay the same.
    """
    if not predates(release, "0.8.0"):
        return {}
    lowered = {
        path: _lower_file(blob)
        for path, blob in files.items()
        if _FILES_WITH_TEXT.fullmatch(path) and _ANY_CAPITALISED.search(blob)
    }
    return {path: blob for path, blob in lowered.items() if blob != files[path]}


def lowered_entries(blob: bytes) -> Iterator[tuple[tuple[str, ...], Json]]:
    """Yield the keys and the deployed value of each map entry that `lower_booleans` changes."""
    deployed, _ = read("", _lower_file(blob))
    for keys, _ in _capitalised_scalars(blob):
        entry = tuple(str(key) for key in takewhile(lambda key: isinstance(key, str), keys))
        yield entry, value_at(deployed, entry)


@lru_cache(maxsize=256)  # an edit loads the same files several times
def _lower_file(blob: bytes) -> bytes:
    scalars = _capitalised_scalars(blob)
    if not scalars:
        return blob
    characters = list(decode_utf8(blob))
    for _, node in scalars:
        characters[node.start : node.end] = node.value.lower()
    body = "".join(characters).encode()
    return blob[: len(blob) - len(body)] + body  # keeps a byte order mark


def _capitalised_scalars(blob: bytes) -> list[tuple[_Keys, YamlNode]]:
    """Return the unquoted booleans that now keep their capitals. A refused file has none."""
    from gitmesh.repo.yaml.parse import parse

    _, refusals = read("", blob)
    root = None if refusals else parse(decode_utf8(blob)).root
    found = () if root is None else _walk(root, ())
    return [
        (keys, node) for keys, node in found if node.plain and node.value in CAPITALISED and holds_text(keys)
    ]


def _walk(node: YamlNode, keys: _Keys) -> Iterator[tuple[_Keys, YamlNode]]:
    yield keys, node
    for key, value in node.entries:
        yield from _walk(value, (*keys, key.value))
    for index, item in enumerate(node.items):
        yield from _walk(item, (*keys, index))
