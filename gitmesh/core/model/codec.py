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
from collections.abc import Callable, Mapping
from enum import StrEnum
from functools import cache, partial
from types import NoneType, UnionType
from typing import Annotated, Any, TypeVar, Union, cast, get_args, get_origin

from msgspec import NODEFAULT, Struct
from msgspec.structs import fields

Model = TypeVar("Model")
_Decoder = Callable[[Any, str], Any]
"""A function of (JSON value, location for errors) that decodes the value or raises `DecodeError`."""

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
    if type(value) in _SCALARS:
        return value
    if hasattr(value, "encode_json"):
        return value.encode_json()
    if isinstance(value, Struct):
        return {
            key: encode(getattr(value, name), strict=strict)
            for key, name, _, omitted in _field_layout(type(value), strict)
            if omitted is NODEFAULT or getattr(value, name) != omitted
        }
    if isinstance(value, Mapping):
        # Skip the call for strings: the largest mappings, such as node addresses, hold only text.
        return {
            key: each if type(each) is str else encode(each, strict=strict) for key, each in value.items()
        }
    if isinstance(value, list | tuple):
        return [encode(each, strict=strict) for each in value]
    if isinstance(value, frozenset):
        return sorted(value)
    # The serialiser rejects any remaining non-JSON value.
    return str(value) if isinstance(value, StrEnum) else value


def decode(kind: type[Model], value: Any, where: str = "", *, strict: bool = False) -> Model:
    """Decode `value`, or raise `DecodeError` at `where`. `strict` selects the form of trust documents."""
    return cast(Model, _decoder_for(cast(Any, kind), strict)(value, where))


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
        return lambda value, _: value
    if kind in _SCALARS:
        return partial(_decode_scalar, kind)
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
        return cast(_Decoder, kind.decode_json)
    keys = {
        key: (name, _decoder_for(hint, strict), omitted)
        for key, name, hint, omitted in _field_layout(kind, strict)
    }
    return partial(_decode_struct, kind, keys)


def _decode_scalar(kind: type, value: Any, where: str) -> Any:
    if type(value) is not kind:  # `isinstance` would accept True as an integer
        raise DecodeError(f"{where}: expected {_SCALARS[kind]}")
    return value


def _decode_and_validate(read: _Decoder, check: Callable[[Any], str | None], value: Any, where: str) -> Any:
    problem = check(read(value, where))
    if problem is not None:
        raise DecodeError(f"{where}: expected {problem}")
    return value


def _decode_enum(members: Mapping[str, StrEnum], value: Any, where: str) -> StrEnum:
    if not isinstance(value, str) or value not in members:
        raise DecodeError(f"{where}: expected {', '.join(members)}")
    return members[value]


def _decode_union(options: list[_Decoder], nullable: bool, value: Any, where: str) -> Any:
    if value is None and nullable:
        return None
    for read in options[:-1]:
        try:
            return read(value, where)
        except DecodeError:
            continue
    return options[-1](value, where)


def _decode_list(collection: Any, read: _Decoder, value: Any, where: str) -> Any:
    if not isinstance(value, list):
        raise DecodeError(f"{where}: expected a list")
    return collection(read(each, f"{where}[{number}]") for number, each in enumerate(value))


def _decode_tuple(items: list[_Decoder], value: Any, where: str) -> tuple[Any, ...]:
    if not isinstance(value, list) or len(value) != len(items):
        raise DecodeError(f"{where}: expected a list of {len(items)} items")
    return tuple(read(value[number], f"{where}[{number}]") for number, read in enumerate(items))


def _decode_mapping(
    read_key: _Decoder, read: _Decoder, quote_keys: bool, value: Any, where: str
) -> dict[str, Any]:
    """Decode an object's keys and values. With `quote_keys`, errors may reveal name-like keys."""
    if not isinstance(value, dict):
        raise DecodeError(f"{where}: expected an object")
    return {
        read_key(key, f"{where}: a key"): read(
            each, f"{where}[{key}]" if quote_keys and _NAME.fullmatch(key) else where
        )
        for key, each in value.items()
    }


def _decode_struct(kind: Any, keys: Mapping[str, tuple[str, _Decoder, Any]], value: Any, where: str) -> Any:
    if not isinstance(value, dict):
        raise DecodeError(f"{where}: expected an object")
    if not value.keys() <= keys.keys():
        raise DecodeError(f"{where}: unknown key")
    given = {}
    for key, (name, read, omitted) in keys.items():
        if key in value:
            given[name] = read(value[key], f"{where}.{key}")
        elif omitted is NODEFAULT:
            raise DecodeError(f"{where}: {key} is missing")
    return kind(**given)
