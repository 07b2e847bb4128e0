"""Converts a refusal's fix to JSON, with text edits, placeholders and cost."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from typing import assert_never

from msgspec.structs import asdict

from gitmesh.core.model.mesh import Json, Schema
from gitmesh.core.model.refusal import (
    TEXT_PLACEHOLDER,
    At,
    Cost,
    Drop,
    Edit,
    Fix,
    Overwrite,
    Put,
    Quote,
    Respell,
)
from gitmesh.repo.yaml.document import locate, read
from gitmesh.repo.yaml.edit import UneditableError, drop, put
from gitmesh.repo.yaml.parse import span
from gitmesh.text.decoding import decode_utf8

_PLACEHOLDERS: Mapping[str, Schema] = {
    "VALUE": {},
    "NODE": {"type": "string", "pattern": "^[a-z][a-z0-9-]*$"},
    "NAME": {"type": "string", "pattern": "^[a-z][a-z0-9-]*$"},
    "NUMBER": {"type": "integer", "minimum": 1, "maximum": 65535},
    "PATH": {"type": "string", "pattern": "^/.+$"},
    "REMOTE": {"type": "string", "description": "The URL of a git repository."},
    "COMMIT": {"type": "string", "pattern": "^([0-9a-f]{40}|[0-9a-f]{64})$"},
}
"""The base schema of each placeholder. No command accepts a placeholder literally."""

_COSTS = (
    (r" --fresh ", Cost.LOSES_DATA),
    (r" --moved ", Cost.NEEDS_DATA_MOVED),
    (r"^gitmesh remove ", Cost.STOPS_SERVICE),
    (r" --grant |^gitmesh reveal ", Cost.WIDENS_ACCESS),
    (r" --unset$| --pinned$|^(git rm|rm|git checkout) ", Cost.DISCARDS_TEXT),
)
"""The cost of a command, by pattern, regardless of the fix that suggests it."""

_GENERATED_FOLDERS = ("catalogue/", "handed/", "trust/")

Splice = tuple[int, int, str]
"""A text replacement: start offset, end offset and new text."""


def fix_as_json(fix: Fix, at: At, files: Mapping[str, bytes]) -> dict[str, Json]:
    """Return a fix for the refusal at `at`, in the format of `schemas/refusals.json`."""
    try:
        edits = list(_text_edits(fix, at, files))
    except UneditableError:
        edits = []
    return {
        "text": fix.text,
        "command": fix.command,
        "edits": edits,
        "placeholders": dict(fix.types) if edits else _placeholders(fix),
        "cost": _cost(fix),
    }


def _placeholders(fix: Fix) -> dict[str, Schema]:
    """Return the schema of each placeholder in the fix's command."""
    words = re.split("[ @=]", fix.command or "")
    if words[0] != "gitmesh" or "--unset" in words:
        return {}  # uppercase words are then the user's own file names or keys
    return {
        word: {**schema, **fix.types.get(word, {})} for word, schema in _PLACEHOLDERS.items() if word in words
    }


def _cost(fix: Fix) -> Cost | None:
    """Return the fix's declared or inferred cost, such as data loss, or None."""
    of_command = (cost for pattern, cost in _COSTS if re.search(pattern, fix.command or ""))
    drops = any(isinstance(each, Drop) for each in fix.edits)
    return fix.cost or next(of_command, Cost.DISCARDS_TEXT if drops else None)


def _text_edits(fix: Fix, refused: At, files: Mapping[str, bytes]) -> Iterator[Json]:
    """Yield the fix's edits, each relative to the previous result. Raise `UneditableError` if unsure."""
    edited: dict[str, bytes] = {}
    for edit in fix.edits:
        at = (edit.at or refused) if isinstance(edit, Put | Drop) else refused
        if at.file not in files or at.file.startswith(_GENERATED_FOLDERS) or not at.file.endswith(".yaml"):
            raise UneditableError("the file is not editable YAML")
        blob = edited.get(at.file, files[at.file])
        text = decode_utf8(blob)
        for start, end, new in _splices(edit, at, text, fix.types):
            yield {"file": at.file, **asdict(span(text, start, end)), "text": new}
            text = text[:start] + new + text[end:]
        edited[at.file] = text.encode()
        if read(at.file, edited[at.file])[1] and not read(at.file, blob)[1]:
            raise UneditableError("the edit would produce invalid YAML, such as a duplicate key")


