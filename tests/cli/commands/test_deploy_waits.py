"""`gitmesh deploy` with a concurrent deploy, during a rollout, and with an unset clock."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import NoReturn

import pytest

from gitmesh import fsops
from gitmesh.app.keys import controller
from tests.cli.mesh_setup import gitmesh
from tests.world import DAY, World

pytestmark = pytest.mark.integration

WEB = """\
module: web
requires: {{}}
containers:
  web: {{image: 'docker.io/library/web:1@sha256:{digest}', env: {{GREETING: {greeting}}}}}
"""
HELD = """\
web is rolling out at stage 1 of 2, and must be healthy for 1 s on athens
  stage 1, early (current): 1 node, athens
  stage 2, the remaining nodes (held): 1 node, sparta
"""


def deploy(world: World, *options: str) -> tuple[int, str]:
    done = gitmesh("deploy", "--root", world.root("delphi"), *options)
    return done.exit_code, done.output


def greet(world: World, greeting: str) -> None:
    world.write("modules/web/module.yaml", WEB.format(digest="a" * 64, greeting=greeting))
    world.commit_push(greeting)


def with_clock(
    patch: pytest.MonkeyPatch, sleep: Callable[[float], object], now: Callable[[], float] = time.time
) -> None:
    """Replace the clock in the controller module only."""
    patch.setattr(controller, "time", SimpleNamespace(time=now, monotonic=time.monotonic, sleep=sleep))


def fail_on_sleep(_: float) -> NoReturn:
    raise AssertionError("nobody asked it to wait")


@pytest.fixture
def world(tmp_path: Path) -> World:
    """Return a mesh with a pending change to `web`, which rolls out to athens before sparta."""
    world = World.begin(tmp_path, int(time.time()))
    for node in ("athens", "sparta"):
        world.write(f"assignments/{node}/web.yaml", "")
    world.edit("nodes/athens.yaml", ["labels"], ["early"])
    world.edit("mesh.yaml", ["rollout"], {"first": "early", "healthy": "1s"})
    greet(world, "hello")
    assert deploy(world) == (0, "deploy 1: published for athens, delphi, sparta\n")
    world.round()
    greet(world, "welcome")
    return world


@pytest.mark.rule("G16")
def test_without_wait_only_first_stage_is_deployed(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    with_clock(monkeypatch, fail_on_sleep)
    assert deploy(world) == (0, f"deploy 2: published for athens, sparta\n{HELD}")
    assert deploy(world) == (0, f"deploy 2 is current; no changes\n{HELD}")


@pytest.mark.rule("G16")
def test_wait_reports_all_published_stages(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    waits: list[float] = []

    def work(seconds: float) -> None:
        waits.append(seconds)
        world.pull("athens", int(time.time()) + 2 * len(waits))

    with_clock(monkeypatch, work)
    code, said = deploy(world, "--wait", "5", "--format", "json")
    found = json.loads(said.splitlines()[-1])
    assert (code, found["deploy"], found["rollout"], len(waits)) == (0, 3, {}, 2)
    assert {"refs/gitmesh/node/sparta", "refs/gitmesh/fresh"} <= set(found["pushed"])


def test_wait_that_ends_during_a_rollout_annotates_the_job(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(controller, "_RETRY_SECONDS", 61)
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    code, output = deploy(world, "--wait", "1")
    assert (code, "\n::warning::" in output) == (0, True), output


@pytest.mark.rule("G16")
def test_unreadable_reports_end_the_wait(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    world.edit("mesh.yaml", ["mailbox"], f"file://{world.folder}/elsewhere.git")
    world.commit_push()
    waits: list[float] = []
    with_clock(monkeypatch, waits.append)
    code, said = deploy(world, "--wait", "20")
    assert (code, len(waits)) == (1, 1), "it had to look once"
    assert f"deploy 2: published for athens, delphi, sparta\n{HELD}" in said
    why = f"error: the next step needs the node reports, which cannot be read: file://{world.folder}"
    assert why in said and "\n  try: git ls-remote file://" in said


@pytest.mark.rule("S34")
def test_concurrent_deploys_are_serialised(world: World) -> None:
    lock = world.root("delphi") / "var/lib/gitmesh/controller.lock"
    with fsops.exclusive_lock(lock):
        command = [sys.executable, "-m", "gitmesh", "deploy", "--root", str(world.root("delphi"))]
        two = [subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) for _ in range(2)]
        heard = [each.stderr.readline() for each in two if each.stderr]
        assert all(b"waiting for " in each and b"(process " in each for each in heard), heard
    said = [each.communicate(timeout=200) for each in two]
    assert [each.returncode for each in two] == [0, 0], said
    assert sorted(out.split(b"\n")[0] for out, _ in said) == [
        b"deploy 2 is current; no changes", b"deploy 2: published for athens, sparta",
    ]  # fmt: skip


@pytest.mark.rule("S7")
def test_waits_for_clock_after_boot(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    right = time.time()
    times, answers = [right + 400 * DAY, right], [True, False]
    with_clock(monkeypatch, lambda _: times.pop(0), lambda: times[0])
    monkeypatch.setattr("gitmesh.app.keys.controller.is_clock_sync_pending", lambda: answers.pop(0))
    code, said = deploy(world)
    assert code == 0 and "waiting: this machine has just booted" in said
    world.now = int(right)
    assert {each.stale for each in world.round().values()} == {""}
    assert answers == [False], "a clock that fits what stands is not doubted"


def test_deploy_names_the_last_stage_when_it_releases_it(world: World) -> None:
    deploy(world)
    for delay in (2, 4):
        world.pull("athens", int(time.time()) + delay)
    code, output = deploy(world)
    assert code == 0 and all(each in output for each in ("web", "stage 2", "sparta")), output
