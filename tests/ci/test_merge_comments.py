"""The comments on merged pull requests, from real deploys, pulls and reports. The forge is a mock."""

import threading
import time
from datetime import UTC, datetime

import pytest

from gitmesh.app.ci import COMMENTS_VARIABLE
from gitmesh.app.ci.feedback import deploy_with_feedback, has_pending_feedback
from gitmesh.report.status.merge_comment import is_final
from tests.ci.merge_scene import REPOSITORY, running_scene
from tests.deploy.replicated_shop import LEAD
from tests.world import NODES, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
OUTPUT_MARK = "<!-- output -->"


@pytest.fixture
def scene(tmp_path, monkeypatch):
    with running_scene(tmp_path, monkeypatch) as made:
        yield made


def test_a_release_that_never_served_is_never_green(scene):
    bad = scene.release(2, "fails")
    scene.world.write("README.md", "Changes no service.\n")
    harmless = scene.merge()
    scene.run()
    assert (scene.state(bad), scene.state(harmless)) == ("pending", "success")
    scene.run(*NODES)
    assert scene.state(bad) == "failure" and "still serves version `1`" in scene.comment(bad)
    assert "gitmesh rollback shop@athens --to" in scene.comment(bad), "it is no longer the newest change"
    assert scene.statuses(bad)[-1]["target_url"].startswith(f"{scene.mock.url}/pull/1#issuecomment-")
    assert scene.run() == 0

    scene.lose_ledger()
    revert, finished = scene.revert(bad), scene.comment(harmless)
    scene.settle()
    assert (scene.state(bad), scene.state(revert)) == ("failure", "success")
    assert "migrate" in scene.comment(bad) and "git revert" not in scene.comment(bad)
    assert f"Reverted by [#{revert}]({scene.mock.url}/pull/{revert})" in scene.comment(bad)
    assert f"[#{bad}]" not in scene.comment(revert), "a fix does not overlap with what it fixes"
    assert not any("release-job-failed" in each["description"] for each in scene.statuses(revert))
    assert (scene.comment(harmless), len(scene.statuses(harmless))) == (finished, 1)

    unseen = scene.release(3, "crashes")
    scene.run()
    good = scene.release(4)
    scene.run()
    scene.run(LEAD)
    assert (scene.state(unseen), scene.state(good)) == ("error", "pending")  # the replicas are missing
    assert f"Replaced by [#{good}]" in scene.comment(unseen)
    scene.settle()
    assert scene.state(good) == "success" and "version `4`, 3 copies" in scene.comment(good)
    assert scene.run() == 0 and not has_pending_feedback(scene.world.controller())


@pytest.mark.system
def test_a_rate_limit_delays_only_the_comment(scene, monkeypatch):
    monkeypatch.setattr("gitmesh.forge.client.time", type("NoSleep", (), {"monotonic": time.monotonic}))
    scene.mock.overrides[f"{REPOSITORY}/pulls"] = (429, {}, {"Retry-After": "25"})
    scene.shop.place()
    first = scene.merge()
    assert scene.run() == 1
    scene.mock.overrides.clear()
    second = scene.release(2)
    assert scene.run(*NODES) == 0
    assert scene.run(LEAD) == 0 and scene.shop.serving() == {LEAD: "2"}

    # The lead has not pulled this, which concerns neither of the others.
    scene.world.edit("nodes/athens.yaml", ["address"], "10.7.0.21")
    third = scene.merge()
    scene.run("delphi", "sparta")
    assert [scene.state(each) for each in (first, second, third)] == ["error", "success", "pending"]

    scene.world.write("assignments/athens/missing.yaml", "")
    refused = scene.merge()
    scene.world.edit("nodes/sparta.yaml", ["address"], "10.7.0.22")
    blocked = scene.merge()
    scene.run()
    assert (scene.state(refused), scene.state(blocked)) == ("failure", "pending")
    scene.revert(refused)
    scene.settle()
    assert [scene.state(each) for each in (third, refused, blocked)] == ["success", "failure", "error"]


def test_an_outage_pauses_posts_briefly_at_first(scene, caplog):
    scene.mock.overrides[f"{REPOSITORY}/pulls"] = (502, {}, {})
    number = scene.release(2)
    assert [scene.run() for _ in range(3)] == [1, 1, 0]
    assert "HTTP 502" in caplog.text and "gitmesh forge token" not in caplog.text
    scene.mock.overrides.clear()
    scene.run()
    assert scene.state(number) == "pending"


@pytest.mark.system
def test_a_run_that_posted_something_causes_no_pause(scene):
    first = scene.release(2)
    scene.world.write("README.md", "Changes no service.\n")
    second = scene.merge()
    scene.mock.overrides[f"{REPOSITORY}/statuses/{scene.requests[1]['merge_commit_sha']}"] = (504, {}, {})
    scene.run()
    scene.mock.overrides.clear()
    deploy_with_feedback(scene.world.controller(), 0)
    assert (scene.state(first), scene.state(second)) == ("pending", "success")


