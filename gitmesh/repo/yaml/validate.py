"""Validate mesh files against `schemas/*.json` and explain the violations.

jsonschema-rs validates in microseconds, and jsonschema runs only to explain a failure. Both are imported
lazily. The schema registry is empty, so nothing is ever fetched.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from itertools import pairwise
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from gitmesh.assets import asset
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import (
    TEXT_PLACEHOLDER,
    At,
    Code,
    Drop,
    Fix,
    Put,
    Quote,
    Refusal,
    Respell,
    as_fixes,
    fill_fix,
)
from gitmesh.repo.yaml.root_causes import intended_key, nearest_choice, root_violations, unknown_keys
from gitmesh.repo.yaml.strict import format_keys, printable_name

if TYPE_CHECKING:
    from jsonschema.exceptions import ValidationError

KINDS = (
    "mesh",
    "contract",
    "module",
    "node",
    "assignment",
    "spread",
    "values",
    "rotations",
    "purges",
    "reveals",
    "choose",
    "catalogue",
    "seats",
)

Violation = Any
"""A `jsonschema.ValidationError`, untyped because its stubs mark every attribute as possibly unset."""

_SUBSET = "subset.json"
"""The JSON Schema subset allowed in contracts, referenced by the contract and module schemas."""
_MAX_REFUSALS = 50

_SEE_SCHEMA = "see the expected structure: gitmesh schema {}"
_OF_SCALAR = ("description", "type", "enum", "pattern", "minimum", "maximum", "maxLength", "examples")
_TYPES = {
    "object": "a map",
    "array": "a list",
    "string": "text",
    "integer": "a whole number",
    "boolean": "true or false",
    "null": "nothing",
}


def check(kind: str, file: str, value: Json) -> list[Refusal]:
    """Return refusals for the violations of `schemas/<kind>.json` in `value`.

    An empty file (None) counts as an empty map or list. Raises `ValueError` if `kind` is not in `KINDS`.
    """
    if value is None:
        value = [] if schema(kind).get("type") == "array" else {}
    if _fast_validator(kind).is_valid(value):
        return []
    violations = _outside_invalid_keys(list(_detailed_validator(kind).iter_errors(value)))
    errors, whole_values = root_violations(violations, value)
    refusals = {refusal for error in errors for refusal in _violation_refusals(file, error)}
    refusals |= {
        _schema_refusal(file, keys, message, _SEE_SCHEMA.format(kind))
        for keys, message in whole_values.items()
    }
    if not refusals:
        return [
            _schema_refusal(
                file, (), f"this is not a valid {kind} file", "see the file's schema: gitmesh schema"
            )
        ]
    return sorted(refusals, key=lambda refusal: (list(map(str, refusal.at.keys)), refusal.message))[
        :_MAX_REFUSALS
    ]


@cache
def schema(kind: str) -> dict[str, Any]:
    """Return the self-contained JSON Schema for `kind`. Raises `ValueError` for an unknown kind."""
    if kind not in KINDS:
        raise ValueError(f"unknown file kind {kind!r}")
    text = (asset("schemas") / f"{kind}.json").read_text("utf-8")
    loaded: dict[str, Any] = json.loads(text.replace(f'"{_SUBSET}#', '"#'))
    if _SUBSET in text:
        loaded["$defs"] |= json.loads((asset("schemas") / _SUBSET).read_bytes())["$defs"]
    return loaded


@cache
def _fast_validator(kind: str) -> Any:
    from jsonschema_rs import Draft202012Validator

    return Draft202012Validator(schema(kind))


@cache
def _detailed_validator(kind: str) -> Any:
    from jsonschema import Draft202012Validator
    from jsonschema.validators import extend
    from referencing import Registry

    # `$` matches before a final newline in Python only.
    validator = extend(Draft202012Validator, {"pattern": _validate_pattern})  # type: ignore[no-untyped-call]  # in its stubs
    return validator(schema(kind), registry=Registry())


def _validate_pattern(
    _validator: Any, pattern: str, instance: Json, _schema: Any
) -> Iterator[ValidationError]:
    from jsonschema.exceptions import ValidationError

    if isinstance(instance, str) and not re.search(re.sub(r"\$$", r"\\Z", pattern), instance):
        yield ValidationError("does not match the expected format")


# --- messages ---


def _violation_refusals(file: str, error: Violation) -> Iterator[Refusal]:
    """Yield the refusals for one violation, narrowing alternatives to the intended form."""
    from gitmesh.repo.yaml.compose_hints import compose_value_hint  # valid files need no hints

    keys = tuple(error.absolute_path)
    message = error.schema.get("errorMessage") if isinstance(error.schema, Mapping) else None
    match error.validator:
        case "additionalProperties" if error.validator_value is False:
            properties = list(error.schema.get("properties", ()))
            for key in unknown_keys(error):
                close = intended_key(key, error)
                yield _unknown_key_refusal(file, (*keys, key), close, properties, error.instance[key])
        case _ if _is_key_name_error(error):
            why = message or "does not match the expected format"
            yield _schema_refusal(file, (*keys, str(error.instance)), f"invalid key: {why}")
        case "required":
            yield from _missing_key_refusals(file, keys, error)
        case "dependentRequired":
            yield from _dependent_key_refusals(file, keys, error)
        case "anyOf" | "oneOf" if _is_choice_of_keys(error):
            yield from _key_choice_refusals(file, keys, error)
        case "pattern" if keys[::2] == ("containers", "image") and file.startswith("modules/"):
            pin = Fix("pin the image to the digest from its registry", "gitmesh image pin")
            yield replace(_schema_refusal(file, keys, str(message), value=True), answers=(pin,))
        case "enum":
            yield _enum_refusal(file, keys, error, message)
        case _:
            text = message or _default_message(error)
            known = compose_value_hint(keys, error.instance) or _with_placeholder(
                _suggest_fix(file, keys, error), error
            )
            # A `not` rule names what is forbidden; only the schema shows what is allowed instead.
            answer = known or ("see the file's schema: gitmesh schema" if error.validator == "not" else None)
            yield _schema_refusal(file, keys, text, answer, value=True)


def _schema_refusal(
    file: str,
    keys: tuple[str | int, ...],
    problem: str,
    answer: str | Fix | None = None,
    *,
    value: bool = False,
) -> Refusal:
    message = f"`{format_keys(keys)}`: {problem}" if keys else problem
    answers = as_fixes([answer]) if answer else ()
    return Refusal(Code.SCHEMA, file, message, At(file, keys, value), answers=answers)


def _unknown_key_refusal(
    file: str, keys: tuple[str | int, ...], close: str | None, known: Sequence[str], value: Json = None
) -> Refusal:
    """Return an unknown-key refusal. Repeats of the key within the file share one root cause."""
    from gitmesh.repo.yaml.compose_hints import compose_key_hint  # valid files need no hints

    message, answer = "unknown key", compose_key_hint(file, keys, value)
    edits: tuple[Respell | Drop, ...] = () if answer else (Drop(),)
    if answer is None and close:
        edits = (Respell(str(keys[-1]), close),)
        message, answer = f"unknown key; did you mean `{close}`?", f"write `{close}`"
    answer = answer or f"{_other_file_hint(keys)}use one of the valid keys: {_join_quoted(known)}"
    return replace(
        _schema_refusal(file, keys, message, Fix(answer, edits=edits)),
        root=f"{file} has {keys[-1]}: {answer}",
    )


def _other_file_hint(keys: tuple[str | int, ...]) -> str:
    """Return the start of a fix if an unknown top-level key is a setting of the mesh or of a node."""
    for kind, file in (("mesh", "mesh.yaml"), ("node", "nodes/NODE.yaml")):
        if len(keys) == 1 and keys[0] in schema(kind)["properties"]:
            return f"if you meant the {kind}'s setting, move it to {file}; otherwise "
    return ""


def _outside_invalid_keys(errors: Sequence[Violation]) -> Iterator[Violation]:
    """Skip the violations in the value of an invalid key, which may belong in another map (B10)."""
    invalid = {(*error.absolute_path, error.instance) for error in errors if _is_key_name_error(error)}
    for error in errors:
        keys = tuple(error.absolute_path)
        if invalid.isdisjoint(keys[: depth + 1] for depth in range(len(keys))):
            yield error


def _is_key_name_error(error: Violation) -> bool:
    """Return whether the `propertyNames` keyword failed, rather than a property with that name."""
    path = ["", *map(str, error.absolute_schema_path)]
    return any(part == "propertyNames" and before != "properties" for before, part in pairwise(path))


def _missing_key_refusals(file: str, keys: tuple[str | int, ...], error: Violation) -> Iterator[Refusal]:
    """Yield the refusal for a missing key, which jsonschema identifies only in its message."""
    known = error.schema.get("properties", {})
    for key in error.validator_value:
        if key in error.instance or f"'{key}' " not in error.message:
            continue
        about = str(known.get(key, {}).get("description", "")) if isinstance(known.get(key), Mapping) else ""
        misspelt = next((each for each in unknown_keys(error) if intended_key(each, error) == key), None)
        if misspelt is not None:
            yield _unknown_key_refusal(file, (*keys, misspelt), key, list(known))
            continue
        about = about.partition("\n\n")[0]  # Later paragraphs are too detailed for a one-line fix.
        yield _schema_refusal(
            file, keys, f"`{key}` is missing", f"add `{key}`" + (f": {about}" if about else "")
        )


def _dependent_key_refusals(file: str, keys: tuple[str | int, ...], error: Violation) -> Iterator[Refusal]:
    """Yield refusals for missing keys that another key requires, unless they are only misspelt."""
    meanings = {intended_key(each, error) for each in unknown_keys(error)}
    for key, needed in error.validator_value.items():
        for each in needed if key in error.instance else ():
            if each not in error.instance and each not in meanings:
                yield _schema_refusal(
                    file, keys, f"`{each}` is missing, but `{key}` requires it", f"add `{each}`"
                )


def _is_choice_of_keys(error: Violation) -> bool:
    """Return whether each alternative of the failed `anyOf` or `oneOf` only requires map keys."""
    branches = error.validator_value
    return isinstance(branches, list) and all(set(branch) == {"required"} for branch in branches)


def _key_choice_refusals(file: str, keys: tuple[str | int, ...], error: Violation) -> Iterator[Refusal]:
    """Yield the refusal for a map that needs exactly one of several keys, naming a typo if found."""
    choices = [branch["required"][0] for branch in error.validator_value]
    message = str(error.schema.get("errorMessage", f"needs one of {_join_quoted(choices)}"))
    if not isinstance(error.instance, Mapping):
        return
    if not any(choice in error.instance for choice in choices):
        if "module" in choices and "contract" in error.instance:
            yield _contract_key_refusal(file, keys, error.instance["contract"])
            return
        for key in error.instance:
            if close := nearest_choice(key, choices):
                yield _unknown_key_refusal(file, (*keys, key), close, choices)
                return
    present = [choice for choice in choices if choice in error.instance]
    answer = (
        f"keep one of {_join_quoted(present)}" if len(present) > 1 else f"add one of {_join_quoted(choices)}"
    )
    yield _schema_refusal(file, keys, message, answer)


def _contract_key_refusal(file: str, keys: tuple[str | int, ...], contract: Json) -> Refusal:
    """Return the refusal for `{contract: NAME}`, the natural guess for a requirement's `{module: NAME}`."""
    is_name = isinstance(contract, str) and re.fullmatch("[a-z][a-z0-9-]{0,31}", contract)
    text = f"write `module: {contract if is_name else 'NAME'}`"  # anything but a name may be a secret
    fix = Fix(text, edits=(Respell("contract", "module"),))
    problem = "unknown key; a requirement names its contract with `module`"
    return _schema_refusal(file, (*keys, "contract"), problem, fix)


