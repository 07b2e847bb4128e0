"""Validate values against contract schemas, and narrow those schemas (A6).

The subset is deliberately stricter than JSON Schema: patterns match whole values in ASCII mode, `1.0` is not
an integer, unknown keywords are refused, formats are checked, nothing is fetched, and strings contain no
control characters. The internal keyword `lines: many` allows newlines and tabs; only the resolver sets it,
for multi-line secrets.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

from gitmesh.core.contract.patterns import LONGEST_MATCHED, compile_pattern, intersect_patterns
from gitmesh.core.contract.schema_subset import LEAST, NOTES, SHOWN, SPEAKS_OF, TYPES, check_schema
from gitmesh.core.contract.string_formats import FORMATS
from gitmesh.core.model.hostname import STRAY, has_invalid_character
from gitmesh.core.model.mesh import Json, Schema

ALPHABETS: Mapping[str, str] = {
    "alnum": "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789",
    "hex": "0123456789abcdef",
    "base64": "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/",
    "base64url": "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_",
    "mixed": "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_.!",
}
"""The characters of generated secrets, by `form`."""
MADE_LENGTH = 43
"""43 letters and digits hold 256 bits."""

_CONTROL = "[\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]"
_CONTROL_BUT_LINES = "[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]"


# --- validation -------------------------------------------------------------------------------------


def check_value(schema: Schema, value: Json) -> str | None:
    """Return why `value` violates `schema`, without quoting the value, or None if it is valid."""
    types = schema.get("type")
    if types is not None and _type_of(value) not in ([types] if isinstance(types, str) else types):
        names = [types] if isinstance(types, str) else types
        return f"expected {' or '.join(TYPES[each] for each in names)}"
    if "enum" in schema and not any(_equal(value, each) for each in schema["enum"]):
        return f"expected one of {', '.join(map(_shown, schema['enum']))}"
    if "const" in schema and not _equal(value, schema["const"]):
        return f"expected {_shown(schema['const'])}"
    match value:
        case str():
            return _wrong_text(schema, value)
        case bool() | None:
            return None
        case int():
            return _wrong_number(schema, value)
        case list():
            return _wrong_list(schema, value)
        case Mapping():
            return _wrong_map(schema, value)
        case _:
            return "decimal numbers must be written as quoted text"


def _type_of(value: Json) -> str:
    match value:
        case None:
            return "null"
        case bool():
            return "boolean"
        case str():
            return "string"
        case int():
            return "integer"
        case list():
            return "array"
        case Mapping():
            return "object"
        case _:
            return "number"


def _equal(one: Json, other: Json) -> bool:
    """Return whether two values are deeply equal as JSON, in which `true` differs from 1."""
    if _type_of(one) != _type_of(other):
        return False
    match one:
        case list():
            return len(one) == len(other) and all(map(_equal, one, other))
        case Mapping():
            return one.keys() == other.keys() and all(_equal(each, other[key]) for key, each in one.items())
        case _:
            return bool(one == other)


def _shown(value: Json) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    return "nothing" if value is None else str(value)


def _wrong_text(schema: Schema, value: str) -> str | None:
    many = schema.get("lines") == "many"
    if not value.isprintable() and re.search(_CONTROL_BUT_LINES if many else _CONTROL, value):
        return "contains a control character" + ("" if many else " or more than one line")
    if len(value) < schema.get("minLength", 0):
        return f"shorter than {schema['minLength']} characters"
    if "maxLength" in schema and len(value) > schema["maxLength"]:
        return f"longer than {schema['maxLength']} characters"
    if "format" in schema:
        wanted, fits = FORMATS[schema["format"]]
        if not fits(value):
            stray = schema["format"] == "hostname" and has_invalid_character(value)
            return f"expected {wanted}; {STRAY}" if stray else f"expected {wanted}"
    if "pattern" in schema:
        if len(value) > LONGEST_MATCHED:
            return f"longer than {LONGEST_MATCHED} characters, the limit for values that must match a pattern"
        if not compile_pattern(schema["pattern"]).fullmatch(value):
            return f"does not match the pattern {schema['pattern']}"
    return None


def _wrong_number(schema: Schema, value: int) -> str | None:
    if "minimum" in schema and value < schema["minimum"]:
        return f"less than {schema['minimum']}"
    if "maximum" in schema and value > schema["maximum"]:
        return f"more than {schema['maximum']}"
    return None


def _wrong_count(schema: Schema, least: str, most: str, count: int, what: str) -> str | None:
    """Return a message if `count` violates the schema's minimum or maximum keyword, or None."""
    if count < schema.get(least, 0):
        return f"fewer than {schema[least]} {what}"
    if most in schema and count > schema[most]:
        return f"more than {schema[most]} {what}"
    return None


