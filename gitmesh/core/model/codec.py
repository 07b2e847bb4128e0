"""Convert model objects to and from JSON according to their type annotations (decision 32).

The compact form has a key for each field that differs from its default (`as_` becomes `as`, `env_file`
becomes `env-file`), so specifying a default changes no bytes.

The `strict` form, used for trust documents, omits only fields whose value and default are both None. It
accepts no other spelling, not even null, so each document has exactly one encoding. It also validates strings
and numbers against their `Annotated` rules.

A class that is not encoded as an object defines `encode_json` and `decode_json`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Set
from enum import StrEnum
from functools import cache, partial
from itertools import repeat
from types import NoneType, UnionType
from typing import Annotated, Any, TypeVar, Union, cast, get_args, get_origin

from msgspec import NODEFAULT, Struct
from msgspec.structs import astuple, fields

Model = TypeVar("Model")
_Decoder = Callable[[Any], Any]
"""Decodes a JSON value or raises `DecodeError`. Each caller prepends its part of the error's location, so
that valid input never pays for building one."""

VERSION = 1
"""The `v` field of every document that this release reads, signed or not."""

_SCALARS = {str: "text", int: "an integer", bool: "true or false", NoneType: "null"}
_NAME = re.compile(r"[\w@./-]{1,128}", re.ASCII)
"""The mapping keys that errors may quote: names, IDs and paths."""


class DecodeError(Exception):
    """JSON does not match the expected type.

    The input is untrusted, so messages quote no values, no unknown keys and, in the strict form, no mapping
    keys.
    """


def encode(value: Any, *, strict: bool = False) -> Any:
    """Convert model objects to JSON. Fields at their default are omitted; with `strict`, only None."""
    return _ENCODERS[strict][type(value)](value)


class _Encoders(dict[type, Callable[[Any], Any]]):
    """The encoder of each type, built on first use. Strings, the most common values, skip the call."""

    def __init__(self, *, strict: bool) -> None:
        self.strict = strict

    def __missing__(self, kind: type) -> Callable[[Any], Any]:
        return self.setdefault(kind, self._build(kind))

    def _build(self, kind: Any) -> Callable[[Any], Any]:
        if hasattr(kind, "encode_json"):
            return lambda value: value.encode_json()
        if issubclass(kind, Struct):
            layout = _field_layout(kind, self.strict)
            keys, defaults = [each[0] for each in layout], [each[3] for each in layout]
            return lambda value: {
                key: each if type(each) is str else self[type(each)](each)
                for key, omitted, each in zip(keys, defaults, astuple(value))  # noqa: B905 - `strict` is slow
                if each != omitted
            }
        if issubclass(kind, Mapping):
            return lambda value: {
                key: each if type(each) is str else self[type(each)](each) for key, each in value.items()
            }
        if issubclass(kind, list | tuple):
            return lambda value: [self[type(each)](each) for each in value]
        if issubclass(kind, frozenset):
            return sorted
        # The serialiser rejects any remaining non-JSON value.
        return str if issubclass(kind, StrEnum) else lambda value: value


_ENCODERS = {strict: _Encoders(strict=strict) for strict in (False, True)}


def decode(kind: type[Model], value: Any, where: str = "", *, strict: bool = False) -> Model:
    """Decode `value`, or raise `DecodeError` at `where`. `strict` selects the form of trust documents."""
    try:
        return cast(Model, _decoder_for(cast(Any, kind), strict)(value))
    except DecodeError as error:
        raise DecodeError(f"{where}{error}") from None


def encode_document(document: Any, *, strict: bool = False) -> dict[str, Any]:
    """Encode a top-level document, adding its format version as `v`."""
    return {"v": VERSION, **encode(document, strict=strict)}


def decode_document(kind: type[Model], value: Any, where: str, *, strict: bool = False) -> Model:
    """Decode the output of `encode_document`, or raise `DecodeError`. `v` is checked first (S65)."""
    if not isinstance(value, dict) or type(value.get("v")) is not int:
        raise DecodeError(f"{where}: v is missing")
    if value["v"] != VERSION:
        raise DecodeError(f"{where}: this gitmesh only reads format {VERSION}; upgrade gitmesh")
    return decode(kind, {key: each for key, each in value.items() if key != "v"}, where, strict=strict)


@cache
def _field_layout(kind: Any, strict: bool) -> tuple[tuple[str, str, Any, Any], ...]:
    """Return (JSON key, attribute, type, value to omit or `NODEFAULT`) for each field of a struct."""
    plan = []
    for each in fields(kind):
        key = each.name.rstrip("_")
        default = each.default if each.default_factory is NODEFAULT else each.default_factory()
        if strict:
            plan.append((key, each.name, each.type, None if default is None else NODEFAULT))
        else:
            plan.append((key.replace("_", "-"), each.name, each.type, default))
    return tuple(plan)


@cache
def _decoder_for(kind: Any, strict: bool) -> _Decoder:
    """Return the decoder for a type. It is cached because inspecting a type costs more than decoding."""
    origin, parts = get_origin(kind), get_args(kind)
    if kind is Any:
        return lambda value: value
    if kind in _SCALARS:
        return _decode_text if kind is str else partial(_decode_scalar, kind)
    if origin is Annotated:
        read = _decoder_for(parts[0], strict)
        return partial(_decode_and_validate, read, parts[1].check) if strict else read
    inner = [_decoder_for(each, strict) for each in parts if each not in (..., NoneType)]
    if origin is Union or origin is UnionType:
        return partial(_decode_union, inner, NoneType in parts and not strict)
    if origin is tuple and parts[-1] is not ...:
        return partial(_decode_tuple, inner)
    if origin is tuple or origin is frozenset:
        return partial(_decode_list, origin, inner[0])
    if origin is not None:
        return partial(_decode_mapping, inner[0], inner[1], not strict)
    if issubclass(kind, StrEnum):
        return partial(_decode_enum, {str(each): each for each in kind})
    if hasattr(kind, "decode_json"):
        return partial(kind.decode_json, where="")
    layout = _field_layout(kind, strict)
    keys = {key: (name, _decoder_for(hint, strict)) for key, name, hint, _ in layout}
    required = dict.fromkeys(key for key, _, _, omitted in layout if omitted is NODEFAULT)
    return partial(_decode_struct, kind, keys, required.keys())


def _decode_scalar(kind: type, value: Any) -> Any:
    if type(value) is not kind:  # `isinstance` would accept True as an integer
        raise DecodeError(f": expected {_SCALARS[kind]}")
    return value


_decode_text = partial(_decode_scalar, str)
"""Mappings and structs skip this call for strings, the most common values."""


def _decode_and_validate(read: _Decoder, check: Callable[[Any], str | None], value: Any) -> Any:
    problem = check(read(value))
    if problem is not None:
        raise DecodeError(f": expected {problem}")
    return value


def _decode_enum(members: Mapping[str, StrEnum], value: Any) -> StrEnum:
    if not isinstance(value, str) or value not in members:
        raise DecodeError(f": expected {', '.join(members)}")
    return members[value]


def _decode_union(options: list[_Decoder], nullable: bool, value: Any) -> Any:
    if value is None and nullable:
        return None
    for read in options[:-1]:
        try:
            return read(value)
        except DecodeError:
            continue
    return options[-1](value)


def _decode_list(collection: Any, read: _Decoder, value: Any) -> Any:
    if not isinstance(value, list):
        raise DecodeError(": expected a list")
    return collection(_decode_items(repeat(read), value))


def _decode_tuple(items: list[_Decoder], value: Any) -> tuple[Any, ...]:
    if not isinstance(value, list) or len(value) != len(items):
        raise DecodeError(f": expected a list of {len(items)} items")
    return tuple(_decode_items(items, value))


def _decode_items(readers: Iterable[_Decoder], values: list[Any]) -> list[Any]:
    found = []
    try:
        for read, each in zip(readers, values, strict=False):
            found.append(read(each))
    except DecodeError as error:
        raise DecodeError(f"[{len(found)}]{error}") from None
    return found


def _decode_mapping(read_key: _Decoder, read: _Decoder, quote_keys: bool, value: Any) -> dict[str, Any]:
    """Decode an object's keys and values. With `quote_keys`, errors may reveal name-like keys."""
    if not isinstance(value, dict):
        raise DecodeError(": expected an object")
    found = {}
    for key, each in value.items():
        try:
            name = key if read_key is _decode_text and type(key) is str else read_key(key)
        except DecodeError as error:
            raise DecodeError(f": a key{error}") from None
        try:
            found[name] = each if read is _decode_text and type(each) is str else read(each)
        except DecodeError as error:
            raise DecodeError(
                f"[{key}]{error}" if quote_keys and _NAME.fullmatch(key) else str(error)
            ) from None
    return found


def _decode_struct(
    kind: Any, keys: Mapping[str, tuple[str, _Decoder]], required: Set[str], value: Any
) -> Any:
    if not isinstance(value, dict):
        raise DecodeError(": expected an object")
    present = value.keys()
    if not present <= keys.keys():
        raise DecodeError(": unknown key")
    given = {}
    for key, each in value.items():
        name, read = keys[key]
        try:
            given[name] = each if read is _decode_text and type(each) is str else read(each)
        except DecodeError as error:
            raise DecodeError(f".{key}{error}") from None
    if not required <= present:
        raise DecodeError(f": {next(key for key in required if key not in value)} is missing")
    return kind(**given)
