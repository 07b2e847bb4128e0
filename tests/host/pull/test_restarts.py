"""Unrequested restarts reach status and metrics, with few pushes and in every format."""

from __future__ import annotations

import json
from itertools import count

import jsonschema_rs
import pytest

from gitmesh.app.status.mesh_status import collect_status
from gitmesh.assess.overview import Overview
from gitmesh.assets import asset
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.failed_run import RunOutput
from gitmesh.core.model.health import Health, HealthState
from gitmesh.core.model.restarts import ContainerRestarts, Ending, Restart
from gitmesh.host.pull.extra_pulls import follow_up_delay
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.host.pull.reporting.metrics import write_metrics
from gitmesh.host.pull.steps import apply
from gitmesh.report.web.pages import SiteRenderer
from tests.cli.mesh_setup import gitmesh
from tests.host.pull.test_outcomes import MODULE, release
from tests.host.pull.test_rollback import GreetingRuntime
from tests.report.web.conftest import snapshot_of
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G10")]
REPORT = "refs/gitmesh/report/athens"
HEALTHY = Health(HealthState.HEALTHY)
PHASES = (HEALTHY, Health(HealthState.STARTING), Health(HealthState.UNHEALTHY, "", Reason.CONTAINER_ENDED))


class RestartingRuntime(GreetingRuntime):
    restarts: tuple[Restart, ...] = ()
    phase = HEALTHY
    requests = count(1)

    def health(self, filled, container):
        if (greeting := filled.containers[container].env.get("GREETING", "")).startswith("bad"):
            return Health(HealthState.UNHEALTHY, "exited", Reason.CONTAINER_ENDED, (greeting,))
        return self.phase if greeting else HEALTHY

    def unrequested_restarts(self, filled, container):
        return self.restarts if filled.id == "web@athens" else ()

    def exit_output(self, filled, container):
        return RunOutput((f"GET /{'a' * next(self.requests)}",))


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.setattr(apply, "create_runtime", lambda root, *_: RestartingRuntime(root))
    monkeypatch.setattr(RestartingRuntime, "restarts", ())
    monkeypatch.setattr(RestartingRuntime, "phase", HEALTHY)
    made = World.begin(tmp_path)
    monkeypatch.setattr("time.time", lambda: made.now)
    made.write("assignments/athens/web.yaml", "")
    return made


def kill(world, times):
    """Kill the container every 23 seconds, and then pull."""
    for _ in range(times):
        number = len(RestartingRuntime.restarts) + 1
        RestartingRuntime.restarts += (Restart(number, world.pass_time(23), Ending(137, number == 2)),)
    return world.pull("athens")


def status(world):
    """Return the exit code, the causes and the assignment's entry."""
    done = gitmesh("status", "web", "--format", "json", "--repo", world.mesh)
    found = json.loads(done.stdout)
    jsonschema_rs.validate(json.loads((asset("schemas") / "status.json").read_text()), found)
    causes = [(each["reason"], each["severity"]) for each in found["causes"]]
    return done.exit_code, causes, found["nodes"][0]["assignments"]["web@athens"]


def test_one_restart_is_a_note_and_a_loop_is_a_failure_that_ends(world, tmp_path):
    release(world, "good")
    kill(world, 1)
    code, causes, entry = status(world)
    assert (code, causes, entry["state"]) == (0, [], "applied") and "SIGKILL" in str(entry["remarks"])

    pulled = kill(world, 2)
    code, causes, entry = status(world)
    assert (code, causes, entry["state"]) == (1, [("container-ended", "failed")], "failed")
    figures = {"count": 3, "last": world.now, "exit-code": 137, "signal": "SIGKILL", "oom-kills": 1}
    assert entry["restarts"] == {"web": figures}
    assert b"SIGKILL" in SiteRenderer(snapshot_of(world)).render("services/web@athens.html")

    for result in (pulled, PullResult("athens")):  # a glance repeats the figures
        write_metrics(tmp_path / "metrics", result, 0, world.now)
        metric = 'gitmesh_container_restarts{assignment="web@athens",container="web"} 3'
        assert (tmp_path / "metrics").read_text().splitlines().count(metric) == 1

    later = world.pull("athens", world.pass_time(300))
    assert not later.failed and "web@athens" not in {each.subject for each in later.conditions}
    assert "SIGKILL" not in str(world.pull("athens", world.pass_time(86_400)).remarks)


def test_crashes_are_not_healthy_and_fail_once_they_outlast_a_reboot(world):
    def crash(times):
        for _ in range(times):
            number = len(RestartingRuntime.restarts) + 1
            RestartingRuntime.restarts += (Restart(number, world.pass_time(20), Ending(3)),)
        world.pull("athens")
        return status(world)[1]

    release(world, "good")
    assert crash(4) == [("starting", "waiting")]
    assert Overview.of(collect_status(world.mesh)).states["web@athens"] == "waiting"
    world.pass_time(31)
    assert crash(0) == [], "it only waited for its database"
    assert crash(1) == [("container-ended", "failed")]


def test_pulls_look_for_the_restart_that_would_confirm_a_loop():
    def delay(*times, now, is_loop=False):
        restarts = tuple(Restart(1, each, Ending(1)) for each in times)
        return follow_up_delay((), now, [ContainerRestarts("web@athens", "web", restarts, is_loop)])

    assert delay(5, now=6) == delay(5, now=150) == delay(5, 50, now=60) == 20
    assert {delay(5, now=160), delay(5, 50, 95, now=99, is_loop=True)} == {None}


def test_a_lasting_loop_is_not_pushed_at_every_pull(world):
    release(world, "good")
    kill(world, 21)
    before = world.refs(REPORT)
    for RestartingRuntime.phase in PHASES * 2:
        assert kill(world, 3).failed
    assert world.refs(REPORT) == before


def test_a_rollback_keeps_quoting_the_version_that_failed(world):
    release(world, "good")
    world.write("modules/web/module.yaml", MODULE % ("a" * 64, "bad"))
    release(world)
    RestartingRuntime.phase = Health(HealthState.UNHEALTHY, "exited", Reason.CONTAINER_ENDED, ("good",))
    for _ in range(2):
        quoted = {each.reason: each.lines for each in world.pull("athens", world.pass_time(10)).conditions}
        assert quoted[Reason.ROLLED_BACK] == ("bad",)


@pytest.mark.rule("G16")
def test_a_loop_restarts_the_healthy_period_of_a_rollout(world):
    world.write("assignments/sparta/web.yaml", "")
    world.edit("nodes/athens.yaml", ["labels"], ["early"])
    world.edit("mesh.yaml", ["rollout"], {"first": "early", "healthy": "10m"})
    release(world, "good")
    release(world, "better")
    kill(world, 3)
    assert not world.pull("athens", world.pass_time(599)).proven
    assert world.pull("athens", world.pass_time(1)).proven == ("web",)
