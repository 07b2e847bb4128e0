"""A real pull rolls an unhealthy assignment back to an earlier bundle, and status reports it."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from gitmesh.core.model.health import Health, HealthState
from gitmesh.fsops import RootDir
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.pull import pipeline
from gitmesh.host.pull.last_applied import last_applied
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.steps import apply
from gitmesh.host.runtimes.base import Runtime
from gitmesh.host.runtimes.files import FilesRuntime
from gitmesh.trust.documents import RunState
from tests.cli.mesh_setup import gitmesh
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

WEB = """\
module: web
requires:
  key: {module: secret}
containers:
  web:
    image: docker.io/library/web:1@sha256:%s
    env: {GREETING: %s, KEY: {file: '${key:value}'}}
"""
KEY = "run/gitmesh/secrets/web@athens/web/run/secrets/key"


class GreetingRuntime(FilesRuntime):
    """A runtime whose containers are unhealthy if GREETING starts with `bad`."""

    def health(self, filled: FilledAssignment, container: str) -> Health:
        works = not filled.containers[container].env.get("GREETING", "").startswith("bad")
        return Health(HealthState.HEALTHY) if works else Health(HealthState.UNHEALTHY, "HTTP 503 at /up")


def create_runtime(root: RootDir, *_: object) -> Runtime:
    return GreetingRuntime(root)


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    """Yield a mesh in which web@athens has its secret and is healthy."""
    monkeypatch.setattr(apply, "create_runtime", create_runtime)
    world = World.begin(tmp_path)
    world.write("assignments/athens/web.yaml", "")
    greet(world, "good")
    for _ in range(2):
        world.round()
    assert greeting(world) == "good" and (world.root("athens") / KEY).stat().st_size == 43
    yield world


def greet(world: World, greeting: str) -> None:
    """Deploy web with a new GREETING."""
    world.write("modules/web/module.yaml", WEB % ("a" * 64, greeting))
    world.commit_push()
    assert world.deploy().refusals == ()


def greeting(world: World) -> str:
    """Return the GREETING that web currently runs with."""
    output = (world.root("athens") / "var/lib/gitmesh/files/web@athens/web.environment").read_text()
    return next(line for line in output.splitlines() if line.startswith("GREETING=")).partition("=")[2]


@pytest.mark.rule("E4", "G6", "G10")
def test_bad_deploy_is_rolled_back_and_reported(world: World) -> None:
    greet(world, "bad")
    world.pull("athens")
    assert greeting(world) == "bad"
    for port in range(31500, 31503):  # unrelated deploys
        world.edit("assignments/sparta/postgres.yaml", ["place"], {"sql": port})
        world.commit_push()
        world.deploy()
        world.pass_time(30)
        assert [each.way for each in world.pull("athens").stands] == [RunState.STARTING]
    world.pass_time(30)
    pulled = world.pull("athens")
    assert [each.way for each in pulled.stands] == [RunState.ROLLED_BACK]
    assert greeting(world) == "good" and (world.root("athens") / KEY).stat().st_size == 43
    with RootDir(world.root("athens")) as root:  # `restart --stop-first` finds the failed version like this
        node = LocalNode.read(world.installed("athens"), root, world.now)
        declared = last_applied(node, version_of=node.state.accepted_name())["web@athens"]
        assert list(node.state.run_histories()["web@athens"].bad) == [declared.digest]
    (failed,) = (each.message for each in pulled.failed if each.subject == "web@athens")
    assert "HTTP 503 at /up" in failed and "gitmesh pull --retry" in failed
    done = gitmesh("status", "--repo", world.mesh, "--format", "json")
    nodes = {each["node"]: each for each in json.loads(done.stdout)["nodes"]}
    assert done.exit_code == 1
    assert nodes["athens"]["assignments"]["web@athens"]["state"] in ("rolled-back", "stale")
    greet(world, "better")
    assert "web@athens" not in {each.subject for each in world.pull("athens").failed}
    assert greeting(world) == "better"


@pytest.mark.rule("E4")
def test_slow_fetch_does_not_shorten_the_start_deadline(world: World) -> None:
    greet(world, "bad")
    begun = world.now
    pipeline.pull(world.installed("athens"), begun, clock=lambda: begun + 3600)
    world.pass_time(3600)
    assert [each.way for each in world.pull("athens").stands] == [RunState.STARTING]


@pytest.mark.rule("E3", "G10")
def test_drift_is_reported_for_a_day(world: World) -> None:
    world.round()
    file = world.root("athens") / "var/lib/gitmesh/files/web@athens/web.environment"
    file.unlink()
    for _ in range(2):
        (told,) = (each for each in world.pull("athens").stands if each.way is RunState.DRIFTED)
        assert (told.assignment, told.since) == ("web@athens", 1_800_000_000) and str(file) in (
            told.why or ""
        )
        world.pass_time(3600)
    assert file.exists()
    world.pass_time(86_400)
    assert not [each for each in world.pull("athens").stands if each.way is RunState.DRIFTED]


@pytest.mark.system
def test_rollback_of_a_rejected_image_needs_no_confirmation(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("time.time", lambda: world.now)
    module = WEB.replace("requires:\n", "requires:\n  data: {host: directory, owner: '0:0', mode: '0700'}\n")

    def release(digit: str, text: str) -> str:
        world.write("modules/web/module.yaml", module % (digit * 64, text))
        commit = world.commit_push()
        assert world.deploy().refusals == ()
        for _ in range(2):
            world.pull("athens", world.pass_time(150))
        return commit

    def roll_back(*options: str) -> int:
        return gitmesh("rollback", "web", *options, "--repo", world.mesh).exit_code

    first = release("a", "good")
    release("b", "good")
    assert roll_back() == 2
    release("c", "bad")
    assert greeting(world) == "good"
    assert roll_back("--to", first) == 2
    assert roll_back() == 0
