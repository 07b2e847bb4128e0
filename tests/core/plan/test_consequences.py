"""The visible part of a plan says what will run, what will wait and what leaves the backups."""

import json

import pytest

from gitmesh.core.model.image_versions import UNPUSHED_DIGEST
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.plan.node_plan import AWAITS_COPY
from gitmesh.core.plan.risks import PlanRisk, RiskKind
from gitmesh.report.plans.plan import as_json, as_review, as_text
from gitmesh.report.plans.plan_markdown import as_markdown
from tests.core.plan.edited_mesh import APP, ASSIGNMENT, PROBE, container, plan_between, store_url, with_route
from tests.core.replicated import SHOP, accepted, shop_file, shop_mesh
from tests.core.resolve.support import APP as APP_ASSIGNMENT
from tests.core.resolve.support import resolved
from tests.template import TEMPLATE, bundled_module

pytestmark = pytest.mark.rule("G2")
HOSTED = "postgres-external@athens"
MIGRATES = {APP: {"jobs": {"migrate": {"at": "release", "like": "helper", "command": ["up"]}}}}
NEW_IMAGE = container(image=f"docker.io/library/helper:1.1@sha256:{'2' * 64}")


def visible(plan):
    return as_markdown(plan, "").partition("<details>")[0]


def summary(plan, id_="app@athens"):
    return next(each for each in plan.services if each.id == id_)


@pytest.mark.parametrize(
    ("edits", "jobs"),
    [
        ([NEW_IMAGE], ("migrate",)),
        ([container(env={"MODE": "quiet"})], ()),
        ([NEW_IMAGE, {ASSIGNMENT: {"stopped": True}}], ()),
    ],
    ids=["image", "variable", "stopped"],
)
def test_release_job_is_announced_if_it_will_run(edits, jobs):
    plan = plan_between(MIGRATES, *edits)
    assert summary(plan).release_jobs == jobs
    assert ("`migrate`" in next(e for e in visible(plan).splitlines() if e.startswith("- `app@"))) == bool(
        jobs
    )


def test_change_waits_for_its_paused_node_or_a_new_provider():
    pause = {"state": {"paused": {"reason": "freeze", "until": "2031-01-05"}}}
    assert "2031-01-05" in visible(plan_between({"nodes/athens.yaml": pause}, NEW_IMAGE))
    provider = {"nodes/sparta.yaml": pause}
    assert not summary(plan_between(provider, NEW_IMAGE)).paused
    plan = plan_between(provider, {ASSIGNMENT: {"uses": ["extra", "logs"]}})
    assert [each.node for each in summary(plan).paused] == ["sparta"]


def test_existing_secret_names_its_readers():
    values = {"values": {"env.RELAY": {"secret": "relay"}}}
    plan = plan_between({"assignments/thebes/probe.yaml": values}, {ASSIGNMENT: values})
    assert plan.risks == (PlanRisk(RiskKind.SECRET_READ, "app@athens", "relay", others=("probe@thebes",)),)
    assert "probe@thebes" in visible(plan)


@pytest.mark.parametrize(("name", "is_taken"), [("app.example.org", True), ("other.example.org", False)])
def test_taken_path_names_the_service_that_loses_it(name, is_taken):
    requires = {"http": {"host": "port"}, "web": {"module": "route", "upstream": "${http:address}"}}
    taker = {
        PROBE: {"requires": requires},
        "assignments/thebes/probe.yaml": {"values": {"web.name": name, "web.path": "/user/login"}},
    }
    risk = PlanRisk(RiskKind.PATH_TAKEN, "app@athens", f"https://{name}/user/login", others=("probe@thebes",))
    assert plan_between(with_route({}), taker).risks == (risk,) * is_taken


def test_changed_url_shows_only_the_differing_part():
    url = "sql://{user}:{password}@{host}:5432/db?sslmode=%s&timeout=5"
    given = store_url(url % "require") | container(env={"URL_FILE": {"file": "${database:url}"}})
    plan = plan_between(given, store_url(url % "disable"))
    assert "`…sslmode=require&…` → `…sslmode=disable&…`" in visible(plan)
    assert "sql://" not in visible(plan) and "sql://" in as_text(plan, "", verbose=True)


def test_digest_of_an_image_that_is_not_pushed_is_not_shown():
    plan = plan_between({}, container(image=f"docker.io/library/helper:1.1@{UNPUSHED_DIGEST}"))
    shown = as_review(plan) + json.dumps(as_json(plan, None, None, ""))
    assert "helper:1.1" in shown and UNPUSHED_DIGEST[:19] not in shown


def beside_hosted_server(mesh="", **settings):
    """Return a mesh with PostgreSQL on sparta, and a hosted server's module on the node of `shop`."""
    files = shop_mesh(mesh=mesh, **settings)
    hosted, contract = "modules/postgres-external/module.yaml", "contracts/postgres-database.yaml"
    return files | {
        APP_ASSIGNMENT: None,
        hosted: bundled_module("postgres-external")[hosted].decode().replace(", source: operator", ""),
        "modules/postgres/module.yaml": bundled_module("postgres")["modules/postgres/module.yaml"].decode(),
        contract: (TEMPLATE / contract).read_text(),
        "assignments/athens/postgres-external.yaml": "values: {host: db.example.org, login: admin}",
    }


def test_move_to_a_hosted_server_ends_the_backups_and_needs_a_copy():
    backup = "backup: {url: 's3:https://s3.example.org/one'}\n"
    before = beside_hosted_server(mesh=backup, pins={"database": "postgres@sparta"})
    before["handed/backup-storage.yaml"] = "{id: 'ENC[a]', value: 'ENC[b]', sops: {mac: 'ENC[c]'}}"
    old = accepted(before, accepted(before).record)
    plan = plan_mesh(old, accepted(before | {SHOP: shop_file(pins={"database": HOSTED})}, old.record))
    assert PlanRisk(RiskKind.BACKUPS_OFF, "shop@athens.database") in plan.risks
    assert RiskKind.LOGINS_SENT not in {each.kind for each in plan.risks}
    assert AWAITS_COPY in visible(plan) and summary(plan, "shop@athens").hosted == ("database",)


def test_hosted_server_is_local_only_for_existing_bindings():
    def provider(resolution):
        return resolution.bindings["shop@athens", "database"].by

    old = accepted(beside_hosted_server(pins={"database": HOSTED}))
    assert provider(old) == provider(accepted(beside_hosted_server(), old.record)) == HOSTED
    assert [each.code for each in resolved(beside_hosted_server())[1]] == ["ambiguous-provider"]
    chosen = beside_hosted_server(mesh="choose: {postgres-database: postgres@sparta}\n")
    assert provider(accepted(chosen, accepted(chosen).record)) == "postgres@sparta"
    assert provider(accepted(chosen, old.record)) == HOSTED
