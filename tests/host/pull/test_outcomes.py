"""Nodes report which configurations worked, and `gitmesh rollback` skips the others."""

from __future__ import annotations

import json

import pytest

from gitmesh.app.status.mesh_status import collect_status
from gitmesh.core.model.declaration import (
    AssignmentSpec,
    ConsumerSpec,
    ContainerSpec,
    FileSpec,
    JobSpec,
    ProvisionSpec,
)
from gitmesh.core.model.health import Health, HealthState
from gitmesh.core.model.service_outcomes import ConfigResult
from gitmesh.host.apply import outcome_log
from gitmesh.host.pull.steps import apply
from tests.cli.commands.test_rollback import changed_since, roll_back
from tests.host.pull.test_rollback import WEB, GreetingRuntime, create_runtime, greeting
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
HEALTHY, FAILED = ConfigResult.HEALTHY, ConfigResult.FAILED
MODULE = WEB.replace("requires:\n  key: {module: secret}\n", "").replace(", KEY: {file: '${key:value}'}", "")


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.setattr(apply, "create_runtime", create_runtime)
    made = World.begin(tmp_path)
    monkeypatch.setattr("time.time", lambda: made.now)
    made.write("assignments/athens/web.yaml", "")
    return made


def release(world, text=None):
    """Deploy a new GREETING or the working tree, let the node judge it, and return the commit."""
    if text:
        world.write("modules/web/module.yaml", MODULE % ("a" * 64, text))
    commit = world.commit_push()
    assert world.deploy().refusals == ()
    settle(world)
    return commit


def settle(world):
    for _ in range(2):
        world.pull("athens", world.pass_time(150))


def results(world):
    (node,) = (each for each in collect_status(world.mesh).nodes if each.node == "athens")
    return [each.result for each in node.outcomes.get("web@athens", ())]


def skipped(summary):
    return [(each["commit"], each["reason"]) for each in summary["skipped"]]


@pytest.mark.rule("G6")
def test_rollback_skips_failed_configurations(world):
    good, first = release(world, "good"), release(world, "bad")
    world.edit("assignments/sparta/postgres.yaml", ["values", "env.A"], "1")
    release(world)
    second = release(world, "bad-with-debugging")
    assert results(world) == [HEALTHY, FAILED, FAILED]
    summary = roll_back(world, "web")["rollback"]
    assert (summary["to"], skipped(summary), summary["warnings"]) == (good, [(first, "rolled-back")], [])

    summary = roll_back(world, "web")["rollback"]
    assert (summary["to"], skipped(summary)) == (good, [(second, "rolled-back"), (first, "rolled-back")])
    release(world)
    assert (greeting(world), results(world)[-1]) == ("good", HEALTHY)
    roll_back(world, "web --yes")
    assert not changed_since(world, "HEAD")
    assert roll_back(world, f"web --to {first}")["rollback"]["to"] == first


def test_a_service_that_never_worked_has_no_target(world):
    first, _ = release(world, "bad"), release(world, "bad-too")
    assert first[:7] in roll_back(world, "web --yes", code=3)["error"]["message"]


def test_neither_an_outage_nor_a_stop_changes_an_outcome(world, monkeypatch):
    good = release(world, "good")
    with monkeypatch.context() as patched:
        patched.setattr(
            GreetingRuntime, "health", lambda *_: Health(HealthState.UNHEALTHY, "its database is down")
        )
        settle(world)
        assert "web@athens" in {each.subject for each in world.pull("athens").failed}
    release(world, "bad")
    world.edit("assignments/athens/web.yaml", ["stopped"], True)
    release(world)
    release(world, "changed-while-stopped")
    assert results(world) == [HEALTHY, FAILED, ConfigResult.UNKNOWN]
    assert roll_back(world, "web")["rollback"]["to"] == good


def test_the_list_of_release_0_5_is_continued(world):
    release(world, "good")
    file = world.root("athens") / "var/lib/gitmesh/outcomes.json"
    log = json.loads(file.read_text())
    for entries in log["services"].values():
        for each in entries:
            each.pop("secrets", None)
    file.write_text(json.dumps(log))
    release(world, "bad")
    assert results(world) == [HEALTHY, FAILED]


def test_the_list_is_bounded_and_survives_damage(world, monkeypatch):
    monkeypatch.setattr(outcome_log, "MAX_OUTCOMES", 2)
    for text in ("good", "bad", "better"):
        release(world, text)
    assert results(world) == [FAILED, HEALTHY]
    (world.root("athens") / "var/lib/gitmesh/outcomes.json").write_text("[")
    release(world, "best")
    assert results(world) == [HEALTHY]


def test_skipping_keeps_the_migration_check(world):
    data = "requires:\n  data: {host: directory, owner: '0:0', mode: '0700'}\n"
    module = f"{MODULE}    mounts: {{/data: data}}\n{data}"
    commits = []
    for digit, text in (("a", "good"), ("b", "bad"), ("b", "bad-with-debugging")):
        world.write("modules/web/module.yaml", module % (digit * 64, text))
        commits.append(release(world))
    roll_back(world, "web", code=2)
    summary = roll_back(world, "web --yes")["rollback"]
    assert (summary["to"], skipped(summary)) == (commits[0], [(commits[1], "unhealthy")])
    assert len(summary["warnings"]) == 1


def test_consumers_and_releases_add_no_outcomes_to_their_providers():
    def provider(path, text):
        files = {path: FileSpec("text", "0:0", "0444", text)}
        container = ContainerSpec("image", files=files, folders=("/etc/consumers",))
        job = JobSpec("daily", "like", "main", container)
        names = [path.removeprefix("/etc/consumers/")] if path.startswith("/etc/consumers/") else []
        consumers = tuple(ConsumerSpec(f"{each}@athens.store", each, "athens", text) for each in names)
        provides = {"store": ProvisionSpec(consumers=consumers)}
        return AssignmentSpec(
            "provider", containers={"main": container}, jobs={"clean": job}, provides=provides
        )

    log = []
    changes = ("/etc/consumers/web", "/etc/consumers/shop", "/opt/mesh/deployed", "/etc/own.conf")
    for approval, path in enumerate(changes, 1):
        outcome_log._add_approval(log, provider(path, str(approval)), "", approval, 0)
    assert [(each.outcome.first, each.outcome.last) for each in log] == [(1, 3), (4, 4)]
