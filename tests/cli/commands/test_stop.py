"""`gitmesh stop` and `gitmesh resume`, from the edit to the node and its status."""

from __future__ import annotations

import json
import os
import shlex
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import Result

from gitmesh.core.model.route import SERVICE_STOPPED
from gitmesh.host.operate.boot import boot
from gitmesh.host.pull.glance import glance
from gitmesh.host.pull.steps import apply
from gitmesh.trust.declaration_bytes import read_declaration
from tests.cli.mesh_setup import gitmesh
from tests.host.pull.test_rollback import KEY, create_runtime, greet, greeting
from tests.host.settled_mesh import servers_down
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G18")]


def run(world: World, *arguments: str, code: int = 0) -> Result:
    result = gitmesh(*arguments, f"--repo={world.mesh}")
    assert result.exit_code == code, result.output
    return result


def deploy(world: World, *command: str) -> None:
    run(world, *command)
    world.commit_push()
    assert not world.deploy().refusals
    git(world.mesh, "fetch", "-q")
    world.round()


def state(world: World, id_: str = "web@athens") -> str:
    nodes = json.loads(gitmesh("status", f"--repo={world.mesh}", "--format=json").stdout)["nodes"]
    return next(each["assignments"][id_]["state"] for each in nodes if id_ in each["assignments"])


def hint(result: Result) -> list[str]:
    return shlex.split(result.output.rpartition("gitmesh ")[2])


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with servers_down():
        yield World.begin(tmp_path, int(time.time()) - 300)


@pytest.fixture
def web(world: World, monkeypatch: pytest.MonkeyPatch) -> World:
    """A mesh in which only the vault and web@athens run."""
    monkeypatch.setattr(apply, "create_runtime", create_runtime)
    git(world.mesh, "rm", "-rq", "assignments/athens", "assignments/sparta", "assignments/delphi/caddy.yaml")
    world.write("assignments/athens/web.yaml", "")
    greet(world, "good")
    world.round()
    return world


def test_stop_lasts_until_resume(web: World) -> None:
    root = web.root("athens")
    secret = (root / KEY).read_bytes()
    deploy(web, "stop", "web")
    boot(web.installed("athens"), web.now)
    assert not list(root.glob("*/**/web@athens/*"))
    assert state(web) == "stopped"
    run(web, "status")
    assert '"stop"' in run(web, "plan", "--base=HEAD~", "--format=json").stdout
    for _ in range(2):
        assert not web.pull("athens").new
    assert glance(root, web.now) is not None
    for command in ("restart", "exec"):
        refused = gitmesh(command, f"--root={root}", "web")
        assert hint(refused) == ["resume", "web@athens", "--sync"]
    deploy(web, "resume", "web")
    assert (state(web), (root / KEY).read_bytes()) == ("applied", secret)


def test_stop_clears_a_failure_and_keeps_the_rollback_target(web: World) -> None:
    greet(web, "bad")
    web.pull("athens")
    web.pull("athens", web.pass_time(130))
    assert state(web) == "rolled-back"
    deploy(web, "stop", "web")
    assert state(web) == "stopped"
    run(web, "status")
    deploy(web, "resume", "web")
    assert greeting(web) == "good"


def test_resume_and_stop_end_a_pause(web: World) -> None:
    root = f"--root={web.root('athens')}"
    pause = ("node", "pause", "web@athens", root, "--reason=repair", "--until=2999-01-01")
    run(web, *pause)
    assert web.pull("athens").conditions
    json.loads(run(web, "resume", "web", root, "--format=json").stdout)
    assert not web.pull("athens").conditions
    run(web, *pause)
    deploy(web, "stop", "web")
    assert state(web) == "stopped"
    deploy(web, "resume", "web")
    assert state(web) == "applied"


def test_resume_reaches_a_paused_service_over_ssh(
    web: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    root = f"--root={web.root('athens')}"
    run(web, "node", "pause", "web@athens", root, "--reason=repair", "--until=2999-01-01")
    programs = {
        "ssh": 'while [ $# -gt 2 ]; do shift; done; [ "$1" = root@athens ] || exit 255; exec sh -c "$2"',
        "sudo": 'shift; exec "$@"',
        "gitmesh": f'command="$1 $2"; shift 2; exec {sys.executable} -m gitmesh $command {root} "$@"',
    }
    for name, script in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    run(web, "resume", "web", "--on=root@unreachable", code=1)
    assert web.pull("athens").conditions
    run(web, "resume", "web", "--on=root@athens")
    assert not web.pull("athens").conditions


def test_resume_ends_the_pause_of_a_node(world: World) -> None:
    run(world, "node", "pause", "athens", "--reason=repair", "--until=2999-01-01")
    assert git(world.mesh, "diff")
    run(world, "resume", "athens")
    assert not git(world.mesh, "diff")
    assert hint(run(world, "resume", "athens"))[:2] == ["node", "resume"]


def test_provider_stops_and_resumes_with_its_dependants(world: World) -> None:
    world.deploy()
    world.round()
    refused = run(world, "stop", "postgres", code=3)
    assert not git(world.mesh, "status", "-s")
    assert "gitea@athens" in run(world, "stop", "caddy").stderr
    deploy(world, *hint(refused))
    assert {state(world, each) for each in ("gitea@athens", "postgres@sparta", "caddy@delphi")} == {"stopped"}
    edge = read_declaration(world.joined()["nodes/delphi/declaration.json"]).assignments["caddy@delphi"]
    assert edge.provides["route"].consumers[0].asks[SERVICE_STOPPED]
    run(world, "status")
    run(world, *hint(run(world, "resume", "gitea", "caddy", code=3)))
    assert not git(world.mesh, "diff", "HEAD~")


def test_stopped_service_without_data_can_move(web: World) -> None:
    deploy(web, "stop", "web")
    deploy(web, "move", "web", "sparta")
    assert state(web, "web@sparta") == "stopped"


def test_add_does_not_wait_for_a_stopped_service(web: World) -> None:
    deploy(web, "stop", "web")
    refused = run(web, "add", "web", "--yes", "--wait=0", code=3)
    assert hint(refused) == ["resume", "web@athens", "--sync"]


def test_services_that_deployments_need_cannot_be_stopped(world: World) -> None:
    world.edit("mesh.yaml", ["mailbox"], "https://git.example.org/ops/mailbox.git")
    for name in ("gitmesh-vault", "gitea", "caddy"):
        assert hint(run(world, "stop", name, code=3)) == ["explain", "service-stopped"]


def test_resume_returns_a_service_to_its_spread(web: World) -> None:
    web.write("spreads/web.yaml", "module: web\nevery: true\n")
    web.commit_push()
    run(web, "stop", "web", code=2)
    run(web, "stop", "web@sparta")
    run(web, "resume", "web@sparta")
    assert not git(web.mesh, "status", "-s")
