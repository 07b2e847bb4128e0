"""Replacing the dead lead of the module that `release --with redis` generates stops no surviving copy."""

import pytest

from gitmesh.app.edits.save_edits import write_changes
from gitmesh.app.nodes.lifecycle import revoke_node
from gitmesh.app.remove_node.lost_plan import plan_loss, with_next_record
from gitmesh.app.remove_node.lost_preview import preview_loss
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.status.mesh_status import _exposed_credentials
from gitmesh.app.status.published import fetch_with_reports
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.declare.internal_secrets import internal_secrets
from gitmesh.core.model.plan_steps import Verb
from gitmesh.core.plan.availability import Availability
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.report.plans.summaries import describe_summary, summarise_plan
from tests.core.replicated import SHOP, accepted, generated_shop, shop_file
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G14")]
MODULE, QUEUE_KEY, LOGIN = "modules/shop/module.yaml", "shop@athens.queue-key", "shop@athens.database"
PASSWORD = "${queue-key:value}"


def with_variable(value):
    return lambda module: module["containers"]["web"]["env-file"]["env"].update(OTHER=value)


def with_published_redis(module):
    module["requires"]["cache"] = {"host": "port", "listens": 6379}
    module["containers"]["redis"]["publish"] = ["cache"]


def with_published_proxy(module):
    module["requires"]["tunnel"] = {"host": "port", "listens": 6380}
    module["containers"]["proxy"] = {"image": module["containers"]["web"]["image"], "publish": ["tunnel"]}


@pytest.mark.parametrize(
    ("edit", "is_internal"),
    [
        (with_variable(f"redis://:{PASSWORD}@redis/1"), True),
        (with_variable(PASSWORD), False),
        (with_variable(f"redis://default:{PASSWORD}@cache.example.org:6379"), False),
        (with_variable(f"http://admin:{PASSWORD}@redis:8080"), False),
        (with_variable(f"s3://admin:{PASSWORD}@redis:9000/uploads"), False),
        (with_published_redis, False),
        (with_published_proxy, False),
    ],
    ids=["url", "variable", "other-host", "http", "storage", "published", "proxy"],
)
def test_only_the_password_of_a_private_server_is_internal(edit, is_internal):
    assert internal_secrets(accepted(generated_shop("sparta", edit=edit))) == {*[QUEUE_KEY] * is_internal}


def test_new_lead_keeps_running():
    promoted = generated_shop() | {"assignments/sparta/shop.yaml": shop_file()}
    del promoted[SHOP]
    before = accepted(generated_shop("sparta"))
    forecast = plan_mesh(before, accepted(promoted, before.record)).availability.get("shop@sparta")
    assert (forecast and forecast.state) is None


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    world = World.begin(tmp_path_factory.mktemp("lead"))
    git(world.mesh, "rm", "-rq", "assignments/athens")
    files = generated_shop("sparta", "delphi", **{"lead-only": ["worker-2"]})
    for path in (MODULE, SHOP):
        world.write(path, files[path])
    world.commit_push()
    assert not world.deploy().refusals
    return world


def removal_of(main, monkeypatch):
    monkeypatch.setattr("gitmesh.app.remove_node.lost_preview.check_nodes", lambda *_: ([], []))
    monkeypatch.setattr("gitmesh.app.remove_node.lost_preview.target_conflicts", lambda *_: [])
    removal = Removal.of(main, "athens", "sparta", is_lost=True)
    plan = plan_loss(removal, lambda _: None)
    return plan, preview_loss(removal, plan, fetch_with_reports(main.folder, None))


def test_survivors_keep_serving(world, monkeypatch):
    plan, preview = removal_of(open_mesh(world.mesh).fetched(), monkeypatch)
    assert plan.revoked.mesh.rotations.keys() == {LOGIN}
    assert not preview.conflicts and not preview.interruptions

    promotion = plan_mesh(with_next_record(plan.revoked).resolve()[0], plan.restored.resolve()[0])
    planned = (each for node in ("sparta", "delphi") for each in promotion.nodes.get(node, ()))
    steps = [step for each in planned if each.assignment.startswith("shop@") for step in each.steps]
    changes = [
        (each.verb, each.subject) for each in steps if each.verb in (Verb.START, Verb.RECREATE, Verb.STOP)
    ]
    assert changes == [(Verb.START, "worker-2")]


def test_a_compromised_node_still_loses_every_secret(world):
    main = open_mesh(world.mesh).fetched()
    assert main.with_files(revoke_node(main, "athens").changes).mesh.rotations.keys() == {LOGIN, QUEUE_KEY}


def test_an_unavoidable_restart_is_announced(world, monkeypatch):
    module = generated_shop(edit=with_variable(PASSWORD))[MODULE]
    main = open_mesh(world.mesh).fetched().with_files({MODULE: module.encode()})
    plan, preview = removal_of(main, monkeypatch)
    assert plan.revoked.mesh.rotations.keys() == {LOGIN, QUEUE_KEY}
    assert [each.partition(":")[0] for each in preview.interruptions] == ["shop@delphi", "shop@sparta"]

    revocation = plan_mesh(plan.before.resolve()[0], plan.revoked.resolve()[0])
    forecast = revocation.availability["shop@sparta"]
    assert forecast.state is Availability.INTERRUPTED
    lines = [describe_summary(revocation, each) for each in summarise_plan(revocation, verbose=False)]
    assert any(forecast.why[0] in each for each in lines), lines


def test_status_accepts_the_kept_password_until_it_can_be_used_from_outside(world):
    """This test is last, because it deploys."""
    main = open_mesh(world.mesh).fetched()
    write_changes(main, revoke_node(main, "athens", lost=True).changes)
    for is_published in (False, True):
        if is_published:
            world.write(MODULE, generated_shop(edit=with_published_redis)[MODULE])
        world.commit_push()
        assert not world.deploy(world.pass_time(1)).refusals
        exposed = {each.subject for each in _exposed_credentials(fetch_with_reports(world.mesh, None), None)}
        assert exposed == {LOGIN, *[QUEUE_KEY] * is_published}
