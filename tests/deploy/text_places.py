"""Derive every place that takes text or a number from the schemas, and write a value there."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache, reduce
from operator import getitem
from typing import Any

from jsonschema_rs import Draft202012Validator

from gitmesh.repo.yaml import document
from gitmesh.repo.yaml.validate import schema

_KINDS = {
    r"mesh\.yaml": "mesh",
    r"nodes/.*": "node",
    r"contracts/.*": "contract",
    r"modules/[^/]*/module\.yaml": "module",
    r"assignments/.*": "assignment",
    r"spreads/.*": "spread",
    r"values/.*": "values",
}
_FORMS = ("{}", "/{}", "a/{}", "a:1@sha256:{}", "https://example.org/{}")
"""The ways to write free text where a pattern restricts its beginning."""
_FILLERS = ("extra", "/extra", "daily", 1, ["extra"], {"EXTRA": "extra"}, {})
"""Values for the required neighbours of a new key, if their schemas have no example."""
_NEW_KEYS = ("extra", "/extra", "env.EXTRA")
_MAX_NEW_LEVELS = 3
_SAMPLE = "u\u0308 é"

Write = Callable[[Any], Any]


@dataclass(frozen=True)
class Place:
    """A key or value of `file`. `write` returns the file's document with its argument in that place."""

    name: str
    file: str
    takes: type
    write: Write


def places_in(files: Mapping[str, bytes]) -> dict[str, list[Place]]:
    """Return the places in `files` that the schemas allow, grouped by their path in the schema."""
    found: dict[str, list[Place]] = {}
    for file, blob in files.items():
        for kind in (kind for pattern, kind in _KINDS.items() if re.fullmatch(pattern, file)):
            value = document.read(file, blob)[0] or {}
            for name, takes, write in _Walk(kind).below([schema(kind)], value, kind, 0):
                if _validator(kind).is_valid(write(_SAMPLE if takes is str else 2**53 - 1)):
                    found.setdefault(f"{name} ({takes.__name__})", []).append(Place(name, file, takes, write))
    return found


@cache
def _validator(kind: str) -> Any:
    return Draft202012Validator(schema(kind))


@dataclass
class _Walk:
    kind: str
    ancestors: frozenset[int] = frozenset()
    """The schemas above this place. A recursive one is followed only as far as the file does."""

    def below(self, schemas: list[Any], value: Any, name: str, new: int) -> Iterator[tuple[str, type, Write]]:
        """Yield the candidates at and below `value`, which is None in the `new` levels that a file lacks."""
        options = [each for one in schemas for each in self._alternatives(one)]
        yield name, int, lambda number: number
        for form in _FORMS if any("pattern" in each for each in options) else _FORMS[:1]:
            yield name, str, form.format
        own = {id(each) for each in options if "properties" in each}
        if new < _MAX_NEW_LEVELS and (value is not None or own.isdisjoint(self.ancestors)):
            deeper = _Walk(self.kind, self.ancestors | own)
            yield from deeper._in_list(options, value, name, new)
            yield from deeper._in_map(options, value, name, new)

    def _in_list(self, options: list[Any], value: Any, name: str, new: int) -> Iterator[Any]:
        items = [each["items"] for each in options if "items" in each]
        if items or isinstance(value, list):
            old = value if isinstance(value, list) else []
            for path, takes, write in self.below(
                items, old[-1] if old else None, f"{name}[]", new + (not old)
            ):
                yield path, takes, lambda each, write=write: [*old[:-1], write(each)]

    def _in_map(self, options: list[Any], value: Any, name: str, new: int) -> Iterator[Any]:
        named: dict[str, list[Any]] = {}
        for key, each in (item for option in options for item in option.get("properties", {}).items()):
            named.setdefault(key, []).append(each)
        others = [each["additionalProperties"] for each in options if each.get("additionalProperties")]
        is_open = others or any(each.get("additionalProperties") == {} for each in options)
        old = value if isinstance(value, dict) else self._required(options, named)
        added = _NEW_KEYS if is_open else ()
        for key in {**named, **old, **dict.fromkeys(added)}:
            # A key of a `oneOf` replaces its alternative.
            exclusive = [[one.get("required", [""])[0] for one in each.get("oneOf", ())] for each in options]
            rivals = {one for group in exclusive if key in group for one in group}
            kept = {one: each for one, each in old.items() if one not in rivals}
            child = f"{name}.{key if key in named or name.endswith('values') else '*'}"
            for path, takes, write in self.below(
                named.get(key, others), old.get(key), child, new + (key not in old)
            ):
                yield path, takes, lambda each, key=key, write=write, kept=kept: {**kept, key: write(each)}
        if is_open or (old and not named):
            example = next((each for key, each in old.items() if key not in named), "extra")
            for form in _FORMS[:2]:
                yield f"{name}.KEY", str, lambda text, form=form: {**old, form.format(text): example}

    def _required(self, options: list[Any], named: Mapping[str, list[Any]]) -> dict[str, Any]:
        found = {}
        for key in next((each["required"] for each in options if "required" in each and "type" in each), ()):
            own = [each for one in named.get(key, ()) for each in self._alternatives(one)]
            examples = [one for each in own for one in (*each.get("examples", ()), *each.get("enum", ()))]
            check = Draft202012Validator(
                {"allOf": named.get(key, [{}]), "$defs": schema(self.kind).get("$defs", {})}
            )
            found[key] = next(filter(check.is_valid, (*examples, *_FILLERS)), None)
        return found

    def _alternatives(self, node: Any) -> Iterator[Any]:
        """Yield `node` and every schema that may apply in its place."""
        if not isinstance(node, dict):
            return
        yield node
        target = [reduce(getitem, node["$ref"].split("/")[1:], schema(self.kind))] if "$ref" in node else []
        combined = [each for key in ("allOf", "anyOf", "oneOf") for each in node.get(key, ())]
        for each in (*target, *combined, node.get("then"), node.get("else")):
            yield from self._alternatives(each)
