"""Bindings, values and supplied secrets stay within an environment (B24, B25)."""

import pytest

from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from tests.core.resolve.test_instances import BASE, DEFINITION, MODULE, accepted, codes

MESH = BASE["mesh.yaml"].decode()
HANDED = "id: ENC[a]\nvalue: ENC[b]\nsops: {mac: 'ENC[c]'}\n"
OWN = {"assignments/delphi/db.yaml": "module: postgres\nenvironment: staging\n"}
SHARED = {"assignments/sparta/postgres.yaml": "holds: [mesh-store]\nshared: true\n"}
SEAT = {MODULE: DEFINITION.replace("postgres-database}", "postgres-database, seat: mesh-store}")}
RULES = {
    "own node": {},
    "seat": SEAT,
    "choice": {"mesh.yaml": MESH + "choose: {postgres-database: postgres@sparta}\n"},
    "label": {
        "mesh.yaml": MESH + "choose: {postgres-database.eu: postgres@sparta}\n",
        "nodes/sparta.yaml": "address: 10.9.0.2\nlabels: [eu]\n",
    },
}


def trial(settings="", environment="staging"):
    """Return the files of a second application, on the node of production's database."""
    text = f"module: app\nenvironment: {environment}\nvalues: {{web.name: trial.example.org}}\n{settings}"
    return {
        "assignments/sparta/trial.yaml": text,
        "assignments/delphi/edge.yaml": "holds: [mesh-edge]\nshared: true\n",
    }


def database(files, record=None, of="trial@sparta"):
    return accepted(files, record).bindings[of, "database"].by


@pytest.mark.parametrize("rule", RULES)
def test_own_provider_wins_and_another_must_be_shared(rule):
    files = trial() | RULES[rule]
    assert codes(files) == [Code.ENVIRONMENT_CROSSED]
    assert database(files | SHARED) == "postgres@sparta"
    assert database(files | OWN) == database(files | OWN | SHARED) == "db@delphi"
    assert database(files | OWN, of="app@athens") == "postgres@sparta"


@pytest.mark.parametrize(
    "setting", ["pins: {database: postgres@sparta}", "connects: [postgres]", "connects: ['node:sparta:PORT']"]
)
def test_explicit_crossing_needs_sharing(setting):
    deployed = accepted({})
    files = trial(setting.replace("PORT", str(deployed.ports["postgres@sparta", "sql"]))) | OWN
    assert codes(files, deployed.record) == [Code.ENVIRONMENT_CROSSED]
    assert codes(files | SHARED, deployed.record) == []


def test_spread_has_an_environment():
    spread = {"spreads/db.yaml": "module: postgres\nevery: true\nexcept: [delphi]\nenvironment: staging\n"}
    assert database(trial() | spread) == "postgres@athens"
    assert database(trial() | spread, of="app@athens") == "postgres@sparta"


def test_new_own_provider_takes_no_data():
    record = accepted(trial() | SHARED).record
    assert codes(trial() | SHARED | OWN, record) == [Code.PROVIDER_CHANGED]
    assert database(trial() | SHARED | OWN | SEAT, record) == "postgres@sparta"


def test_changed_environment_moves_no_data_and_is_planned():
    before = accepted(trial(environment="production") | OWN)
    assert codes(trial() | OWN, before.record) == [Code.ENVIRONMENT_CROSSED]
    assert codes(trial() | OWN | SEAT, before.record) == [Code.PROVIDER_CHANGED]
    plan = plan_mesh(before, accepted(trial("pins: {database: db@delphi}") | OWN, before.record))
    assert [each.assignment for cause in plan.causes for each in cause.touches] == ["trial@sparta"]
    assert "move-data" in [each.verb for each in plan.kept]


def test_plan_shows_that_removed_data_returns_in_another_environment():
    removed = accepted(SHARED, accepted(trial(environment="production") | SHARED).record)
    plan = plan_mesh(removed, accepted(trial() | SHARED, removed.record))
    assert "trial@sparta" in [each.assignment for cause in plan.causes for each in cause.touches]


def test_environment_value_changes_only_its_services():
    files = trial() | OWN
    before = accepted(files | {"values/app.yaml": "mesh: {workers: 8}"})
    values = {"values/app.yaml": "mesh: {workers: 8}\nenvironments: {staging: {workers: 1}}"}
    assert plan_mesh(before, accepted(files | values, before.record)).changed == {"trial@sparta"}
    assert codes(files | {"values/app.yaml": "environments: {staging: {wrokers: 1}}"}) == [Code.KEY_UNKNOWN]


@pytest.mark.parametrize(
    ("name", "values", "settings"),
    [
        ("token", "mesh: {key: token}", ""),
        ("backup-storage", "mesh: {key: other}\nenvironments: {staging: {key: backup-storage}}", ""),
        (
            "hub",
            "mesh: {key: other}\nenvironments: {staging: {key: hub}}",
            "registries: {ghcr.io: {credential: hub}}\n",
        ),
    ],
)
def test_supplied_secret_crosses_only_if_shared(name, values, settings):
    files = (
        trial()
        | OWN
        | {"values/app.yaml": values, f"handed/{name}.yaml": HANDED, "handed/other.yaml": HANDED}
    )
    files[MODULE] = DEFINITION.replace("{module: secret}", "{module: secret, source: operator}")
    assert codes(files | {"mesh.yaml": MESH + settings}) == [Code.SECRET_CROSSED]
    assert codes(files | {"mesh.yaml": f"{MESH}{settings}shared-secrets: [{name}]"}) == []
