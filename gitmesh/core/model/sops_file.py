"""What a SOPS file looks like from outside, which takes no key to see (S52).

sops' own checksum covers neither the names nor the borders of plain values, so that a file
counts only where every value in it is encrypted, and the checksum covers all of them.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from msgspec import Struct

from gitmesh.core.model.mesh import Json

_SEALED = re.compile(
    r"ENC\[AES256_GCM,data:[A-Za-z0-9+/=]+,iv:[A-Za-z0-9+/=]+,tag:[A-Za-z0-9+/=]+,type:(?:str|int|float|bool|time|bytes)\]",
    re.ASCII,
)
_COMMENT = re.compile(r"ENC\[AES256_GCM,.+,type:comment\]", re.ASCII)
_LIKE_ONE = re.compile(r"ENC\[.+\]")
_NO_TEXT = re.compile(r"ENC\[.+,type:(?!str\]).+\]")


class SopsFault(Struct, frozen=True):
    """Why a SOPS file does not count, in words that quote none of its values; `path` leads to where, and
    `clear` says that a value stands there for all to read."""

    path: tuple[str | int, ...]
    message: str
    clear: bool = False


def fault_of(document: Mapping[str, Json], *, exact: bool = True) -> SopsFault | None:
    """The first thing that is wrong with a SOPS file, read as JSON or YAML; None where nothing is.

    Where it is not to be `exact`, what only looks encrypted counts too: for whoever has no key to open it.
    """
    about = document.get("sops")
    if not isinstance(about, dict):
        return SopsFault((), "the file is not a SOPS file: it has no `sops` key")
    if about.get("mac_only_encrypted") or not about.get("mac"):
        return SopsFault(("sops",), "the checksum does not cover the whole file")
    values = {name: value for name, value in document.items() if name != "sops"}
    return next(_below((), values, _SEALED if exact else _LIKE_ONE), None)


def is_comment(item: Json) -> bool:
    """Whether an item of a list is none: sops writes a comment between them so. Its checksum leaves comments
    out, and so finds out a value that was made one."""
    return isinstance(item, str) and _COMMENT.fullmatch(item) is not None


def first_non_string(value: Json, path: tuple[str | int, ...] = ()) -> SopsFault | None:
    """The first value that was no text to sops, as a date or a number without quotes. It may be spelt in
    another way by now: `0123` was taken for 83."""
    if isinstance(value, dict):
        below = (first_non_string(each, (*path, name)) for name, each in value.items() if name != "sops")
        return next((each for each in below if each is not None), None)
    if isinstance(value, str) and _NO_TEXT.fullmatch(value):
        return SopsFault(path, "sops stored the value as a number or a date because it was not quoted")
    return None


def _below(path: tuple[str | int, ...], value: Json, sealed: re.Pattern[str]) -> Iterator[SopsFault]:
    """Values that are not encrypted, and names that hide where they stand: sops joins names with `:`."""
    if path and ":" in str(path[-1]):
        yield SopsFault(path, "a key in the file contains a colon")
    elif isinstance(value, dict):
        for name, each in value.items():
            yield from _below((*path, name), each, sealed)
    elif isinstance(value, list):
        for number, each in enumerate(value):
            if not is_comment(each):
                yield from _below((*path, number), each, sealed)
    elif not (isinstance(value, str) and sealed.fullmatch(value)):
        yield SopsFault(path, "a value in the file is not encrypted", clear=True)
