"""A plan shows a literal `${` as the node receives it, and never confuses it with a placeholder."""

import json

import pytest

from gitmesh.report.plans.plan import as_json, as_text
from gitmesh.report.plans.plan_markdown import as_markdown
from tests.core.plan.edited_mesh import APP, ASSIGNMENT, plan_between

SECRET = {"requires": {"token": {"module": "secret"}}}


def variable(name, value):
    return {ASSIGNMENT: {"values": {f"env.{name}": value}}}


def differences(old, new):
    return as_json(plan_between(old, new), None, None, "")["differences"]


def with_file(text):
    return {APP: {**SECRET, "containers": {"app": {"files": {"/etc/app": {"text": text}}}}}}


@pytest.mark.parametrize("typed", ["${HOME}", "$${HOME} $$6", "${db:host}", "${A:-a@b.org} ${list[@]}"])
def test_a_literal_is_shown_as_typed(typed):
    plan = plan_between({}, variable("PS1", typed))
    assert [each["new"] for each in as_json(plan, None, None, "")["differences"]] == [typed]
    for output in (as_text(plan, ""), as_markdown(plan, "")):
        assert typed in output and f"${typed}" not in output


@pytest.mark.parametrize("before", ["", "$"])
def test_a_literal_that_imitates_a_placeholder_is_a_visible_change(before):
    dollar = {ASSIGNMENT: {"values": {"title": before}}}
    secret = {**with_file("${title:value}${token:value}"), **dollar}
    (added,) = (each for each in differences(with_file(""), secret) if each["key"] == "file /etc/app")
    placeholder = added["new"][added["new"].rindex("${") :]
    (change,) = differences(secret, {**with_file(f"${placeholder}"), **dollar})
    assert change["old"].endswith(placeholder)
    assert placeholder not in change["new"] and "$${" not in change["new"]


def test_a_module_edit_tells_a_reference_from_a_literal():
    contract = {"contracts/store.yaml": {"asks": {"note": {"type": "string", "default": ""}}}}
    old, new = (
        {**contract, APP: {"requires": {"database": {"note": "${title:value} $${HOME} " + text}}}}
        for text in ("${title:value}", "$${title:value}")
    )
    (change,) = (each for each in differences(old, new) if each["scope"] == "module")
    assert change["old"] == "${title:value} ${HOME} ${title:value}"
    assert change["new"] == "${title:value} ${HOME} ${LITERAL:title:value}"


@pytest.mark.rule("C10")
@pytest.mark.parametrize("password", ["${sunshine}", "a${sunshine@home.org}b"])
def test_a_password_that_looks_like_a_placeholder_is_hidden(password):
    module = {
        "requires": {"db-password": {"operator": {"type": "string"}, "default": "x"}},
        "containers": {"app": {"command": ["-x${db-password:value}"]}},
    }
    values = {"db-password": password, "env.ADMIN_PASSWORD": password}
    found = differences({APP: module}, {APP: module, ASSIGNMENT: {"values": values}})
    assert found and "sunshine" not in json.dumps(found)


@pytest.mark.rule("C10")
def test_the_brace_of_a_labelled_literal_does_not_end_a_password():
    typed = "--mode=fast password=a${b@c}sunshine --level=2"
    found = differences({}, variable("OPTIONS", typed))
    assert found and "sunshine" not in json.dumps(found)
