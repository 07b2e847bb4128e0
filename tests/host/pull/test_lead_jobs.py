"""Only the lead has jobs, whichever version each copy runs, and only a settled lead releases its replicas."""

from __future__ import annotations

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import AssignmentSpec, Declaration, JobSpec
from gitmesh.core.model.rollout import LEAD_STAGE, REPLICA_STAGE, ModuleRollout, Stage
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.release_ledger import JobAttempt, load_ledger, recorded_modules, save_ledger
from gitmesh.host.node.state import StateStore
from gitmesh.host.pull.node_rollout import NodeHolds, proven_here, with_current_roles
from gitmesh.host.pull.reporting.conditions import apply_conditions
from gitmesh.host.pull.steps import apply
from gitmesh.host.runtimes.base import FILES
from gitmesh.host.runtimes.podman.release_runner import JobState, SystemdReleaseRunner
from gitmesh.host.runtimes.podman.runtime import PodmanRuntime
from gitmesh.host.runtimes.units import UNITS
from gitmesh.trust.rollout_state import encode_rollouts
from tests.host.runtimes.booted.full_declaration import ADDRESS, MESH, box
from tests.host.runtimes.scripted_machine import ScriptedMachine
from tests.host.sample_declaration import with_assignment

pytestmark = pytest.mark.rule("G20")

ID, OTHER, TIMER = "app@athens", "app@delphi", "hellas.app.tidy.job.timer"


def release(number, *, lead="", awaits_lead=False, has_worker=False):
    image = f"registry.example.org/app@sha256:{str(number) * 64}"
    web = box(image, health={"tcp": 80}, plain={"update": "start-first"})
    unit = replace(web, command=("manage",), plain={})
    jobs = {"migrate": JobSpec("release", "like", "web", unit), "tidy": JobSpec("daily", "like", "web", unit)}
    containers = {"web": web} | ({"worker": replace(unit, health=None)} if has_worker else {})
    spec = AssignmentSpec("app", containers=containers, jobs={} if lead else jobs)
    specs = {ID: replace(spec, lead=lead, awaits_lead=awaits_lead)}
    return Declaration(MESH, "hellas", "athens", ADDRESS, "/srv", assignments=specs)


def with_scheduler(declaration):
    """Add a lead-only container, whose name begins like that of a worker on every copy."""
    spec = declaration.assignments[ID]
    worker = replace(spec.containers["web"], health=None, plain={})
    containers = {**spec.containers, "clock-2": worker} | ({} if spec.lead else {"clock": worker})
    return with_assignment(declaration, ID, containers=containers, lead_only=("clock",))


def rollout_from(lead, replica):
    stages = (Stage(LEAD_STAGE, (lead,)), Stage(REPLICA_STAGE, (replica,)))
    return encode_rollouts({"app": ModuleRollout(stages, since=1)}, 1)


HELD, LEADING = rollout_from("delphi", "athens"), rollout_from("athens", "delphi")


class CopyNode(ScriptedMachine):
    """Runs the pull's apply step with the real podman runtime."""

    can_rebuild = True

    def __init__(self, root, monkeypatch):
        super().__init__(root, monkeypatch)
        self.declared = {}
        monkeypatch.setattr(apply, "earlier_bundles", lambda *_: Mock(assignment=self._earlier))
        monkeypatch.setattr(StateStore, "accepted_name", lambda _: list(self.declared)[-1])
        monkeypatch.setattr(StateStore, "accepted", lambda *_: None)

    def _earlier(self, name, id_):
        newest = OpenedBundle(Mock(), list(self.declared.values())[-1], Mock(), Values(), {})
        bundle = with_current_roles(self.declared[name], newest)
        return fill(bundle.declaration, bundle.values).assignments[id_] if self.can_rebuild else None

    def pull(self, declaration=None, rollout=None, now=100):
        """Return the starts of containers and release jobs."""
        if declaration:
            self.declared[f"{len(self.declared) + 1}-x"] = declaration
        newest = list(self.declared.values())[-1]
        installed = Mock(root=self.root.path, runtime="podman")
        node = Mock(root=self.root, state=StateStore(self.root), installed=installed, now=now)
        node.applied_ids = lambda: tuple(node.state.applied().assignments)
        node.applied_declaration = lambda id_: self.declared[node.state.applied().assignments[id_].bundle]
        bundle = Mock(declaration=newest, values=Values(), **{"verified.deploy.rollout": rollout})
        self.events, self.commands = [], []
        self.result = apply.apply(node, Mock(bundle=bundle, declaration=fill(newest, Values())), None)
        self.proven = proven_here(rollout, self.result.summary, "athens", now, unanswered=set())
        return [each for each in self.events if each.startswith(("job", "start"))]

    def _start(self, name):
        if not name.endswith(".timer"):
            super()._start(name)

    def job_units(self):
        return [each for each in self.root.entries(UNITS) if ".job." in each]


@pytest.fixture
def node(tmp_path, monkeypatch):
    with RootDir(tmp_path) as root:
        yield CopyNode(root, monkeypatch)


@pytest.mark.parametrize("can_rebuild", [True, False])
def test_held_former_lead_loses_its_jobs_and_keeps_its_containers(node, can_rebuild):
    node.pull(release(1))
    assert TIMER in node.job_units() and node.result.replicas == ()
    node.can_rebuild = can_rebuild
    assert node.pull(release(2, lead=OTHER), HELD) == []
    assert any(each[:2] == ("systemctl", "stop") and TIMER in each for each in node.commands)
    assert (node.job_units(), node.result.replicas, node.result.summary.held) == ([], (ID,), (ID,))
    assert node.pull(rollout=HELD) == node.job_units() == []
    assert node.pull() == ["start web_b"]


