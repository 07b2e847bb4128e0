"""A release costs one pull, and repeats no reload, script or query before its traffic switches."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec, Declaration, JobSpec
from gitmesh.core.model.isolation import Isolation
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.node.state import StateStore
from gitmesh.host.pull.steps import apply
from gitmesh.host.runtimes.guard.script import BRIDGES
from gitmesh.host.runtimes.nat_rules import GUARD_TABLE
from gitmesh.host.runtimes.podman.release_runner import SystemdReleaseRunner
from gitmesh.host.runtimes.podman.runtime import CANDIDATE_WAIT_SECONDS, DRAIN_WAIT_SECONDS
from tests.host.runtimes.booted.full_declaration import ADDRESS, MESH, box
from tests.host.runtimes.scripted_machine import GUARD, RELOAD, SWITCH, ScriptedMachine

ID = "app@athens"


def release(number: int, isolation: Isolation = Isolation.ENFORCE) -> Declaration:
    image = f"registry.example.org/app@sha256:{str(number) * 64}"
    web = box(image, health={"tcp": 80}, plain={"update": "start-first"})
    job = JobSpec("release", "like", "web", replace(web, command=("migrate",), plain={}))
    specs = {ID: AssignmentSpec("app", containers={"web": web}, jobs={"migrate": job})}
    return Declaration(MESH, "hellas", "athens", ADDRESS, "/srv", assignments=specs, isolation=isolation)


class ScriptedNode(ScriptedMachine):
    """Runs the pull's apply step with the real podman runtime."""

    runtime = "podman"

    def __init__(self, root: RootDir, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__(root, monkeypatch)
        self.declared: dict[str, Declaration] = {}
        earlier = Mock(assignment=lambda name, id_: fill(self.declared[name], Values()).assignments[id_])
        monkeypatch.setattr(apply, "earlier_bundles", lambda *_: earlier)
        monkeypatch.setattr(StateStore, "accepted_name", lambda _: list(self.declared)[-1])
        monkeypatch.setattr(StateStore, "accepted", lambda *_: None)

    def pull(self, declaration: Declaration | None = None) -> list[str]:
        if declaration:
            self.declared[f"{len(self.declared) + 1}-x"] = declaration
        newest = list(self.declared.values())[-1]
        installed = Mock(root=self.root.path, runtime=self.runtime)
        node = Mock(root=self.root, state=StateStore(self.root), installed=installed, now=100)
        node.applied_ids = lambda: tuple(node.state.applied().assignments)
        bundle = Mock(declaration=newest, values=Values(), **{"verified.deploy.rollout": None})
        self.events, self.commands = [], []
        result = apply.apply(node, Mock(bundle=bundle, declaration=fill(newest, Values())), None)
        (self.outcome,) = result.summary.outcomes
        assert not self.outcome.failed and not result.notes.failed and not result.summary.releases
        return self.events


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ScriptedNode]:
    with RootDir(tmp_path) as root:
        yield ScriptedNode(root, monkeypatch)


@pytest.mark.parametrize(("runtime", "before_start"), [("podman", []), ("quadlet", [RELOAD])])
def test_quick_release_takes_one_pull(node: ScriptedNode, runtime: str, before_start: list[str]) -> None:
    node.runtime = runtime
    node.pull(release(1))
    node.started_at, node.start_seconds, node.drain_seconds = int(time.time()), 1, 2
    assert node.pull(release(2)) == ["job", *before_start, "start web_b", SWITCH, "stop web_a", RELOAD, GUARD]
    assert not node.outcome.updating
    assert [each[2] for each in node.commands if each[:2] == ("podman", "image")] == ["inspect"]
    assert not [each for each in node.commands if each[0] == "journalctl"]
    assert node.pull() == [GUARD]


def test_start_clears_the_restart_count_of_an_earlier_version(node: ScriptedNode) -> None:
    node.pull(release(1))
    start = ("systemctl", "start", "hellas.app.web_a.service")
    assert ("systemctl", "reset-failed", start[2]) in node.commands[: node.commands.index(start)]


def test_slow_start_and_drain_are_waited_for_only_once(node: ScriptedNode) -> None:
    node.pull(release(1))
    node.start_seconds = node.drain_seconds = 20
    for declaration, limit, step, afterwards in (
        (release(2), CANDIDATE_WAIT_SECONDS, SWITCH, [GUARD]),
        # Until a target wants the new slot, systemd would forget that an operator stopped it.
        (None, DRAIN_WAIT_SECONDS, "stop web_a", [RELOAD, GUARD]),
    ):
        began = node.slept
        assert step not in node.pull(declaration) and node.outcome.updating
        waited = node.slept - began
        assert limit <= waited < limit + 1
        assert node.pull() == afterwards and node.slept - began == waited
        node.slept += 20
    assert node.pull() == ["stop web_a", RELOAD, GUARD]


@pytest.mark.parametrize(("holds_login", "mode"), [(False, 0o644), (True, 0o600)])
def test_job_unit_is_private_only_if_it_has_a_login(node: ScriptedNode, holds_login: bool, mode: int) -> None:
    """systemd warns about every private unit file."""
    version = fill(release(1), Values()).assignments[ID]
    container = replace(version.jobs["migrate"].container, holds_login=holds_login)
    SystemdReleaseRunner(node.root, release(1)).start(version, Mock(assignment=ID, job="migrate"), container)
    (unit,) = node.root.path.glob("run/systemd/system/*.service")
    assert unit.stat().st_mode & 0o777 == mode


def test_systemd_is_reloaded_if_it_misses_a_new_unit(node: ScriptedNode) -> None:
    node.pull(release(1))
    node.loads_on_demand = False
    assert node.pull(release(2))[:4] == [RELOAD, "job", RELOAD, "start web_b"]


def test_lost_rules_are_restored_before_the_job(node: ScriptedNode) -> None:
    node.pull(release(1))
    node.tables.clear()
    assert node.pull(release(2))[:3] == [GUARD, SWITCH, "job"]


def test_changed_rules_are_restored_before_the_job(node: ScriptedNode) -> None:
    node.pull(release(1))
    node.tables[GUARD_TABLE] = "accept everything"
    assert node.pull(release(2))[:2] == [GUARD, "job"]


def test_job_waits_for_rules_that_name_its_bridge(node: ScriptedNode) -> None:
    node.pull(release(1))
    node.root.write(BRIDGES, b"hellas.app podman7\n")
    assert node.pull(release(2))[:2] == [GUARD, "job"]


def test_changed_guard_is_loaded_and_reloaded_before_a_start(node: ScriptedNode) -> None:
    node.pull(release(1, Isolation.REPORT))
    assert node.pull(release(2))[:5] == [GUARD, GUARD, RELOAD, "job", "start web_b"]
