"""Canonical JSON: one encoding per value, so that digests and diffs are stable.

The form is UTF-8 without a BOM, with keys sorted by code point, no spaces, NFC strings without lone
surrogates, integers of magnitude below 2^53, no floats and no duplicate keys. Decoding requires that
re-encoding yields the same bytes.
"""

from __future__ import annotations

import base64
import hashlib
import unicodedata
from collections.abc import Iterator
from itertools import chain

import msgspec

from gitmesh.core.model.mesh import Json

DEFAULT_LIMIT = 1 << 20
"""The default maximum document size in bytes."""

MAX_DEPTH = 64
"""The maximum nesting depth of lists and objects."""

MAX_INTEGER = (1 << 53) - 1
"""The maximum magnitude of an integer. JSON parsers that use doubles round larger ones."""

_ENCODER = msgspec.json.Encoder(order="sorted", enc_hook=str.__str__)
"""The hook converts subclasses of `str`, the only other types that pass `_check_structure`."""


class NotCanonicalError(Exception):
    """A value or encoding that is not canonical. The message never quotes the input.

    `texts` are the strings that are not NFC.
    """

    def __init__(self, message: str, texts: tuple[str, ...] = ()) -> None:
        super().__init__(message)
        self.texts = texts


def encode(value: Json) -> bytes:
    """Encode a value as canonical JSON, with tuples as lists. Raises `NotCanonicalError`."""
    _check_structure(value)
    try:
        blob = _ENCODER.encode(value)
    except UnicodeEncodeError:
        raise NotCanonicalError("a string contains a lone surrogate") from None
    except TypeError:
        raise NotCanonicalError("a key is not a string") from None
    if blob.isascii() or unicodedata.is_normalized("NFC", blob.decode()):
        return blob
    # An escape such as `\n` before a combining mark only looks composable, so check the raw strings.
    if texts := tuple(_texts_outside_nfc(value)):
        raise NotCanonicalError("a string is not in Unicode NFC form", texts)
    return blob


def normalise_texts(value: Json) -> Json:
    """Return `value` with strings that `encode` accepts. Use this only for text that people read."""
    if isinstance(value, str):
        return unicodedata.normalize("NFC", value.encode(errors="backslashreplace").decode())
    if isinstance(value, dict):
        return {normalise_texts(key): normalise_texts(each) for key, each in value.items()}
    return [normalise_texts(each) for each in value] if isinstance(value, list | tuple) else value


def decode(blob: bytes, limit: int = DEFAULT_LIMIT) -> Json:
    """Decode canonical JSON. Any other input raises `NotCanonicalError` and no other error (S27)."""
    if len(blob) > limit:
        raise NotCanonicalError(f"{len(blob)} bytes exceed the limit of {limit}")
    try:
        value = msgspec.json.decode(blob)
    except RecursionError:
        raise NotCanonicalError(f"nested deeper than {MAX_DEPTH} levels") from None
    except (ValueError, msgspec.DecodeError):  # not UTF-8, not JSON, or an integer of thousands of digits
        raise NotCanonicalError("not valid UTF-8 JSON") from None
    if encode(value) != blob:
        raise NotCanonicalError("the JSON is not in canonical form")
    return value


def digest(blob: bytes) -> str:
    """Return the sha256 of `blob` in lower-case hex."""
    return hashlib.sha256(blob).hexdigest()


def to_base64(blob: bytes) -> str:
    """Encode `blob` as standard padded base64."""
    return base64.b64encode(blob).decode("ascii")


def from_base64(text: Json) -> bytes:
    """Decode standard padded base64. Raise `NotCanonicalError` for any alternative encoding."""
    if not isinstance(text, str):
        raise NotCanonicalError("expected a base64 string")
    try:
        blob = base64.b64decode(text, validate=True)
    except ValueError:
        raise NotCanonicalError("not base64") from None
    if to_base64(blob) != text:  # unused bits of the last character must be zero
        raise NotCanonicalError("base64 with stray bits")
    return blob


def _check_structure(value: Json) -> None:
    """Reject non-canonical types, numbers and depths. One pass per level is fast and needs no stack."""
    level = [value]
    for _ in range(MAX_DEPTH + 1):
        below = []
        for item in level:
            kind = type(item)
            if kind is dict:
                below.append(item.values())
            elif kind is list or kind is tuple:
                below.append(item)
            elif kind is int:
                if not -MAX_INTEGER <= item <= MAX_INTEGER:
                    raise NotCanonicalError("an integer is 2^53 or larger")
            elif not (item is None or kind is bool or isinstance(item, str)):
                raise NotCanonicalError(
                    "a number is not an integer" if kind is float else "a value cannot be represented in JSON"
                )
        if not below:
            return
        level = [each for each in chain.from_iterable(below) if type(each) is not str]
    raise NotCanonicalError(f"nested deeper than {MAX_DEPTH} levels")


def _texts_outside_nfc(value: Json) -> Iterator[str]:
    """Yield the keys and strings that are not NFC. `value` must have passed `_check_structure`."""
    if isinstance(value, str):
        if not unicodedata.is_normalized("NFC", value):
            yield value
    elif isinstance(value, dict | list | tuple):
        for each in value.items() if isinstance(value, dict) else value:
            yield from _texts_outside_nfc(each)
