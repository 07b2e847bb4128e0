"""Every configuration key is routine or a risk. A new key fails until `key_rules.py` classifies it."""

import json
from pathlib import Path

import pytest
import yaml
from msgspec.structs import replace

from gitmesh.assets import asset
from gitmesh.core.model import mesh as model
from gitmesh.core.model.record import EMPTY
from gitmesh.core.plan import key_rules
from gitmesh.core.plan.availability import Availability
from gitmesh.core.plan.key_rules import UNWRITTEN, WHOLE
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.plan.risks import Category, RiskKind
from gitmesh.report.plans.plan import as_json, as_text
from gitmesh.report.plans.plan_markdown import as_markdown
from gitmesh.report.plans.risks import blocking_risks
from tests.core.plan.edited_mesh import (
    APP,
    ASSIGNMENT,
    MESH,
    PROBE,
    container,
    merged,
    plan_between,
    resolved,
    with_route,
)
from tests.core.plan.key_edits import EDITS, combined, expand_braces, nested, plan_edit

TABLES = {e: getattr(key_rules, e.upper()) for e in ("mesh", "node", "service", "module", "contract")}
CASES = yaml.safe_load(Path(__file__).with_name("key_rules.yaml").read_text())
CHANGES = {key: each for pattern, each in CASES["risks"].items() for key in expand_braces(pattern)}
REPLICATED = {
    PROBE: {"containers": {"beat": {"like": "probe", "command": ["beat"]}}},
    "assignments/athens/probe.yaml": {"replicas": ["thebes"], "lead-only": ["beat"]},
}


def flattened(table, path):
    """Yield (key, rules) for each entry. A section without rules of its own has None."""
    yield path, table.get(WHOLE)
    for name, entry in table.items():
        if isinstance(entry, dict):
            yield from flattened(entry, path if name in UNWRITTEN and "." in path else f"{path}.{name}")
        elif name != WHOLE:
            yield f"{path}.{name}", entry


ENTRIES = [each for name, table in TABLES.items() for each in flattened(table, name)]
RULES = {(key, rule.kind.value) for key, rules in ENTRIES for rule in rules or ()}


def schema_keys(schema, definitions, path):
    """Yield the path of each named key, at any depth."""
    if not isinstance(schema, dict):
        return
    for name, each in schema.get("properties", {}).items():
        if each is not False:
            yield f"{path}.{name}"
            yield from schema_keys(each, definitions, f"{path}.{name}")
    for each in (schema.get("additionalProperties"), *schema.get("patternProperties", {}).values()):
        yield from schema_keys(each, definitions, f"{path}.*")
    alternatives = [each for word in ("oneOf", "anyOf", "allOf") for each in schema.get(word, ())]
    referenced = definitions.get(schema.get("$ref", "").removeprefix("#/$defs/"))
    for each in (*alternatives, referenced, schema.get("items"), schema.get("then"), schema.get("else")):
        yield from schema_keys(each, definitions, path)


def configuration_schemas():
    schemas = {each.stem: json.loads(each.read_text()) for each in asset("schemas").glob("*.json")}
    return {name: each for name, each in sorted(schemas.items()) if each["title"].endswith(".yaml")}


@pytest.mark.rule("G2")
@pytest.mark.parametrize("name", sorted(configuration_schemas()))
def test_every_key_of_the_schemas_is_classified(name):
    schema = configuration_schemas()[name]
    loaded_as = {key: to for pattern, to in CASES["loaded-as"].items() for key in expand_braces(pattern)}
    keys = schema_keys(schema, schema.get("$defs", {}), CASES["tables"].get(name, name))
    assert {loaded_as.get(key, key) for key in keys} - {key for key, _ in ENTRIES} == set()


@pytest.mark.parametrize(
    ("struct", "table"),
    [
        (model.Requirement, key_rules.MODULE["requires"]["*"]),
        (model.Container, key_rules.MODULE["containers"]["*"]),
        (model.Provisioner, key_rules.MODULE["provides"]["*"]["provisioner"]),
    ],
)
def test_every_field_of_the_model_is_classified(struct, table):
    fields = {each.replace("_", "-") for each in struct.__struct_fields__}
    assert fields - table.keys() <= {"at"}


def plan_change(case):
    """Plan a case of `key_rules.yaml`."""
    if "edit" in case:
        section, _, key = case["edit"].rpartition(" ")
        return plan_edit(section, key, EDITS[section, key])
    given = combined(with_route(case["route"]) if "route" in case else {}, case.get("given", {}))
    path, (old, new) = case["at"], case["change"]
    return plan_between(combined(given, nested(path, old)), nested(path, new), case.get("also", {}))


def test_every_rule_has_a_case():
    tested = {tuple(each.split()) for each in (*CHANGES, *CASES["tested-elsewhere"])}
    # Jobs and `when` sections share the table of containers.
    tested |= {(key.replace("containers", "jobs"), kind) for key, kind in tested}
    assert {(key.replace(".when.*", ""), kind) for key, kind in RULES} - tested == set()