def _enum_refusal(file: str, keys: tuple[str | int, ...], error: Violation, message: str | None) -> Refusal:
    choices = [each if isinstance(each, str) else json.dumps(each) for each in error.validator_value]
    close = nearest_choice(error.instance, choices) if isinstance(error.instance, str) else None
    expected = message or f"expected {_join_quoted(choices, 'or')}"
    tail = f"; did you mean `{close}`?" if close else ""
    answer = Fix(f"write `{close}`", edits=(Respell(error.instance, close),)) if close else None
    return _schema_refusal(file, keys, expected + tail, _with_placeholder(answer, error), value=True)


def _with_placeholder(answer: str | Fix | None, error: Violation) -> str | Fix | None:
    """Add a placeholder edit to the fix if the scalar's schema is narrow enough to reject it."""
    known = error.schema if isinstance(error.schema, Mapping) else {}
    is_narrow = known.get("type") == "string" and not re.search(known.get("pattern", ""), TEXT_PLACEHOLDER)
    is_narrow = is_narrow or known.get("type") in ("integer", "boolean") or "enum" in known
    if isinstance(answer, Fix) or isinstance(error.instance, dict | list) or not is_narrow:
        return answer
    if answer is None:
        example = f", such as `{known['examples'][0]}`" if known.get("examples") else ""
        answer = f"write a valid value{example}"
    return fill_fix(answer, {key: known[key] for key in _OF_SCALAR if key in known})