def _wrong_list(schema: Schema, value: Sequence[Json]) -> str | None:
    wrong = _wrong_count(schema, "minItems", "maxItems", len(value), "items")
    if wrong is not None:
        return wrong
    items = schema.get("items", {})
    for number, each in enumerate(value, 1):
        wrong = check_value(items, each)
        if wrong is not None:
            return f"item {number}: {wrong}"
        if schema.get("uniqueItems") and any(_equal(each, other) for other in value[: number - 1]):
            return f"item {number} is a duplicate"
    return None


def _wrong_map(schema: Schema, value: Mapping[str, Json]) -> str | None:
    wrong = _wrong_count(schema, "minProperties", "maxProperties", len(value), "entries")
    if wrong is not None:
        return wrong
    for name in schema.get("required", ()):
        if name not in value:
            return f"the key `{name}` is missing"
    properties, others = schema.get("properties", {}), schema.get("additionalProperties", True)
    for name, each in value.items():
        shown = f"`{name}`" if SHOWN.fullmatch(name) else "a key"
        wrong = check_value(schema.get("propertyNames", {}), name)
        if wrong is not None:
            return f"invalid key {shown}: {wrong}" if shown.startswith("`") else f"invalid key: {wrong}"
        if name not in properties and others is False:
            return f"{shown} is not one of the allowed keys ({', '.join(properties) or 'none'})"
        wrong = check_value(properties.get(name, {} if isinstance(others, bool) else others), each)
        if wrong is not None:
            return f"{shown}: {wrong}"
    return None


# --- narrowing -----------------------------------------------------------------------------------------


class _WideningError(Exception):
    """A narrowing loosens its base schema or allows no value."""


def narrow(base: Schema, narrowing: Schema) -> tuple[Schema, str | None]:
    """Return (intersection of the schemas, None), or (`base`, reason) if the narrowing is refused.

    A narrowing must not loosen `base` or exclude every value (A6).
    """
    faults = check_schema(narrowing)
    if faults:
        keys, message = faults[0]
        return base, f"{'.'.join(map(str, keys))}: {message}" if keys else message
    try:
        return _narrowed(base, narrowing), None
    except _WideningError as loosens:
        return base, str(loosens)


def _narrowed(base: Schema, narrowing: Schema) -> Schema:
    result = dict(base)
    for keyword, value in narrowing.items():
        if keyword in base and keyword not in (*NOTES, "properties"):
            result[keyword] = _both(keyword, base[keyword], value)
        else:
            result[keyword] = value
    _refuse_new_properties(base, narrowing)
    if "properties" in result:
        result["properties"] = _both_properties(base, narrowing)
    _refuse_misplaced(result, narrowing)
    _refuse_empty(result)
    return result


def _narrowed_part(name: str, base: Schema, narrowing: Schema) -> Schema:
    """Intersect two subschemas, prefixing any `_WideningError` with `name`."""
    try:
        return _narrowed(base, narrowing)
    except _WideningError as loosens:
        raise _WideningError(f"`{name}`: {loosens}") from None


def _both(keyword: str, base: Json, value: Json) -> Json:
    """Return one keyword's value in the intersection, or raise `_WideningError`."""
    if keyword in LEAST or keyword in LEAST.values():
        return _bound(keyword, base, value)
    combine: Mapping[str, Callable[[Json, Json], Json]] = {
        "type": _both_types,
        "enum": _both_enums,
        "pattern": intersect_patterns,
        "items": partial(_narrowed_part, "items"),
        "propertyNames": partial(_narrowed_part, "propertyNames"),
        "required": lambda one, other: list(dict.fromkeys([*one, *other])),
        "additionalProperties": _both_others,
    }
    if keyword in combine:
        return combine[keyword](base, value)
    if not _equal(base, value) and not (keyword == "uniqueItems" and value is True):
        raise _WideningError(f"the contract sets a different `{keyword}`: {_shown(base)}")
    return value


def _bound(keyword: str, base: int, value: int) -> int:
    loosens = value < base if keyword in LEAST else value > base
    if loosens:
        raise _WideningError(f"`{keyword}: {value}` is less strict than the contract's limit of {base}")
    return value


def _both_types(base: Json, value: Json) -> Json:
    allowed = [base] if isinstance(base, str) else base
    if not set([value] if isinstance(value, str) else value) <= set(allowed):
        raise _WideningError(f"the contract's type is {' or '.join(allowed)}")
    return value


def _both_enums(base: list[Json], value: list[Json]) -> list[Json]:
    if not all(any(_equal(each, one) for one in base) for each in value):
        raise _WideningError(
            f"`enum` lists a value that the contract does not allow (allowed: {', '.join(map(_shown, base))})"
        )
    return value


