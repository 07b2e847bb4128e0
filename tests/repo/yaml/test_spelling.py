"""A boolean that a service receives as text keeps its spelling."""

import json

import pytest

from gitmesh.assets import asset
from gitmesh.repo.conversions.booleans import lower_booleans
from gitmesh.repo.yaml.edit import put
from gitmesh.repo.yaml.strict import holds_text, value_at
from tests.repo.yaml.helpers import value_of

APP = ("containers", "app")


@pytest.mark.parametrize(
    ("text", "keys", "value"),
    [
        ("containers: {app: {env: {DEBUG: False}}}", (*APP, "env", "DEBUG"), "False"),
        ("containers: {app: {env: {DEBUG: false}}}", (*APP, "env", "DEBUG"), False),
        ("containers: {app: {command: [run, TRUE]}}", (*APP, "command", 1), "TRUE"),
        (
            "containers: {app: {files: {/a: {ini: {s: {k: True}}}}}}",
            (*APP, "files", "/a", "ini", "s", "k"),
            "True",
        ),
        ("values: {env.FLAG: True}", ("values", "env.FLAG"), "True"),
        ("labels: {eu: {app.env.FLAG: True}}", ("labels", "eu", "app.env.FLAG"), "True"),
        ("provides: {store: {serves: {tls: True}}}", ("provides", "store", "serves", "tls"), True),
        ("shared: True", ("shared",), True),
        ("values: {web.disabled: True}", ("values", "web.disabled"), True),
        ("containers: {app: {tty: True}}", (*APP, "tty"), True),
        ("containers: {app: {files: {/a: {merge: True}}}}", (*APP, "files", "/a", "merge"), True),
        (
            "containers: {app: {files: {/a: {json: {env: False}}}}}",
            (*APP, "files", "/a", "json", "env"),
            False,
        ),
    ],
)
def test_capitals_are_kept_only_in_text(text, keys, value):
    assert value_at(value_of(text), keys) == value


def text_keys(schema, part, keys=()):
    """Yield a key path for each place in which the schema of a module allows its type `text`."""
    if not isinstance(part, dict):
        return
    if (name := part.get("$ref", "").removeprefix("#/$defs/")) == "text":
        yield keys
    elif name in schema["$defs"]:
        yield from text_keys(schema, schema["$defs"][name], keys)
    for key, each in part.get("properties", {}).items():
        yield from text_keys(schema, each, (*keys, key))
    yield from text_keys(schema, part.get("additionalProperties"), (*keys, "name"))
    yield from text_keys(schema, part.get("items"), (*keys, 0))
    for each in (part.get("then"), part.get("else"), *part.get("allOf", ()), *part.get("anyOf", ())):
        yield from text_keys(schema, each, keys)


def test_every_text_of_the_module_schema_keeps_its_spelling():
    schema = json.loads((asset("schemas") / "module.json").read_text())
    found = set(text_keys(schema, schema))
    assert (*APP[:1], "name", "when", "name", "env", "name") in found
    typed_by_a_contract = ("provides", "name", "serves", "name")
    assert {keys for keys in found if not holds_text(keys)} == {typed_by_a_contract}


@pytest.mark.parametrize(("old", "new"), [("True", True), ("true", "True"), ("False", "True")])
def test_an_edit_can_change_only_the_spelling(old, new):
    edited = put(f"values:\n  env.FLAG: {old}\n".encode(), ["values", "env.FLAG"], new)
    assert value_of(edited.decode()) == {"values": {"env.FLAG": new}}


def test_conversion_changes_only_the_unquoted_text_of_older_meshes():
    template = "\ufeff# é True\r\nshared: True\r\nvalues: {{env.A: {}, env.B: 'True', env.C: {}}}\r\n"
    path, blob = "assignments/athens/app.yaml", template.format("True", "FALSE").encode()
    files = {path: blob, "modules/app/settings.yaml": blob, "assignments/athens/bad.yaml": b"a: [True"}
    assert lower_booleans(files, "0.7.0") == {path: template.format("true", "false").encode()}
    assert lower_booleans(files, "0.8.0") == {}
