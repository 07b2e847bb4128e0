"""Validate a Compose file against the official schema, dropping only the invalid keys.

`compose-spec.json` is schema/compose-spec.json of compose-spec/compose-spec at 170098b (Apache-2.0).
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path
from typing import Any

from gitmesh.composefile.common.quoting import redact_key
from gitmesh.composefile.common.value import (
    ComposeProblem,
    ComposeSyntaxError,
    ComposeValue,
    deepest_at,
    to_json,
)
from gitmesh.composefile.read.yaml import false_space_problem
from gitmesh.core.model.wording import closest_match

_STRING_COLLECTIONS = frozenset(("environment", "labels", "annotations", "sysctls", "extra_hosts"))
_SERVICE_MARKERS = frozenset(("image", "build", "extends"))
_SETTINGS_KEYS = frozenset(("environment", "env_file", "labels", "label_file", "extends"))
_BOOLEANS = dict.fromkeys(("true", "yes", "y", "on"), True) | dict.fromkeys(
    ("false", "no", "n", "off"), False
)
Keys = tuple[str | int, ...]


@cache
def schema() -> dict[str, Any]:
    """Return the official Compose JSON schema."""
    loaded: dict[str, Any] = json.loads((Path(__file__).parent / "compose-spec.json").read_bytes())
    return loaded


@cache
def service_keys() -> frozenset[str]:
    return frozenset(schema()["definitions"]["service"]["properties"])


def validate_document(document: ComposeValue, problems: list[ComposeProblem]) -> ComposeValue:
    """Return `document` without its invalid entries, and add a problem for each.

    Raises ComposeSyntaxError if the document is not a mapping.
    """
    if not isinstance(document.content, dict):
        raise ComposeSyntaxError(
            document.at,
            "this is not a Compose file",
            "start the file with a mapping, such as `services:`",
        )
    document = _with_services_key(document)
    for keys, message, answer in _violations(document):
        at = deepest_at(document, keys).at
        path = ".".join(redact_key(str(each)) for each in keys)
        hides = len(keys) > 2 and keys[0] == "services" and keys[2] in _SETTINGS_KEYS
        problems.append(ComposeProblem(at, f"`{path}`: {message}", answer, hides_settings=hides))
        document = _without_path(document, keys)
    return _with_booleans(document, [schema()])


def _with_booleans(value: ComposeValue, rules: Iterable[dict[str, Any]]) -> ComposeValue:
    """Convert strings such as `yes` and `False` at the keys that the schema's `rules` define as switches."""
    forms = [form for rule in rules for form in _alternatives(rule)]
    if value.items:
        inner = [form["items"] for form in forms if "items" in form]
        return value.with_content([_with_booleans(each, inner) for each in value.items])
    if value.map:
        return value.with_content(
            {key: _with_booleans(each, _rules_for_key(key, forms)) for key, each in value.map.items()}
        )
    # Free text, such as an environment variable, may be a boolean too, but may also be a number.
    types = [form.get("type", ()) for form in forms]
    is_switch = any("boolean" in each and "number" not in each for each in types)
    return value.with_content(_BOOLEANS.get(value.text.lower(), value.content)) if is_switch else value


def _alternatives(rule: dict[str, Any]) -> list[dict[str, Any]]:
    """Expand `$ref` and `oneOf` in a schema rule into a flat list of rules."""
    if "$ref" in rule:
        return _alternatives(schema()["definitions"][rule["$ref"].rpartition("/")[2]])
    return [form for each in rule["oneOf"] for form in _alternatives(each)] if "oneOf" in rule else [rule]


