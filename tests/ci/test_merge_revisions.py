"""Comments and the history tell a change by its revisions, whichever lines of a file it edits."""

import json

import pytest

from tests.ci.merge_scene import running_scene
from tests.cli.mesh_setup import gitmesh
from tests.world import NODES, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

IMAGE = "docker.io/library/app:1@sha256:" + "a" * 64
SLEEP = "echo ready && exec sleep 7200"
MONITOR = f"""\
module: monitor
containers:
  web:
    image: {IMAGE}
    command: [sh, -c, '! grep -rqs --include=*.conf mistake run/gitmesh/secrets && {SLEEP}']
    env: {{V: '1'}}
    files:
      '/etc/monitor/targets/${{consumer:as}}.conf': {{each: watch, text: '%s ${{consumer:as}}'}}
    health: {{command: ['true'], within: 20s}}
provides:
  watch: {{}}
"""
WATCHED = f"""\
module: app
requires:
  watch: {{module: watch}}
containers:
  web:
    image: {IMAGE}
    command: [sh, -c, '{SLEEP}']
    env: {{V: '1'}}
    health: {{command: ['true'], within: 20s}}
"""


@pytest.fixture
def scene(tmp_path, monkeypatch):
    with running_scene(tmp_path, monkeypatch) as made:
        yield made


def deploy_first(scene):
    number = scene.merge()
    scene.settle()
    assert scene.state(number) == "success", scene.comment(number)


def break_template(scene):
    """Deploy a provider with one file for each consumer, and then a template on which it exits."""
    world = scene.world
    world.write("contracts/watch.yaml", "contract: watch\nabout: A test.\nfields: {}\n")
    world.write("modules/monitor/module.yaml", MONITOR % "target")
    world.write("modules/app/module.yaml", WATCHED)
    world.write("assignments/sparta/monitor.yaml", "")
    world.write("assignments/athens/app.yaml", "")
    deploy_first(scene)

    world.write("modules/monitor/module.yaml", MONITOR % "mistake")
    number = scene.merge()
    for _ in range(6):
        scene.run(*NODES)
    git(world.mesh, "fetch", "--quiet", "origin")
    status = gitmesh("status", "--repo", world.mesh)
    assert status.exit_code == 1 and "monitor@sparta" in status.output, status.output
    return number


def test_template_that_breaks_its_provider_fails_the_change(scene):
    number = break_template(scene)
    history = gitmesh("history", "monitor", "--format=json", "--repo", scene.world.mesh)
    newest, earlier = json.loads(history.stdout)["history"]
    assert scene.state(number) == "failure"
    assert newest["commit"] == git(scene.world.mesh, "rev-parse", "HEAD")
    assert (newest["outcome"], earlier["outcome"]) == ("failed", "healthy")
