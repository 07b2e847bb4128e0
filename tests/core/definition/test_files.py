"""Container files: valid paths, and values that each format can represent."""

from __future__ import annotations

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gitmesh.core.model.file_formats import UnwritableError, render
from gitmesh.core.model.refusal import Code
from gitmesh.repo.load.module import read_module
from gitmesh.repo.yaml.document import check, read
from tests.core.definitions import CONTAINER_KEYS, refusals_of, refused_once, with_container

MACHINES = ("  mesh:", "  hosts: {host: machines}\n  mesh:")


@pytest.mark.rule("S21")
@pytest.mark.parametrize(
    ("said", "keys"),
    [
        ("ini: {main: {a: x, b: 'x ; y'}}", ("ini", "main", "b")),
        ("ini: {main: {a: {b: c}}}", ("ini", "main", "a")),
        ("ini: {'a]b': {c: d}}", ("ini", "a]b")),
        ("env: {A: '$x', B: y}", ("env", "A")),
        ("env: {B: y, 'A B': x}", ("env", "A B")),
        ("toml: {a: {b: null}}", ("toml", "a", "b")),
        ("ini: {main: {all: '${words:value}'}}", ("ini", "main", "all")),
        (f"json: {{{'k' * 600}: 1}}", ("json", "k" * 600)),
    ],
)
def test_row_21_unrepresentable_value_is_refused(said: str, keys: tuple[str, ...]) -> None:
    refused_once(
        with_container(f"files: {{/x: {{{said}}}}}"), Code.SCHEMA, *CONTAINER_KEYS, "files", "/x", *keys
    )


@pytest.mark.rule("S21")
@pytest.mark.parametrize(
    "said",
    [
        "ini: {main: {a: 'x;y', many: '${hosts:names}', port: '${http:port}'}}",
        "toml: {a: '${hosts:names}', b: ['${db:host}']}",
        "yaml: [1, {a: '${words:value}'}, null]",
        "properties: {'a b': ' # x', c: true}",
        "env: {A: '${db:password}'}",
    ],
)
def test_row_21_reference_keeps_its_type(said: str) -> None:
    assert refusals_of(with_container(f"files: {{/x: {{{said}}}}}").replace(*MACHINES)) == []


SCALARS = st.text(st.characters(exclude_categories=["C"]), max_size=6) | st.booleans() | st.integers(-9, 9)
TREES = st.dictionaries(
    st.text("ab =[#;]é", min_size=1, max_size=4),
    SCALARS
    | st.lists(SCALARS, max_size=2)
    | st.dictionaries(st.text("ab;", min_size=1, max_size=3), SCALARS),
    max_size=3,
)


@pytest.mark.rule("S21")
@pytest.mark.parametrize("format_", ["ini", "env", "properties", "toml", "yaml", "json"])
@given(tree=TREES)
@settings(max_examples=15, deadline=None)
def test_row_21_check_agrees_with_writer(format_: str, tree: dict[str, object]) -> None:
    said = json.dumps(tree).replace("${", "$${")
    text = with_container(f"files: {{/x: {{{format_}: {said}}}}}")
    value, refused = read("modules/app/module.yaml", text.encode())
    if refused or check("module", "modules/app/module.yaml", value):
        return  # the file itself is refused
    try:
        render(format_, tree)
    except UnwritableError:
        assert {each.code for each in refusals_of(text)} <= {Code.SCHEMA} and refusals_of(text)
    else:
        assert refusals_of(text) == []


@pytest.mark.parametrize(
    "path", ["/jobs/${consumer:as}.yml", "/jobs/a-${consumer:as:dns}", "/${consumer:as}"]
)
@pytest.mark.rule("A9")
def test_per_consumer_files_must_share_a_folder(path: str) -> None:
    text = with_container(f"files: {{'{path}': {{each: scrape, text: x}}}}") + "provides: {scrape: {}}\n"
    assert refusals_of(text) == []
    deeper = text.replace(path, f"{path}/x")
    refused_once(deeper, Code.SERVES_PLACEHOLDER, *CONTAINER_KEYS, "files", f"{path}/x")


CARRIED = b"server { set $x ${host}; # ${db:host} ${HOME:-/}\n}\n"


@pytest.mark.rule("A4")
def test_c23_source_file_is_verbatim_but_inline_text_is_checked() -> None:
    text = with_container("files: {/x: {from: nginx.conf}}")
    value, _ = read("modules/app/module.yaml", text.encode())
    module, refusals = read_module("modules/app/module.yaml", value, {"nginx.conf": CARRIED})
    assert refusals == []
    assert module.sources == {"nginx.conf": CARRIED}
    for near in ("${host}", "${db.host}", "${db:host:-x}", "${ db:host }", "${DB:host}"):
        refused_once(
            with_container(f"files: {{/x: '{near}'}}"), Code.REFERENCE_FORM, *CONTAINER_KEYS, "files", "/x"
        )


@pytest.mark.rule("A4")
def test_c22_dollar_is_literal_and_unknown_placeholder_has_fix() -> None:
    text = with_container("command: [a, '--p=$5', '$$x', '$$$${y}', '$']\nenv: {A: 'x$$', B: '$(id)'}")
    assert refusals_of(text) == []
    value, _ = read("modules/app/module.yaml", text.encode())
    module, _ = read_module("modules/app/module.yaml", value, {})
    container = module.containers["app"]
    assert container.command == (("a",), ("--p=$5",), ("$$x",), ("$$${y}",), ("$",))
    assert container.env == {"A": ("x$$",), "B": ("$(id)",)}
    refusal = refused_once(
        with_container("command: ['${nobody:host}']"), Code.REFERENCE_UNKNOWN, *CONTAINER_KEYS, "command", 0
    )
    assert "`db`" in refusal.answers[0].text