@pytest.mark.parametrize("can_rebuild", [True, False])
def test_held_former_lead_stops_only_its_scheduler(node, can_rebuild):
    node.pull(with_scheduler(release(1)))
    node.can_rebuild = can_rebuild
    assert node.pull(with_scheduler(release(2, lead=OTHER)), HELD) == []
    assert [each for each in node.events if each.startswith("stop")] == ["stop clock"]
    assert node.result.replicas == (ID,) and "hellas.app.clock.service" not in node.root.entries(UNITS)
    assert node.root.exists(f"{FILES}/{ID}/clock-2.hosts")
    assert node.pull(rollout=HELD) == []


def test_former_lead_confirms_only_once_its_scheduler_has_stopped(node):
    node.pull(with_scheduler(release(1)))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(PodmanRuntime, "stop", Mock(side_effect=ContainerError("timed out")))
        node.pull(with_scheduler(release(1, lead=OTHER)), HELD)
        assert node.result.replicas == ()
    node.pull(rollout=HELD)
    assert node.result.replicas == (ID,) and "hellas.app.clock" not in node.containers


@pytest.mark.parametrize("can_rebuild", [True, False])
def test_new_lead_starts_its_scheduler_once_the_former_has_confirmed(node, can_rebuild):
    node.pull(with_scheduler(release(1, lead=OTHER)))
    node.can_rebuild = can_rebuild
    assert node.pull(with_scheduler(release(1, awaits_lead=True)), LEADING) == []
    assert node.pull(with_scheduler(release(1)), LEADING) == ["job", "start clock"]


def test_release_stops_the_scheduler_before_it_starts_the_next(node):
    node.pull(with_scheduler(release(1)))
    node.pull(with_scheduler(release(2)))
    assert [each for each in node.events if each.endswith(" clock")] == ["stop clock", "start clock"]


def test_former_lead_confirms_only_once_its_timers_have_stopped(node):
    node.pull(release(1))
    node.can_rebuild = False
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(PodmanRuntime, "reload_units", Mock(side_effect=ContainerError("timed out")))
        for declaration in (release(2, lead=OTHER), None):
            node.pull(declaration, HELD)
            assert node.result.replicas == () and [each.subject for each in node.result.notes.failed] == [ID]
    node.pull(rollout=HELD)
    assert node.result.replicas == (ID,)


def test_former_lead_finishes_its_migration_before_it_confirms(node, monkeypatch):
    node.pull(release(1))
    attempt = JobAttempt(ID, "migrate", "second", "", "")
    save_ledger(node.root, ID, replace(load_ledger(node.root, ID), attempt=attempt))
    for state, replicas in ((JobState.RUNNING, ()), (JobState.SUCCEEDED, (ID,))):
        monkeypatch.setattr(SystemdReleaseRunner, "state", Mock(return_value=state))
        node.pull(release(2, lead=OTHER), HELD)
        assert node.result.replicas == replicas
    assert recorded_modules(node.root) == []


@pytest.mark.parametrize(("number", "starts"), [(1, []), (2, ["start web_b"])])
def test_new_lead_runs_no_job_or_new_version_until_the_former_has_confirmed(node, number, starts):
    node.pull(release(1, lead=OTHER))
    for rollout in (LEADING, None):
        assert node.pull(release(number, awaits_lead=True), rollout) == node.job_units() == []
        assert (node.result.summary.held, node.proven, node.result.replicas) == ((ID,), (), ())
    assert node.pull(release(number), LEADING) == ["job", *starts]
    assert TIMER in node.job_units() and node.proven == ("app",)


def test_new_lead_of_a_rolled_back_service_proves_it_although_the_old_migration_fails(node, monkeypatch):
    node.pull(release(1, lead=OTHER))
    monkeypatch.setattr(SystemdReleaseRunner, "state", Mock(return_value=JobState.FAILED))
    images = tuple(f"sha256:{number * 64}" for number in "12")
    node.pull(with_assignment(release(1), ID, release_images=images), LEADING)
    assert node.result.summary.releases[ID].reason is Reason.JOB_FAILED
    assert TIMER in node.job_units() and node.proven == ("app",)


def test_new_lead_on_another_node_starts_nothing_until_the_former_has_confirmed(node):
    assert node.pull(release(1, awaits_lead=True)) == [] and node.result.summary.held == (ID,)


def test_replica_that_a_restore_has_stopped_waits_for_the_lead(node):
    node.pull(release(1, lead=OTHER))
    state = StateStore(node.root)
    forgotten = replace(state.applied().assignments[ID], bundle="", digest="", containers={}, slots={})
    state.save_applied(replace(state.applied(), assignments={ID: forgotten}))
    node.containers.clear()
    assert node.pull(rollout=HELD) == []
    assert node.pull() == ["start web_a"]


def test_held_replica_keeps_running_under_the_previous_name_of_its_node(node):
    renamed = release(1, lead=OTHER)
    node.pull(replace(renamed, assignments={"app@rome": renamed.assignments[ID]}))
    node.pull(renamed, HELD)
    assert node.containers and node.result.runs == ("app@rome",)


def test_held_replica_stops_for_a_manual_copy_of_its_data():
    declaration = release(1, lead=OTHER)
    filled = replace(fill(declaration, Values()), assignments={}, awaiting_data={ID: {"database": "copy it"}})
    assert not NodeHolds.of(HELD, declaration, filled, [ID]).on_hold


def test_worker_without_a_health_check_must_keep_running_first(node):
    node.pull(release(1, has_worker=True), LEADING)
    findings = apply_conditions(release(1), node.result.summary)
    assert node.proven == () and Reason.UPDATING in [each.condition.reason for each in findings]
    node.pull(rollout=LEADING, now=110)
    assert node.proven == ("app",)