@pytest.mark.rule("G2")
@pytest.mark.parametrize("name", CHANGES)
def test_risky_change_has_its_risk_once(name):
    key, kind = name.split()
    case = json.loads(json.dumps(CHANGES[name]).replace("KEY", key.rpartition(".")[2]))
    kinds = [each.kind.value for each in plan_change(case).risks]
    assert sorted(kinds) == sorted([kind, *case.get("with", ())])


@pytest.mark.parametrize("name", [name for name, each in CHANGES.items() if each.get("undo") == "routine"])
def test_opposite_change_is_routine(name):
    case = json.loads(json.dumps(CHANGES[name]).replace("KEY", name.split()[0].rpartition(".")[2]))
    assert plan_change(case | {"change": case["change"][::-1]}).risks == ()


@pytest.mark.parametrize("name", CASES["routine"])
def test_routine_change_has_no_risk(name):
    assert plan_change(CASES["routine"][name]).risks == ()


@pytest.mark.rule("G2")
@pytest.mark.parametrize("given", [{"assignments/athens/probe.yaml": {}}, {}], ids=["edited", "new"])
def test_unclassified_key_fails_every_category(monkeypatch, given):
    monkeypatch.delitem(key_rules.SERVICE, "auto-use")
    plan = plan_between(given, {"assignments/athens/probe.yaml": {"auto-use": True}})
    for category in Category:
        (risk,) = blocking_risks(plan, [category])
        assert (risk.kind, risk.detail) == ("key-unjudged", "auto-use")


def test_move_with_secrets_states_each_fact_once():
    moved = {ASSIGNMENT: None, "assignments/thebes/app.yaml": {"as": "app_athens", "uses": ["extra"]}}
    risks = plan_between({}, moved).risks
    facts = [(each.kind, each.subject) for each in risks]
    assert facts == [(RiskKind.DATA_MOVED, f"app@thebes.{each}") for each in ("data", "extra")]


def test_purge_is_a_risk():
    removed = merged(MESH, {ASSIGNMENT: None})
    old = resolved(removed, resolved(MESH, EMPTY).record)
    new = resolved(removed | {"purges.yaml": [min(old.record.orphans)]}, old.record)
    assert [each.kind for each in plan_mesh(old, new).risks] == [RiskKind.PURGED]


def test_other_source_of_a_catalogue_is_a_risk():
    base = resolved(MESH, EMPTY)
    old, new = (
        replace(base, mesh=replace(base.mesh, catalogues={"shop": {"from": each, "commit": "a" * 40}}))
        for each in ("https://example.org/shop.git", "https://example.net/shop.git")
    )
    assert [each.kind for each in plan_mesh(old, new).risks] == [RiskKind.SECURITY_SAFEGUARD]


def test_removed_lead_only_is_shown_once():
    plan = plan_between(REPLICATED, {"assignments/athens/probe.yaml": {"lead-only": None}})
    assert [each.key for each in plan.differences] == ["lead-only"]
    assert [(each.kind.category, each.detail) for each in plan.risks] == [(Category.DATA, "beat")]


def test_renamed_scheduler_must_stay_on_the_lead():
    renamed = {PROBE: {"containers": {"beat": None, "clock": REPLICATED[PROBE]["containers"]["beat"]}}}
    for lead_only, kinds in ((["clock"], []), (None, [RiskKind.RUNS_TWICE])):
        plan = plan_between(REPLICATED, renamed, {"assignments/athens/probe.yaml": {"lead-only": lead_only}})
        assert [each.kind for each in plan.risks] == kinds


@pytest.mark.rule("G2")
@pytest.mark.parametrize("given", [{}, {APP: None, "modules/app/motd": None, ASSIGNMENT: None}])
def test_new_exception_is_a_risk_and_unmasks_nothing(given):
    exception = {APP: {"exceptions": {"SMTP_PASSWORD": "It is harmless."}}}
    password = container(env={"SMTP_PASSWORD": "Tulip7-sunshine"})
    plan = plan_between(given, MESH, exception, password)
    shown = as_json(plan, None, None, "")
    assert [(each["category"], each["kind"]) for each in shown["risks"]] == [("security", "exception-added")]
    assert "SMTP_PASSWORD" in json.dumps(shown["differences"])
    for output in (as_text(plan, ""), as_markdown(plan, ""), json.dumps(shown)):
        assert "SMTP_PASSWORD" in output and "Tulip7" not in output

    later = as_json(plan_between(exception, password), None, None, "")
    assert later["risks"] == [] and "Tulip7" in json.dumps(later)


@pytest.mark.parametrize("modes", [("two", "in-place"), ("in-place", "two")])
def test_new_rotation_mode_may_restart_running_consumers(modes):
    old, new = ({"contracts/store.yaml": {"credential": {"rotation": each}}} for each in modes)
    assert plan_between(old, new).availability["app@athens"].state is Availability.AT_RISK
    assert "app@athens" not in plan_between(old | {ASSIGNMENT: {"stopped": True}}, new).availability
