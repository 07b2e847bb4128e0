"""The plan shows a change of every configuration key. A new key fails until `every_key.yaml` has an edit."""

import json
import re
from pathlib import Path

import pytest
import yaml

from gitmesh.assets import asset
from gitmesh.report.plans.plan import as_json, heading
from tests.core.plan.edited_mesh import plan_between

SECTIONS = yaml.safe_load(Path(__file__).with_name("every_key.yaml").read_text())
SHARED_DEFINITIONS = {name.split()[1] for name in SECTIONS if " " in name}
USUAL_NAMES = {
    "registries": "docker.io", "from": "database", "asks": "size", "fields": "host", "containers": "app",
    "jobs": "tidy", "provides": "store", "files": "/etc/app",
}  # fmt: skip
"""The entry that `*` stands for, by the key above it."""


def expand_braces(pattern):
    if not (found := re.search(r"\{(.*?)\}", pattern)):
        return [pattern]
    choices = (pattern[: found.start()] + each + pattern[found.end() :] for each in found[1].split(","))
    return [key for each in choices for key in expand_braces(each)]


EDITS = {
    (section, key): edit if isinstance(edit, dict) else {"to": edit}
    for section, edits in SECTIONS.items()
    for pattern, edit in edits.items()
    for key in expand_braces(pattern)
    if key != "in"
}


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


def nested(path, value):
    return {path[0]: nested(path[1:], value)} if path else value


def combined(first, second):
    """Return one patch with the edits of both. Unlike `merged`, this keeps the nulls that remove keys."""
    if not (isinstance(first, dict) and isinstance(second, dict)):
        return second
    return first | {key: combined(first.get(key), value) for key, value in second.items()}


def plan_edit(section, key, edit):
    place = edit.get("at", SECTIONS[section]["in"])
    path = [*place]
    for word in key.split("."):
        path.append(edit.get("name") or USUAL_NAMES[path[-1]] if word == "*" else word)
    given = edit.get("files", {})
    if "given" in edit:
        given = combined(given, nested(place, edit["given"]))
    return plan_between(given, nested(place, edit.get("also", {})), nested(path, edit["to"]))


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
