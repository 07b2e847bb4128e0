"""Lint GitHub's preview workflows, and run them with `act` against the API mock."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from gitmesh.app.ci_files.generate import render_template
from tests.ci.changes import add_staging_service
from tests.ci.launchers import write_wheel
from tests.ci.test_workflows import Runner, run, tool
from tests.forge.mock_forges import MockForge, running_mock
from tests.images.local_registry import serving
from tests.world import World, git

pytestmark = [pytest.mark.system, pytest.mark.real]
ISSUES = "/repos/acme/requests/issues"
TOKEN = "job-token"
"""Not a canary, because the test passes it to act as an argument."""


@pytest.fixture
def mock(monkeypatch: pytest.MonkeyPatch) -> Iterator[MockForge]:
    monkeypatch.setattr("tests.forge.mock_forges.TOKEN", TOKEN)
    with running_mock("github") as server:
        server.user = "github-actions[bot]"
        yield server


@pytest.fixture
def runner(tmp_path: Path, mock: MockForge) -> Runner:
    (tmp_path / "world").mkdir()
    world = World.begin(tmp_path / "world")
    world.write(".github/requirements.txt", f"gitmesh @ {write_wheel(tmp_path).as_uri()}\n")
    values = {"mesh": "origin", "service": "shop", "services": "shop", "image": "registry.example.org/shop"}
    for name in ("preview-requests.yml", "preview-application.yml"):
        workflow = render_template(name, "github", requests=mock.url + mock.prefix + ISSUES, **values)
        world.write(f".github/workflows/{name}", workflow.decode())
    return Runner(world, tmp_path)


def run_workflow(runner: Runner, mock: MockForge, repository: str, event: str, **payload: object) -> None:
    (runner.folder / "event.json").write_text(json.dumps(payload))
    result = runner.run(
        event,
        f"preview-{repository}.yml",
        f"--eventpath={runner.folder}/event.json",
        f"--env=GITHUB_SERVER_URL={runner.world.folder.as_uri()}",
        f"--env=GITHUB_API_URL={mock.url}{mock.prefix}",
        f"--env=GITHUB_REPOSITORY=acme/{repository}",
        f"--secret=GITHUB_TOKEN={TOKEN}",
        f"--secret=PREVIEW_TOKEN={TOKEN}",
    )
    assert result.returncode == 0, result.stdout


def test_linters_find_nothing(runner: Runner) -> None:
    workflows = sorted(runner.world.mesh.glob(".github/workflows/preview-*"))
    # SC2016: git's credential helper expands its own variable.
    for name, option in (("actionlint", "-ignore=SC2016"), ("zizmor", "--offline")):
        result = run(tool(name), option, *workflows)
        assert result.returncode == 0, result.stdout


def test_request_is_answered_and_the_schedule_prunes(runner: Runner, mock: MockForge) -> None:
    world, file = runner.world, "assignments/athens/shop-pr-7.yaml"
    issue = {"id": 1, "number": 1, "title": "shop 7", "body": "deploy v1"}
    mock.objects[ISSUES] = [issue]
    with serving(runner.folder) as registry:
        add_staging_service(world, registry.address)
        digest = registry.push("shop:v1")
        run_workflow(runner, mock, "requests", "issues", action="opened", issue=issue)
    (answer,) = mock.objects[f"{ISSUES}/1/comments"]
    assert "https://shop-pr-7.example.org" in answer["body"] and issue["state"] == "closed"
    git(world.mesh, "pull", "-q", "origin", "main")
    assert digest in (world.mesh / file).read_text()

    world.edit(file, ["disposable", "expires"], "2020-01-01T00:00:00Z")
    world.commit_push()
    run_workflow(runner, mock, "requests", "schedule")
    assert not git(world.bare, "ls-tree", "main", file)


def test_closing_updates_one_comment_except_for_forks(runner: Runner, mock: MockForge) -> None:
    mock.overrides[ISSUES] = 201, {"number": 1, "html_url": "page"}, {}
    mock.objects["/repos/acme/application/pulls/7"] = {"state": "closed"}
    mock.objects[f"{ISSUES}/1/comments"] = [
        {"id": author, "user": {"login": author}, "body": f"<!-- result: ok -->\nby {author}"}
        for author in (mock.user, "other")
    ]
    for owner in ("fork", "acme", "acme"):
        request = {"number": 7, "head": {"sha": "c0ffee", "repo": {"full_name": f"{owner}/application"}}}
        run_workflow(runner, mock, "application", "pull_request", action="closed", pull_request=request)
        assert bool(mock.requests) == (owner == "acme")
    assert ("POST", ISSUES, {"title": "shop 7", "body": "close"}) in mock.requests
    (comment,) = mock.objects["/repos/acme/application/issues/7/comments"]
    assert mock.user in comment["body"]
