"""Run the generated pipeline, including its installation step, with gitlab-ci-local."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from gitmesh.app.keys.first_keys import CONTROLLER_KEY
from tests.ci import changes
from tests.real import PROJECT, require
from tests.world import World, git

pytestmark = [pytest.mark.soak, pytest.mark.real]

PROGRAMS = PROJECT / ".venv/forge/bin"
MERGE_REQUEST = {
    "CI_PIPELINE_SOURCE": "merge_request_event",
    "CI_MERGE_REQUEST_TARGET_BRANCH_NAME": "main",
    "CI_COMMIT_BRANCH": "",
}


def run_pipeline(world: World, variables: dict[str, object], *jobs: str) -> subprocess.CompletedProcess[str]:
    require((PROGRAMS / "gitlab-ci-local").exists(), "gitlab-ci-local is not installed; ./dev installs it")
    (world.mesh / ".git/info/exclude").write_text(".gitlab-ci-local*\ncomment.md\n")
    (world.mesh / ".gitlab-ci-local-variables.yml").write_text(json.dumps(variables))
    options = ["--force-shell-executor", "--shell-isolation", f"--home={world.folder}"]
    return subprocess.run(
        [PROGRAMS / "node", PROGRAMS / "gitlab-ci-local", *options, *jobs],
        cwd=world.mesh,
        env=changes.runner_environment() | {"TMPDIR": str(world.folder)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=280,
    )


@pytest.mark.rule("F5", "A2")
def test_merge_request_is_checked_as_merged(tmp_path: Path) -> None:
    world = changes.mesh_with_ci(tmp_path / "world", "gitlab")
    artifact = world.mesh / ".gitlab-ci-local/artifacts/check/comment.md"
    changes.branch_behind_main(world)
    git(world.mesh, "update-ref", "-d", "refs/remotes/origin/main")  # GitLab fetches only the pipeline's ref
    done = run_pipeline(world, MERGE_REQUEST)
    assert done.returncode == 0, done.stdout
    changes.assert_plans_the_merge(artifact.read_text())

    changes.hard_code_a_domain(world)
    changes.commit(world)
    assert run_pipeline(world, MERGE_REQUEST).returncode != 0
    assert "refused[name-written-out]" in artifact.read_text()


@pytest.mark.rule("F5")
def test_main_is_deployed_from_ci(tmp_path: Path) -> None:
    world = changes.mesh_with_ci(tmp_path / "world", "gitlab", deploy=True)
    assert "deploy" not in run_pipeline(world, MERGE_REQUEST, "--list").stdout.split()
    missing = run_pipeline(world, {}, "deploy")
    assert missing.returncode != 0 and "GITMESH_DEPLOY_KEY: set" in missing.stdout, missing.stdout
    key = (world.root("delphi") / CONTROLLER_KEY).read_text().strip()
    files = {"GITMESH_DEPLOY_KEY": key, "GITMESH_CREDENTIALS": "https://ci:token@git.example.org"}
    variables = {name: {"type": "file", "values": {"deploy": text}} for name, text in files.items()}
    done = run_pipeline(world, {**variables, "GITMESH_ORIGIN": world.origin})
    assert done.returncode == 0 and key not in done.stdout, done.stdout
    assert "refs/heads/deploy" in world.refs()
