"""A plan names the consumers that an edit of a contract or provider may harm, and no others."""

import pytest

from gitmesh.core.model.record import EMPTY
from gitmesh.report.plans.plan import as_json
from tests.core.plan.edited_mesh import APP, ASSIGNMENT, MESH, merged, plan_between, resolved

CONTRACT, SERVER = "contracts/store.yaml", "modules/server/module.yaml"
ROTATE_ALL = "gitmesh rotate --all-of server@sparta"


def fields(**entries):
    return {CONTRACT: {"fields": entries}}


def credential(**settings):
    return {CONTRACT: {"credential": settings}}


def provision(**settings):
    return {SERVER: {"provides": {"store": settings}}}


def reads(field):
    return {APP: {"containers": {"app": {"env": {"DATABASE": f"${{database:{field}}}"}}}}}


def renamed_site(value):
    served = provision(serves={"site": None, "place": value})
    return fields(site=None, place={"type": "string"}) | served | reads("place")


LONGER = fields(password={"minLength": 64})
WITH_SITE = merged(fields(site={"type": "string"}), reads("site"))
SERVED, ANSWERED = (
    merged(WITH_SITE, provision(**each)) for each in ({"serves": {"site": "a"}}, {"answers": ["site"]})
)
PROGRAM = WITH_SITE | provision(
    serves={"site": "a"},
    provisioner={"adapter": "exec", "at": None, "in": "server", "command": ["provision"]},
)
CASES = {
    "longer secret": ({}, LONGER, ("secret-outdated", ROTATE_ALL)),
    "shorter secret": (LONGER, fields(password={"minLength": 8}), None),
    "generated length": ({}, fields(password={"minLength": 43}), None),
    "above the generated length": ({}, fields(password={"minLength": 44}), ("secret-outdated", ROTATE_ALL)),
    "was generated shorter": (
        fields(password={"maxLength": 30}),
        fields(password={"minLength": 32, "maxLength": 64}),
        ("secret-outdated", ROTATE_ALL),
    ),
    "pattern": (
        {},
        fields(password={"pattern": "[0-9a-f]+", "form": "hex"}),
        ("secret-outdated", ROTATE_ALL),
    ),
    "form": ({}, fields(password={"form": "hex", "description": "The password"}), None),
    "rotated at once": ({}, LONGER | {"rotations.yaml": {"app@athens.database": 1}}, None),
    "narrowed": (
        {},
        {APP: {"requires": {"database": {"narrow": {"password": {"minLength": 64}}}}}},
        ("secret-outdated", "gitmesh rotate app@athens.database"),
    ),
    "one login": (credential(rotation="in-place"), LONGER, ("only-login-outdated", ROTATE_ALL)),
    "never rotated": (credential(rotation="never"), LONGER, ("secret-stuck", "")),
    "to in place": ({}, credential(rotation="in-place"), ("login-renamed", "server@sparta")),
    "check": ({}, credential(check="mariadb"), ("provisioning-changed", "credential.check")),
    "administrator": (
        {},
        provision(provisioner={"login": "x"}),
        ("provisioning-changed", "provisioner.login"),
    ),
    "served value": (SERVED, provision(serves={"site": "b"}), ("field-changed", "site")),
    "unread value": (merged(SERVED, reads("host")), provision(serves={"site": "b"}), None),
    "checked value": (
        reads("user"),
        provision(serves={"host": "athens.hellas.internal"}),
        ("field-changed", "host"),
    ),
    "renamed": (SERVED, renamed_site("a"), None),
    "renamed and changed": (
        SERVED,
        renamed_site("b"),
        ("field-changed", "site"),
    ),
    "renamed for a program": (PROGRAM, renamed_site("a"), ("field-changed", "serves/site")),
    "renamed with the old name": (
        PROGRAM,
        renamed_site("a") | fields(site={"derived": "{place}"}, place={"type": "string"}),
        None,
    ),
    "ask of a program": (PROGRAM, {CONTRACT: {"asks": None}}, ("field-changed", "asks/size")),
    "ask default": ({}, {CONTRACT: {"asks": {"size": {"default": 2}}}}, ("field-changed", "size")),
    "overridden default": (
        {APP: {"requires": {"database": {"size": 3}}}},
        {CONTRACT: {"asks": {"size": {"default": 2}}}},
        None,
    ),
    "answer": (ANSWERED, fields(site={"maxLength": 4}), ("answer-outdated", "site")),
    "new consumer": ({ASSIGNMENT: None}, LONGER | {ASSIGNMENT: {}}, None),
}


@pytest.mark.rule("G2")
@pytest.mark.parametrize("case", CASES)
def test_plan_names_the_consumer_and_the_fix(case):
    given, edit, expected = CASES[case]
    risks = as_json(plan_between(given, edit), None, None, "")["risks"]
    found = [(each["subject"], each["kind"], each["detail"]) for each in risks]
    assert found == ([("app@athens.database", *expected)] if expected else [])
    assert all(each["detail"] in each["message"] for each in risks)


@pytest.mark.parametrize(("kind", "value"), [("integer", 7), ("boolean", True)])
def test_renamed_field_keeps_its_type(kind, value):
    edit = fields(new={"type": kind, "default": value}, old={"type": kind, "derived": "{new}"})
    found = resolved(merged(MESH, edit), EMPTY).reader.field("app@athens", "database", "old")
    assert (found, type(found)) == (value, type(value))
