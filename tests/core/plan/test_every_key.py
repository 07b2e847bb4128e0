"""The plan shows a change of every configuration key. A new key fails until `every_key.yaml` has an edit."""

import json

import pytest

from gitmesh.assets import asset
from gitmesh.report.plans.plan import as_json, heading
from tests.core.plan.key_edits import EDITS, SECTIONS, SHARED_DEFINITIONS, plan_edit


def schema_keys(schema, definitions):
    """Return the path of each key that has no keys below it, other than those of a shared definition."""
    if not isinstance(schema, dict):
        return set()
    keys = set()
    for name, each in schema.get("properties", {}).items():
        if each is not False:
            keys |= {(name, *rest) for rest in schema_keys(each, definitions) or [()]}
    for each in (schema.get("additionalProperties"), *schema.get("patternProperties", {}).values()):
        keys |= {("*", *rest) for rest in schema_keys(each, definitions)}
    alternatives = [each for word in ("oneOf", "anyOf", "allOf") for each in schema.get(word, ())]
    reference = schema.get("$ref", "").removeprefix("#/$defs/")
    if reference not in SHARED_DEFINITIONS:
        alternatives.append(definitions.get(reference))
    for each in (*alternatives, schema.get("items"), schema.get("then"), schema.get("else")):
        keys |= schema_keys(each, definitions)
    return keys


@pytest.mark.parametrize("section", SECTIONS)
def test_every_key_has_an_edit(section):
    name, _, definition = section.partition(" ")
    schema = json.loads((asset("schemas") / f"{name}.json").read_text())
    definitions = schema.get("$defs", {})
    keys = schema_keys(definitions[definition] if definition else schema, definitions)
    assert {".".join(each) for each in keys} == {key for own, key in EDITS if own == section} - {"*"}


@pytest.mark.rule("G2")
@pytest.mark.parametrize(("section", "key"), EDITS)
def test_plan_shows_the_new_value(section, key):
    edit = EDITS[section, key]
    plan = plan_edit(section, key, edit)
    if "no-effect" in edit:
        assert not (plan.nodes or plan.differences or plan.risks)
        return

    assert heading(plan) != "nothing changes"
    shown = as_json(plan, None, None, "")
    visible = [[each["assignment"] for each in shown["services"] if each["change"] != "changed"]]
    visible += [{**each, "old": None} for each in shown["differences"]]
    value = edit.get("shows", edit["to"])
    value = value[-1] if isinstance(value, list) else value
    assert (value if isinstance(value, str) else json.dumps(value)) in json.dumps(visible, ensure_ascii=False)


def test_a_pause_shows_its_end_only_as_written():
    ((section, key),) = (each for each in EDITS if each[1] == "state.paused.until")
    assert [each.new for each in plan_edit(section, key, EDITS[section, key]).differences] == ["2041-01-01"]
