"""Check the structure of a SOPS file without a decryption key (S52).

The SOPS checksum covers neither the keys nor the boundaries of plaintext values. A file is therefore accepted
only if every value is encrypted and covered by the checksum.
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
_LOOKS_ENCRYPTED = re.compile(r"ENC\[.+\]")
_NON_STRING = re.compile(r"ENC\[.+,type:(?!str\]).+\]")


class SopsFault(Struct, frozen=True):
    """Why a SOPS file is rejected, without quoting values. `clear` marks a plaintext value at `path`."""

    path: tuple[str | int, ...]
    message: str
    clear: bool = False


def find_sops_fault(document: Mapping[str, Json], *, exact: bool = True) -> SopsFault | None:
    """Return the first fault, or None. Unless `exact`, values need only look encrypted (keyless use)."""
    metadata = document.get("sops")
    if not isinstance(metadata, dict):
        return SopsFault((), "the file is not a SOPS file: it has no `sops` key")
    if metadata.get("mac_only_encrypted") or not metadata.get("mac"):
        return SopsFault(("sops",), "the checksum does not cover the whole file")
    values = {name: value for name, value in document.items() if name != "sops"}
    return next(_encryption_faults((), values, _SEALED if exact else _LOOKS_ENCRYPTED), None)


def is_comment(item: Json) -> bool:
    """Return whether a list item is an encrypted comment. A value posing as one breaks the checksum."""
    return isinstance(item, str) and _COMMENT.fullmatch(item) is not None


def first_non_string(value: Json, path: tuple[str | int, ...] = ()) -> SopsFault | None:
    """Return a fault for the first value not stored as text, or None. SOPS turns `0123` into 83."""
    if isinstance(value, dict):
        below = (first_non_string(each, (*path, name)) for name, each in value.items() if name != "sops")
        return next((each for each in below if each is not None), None)
    if isinstance(value, str) and _NON_STRING.fullmatch(value):
        return SopsFault(path, "sops stored the value as a number or a date because it was not quoted")
    return None


def _encryption_faults(
    path: tuple[str | int, ...], value: Json, sealed: re.Pattern[str]
) -> Iterator[SopsFault]:
    """Yield faults for unencrypted values and for keys with `:`, which SOPS uses to join key paths."""
    if path and ":" in str(path[-1]):
        yield SopsFault(path, "a key in the file contains a colon")
    elif isinstance(value, dict):
        for name, each in value.items():
            yield from _encryption_faults((*path, name), each, sealed)
    elif isinstance(value, list):
        for number, each in enumerate(value):
            if not is_comment(each):
                yield from _encryption_faults((*path, number), each, sealed)
    elif not (isinstance(value, str) and sealed.fullmatch(value)):
        yield SopsFault(path, "a value in the file is not encrypted", clear=True)