def _default_message(error: Violation) -> str:
    wanted: Any = error.validator_value
    match error.validator:
        case "type":
            return (
                f"expected {_describe_types(wanted)}, but the value is {_describe_value_type(error.instance)}"
            )
        case "const":
            return f"expected `{wanted if isinstance(wanted, str) else json.dumps(wanted)}`"
        case "minimum":
            return f"expected a number of at least {wanted}"
        case "maximum":
            return f"expected a number of at most {wanted}"
        case "minItems" | "minProperties":
            return "expected at least one item"
        case "uniqueItems":
            return "an item is listed twice"
        case _:
            return "does not match the expected format"


def _suggest_fix(file: str, keys: tuple[str | int, ...], error: Violation) -> str | Fix | None:
    if error.validator == "uniqueItems":
        return "remove the duplicate"
    known = error.schema if isinstance(error.schema, Mapping) else {}
    if error.validator == "pattern" and known.get("pattern", "").startswith("^/") and known.get("examples"):
        return f"write an absolute path, such as `{known['examples'][0]}`"
    if error.validator != "type":
        return None
    if isinstance(error.instance, int) and "string" in _type_names(error.validator_value):
        if re.search(known.get("pattern", ""), str(error.instance)):
            return Fix("if it is text, quote it", edits=(Quote(),))
        if not known.get("examples"):
            return None
    example = f"`{_format_example(keys, known['examples'][0])}`" if known.get("examples") else ""
    if error.instance is None:
        return f"{f'write {example}' if example else 'set a value'}, or remove the key"
    text = error.instance if isinstance(error.instance, str) else ""
    if "boolean" in _type_names(error.validator_value) and text.lower() in ("true", "false", "yes", "no"):
        return "write `true` or `false`, without quotes"
    if "array" in _type_names(error.validator_value) and text:
        names: list[Json] = [each.strip() for each in text.split(",")]
        form = known.get("items", {}).get("pattern", "")
        if not all(re.fullmatch("[a-z0-9-]+", each) and re.search(form, each) for each in names):
            return f"put it in brackets: {example or '[ … ]'}"
        return Fix(
            f"put it in brackets: `{_format_example(keys, names)}`", edits=(Put(At(file, keys), names),)
        )
    return f"write {example}" if example else None


def _format_example(keys: tuple[str | int, ...], value: Json) -> str:
    """Return `value` as YAML, preceded by its key if it has one."""
    from gitmesh.repo.yaml.render import render  # lazy: loads the slow YAML parser

    return f"{keys[-1]}: {render(value)}" if keys and isinstance(keys[-1], str) else render(value)


def _type_names(types: Any) -> list[str]:
    return [types] if isinstance(types, str) else list(types)


def _describe_types(types: Any) -> str:
    names = _type_names(types)
    # Omit "or nothing", which does not help a user who has filled in the section.
    names = names[:1] if names in (["object", "null"], ["array", "null"]) else names
    return " or ".join(_TYPES.get(each, each) for each in names)


def _describe_value_type(value: Json) -> str:
    kinds = {bool: "boolean", int: "integer", str: "string", list: "array", dict: "object"}
    return next((_TYPES[name] for kind, name in kinds.items() if isinstance(value, kind)), "empty")


def _join_quoted(words: Sequence[str], joint: str = "and") -> str:
    shown = [f"`{printable_name(word)}`" for word in words]
    if len(shown) < 2:
        return "".join(shown)
    return f"{', '.join(shown[:-1])} {joint} {shown[-1]}"
