"""A good change completes every stage, and no bad change passes the first (G16).

The fleet has 8 nodes, or 40 under `./dev soak`.
"""

from __future__ import annotations

import pytest

from gitmesh.app.checks.check import check_checkout
from gitmesh.app.keys.controller import unfinished_rollouts
from gitmesh.app.workspace.checkout import open_mesh
from tests.deploy.fleet import add_module, create_fleet, running_processes
from tests.soak import IS_EXHAUSTIVE
from tests.world import git

pytestmark = [pytest.mark.system, pytest.mark.in_process_git, pytest.mark.rule("G16")]

SIZES = {"canary": 2, "early": 7, "prod": 30} if IS_EXHAUSTIVE else {"canary": 2, "early": 2, "prod": 3}
GROUPS = {label: {f"{label}{number:02}" for number in range(count)} for label, count in SIZES.items()}
CANARIES, SAMPLE = GROUPS["canary"], {"prod00"}
NODES = {"delphi"}.union(*GROUPS.values())
HEALTHY = 60


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    labels = {node: label for label, nodes in GROUPS.items() for node in sorted(nodes)}
    with running_processes() as processes:
        world = create_fleet(tmp_path_factory.mktemp("fleet"), labels)
        world.edit("mesh.yaml", ["rollout"], {"first": "canary", "then": ["early", "prod"], "healthy": "1m"})
        add_module(world, "agent")
        (world.mesh / "spreads/agent.yaml").unlink()
        assign_agents(world, 2)
        publish(world)
        assert pull(world, NODES) == NODES
        yield world, processes


def publish(world):
    assert not check_checkout(open_mesh(world.mesh)).refusals
    world.commit_push()
    result = world.deploy()
    assert not result.refusals
    return result


def pull(world, nodes):
    """Pull on `nodes`, and return those on which a service was changed."""
    return {
        node
        for node in sorted(nodes)
        if any(each.changed or each.started or each.removed for each in world.pull(node).outcomes)
    }


def edit(module, path, value):
    return lambda world: world.edit(f"modules/{module}/module.yaml", path.split("."), value)


def assign_agents(world, workers=0):
    for node in CANARIES | GROUPS["early"]:
        world.write(f"assignments/{node}/agent.yaml", f"values: {{workers: {workers}}}\n")


def add_crashing_module(world):
    add_module(world, "cache")
    edit("cache", "containers.main.command", ["false"])(world)


FAILS_LATER = ["sh", "-c", "test ! -e checked && touch checked"]
BAD_CHANGES = {
    "failing-job": (edit("web", "jobs.tidy.command", ["false"]), CANARIES),
    "new-module": (add_crashing_module, CANARIES),
    "mesh-value": (lambda w: w.write("values/web.yaml", "mesh: {workers: 0}\n"), CANARIES),
    "module-on-no-canary": (edit("batch", "containers.main.command", ["false"]), SAMPLE),
    "label-value": (lambda w: w.write("values/web.yaml", "labels: {prod: {workers: 0}}\n"), SAMPLE),
    "many-assignments": (assign_agents, CANARIES),
    "spread-value": (lambda w: w.edit("spreads/web.yaml", ["values"], {"workers": -1}), CANARIES),
    "missing-program": (edit("web", "containers.main.command", ["no-such-program"]), CANARIES),
    "unhealthy-variable": (edit("web", "containers.main.env.GREETING", ""), CANARIES),
    "healthy-at-first": (edit("web", "containers.main.health.command", FAILS_LATER), CANARIES),
}


@pytest.mark.parametrize("name", BAD_CHANGES)
def test_bad_change_stops_at_the_first_stage_and_its_revert_is_not_staged(fleet, name):
    (world, processes), (change, first) = fleet, BAD_CHANGES[name]
    change(world)
    try:
        publish(world)
        assert pull(world, first) == first
        for _ in range(2):
            world.pass_time(HEALTHY)
            pull(world, first)
            result = world.deploy()
        assert not pull(world, NODES - first)
        (progress,) = unfinished_rollouts(result, world.now)
        assert (progress.rollout.current, progress.blockers.keys()) == (0, first)
    finally:
        git(world.mesh, "revert", "--no-commit", "HEAD")
        reverted = publish(world)
    assert reverted.rollout is None
    assert not any(world.pull(node).failed for node in first)
    services = len(NODES) + len(GROUPS["prod"]) + len(CANARIES | GROUPS["early"])
    assert [each.poll() for each in processes.values()] == [None] * services


def test_good_change_completes_every_stage_and_is_reverted_at_once(fleet):
    world, _ = fleet
    edit("web", "containers.main.env.GREETING", "welcome")(world)
    result = publish(world)
    for stage in GROUPS.values():
        assert pull(world, NODES) == stage
        assert world.deploy().rollout == result.rollout
        world.pass_time(HEALTHY)
        pull(world, stage)
        result = world.deploy()
    assert (result.rollout, pull(world, NODES)) == (None, {"delphi"})
    git(world.mesh, "revert", "--no-commit", "HEAD")
    assert (publish(world).rollout, pull(world, NODES)) == (None, NODES)
