"""Schema descriptions for editors, and the single definition of the contract schema subset."""

from __future__ import annotations

import json
import re
from typing import Any

import jsonschema
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gitmesh import assets
from gitmesh.core.contract.schema_subset import KEYWORDS, TYPES, check_schema
from gitmesh.core.contract.string_formats import FORMATS
from gitmesh.repo.yaml import validate
from gitmesh.repo.yaml.document import read
from tests.repo.yaml.test_schemas import walk

# --- descriptions --------------------------------------------------------------------------------------


def _described(loaded: Any, said: Any) -> bool:
    """Return whether a property or its `$ref` target has a description."""
    if "description" in said:
        return True
    target = loaded
    for key in said.get("$ref", "#").split("/")[1:]:
        target = target[key]
    return target is not loaded and _described(loaded, target)


def _undescribed(loaded: Any, part: Any, at: str) -> Any:
    """Yield properties without a description, except those under `if`, which editors never show."""
    if isinstance(part, list):
        for number, each in enumerate(part):
            yield from _undescribed(loaded, each, f"{at}/{number}")
    if isinstance(part, dict):
        named = part.get("properties", {}) if not at.endswith("/properties") else {}
        yield from (f"{at}/{name}" for name, said in named.items() if not _described(loaded, said))
        for key, each in part.items():
            if key != "if":
                yield from _undescribed(loaded, each, f"{at}/{key}")


@pytest.mark.parametrize("kind", validate.KINDS)
def test_every_input_property_has_description(kind: str) -> None:
    assert list(_undescribed(validate.schema(kind), validate.schema(kind), kind)) == []


@pytest.mark.parametrize("name", ["edited", "record", "refusals", "status"])
def test_every_output_property_has_description(name: str) -> None:
    loaded = json.loads((assets.asset("schemas") / f"{name}.json").read_bytes())
    parts = {key: part for key, part in loaded.items() if key in ("properties", "$defs")}
    assert list(_undescribed(loaded, parts, name)) == []


def test_a_property_without_a_description_is_found() -> None:
    loaded = {
        "$defs": {"a": {"type": "string"}},
        "properties": {"a": {"$ref": "#/$defs/a"}, "b": {"type": "null"}},
    }
    assert list(_undescribed(loaded, loaded, "x")) == ["x/a", "x/b"]


# --- the language of contracts -------------------------------------------------------------------------


@pytest.mark.rule("A6")
def test_schema_subset_definitions_agree_with_code() -> None:
    subset = validate.schema("contract")["$defs"]["schema"]["properties"]
    assert set(subset) == set(KEYWORDS)
    assert validate.schema("module")["$defs"]["schema"] == validate.schema("contract")["$defs"]["schema"]
    assert set(validate.schema("contract")["$defs"]["typeName"]["enum"]) == set(TYPES)
    assert set(subset["format"]["enum"]) == set(FORMATS)
    for kind in ("ask", "field"):
        properties = validate.schema("contract")["$defs"][kind]["properties"]
        assert {name: said for name, said in properties.items() if name in KEYWORDS} == {
            name: {"$ref": f"#/$defs/schema/properties/{name}"} for name in KEYWORDS
        }


META = jsonschema.Draft202012Validator(json.loads((assets.asset("schemas") / "subset.json").read_bytes()))
KEYWORD_VALUES = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(-2, 9),
    st.sampled_from(["string", "integer", "object", "hostname", "uuid", "[a-z]+", "a\nb", ""]),
    st.lists(st.sampled_from(["string", "array", "a", 1, None]), max_size=3),
)
SCHEMAS = st.recursive(
    st.dictionaries(st.sampled_from([*KEYWORDS, "allOf", "minLenght"]), KEYWORD_VALUES, max_size=3),
    lambda inner: st.dictionaries(
        st.sampled_from([*KEYWORDS, "$ref"]),
        KEYWORD_VALUES | inner | st.dictionaries(st.sampled_from(["a", "b"]), inner, max_size=2),
        max_size=4,
    ),
    max_leaves=6,
)


@pytest.mark.rule("A6")
@settings(max_examples=400, deadline=None)
@given(SCHEMAS)
def test_code_agrees_with_meta_schema(written: Any) -> None:
    fits_meta = META.is_valid(written)
    faults = check_schema(written)
    if not fits_meta:
        assert faults or _only_checked_by_meta_schema(written)
    for _, said in faults:
        # JSON Schema cannot express keyword interactions or the cost of a pattern.
        assert not fits_meta or re.search("does not apply to|is greater than|the pattern", said), said


def _only_checked_by_meta_schema(written: Any) -> bool:
    """Return whether the schema has annotations or repeated types, which only the meta-schema checks."""
    return any(
        isinstance(part, dict) and ({"title", "description", "examples"} & part.keys() or _repeats(part))
        for part in walk(written)
    )


def _repeats(part: Any) -> bool:
    types = part.get("type")
    return isinstance(types, list) and len(set(map(str, types))) < len(types)


@pytest.mark.rule("B10")
@pytest.mark.parametrize("kind", ["assignment", "spread"])
@pytest.mark.parametrize("wrong", [True, "x", None, 1.5])
def test_type_error_suggests_valid_example(kind: str, wrong: Any) -> None:
    shown = 0
    for key in (
        validate.schema("assignment")["properties"].keys() & validate.schema(kind)["properties"].keys()
    ):
        for refused in validate.check(kind, f"{kind}.yaml", {key: wrong, "module": "gitea", "every": True}):
            if refused.at.keys != (key,):
                continue
            (answer,) = (each.text for each in refused.answers)
            value, _ = read("", re.findall("`(.*)`", answer)[0].encode())
            assert list(value) == [key]
            assert validate.check("assignment", "", value) == []
            shown += 1
    assert shown >= (1 if wrong is None else 4), "a section may be empty"
