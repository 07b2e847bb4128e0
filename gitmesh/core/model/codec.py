"""Nouns to plain JSON and back, by their types, in one of two forms (decision 32).

The compact form has a key for each field that differs from its default (`as_` is `as`, `env_file` is
`env-file`), so that a document says only what matters and a default written out changes no byte.

The `strict` form, of trust documents, has a key for each field (`for_` is `for`) but for one that is None, as
its default is. It reads nothing else, null neither, so that each document has one JSON; and it holds texts
and numbers against their `Annotated` rule.

A noun whose JSON is no object says its own with the methods `encode_json` and `decode_json`.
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

Noun = TypeVar("Noun")
_Reader = Callable[[Any, str], Any]
"""Gives what a value says, whose place is named by the text. Raises `DecodeError`."""

VERSION = 1
"""The `v` of every document that this gitmesh reads, signed or plain."""

_SCALARS = {str: "text", int: "an integer", bool: "true or false", NoneType: "null"}
_NAME = re.compile(r"[\w@./-]{1,128}", re.ASCII)
"""The keys of a mapping that an error may name as its place: names, ids and paths."""


class DecodeError(Exception):
    """JSON that is not the noun asked for; the text names the place and what was expected. Anybody may have
    written that JSON, so no value and no unknown key is quoted, and in the strict form no key of a
    mapping."""


def encode(value: Any, *, strict: bool = False) -> Any:
    """The plain JSON of a noun, or of a collection of nouns."""
    if type(value) in _SCALARS:
        return value
    if hasattr(value, "encode_json"):
        return value.encode_json()
    if isinstance(value, Struct):
        return {
            key: encode(getattr(value, name), strict=strict)
            for key, name, _, omitted in _plan(type(value), strict)
            if omitted is NODEFAULT or getattr(value, name) != omitted
        }
    if isinstance(value, Mapping):
        # Large mappings are of text, each node's addresses by name among them.
        return {
            key: each if type(each) is str else encode(each, strict=strict) for key, each in value.items()
        }
    if isinstance(value, list | tuple):
        return [encode(each, strict=strict) for each in value]
    if isinstance(value, frozenset):
        return sorted(value)
    # What is no JSON is refused by whoever makes the bytes.
    return str(value) if isinstance(value, StrEnum) else value


def decode(kind: type[Noun], value: Any, where: str = "", *, strict: bool = False) -> Noun:
    """The noun of class `kind` that `value` says; `where` names it in errors. Raises `DecodeError`."""
    return cast(Noun, _reader(cast(Any, kind), strict)(value, where))


def encode_document(noun: Any, *, strict: bool = False) -> dict[str, Any]:
    """The JSON of a noun that is a document of its own, and so says its format in `v`."""
    return {"v": VERSION, **encode(noun, strict=strict)}


def decode_document(kind: type[Noun], value: Any, where: str, *, strict: bool = False) -> Noun:
    """The noun that `encode_document` gave `value` for. Raises `DecodeError`, for another format before
    anything else (S65)."""
    if not isinstance(value, dict) or type(value.get("v")) is not int:
        raise DecodeError(f"{where}: v is missing")
    if value["v"] != VERSION:
        raise DecodeError(f"{where}: this gitmesh only reads format {VERSION}; upgrade gitmesh")
    return decode(kind, {key: each for key, each in value.items() if key != "v"}, where, strict=strict)


@cache
def _plan(kind: Any, strict: bool) -> tuple[tuple[str, str, Any, Any], ...]:
    """(key, attribute, type, the value that is omitted) for each field; `NODEFAULT` where none is."""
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
def _reader(kind: Any, strict: bool) -> _Reader:
    """Made once for each type: to take a type apart costs more than to read a value of it."""
    origin, parts = get_origin(kind), get_args(kind)
    if kind is Any:
        return lambda value, _: value
    if kind in _SCALARS:
        return partial(_scalar, kind)
    if origin is Annotated:
        read = _reader(parts[0], strict)
        return partial(_ruled, read, parts[1].check) if strict else read
    inner = [_reader(each, strict) for each in parts if each not in (..., NoneType)]
    if origin is Union or origin is UnionType:
        return partial(_union, inner, NoneType in parts and not strict)
    if origin is tuple and parts[-1] is not ...:
        return partial(_tuple, inner)
    if origin is tuple or origin is frozenset:
        return partial(_list, origin, inner[0])
    if origin is not None:
        return partial(_mapping, inner[0], inner[1], not strict)
    if issubclass(kind, StrEnum):
        return partial(_member, {str(each): each for each in kind})
    if hasattr(kind, "decode_json"):
        return cast(_Reader, kind.decode_json)
    keys = {key: (name, _reader(hint, strict), omitted) for key, name, hint, omitted in _plan(kind, strict)}
    return partial(_noun, kind, keys)


def _scalar(kind: type, value: Any, where: str) -> Any:
    if type(value) is not kind:  # to `isinstance`, true is an integer
        raise DecodeError(f"{where}: expected {_SCALARS[kind]}")
    return value


def _ruled(read: _Reader, check: Callable[[Any], str | None], value: Any, where: str) -> Any:
    wrong = check(read(value, where))
    if wrong is not None:
        raise DecodeError(f"{where}: expected {wrong}")
    return value


def _member(members: Mapping[str, StrEnum], value: Any, where: str) -> StrEnum:
    if not isinstance(value, str) or value not in members:
        raise DecodeError(f"{where}: expected {', '.join(members)}")
    return members[value]


def _union(options: list[_Reader], nullable: bool, value: Any, where: str) -> Any:
    if value is None and nullable:
        return None
    for read in options[:-1]:
        try:
            return read(value, where)
        except DecodeError:
            continue
    return options[-1](value, where)


def _list(collection: Any, read: _Reader, value: Any, where: str) -> Any:
    if not isinstance(value, list):
        raise DecodeError(f"{where}: expected a list")
    return collection(read(each, f"{where}[{number}]") for number, each in enumerate(value))


def _tuple(items: list[_Reader], value: Any, where: str) -> tuple[Any, ...]:
    if not isinstance(value, list) or len(value) != len(items):
        raise DecodeError(f"{where}: expected a list of {len(items)} items")
    return tuple(read(value[number], f"{where}[{number}]") for number, read in enumerate(items))


def _mapping(read_key: _Reader, read: _Reader, named: bool, value: Any, where: str) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise DecodeError(f"{where}: expected an object")
    return {
        read_key(key, f"{where}: a key"): read(
            each, f"{where}[{key}]" if named and _NAME.fullmatch(key) else where
        )
        for key, each in value.items()
    }


def _noun(kind: Any, keys: Mapping[str, tuple[str, _Reader, Any]], value: Any, where: str) -> Any:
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