def _splices(edit: Edit, at: At, text: str, words: Collection[str]) -> list[Splice]:
    """Return the replacements that apply `edit` to `text`, last first. `words` are placeholders."""
    match edit:
        case Respell():
            return [_respell_splice(edit, at, text)]
        case Quote():
            # Insert two quotes instead of repeating the value, which may be a secret (C10).
            start, end = _offsets_of(text, at)
            return [(end, end, "'"), (start, start, "'")]
        case Overwrite():
            return sorted(edit.stretches, reverse=True)
        case Put():
            word = next((each for each in words if each == edit.value), "")
            new = put(text.encode(), _mapping_keys(at.keys), edit.value).decode()
            if word == TEXT_PLACEHOLDER and TEXT_PLACEHOLDER not in text:
                # `put` keeps the existing style, but arbitrary text needs single quotes.
                new = re.sub(rf"""['"]?{re.escape(TEXT_PLACEHOLDER)}['"]?""", f"'{TEXT_PLACEHOLDER}'", new)
            return [_minimal_splice(text, new, word)]
        case Drop():
            return [_minimal_splice(text, _remove_value(text.encode(), at.keys).decode())]
        case _:
            assert_never(edit)


def _respell_splice(edit: Respell, at: At, text: str) -> Splice:
    """Return the splice that corrects a name in the key or value at `at`, unless it is ambiguous."""
    of_reference = ":" in edit.old
    pattern = re.escape(edit.old) if of_reference else rf"(?<![\w-]){re.escape(edit.old)}(?![\w-])"
    for place in (at, at.of_value()):
        found = list(re.compile(rf"(?<!\$){pattern}").finditer(text, *_offsets_of(text, place)))
        if len(found) == 1 or (found and of_reference):
            return *found[0].span(), edit.new
    raise UneditableError("the name does not occur exactly once")


def _remove_value(blob: bytes, keys: tuple[str | int, ...]) -> bytes:
    """Return the YAML without the key or list item at `keys`. An emptied list is removed too."""
    if not keys or isinstance(keys[-1], str):
        return drop(blob, _mapping_keys(keys))
    items, parent_keys = read("", blob)[0], _mapping_keys(keys[:-1])
    for key in parent_keys:
        items = items.get(key) if isinstance(items, dict) else None
    if not isinstance(items, list):
        raise UneditableError("the value is not a list")
    rest = [each for index, each in enumerate(items) if index != keys[-1]]
    return put(blob, parent_keys, rest) if rest else drop(blob, parent_keys)


def _mapping_keys(keys: tuple[str | int, ...]) -> list[str]:
    """Return `keys` as strings, or raise `UneditableError` if they include a list index."""
    if any(isinstance(each, int) for each in keys):
        raise UneditableError("the key is inside a list")
    return list(map(str, keys))


def _offsets_of(text: str, at: At) -> tuple[int, int]:
    """Return the (start, end) character offsets of the YAML location `at` in `text`."""
    found = locate(text.encode(), at)
    lines = [0, *(each.end() for each in re.finditer("\n", text))]
    return lines[found.line - 1] + found.column - 1, lines[found.end_line - 1] + found.end_column - 1


def _minimal_splice(old: str, new: str, word: str = "") -> Splice:
    """Return the smallest splice from `old` to `new` that contains the whole placeholder `word`."""
    if old == new:
        raise UneditableError("it would change nothing")
    head = _common_prefix_length(old, new)
    tail = _common_prefix_length(old[head:][::-1], new[head:][::-1])
    if word:
        start = new.index(word, max(head - len(word), 0))
        head, tail = min(head, start), min(tail, len(new) - start - len(word))
    return head, len(old) - tail, new[head : len(new) - tail]


def _common_prefix_length(one: str, other: str) -> int:
    shorter = min(len(one), len(other))
    return next((index for index in range(shorter) if one[index] != other[index]), shorter)