def test_a_hanging_forge_delays_no_deployment(scene, monkeypatch):
    monkeypatch.setattr("gitmesh.app.ci.feedback._API_SECONDS", 20)
    world, respond, deployed = scene.world, scene.mock.respond, threading.Event()

    def hang(*request):
        scene.mock.respond = respond
        scene.release(3)
        before = git(world.bare, "rev-parse", "deploy")
        for _ in range(150):
            if git(world.bare, "rev-parse", "deploy") != before:
                deployed.set()
                break
            deployed.wait(0.1)
        return respond(*request)

    scene.release(2)
    scene.mock.respond = hang
    result = deploy_with_feedback(world.controller(), 0)
    assert deployed.is_set() and result.commit == git(world.mesh, "rev-parse", "HEAD")
    scene.run()
    assert (scene.state(1), scene.state(2)) == ("error", "pending")


def test_output_is_posted_only_while_the_repository_is_private(scene):
    bad = scene.release(2, "fails")
    scene.run()
    scene.mock.overrides[REPOSITORY] = (502, {}, {})
    scene.run(*NODES)
    scene.mock.overrides.clear()
    scene.world.pass_time(60)
    scene.run()
    assert OUTPUT_MARK in scene.comment(bad), "an outage is not taken for a public repository"

    scene.mock.objects[REPOSITORY] |= {"private": False, "visibility": "public"}
    later = scene.revert(bad)
    scene.run()
    assert scene.state(bad) == "failure" and is_final(scene.comment(bad))
    assert OUTPUT_MARK not in scene.comment(bad) and "migrate" not in scene.comment(bad)
    assert scene.state(later) == "pending"


@pytest.mark.system
def test_a_failure_outlasts_a_later_change_of_its_service(scene):
    bad = scene.release(2, "fails")
    scene.settle()
    posted = len(scene.statuses(bad))
    later = scene.merge("rotate", "shop@athens.token")
    scene.settle()
    assert {each["state"] for each in scene.statuses(bad)[posted - 1 :]} == {"failure"}
    assert f"[#{later}]" in scene.comment(bad)


@pytest.mark.parametrize("status", [403, pytest.param(404, marks=pytest.mark.system)])
def test_a_rejected_status_blocks_no_other_and_is_retried_later(scene, status):
    first = scene.release(2, "fails")
    scene.mock.overrides[f"{REPOSITORY}/statuses/{scene.requests[0]['merge_commit_sha']}"] = (status, {}, {})
    scene.world.write("README.md", "Changes no service.\n")
    second = scene.merge()
    scene.run()
    assert scene.state(second) == "success"
    scene.run(*NODES)
    assert "gitmesh rollback" in scene.comment(first)
    assert scene.run() == 0 and not has_pending_feedback(scene.world.controller())
    scene.mock.overrides.clear()
    scene.world.pass_time(120)
    scene.run()
    assert scene.state(first) == "failure"


@pytest.mark.system
def test_other_kinds_of_change(scene):
    for command, expected in (
        ("rotate shop@athens.token", "with the requested secret"),
        ("node pause sparta --reason repairs --until 2099-01-01", "sparta is paused"),
        ("node resume sparta", "applied on sparta"),
        ("stop shop --no-sync", "stopped"),
        ("resume shop --no-sync", "running"),
        ("remove shop --yes", "removed"),
    ):
        number = scene.merge(*command.split())
        scene.settle()
        assert expected in scene.comment(number) and scene.state(number) == "success"
        assert scene.statuses(number)[0]["state"] == "pending" or "pause" in command


@pytest.mark.system
def test_staging_and_its_preview_are_named_and_judged_apart(scene):
    scene.world.write("assignments/sparta/stage.yaml", "module: shop\nenvironment: staging\n")
    staging = scene.merge()
    scene.settle()
    expires = datetime.fromtimestamp(scene.world.now + 86400, UTC)
    text = f"disposable: {{of: stage, expires: '{expires:%Y-%m-%dT%H:%M:%SZ}'}}\n"
    scene.world.write("assignments/sparta/stage-pr-1.yaml", text)
    preview = scene.merge()
    scene.settle()
    assert (scene.state(staging), scene.state(preview)) == ("success", "success"), scene.comment(preview)
    assert "in `staging`" in scene.comment(staging) and "shop@" not in scene.comment(staging)
    assert ", preview" in scene.comment(preview) and "stage@" not in scene.comment(preview)


@pytest.mark.system
def test_an_earlier_token_only_sets_statuses(scene, monkeypatch):
    monkeypatch.delenv(COMMENTS_VARIABLE)
    scene.mock.requests.clear()
    number = scene.release(2)
    scene.settle()
    assert scene.state(number) == "success"
    assert not [path for _, path, _ in scene.mock.requests if "/issues/" in path or "/pulls" in path]


@pytest.mark.system
def test_a_crash_after_a_migration_warns_about_the_database(scene):
    bad = scene.release(2, "crashes")
    scene.settle()
    assert scene.state(bad) == "failure"
    assert "database" in scene.comment(bad).partition("git revert")[2]
    revert = scene.revert(bad)
    scene.run()
    assert "exited" not in scene.comment(revert) and "❌" not in scene.comment(revert)
    scene.settle()
    assert {each["state"] for each in scene.statuses(revert)} == {"pending", "success"}
