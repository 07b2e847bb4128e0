"""Validate schemas against the subset of JSON Schema that contracts may use (A6).

Full JSON Schema is unsafe in third-party files: a `$ref` may be fetched over the network, and a misspelt
keyword silently checks nothing.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from gitmesh.core.contract.patterns import pattern_problem
from gitmesh.core.contract.string_formats import FORMATS
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.wording import closest_match

Keys = tuple[str | int, ...]

TYPES = {
    "string": "text",
    "integer": "an integer",
    "boolean": "true or false",
    "array": "a list",
    "object": "a map",
    "null": "nothing",
}
ANNOTATION_KEYWORDS = ("title", "description", "examples", "default")
KEYWORD_TYPES = {
    "pattern": "string",
    "minLength": "string",
    "maxLength": "string",
    "format": "string",
    "minimum": "integer",
    "maximum": "integer",
    "items": "array",
    "minItems": "array",
    "maxItems": "array",
    "uniqueItems": "array",
    "properties": "object",
    "required": "object",
    "additionalProperties": "object",
    "propertyNames": "object",
    "minProperties": "object",
    "maxProperties": "object",
}
MIN_TO_MAX_KEYWORD = {
    "minLength": "maxLength",
    "minimum": "maximum",
    "minItems": "maxItems",
    "minProperties": "maxProperties",
}
_COUNTS = {"minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties"}
KEYWORDS = ("type", "enum", "const", *KEYWORD_TYPES, *ANNOTATION_KEYWORDS)
PRINTABLE_KEY = re.compile(r"[A-Za-z0-9_.-]{1,60}", re.ASCII)


def check_schema(schema: Json) -> list[tuple[Keys, str]]:
    """Return (key path, message) for each problem in `schema`."""
    return list(_schema_faults(schema, ()))


def _schema_faults(schema: Json, at: Keys) -> Iterator[tuple[Keys, str]]:
    if not isinstance(schema, Mapping):
        yield at, "expected a schema, which is a map"
        return
    for keyword, value in schema.items():
        here = (*at, keyword)
        if keyword not in KEYWORDS:
            yield here, _unknown_keyword_message(keyword)
        elif keyword not in ANNOTATION_KEYWORDS:
            yield from _keyword_faults(keyword, value, here)
            yield from _inapplicable_keyword_faults(schema, keyword, here)
        elif _has_float(value):
            yield here, "decimal numbers must be written as quoted text"
    for least, most in MIN_TO_MAX_KEYWORD.items():
        if _is_integer(schema.get(least)) and _is_integer(schema.get(most)) and schema[least] > schema[most]:
            yield (*at, least), f"`{least}` is greater than `{most}`"


def _unknown_keyword_message(keyword: str) -> str:
    if keyword in ("$ref", "$dynamicRef"):
        return "references to other schemas are not supported"
    near = closest_match(keyword, KEYWORDS)
    meant = f"; did you mean `{near}`?" if near else f"; supported keywords: {', '.join(KEYWORDS)}"
    name = f"`{keyword}`" if PRINTABLE_KEY.fullmatch(keyword) else "this"
    return f"{name} is not a supported schema keyword{meant}"


def _keyword_faults(keyword: str, value: Json, at: Keys) -> Iterator[tuple[Keys, str]]:
    if keyword == "type":
        types = value if isinstance(value, list) and value else [value]
        if not all(isinstance(each, str) and each in TYPES for each in types):
            yield at, f"expected one of {', '.join(TYPES)}"
    elif keyword in ("enum", "const"):
        yield from _enum_or_const_faults(keyword, value, at)
    elif keyword == "pattern":
        problem = pattern_problem(value) if isinstance(value, str) else "is not text"
        if problem is not None:
            yield at, f"the pattern {problem}"
    elif keyword == "format":
        if not isinstance(value, str) or value not in FORMATS:
            yield at, f"expected one of the formats {', '.join(FORMATS)}"
    elif keyword in ("items", "propertyNames"):
        yield from _schema_faults(value, at)
    elif keyword == "additionalProperties":
        if not isinstance(value, bool):
            yield from _schema_faults(value, at)
    elif keyword == "properties":
        yield from _properties_faults(value, at)
    elif keyword == "required":
        if not isinstance(value, list) or not all(isinstance(each, str) for each in value):
            yield at, "expected a list of names"
    elif keyword == "uniqueItems":
        if not isinstance(value, bool):
            yield at, "expected true or false"
    elif not _is_integer(value) or (keyword in _COUNTS and value < 0):
        yield at, "expected an integer" + (", 0 or more" if keyword in _COUNTS else "")


def _enum_or_const_faults(keyword: str, value: Json, at: Keys) -> Iterator[tuple[Keys, str]]:
    if keyword == "enum" and (not isinstance(value, list) or not value):
        yield at, "expected a list of at least one value"
    elif _has_float(value):
        yield at, "decimal numbers must be written as quoted text"


def _properties_faults(value: Json, at: Keys) -> Iterator[tuple[Keys, str]]:
    if not isinstance(value, Mapping):
        yield at, "expected a map of names to schemas"
        return
    for name, schema in value.items():
        yield from _schema_faults(schema, (*at, name))


def _inapplicable_keyword_faults(
    schema: Mapping[str, Json], keyword: str, at: Keys
) -> Iterator[tuple[Keys, str]]:
    kind, meant = schema.get("type"), KEYWORD_TYPES.get(keyword)
    if isinstance(kind, str) and kind in TYPES and meant is not None and kind != meant:
        yield at, f"`{keyword}` does not apply to `type: {kind}`"


def _is_integer(value: Json) -> bool:
    return type(value) is int


def _has_float(value: Json) -> bool:
    if isinstance(value, Mapping):
        return any(map(_has_float, value.values()))
    if isinstance(value, list):
        return any(map(_has_float, value))
    return isinstance(value, float)
