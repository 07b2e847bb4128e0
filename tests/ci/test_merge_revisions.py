"""Comments and the history tell a change by its revisions, whichever lines of a file it edits."""

import json
from datetime import UTC, datetime

import pytest

from tests.ci.merge_scene import running_scene
from tests.cli.mesh_setup import gitmesh
from tests.world import NODES, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

SUPERSEDED = "error"
IMAGE = "docker.io/library/app:1@sha256:" + "a" * 64
SLEEP = "echo ready && exec sleep 7200"
APP = f"""\
module: app
containers:
  web:
    image: {IMAGE}
    command: [sh, -c, '{SLEEP}']
    env: {{V: '1'}}
    files: {{/etc/app.ini: {{from: app.ini}}}}
    health: {{command: ['true'], within: 20s}}
"""
SETTINGS = "[signup]\nenabled = {signup}\n[mail]\nenabled = true\n[debug]\nenabled = false\n"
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


def test_undone_line_of_a_file_is_not_reported_as_deployed(scene):
    """A later change undoes the edit before any deployment. Other sections have the same lines."""
    world = scene.world
    world.write("modules/app/module.yaml", APP)
    world.write("modules/app/app.ini", SETTINGS.format(signup="true"))
    world.write("assignments/athens/app.yaml", "")
    deploy_first(scene)

    world.write("modules/app/app.ini", SETTINGS.format(signup="false"))
    closes_signup = scene.merge()
    world.write("modules/app/app.ini", SETTINGS.format(signup="true") + "level = 2\n")
    later = scene.merge()
    scene.settle()

    running = next(world.root("athens").rglob("app@athens/web/**/app.ini")).read_text()
    assert "[signup]\nenabled = true" in running
    assert (scene.state(closes_signup), scene.state(later)) == (SUPERSEDED, "success")
    assert f"[#{later}]" in scene.comment(closes_signup)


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


def add_staging(scene):
    scene.shop.place()
    scene.world.write("assignments/sparta/stage.yaml", "module: shop\nenvironment: staging\n")
    deploy_first(scene)


def test_changes_that_were_deployed_together_share_a_failure(scene):
    scene.shop.place()
    deploy_first(scene)
    previous = git(scene.world.mesh, "rev-parse", "--short=10", "HEAD")
    # The history of shop lacks this deployment, so the advice must not name it.
    scene.world.write("modules/app/module.yaml", APP)
    scene.world.write("modules/app/app.ini", "")
    scene.world.write("assignments/athens/app.yaml", "")
    scene.merge()
    scene.settle()
    scene.world.write("modules/app/app.ini", "edited")
    unrelated = scene.merge()
    innocent, bad = scene.release(2), scene.release(3, "fails")
    scene.settle()
    assert [scene.state(each) for each in (unrelated, innocent, bad)] == ["success", SUPERSEDED, "failure"]
    comment, advice = scene.comment(bad), f"rollback shop@athens --to {previous}"
    assert f"[#{innocent}]" in comment and f"[#{unrelated}]" not in comment
    assert f"`gitmesh {advice} --pr`" in comment and "git revert" not in comment + scene.comment(innocent)

    rollback = scene.merge(*advice.split(), "--yes")
    scene.settle()
    assert (scene.state(rollback), scene.shop.serving()) == ("success", {"athens": "1"})


@pytest.mark.parametrize("is_deployed", [True, False])
def test_a_later_change_of_one_of_its_services_supersedes_a_change(scene, is_deployed):
    add_staging(scene)
    both = scene.release(2, "fails")
    if is_deployed:
        scene.run()
    scene.world.edit("assignments/sparta/stage.yaml", ["stopped"], True)
    later = scene.merge()
    scene.settle()
    # Only a shared result covers the service that the later change leaves alone.
    assert (scene.state(both), scene.state(later)) == (SUPERSEDED, "success" if is_deployed else "failure")
    assert f"[#{later}]" in scene.comment(both)


def test_a_change_that_serves_is_not_failed_by_the_next_one(scene):
    good = scene.release(2)
    scene.run()
    scene.world.pull("athens")
    bad = scene.release(3, "fails")
    scene.settle()
    assert (scene.state(good), scene.state(bad)) == (SUPERSEDED, "failure")


def test_a_preview_is_no_part_of_its_templates_change(scene):
    world = scene.world
    world.write("modules/app/module.yaml", APP)
    world.write("modules/app/app.ini", "")
    world.write("assignments/sparta/stage.yaml", "module: app\nenvironment: staging\n")
    expires = datetime.fromtimestamp(world.now + 86400, UTC)
    preview = f"disposable: {{of: stage, expires: '{expires:%Y-%m-%dT%H:%M:%SZ}'}}\n"
    world.write("assignments/athens/stage-pr-1.yaml", preview)
    deploy_first(scene)
    world.write("modules/app/app.ini", "level = 2\n")
    number = scene.merge()
    for _ in range(4):
        scene.run("delphi", "sparta")  # the preview never confirms it
    assert scene.state(number) == "success" and "stage-pr-1" not in scene.comment(number)


def test_a_change_from_the_previous_releases_ledger_is_compared_again(scene):
    first, second = scene.release(2), scene.release(3)
    scene.world.deploy()
    commit = scene.requests[first - 1]["merge_commit_sha"]
    scope = {"approval": 99, "services": {"shop@athens": "changed"}, "running": ["shop@athens"], "images": {}}
    change = {
        "base": git(scene.world.mesh, "rev-parse", f"{commit}^"),
        "commit": commit,
        "since": 0,
        "scope": scope,
    }
    change |= {"overlaps": [], "replacement": {"approval": 99, "edits": ["an edit"], "is_early": True}}
    (scene.world.folder / "controller.posted.json").write_text(
        json.dumps({"tip": commit, "changes": [change]})
    )
    scene.settle()
    assert (scene.state(first), scene.state(second)) == (SUPERSEDED, "success")


@pytest.mark.parametrize("is_deployed", [True, False])
def test_a_change_of_the_same_module_on_another_node_supersedes_nothing(scene, is_deployed):
    scene.world.write("modules/app/module.yaml", APP)
    scene.world.write("modules/app/app.ini", "")
    for node in ("athens", "sparta"):
        scene.world.write(f"assignments/{node}/app.yaml", "")
    deploy_first(scene)
    first = scene.merge("set", "app@athens", "env.A=1")
    if is_deployed:
        scene.run()
    second = scene.merge("set", "app@sparta", "env.B=1")
    scene.settle()
    assert (scene.state(first), scene.state(second)) == ("success", "success")
    assert "app@sparta" not in scene.comment(first) and "app@athens" not in scene.comment(second)