def _both_properties(base: Schema, narrowing: Schema) -> dict[str, Schema]:
    """Return the intersected schema of each named property, except those that `narrowing` forbids."""
    names = dict.fromkeys([*base.get("properties", {}), *narrowing.get("properties", {})])
    wanted = {name: _property(narrowing, name) for name in names}
    return {
        name: _narrowed_part(name, _property(base, name) or {}, schema)
        for name, schema in wanted.items()
        if schema is not None
    }


def _property(schema: Schema, name: str) -> Schema | None:
    """Return a property's schema, falling back to `additionalProperties`; None if it is forbidden."""
    rule = schema.get("properties", {}).get(name, schema.get("additionalProperties", True))
    if isinstance(rule, bool):
        return {} if rule else None
    return dict(rule)


def _both_others(base: Json, value: Json) -> Json:
    if base is True or value is False:
        return value
    if base is False or value is True:
        raise _WideningError("`additionalProperties` is less strict than the contract")
    return _narrowed_part("additionalProperties", base, value)


def _refuse_new_properties(base: Schema, narrowing: Schema) -> None:
    if base.get("additionalProperties") is False:
        for name in narrowing.get("properties", {}):
            if name not in base.get("properties", {}):
                raise _WideningError(f"`{name}` is not one of the contract's properties")


def _refuse_misplaced(result: Schema, narrowing: Schema) -> None:
    kind = result.get("type")
    for keyword in narrowing:
        if isinstance(kind, str) and SPEAKS_OF.get(keyword, kind) != kind:
            raise _WideningError(f"`{keyword}` does not apply to the contract's `type: {kind}`")


def _refuse_empty(result: Schema) -> None:
    """Raise `_WideningError` if no value can satisfy the schema. Patterns are not compared."""
    for least, most in LEAST.items():
        if least in result and most in result and result[least] > result[most]:
            raise _WideningError(
                f"no value satisfies both schemas: `{least}` would be {result[least]} and `{most}` would be "
                f"{result[most]}"
            )
    rest = {keyword: value for keyword, value in result.items() if keyword not in ("enum", "const")}
    if "const" in result and check_value(result, result["const"]) is not None:
        raise _WideningError("no value satisfies both schemas: the value of `const` is not allowed")
    if "enum" in result and all(check_value(rest, each) is not None for each in result["enum"]):
        raise _WideningError("no value satisfies both schemas: every value of `enum` is excluded")
    _refuse_empty_map(result)
    _refuse_empty_list(result)


def _refuse_empty_map(result: Schema) -> None:
    required, names = result.get("required", ()), result.get("properties", {})
    closed = result.get("additionalProperties") is False
    for name in required:
        if closed and name not in names:
            raise _WideningError(f"no value satisfies both schemas: `{name}` is required but not allowed")
    if len(set(required)) > result.get("maxProperties", len(required)):
        raise _WideningError(
            f"no value satisfies both schemas: the {len(set(required))} required keys exceed `maxProperties`"
        )
    if closed and result.get("minProperties", 0) > len(names):
        raise _WideningError(
            f"no value satisfies both schemas: `minProperties` exceeds the {len(names)} allowed keys"
        )


def _refuse_empty_list(result: Schema) -> None:
    choices = result.get("items", {}).get("enum")
    if result.get("uniqueItems") and choices is not None and result.get("minItems", 0) > len(choices):
        raise _WideningError(
            f"no value satisfies both schemas: `minItems` exceeds the {len(choices)} allowed items"
        )


# --- generated values -------------------------------------------------------------------------------


def generated_length(schema: Schema, length: int = MADE_LENGTH) -> int:
    """Return `length` clamped to the schema's `minLength` and `maxLength`."""
    wanted: int = max(length, schema.get("minLength", 0))
    longest: int = schema.get("maxLength", wanted)
    return min(wanted, longest)


def can_be_generated(schema: Schema, form: str, length: int = MADE_LENGTH) -> bool:
    """Return whether any sample secret of the given `form` satisfies `schema`.

    The samples are deterministic so that refusals are reproducible.
    """
    return any(check_value(schema, each) is None for each in _tries(schema, form, length))


def _tries(schema: Schema, form: str, length: int) -> Iterator[str]:
    alphabet = ALPHABETS[form]
    for number in range(64 if "pattern" in schema or "format" in schema or "enum" in schema else 1):
        stream = hashlib.shake_256(f"{form}:{number}".encode()).digest(generated_length(schema, length))
        yield "".join(alphabet[each % len(alphabet)] for each in stream)
