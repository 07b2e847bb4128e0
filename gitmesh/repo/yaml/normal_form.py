"""Find the values that make a published text leave Unicode's normal form C, which nodes require."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterator, Mapping, Sequence
from itertools import takewhile, zip_longest

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import At, Code, Fix, Put, Refusal
from gitmesh.repo.yaml import document
from gitmesh.repo.yaml.strict import format_keys

_REFERENCE = re.compile(r"\$+\{[^}]*\}?")
_AFTER_ASCII = re.compile(r"(?<=[\0-\x7f\s])[^\0-\x7f]")
"""A character that may start a value or follow a reference. Any other keeps the one before it."""
_MAX_NAMED = 4
_KEEP_BYTES = Fix(
    "if the exact bytes matter, put the text in a module's `from` file, or supply it as a secret"
)


def may_not_be_normal(files: Mapping[str, bytes]) -> bool:
    """Return whether any text that is assembled from the YAML `files` could be refused. This is fast."""
    return any(_suspect_files(files))


def normal_form_refusals(files: Mapping[str, bytes], published: Sequence[str]) -> Iterator[Refusal]:
    """Yield a refusal for each value in `files` that causes one of the `published` texts not to be normal."""
    for path in _suspect_files(files):
        for at, text in _texts_below(At(path), document.read(path, files[path])[0]):
            pieces = _REFERENCE.split(text)
            is_published = any(all(piece in each for piece in pieces) for each in published)
            if is_published and (refusal := _refusal_of(at, text, pieces)):
                yield refusal


def _suspect_files(files: Mapping[str, bytes]) -> Iterator[str]:
    for path in (each for each in files if each.endswith(".yaml")):
        blob = files[path]
        if b"\\u" in blob or b"\\U" in blob:
            yield path
        elif not blob.isascii():
            text = blob.decode(errors="replace")
            if not unicodedata.is_normalized("NFC", text) or any(map(_may_join, _AFTER_ASCII.findall(text))):
                yield path


def _may_join(character: str) -> bool:
    """Return whether `character` may combine with the one before it: a mark, or part of a Hangul syllable."""
    return unicodedata.category(character).startswith("M") or "\u1160" <= character <= "\u11ff"


def _texts_below(at: At, value: Json) -> Iterator[tuple[At, str]]:
    if isinstance(value, str):
        yield at.of_value(), value
    elif isinstance(value, dict | list):
        for key, each in value.items() if isinstance(value, dict) else enumerate(value):
            if isinstance(key, str):
                yield at.child(key), key
            yield from _texts_below(at.child(key), each)


def _refusal_of(at: At, text: str, pieces: Sequence[str]) -> Refusal | None:
    normal = unicodedata.normalize("NFC", text)
    if normal != text:
        problem = "is not in Unicode's normal form C"
        fix = Fix(_describe_first_change(text), edits=(Put(None, normal),))
    elif any(piece and _may_join(piece[0]) for piece in pieces):
        problem = "has a combining character that would join other text, outside Unicode's normal form C"
        fix = Fix("remove the combining character at the start of the text, or after the reference")
    else:
        return None
    message = f"`{format_keys(at.keys)}` {problem}, which nodes require"
    return Refusal(Code.YAML_SCALAR, at.file, message, at, answers=(fix, _KEEP_BYTES))


def _describe_first_change(text: str) -> str:
    """Return advice that names code points, because both spellings look the same."""
    normal = unicodedata.normalize("NFC", text)
    start = next(index for index, pair in enumerate(zip_longest(text, normal)) if pair[0] != pair[1])
    old = text[start] + "".join(takewhile(_may_join, text[start + 1 : start + _MAX_NAMED]))
    new = unicodedata.normalize("NFC", old)
    before, after = (" ".join(f"U+{ord(each):04X}" for each in spelling) for spelling in (old, new))
    return f"write the text in that form, which looks the same: for example, {after} instead of {before}"
