"""Containers that only the lead runs, in the module that `release` generates."""

import pytest

from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.report.plans.summaries import describe_summary, summarise_plan
from tests.core.replicated import SHOP, accepted, declared_specs, generated_shop, shop_file
from tests.core.resolve.support import resolved

pytestmark = pytest.mark.rule("B26")
SCHEDULER = {"lead-only": ["worker-2"]}


def changed(container, **settings):
    return lambda module: module["containers"][container].update(settings)


def test_replicas_omit_the_container():
    specs = declared_specs(accepted(generated_shop("sparta", **SCHEDULER)))
    assert specs["shop@athens"].containers.keys() - specs["shop@sparta"].containers.keys() == {"worker-2"}
    assert specs["shop@athens"].lead_only == specs["shop@sparta"].lead_only == ("worker-2",)


@pytest.mark.parametrize(
    ("name", "options", "code"),
    [
        ("clock", {}, Code.KEY_UNKNOWN),
        ("web", {}, Code.REPLICA_UNSAFE),
        ("redis", {}, Code.REPLICA_UNSAFE),
        ("worker", {"edit": changed("worker", update="start-first", health={"tcp": 1})}, Code.REPLICA_UNSAFE),
    ],
)
def test_refused_even_without_replicas(name, options, code):
    _, refusals = resolved(generated_shop(**options, **{"lead-only": [name]}))
    assert [(each.code, each.at.file) for each in refusals] == [(code, SHOP)]


@pytest.mark.parametrize("replicas", [(), ("delphi",)])
def test_a_moved_lead_awaits_the_old_one(replicas):
    before = accepted(generated_shop(*replicas, **SCHEDULER))
    moved = generated_shop() | {"assignments/sparta/shop.yaml": shop_file(*replicas, **SCHEDULER)}
    del moved[SHOP]
    after = accepted(moved, before.record)
    is_fenced = any(each.spec.writer == "shop@athens" for each in after.record.transfers.values())
    assert is_fenced or declared_specs(after)["shop@sparta"].awaits_lead


@pytest.mark.parametrize(
    ("old", "settings", "duplicated"),
    [((), {}, ("worker", "worker-2")), ((), SCHEDULER, ("worker",)), (("sparta",), SCHEDULER, ())],
)
def test_plan_names_the_workers_that_become_duplicated(old, settings, duplicated):
    before = accepted(generated_shop(*old))
    plan = plan_mesh(before, accepted(generated_shop("sparta", **settings), before.record))
    (shop,) = (each for each in summarise_plan(plan, verbose=False) if each.subject == "shop@athens")
    assert shop.service.duplicated == duplicated
    assert ("gitmesh set shop lead-only+=" in describe_summary(plan, shop)) == bool(duplicated)
    assert ("lead-only" in [each.key for each in shop.differences]) == bool(settings)


def test_plan_names_a_scheduler_that_gets_another_workers_name():
    def swap(module):
        containers = module["containers"]
        containers["worker"], containers["worker-2"] = containers["worker-2"], containers["worker"]

    before = accepted(generated_shop("sparta", **SCHEDULER))
    plan = plan_mesh(before, accepted(generated_shop("sparta", edit=swap, **SCHEDULER), before.record))
    (shop,) = (each for each in summarise_plan(plan, verbose=False) if each.subject == "shop@athens")
    assert shop.service.duplicated == ("worker",)