def _rules_for_key(key: str, forms: Iterable[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    for form in forms:
        if key in form.get("properties", ()):
            yield form["properties"][key]
        else:
            yield from form.get("patternProperties", {}).values()


def _with_services_key(document: ComposeValue) -> ComposeValue:
    """Move top-level services under `services`. Compose version 1 files and pasted excerpts omit that key."""
    own = {key for key in document.map if key in schema()["properties"] or key.startswith("x-")}
    services = {key: each for key, each in document.map.items() if key not in own}
    if own & {"services", "include"} or not any(
        each.map.keys() & _SERVICE_MARKERS for each in services.values()
    ):
        return document
    rest = {key: each for key, each in document.map.items() if key in own}
    return document.with_content(
        {
            **rest,
            "services": document.with_content(
                {name: _rename_legacy_net(services[name]) for name in services}
            ),
        }
    )


def _rename_legacy_net(service: ComposeValue) -> ComposeValue:
    if "net" not in service.map:
        return service
    return service.with_content(
        {"network_mode" if key == "net" else key: each for key, each in service.map.items()}
    )


@cache
def _validator() -> Any:
    from jsonschema_rs import Draft7Validator

    # Compose accepts duplicate entries and uses the last. `uniqueItems` must be removed from the schema,
    # because an error inside `oneOf` (as for `labels`) does not identify the failed rule.
    def lenient(rule: dict[str, Any]) -> dict[str, Any]:
        return {key: each for key, each in rule.items() if key != "uniqueItems"}

    return Draft7Validator(json.loads(json.dumps(schema()), object_hook=lenient))


def _violations(document: ComposeValue) -> Iterator[tuple[Keys, str, str]]:
    """Yield the key path, message and fix for each schema violation.

    List items come last first, so that removing one does not shift the others.
    """
    found: dict[Keys, tuple[str, str]] = {}
    for error in _validator().iter_errors(to_json(document)):
        path = tuple(error.instance_path)
        unexpected = getattr(error.kind, "unexpected", None)
        for key in unexpected or ():
            near = closest_match(key, _valid_keys(path), 0.7)
            hint = f"did you mean `{near}`?" if near else ""
            if (below := document.get(*map(str, path), key)) is not None and "image" in below.map:
                hint = "if this is a service, indent it like the other services"
            found[*path, key] = ("unknown Compose key", hint)
        if unexpected is None and path:
            for keys in _invalid_entries(deepest_at(document, path), path):
                found[keys] = (
                    "the value does not match the Compose specification",
                    _spacing_fix(document, keys),
                )
    for keys in sorted(
        found, key=lambda keys: [(isinstance(each, int), each) for each in keys], reverse=True
    ):
        yield keys, *found[keys]


def _invalid_entries(value: ComposeValue, path: Keys) -> list[Keys]:
    """Narrow an error at `path` to the non-string entries of a collection of strings, if possible."""
    entries: Iterable[tuple[str | int, ComposeValue]] = (*value.map.items(), *enumerate(value.items))
    invalid = [key for key, each in entries if isinstance(each.content, dict | list)]
    return [(*path, key) for key in invalid] if invalid and path[-1] in _STRING_COLLECTIONS else [path]


def _spacing_fix(document: ComposeValue, keys: Keys) -> str:
    """Return the fix if a missing or extra space made YAML read another type, or an empty string."""
    if problem := false_space_problem(deepest_at(document, keys).text):
        return problem
    if not isinstance(keys[-1], int) or len(deepest_at(document, keys).map) != 1:
        return ""
    return (
        "write list items as `NAME=value`, and quote items that contain `: `"
        if keys[-2] in _STRING_COLLECTIONS
        else "remove the space after `:`"
    )


def _valid_keys(path: Keys) -> list[str]:
    return (
        sorted(service_keys()) if len(path) == 2 and path[0] == "services" else list(schema()["properties"])
    )


def _without_path(value: ComposeValue, keys: Keys) -> ComposeValue:
    first, *rest = keys
    if isinstance(first, int):
        items = list(value.items)
        if first < len(items):
            items[first : first + 1] = [_without_path(items[first], tuple(rest))] if rest else []
        return value.with_content(items)
    entries = dict(value.map)
    if first in entries:
        if rest:
            entries[first] = _without_path(entries[first], tuple(rest))
        else:
            del entries[first]
    return value.with_content(entries)
