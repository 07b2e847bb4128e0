"""Lint the GitHub workflows of the template and this project, and run the template's with `act`."""

from __future__ import annotations

import io
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import zipfile
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote_plus

import pytest
from ruamel.yaml import YAML

from gitmesh.app.ci_files.generate import TEMPLATES, ci_files
from tests.ci import changes
from tests.ci.launchers import write_wheel
from tests.forge.mock_forges import TOKEN, MockForge, running_mock
from tests.real import PROJECT, require
from tests.world import World, git

pytestmark = pytest.mark.system

OURS = PROJECT / ".github/workflows"
WORKFLOWS = [*sorted(TEMPLATES.glob("github-*.yml")), *sorted(OURS.glob("*.yml"))]
PINNED = {
    "actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1": "v7.0.1",
    "actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97": "v7.0.0",
    "actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9": "v7.0.2",
}
"""The allowed actions and their releases. GitHub dropped node20, and v6 or later uses node24."""
FAKE_UPLOAD_ACTION = """\
name: keeps a file
description: stands for the upload, which asks GitHub
inputs:
  name: {required: true, description: its name}
  path: {required: true, description: what to keep}
  if-no-files-found: {description: what else}
  retention-days: {description: how long}
runs:
  using: composite
  steps:
    - {shell: bash, run: 'cp "${{ inputs.path }}" "$KEPT"'}
"""


def tool(name: str) -> str:
    """Return the path of a development tool. Skip or fail the test if it is missing."""
    found = shutil.which(name, path=str(Path(sys.executable).parent)) or shutil.which(name)
    require(found, f"{name} is not installed; ./dev installs it")
    assert found
    return found


def run(*command: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, timeout=240
    )


@pytest.mark.real
@pytest.mark.parametrize(
    "linter",
    [
        ("actionlint", "-no-color", "-shellcheck="),
        ("zizmor", "--offline", "--no-progress", "--color=never"),
        ("check-jsonschema", "--builtin-schema", "vendor.github-workflows"),
    ],
    ids=lambda linter: linter[0],
)
def test_a_linter_finds_nothing(linter: tuple[str, ...], tmp_path: Path) -> None:
    assert len(WORKFLOWS) >= 4
    name, *arguments = linter
    result = run(tool(name), *arguments, *WORKFLOWS)
    assert result.returncode == 0, result.stdout
    bad = tmp_path / ".github/workflows/bad.yml"
    bad.parent.mkdir(parents=True)
    bad.write_text(
        "on: pull_request_target\njobs: {a: {runs-on: ubuntu-latest, nope: 1, steps: [{uses: a/b@main}]}}\n"
    )
    assert run(tool(name), *arguments, bad).returncode != 0, "the linter can find something"


@pytest.mark.rule("F5", "S62")
def test_row_62_pull_request_jobs_have_no_secrets_or_write_access() -> None:
    for file in TEMPLATES.glob("github-*.yml"):
        workflow = YAML(typ="safe").load(file.read_text())
        text = file.read_text()
        assert workflow["permissions"] == {}, "nothing by default"
        assert "pull_request_target" not in text
        uses = [step["uses"] for job in workflow["jobs"].values() for step in job["steps"] if "uses" in step]
        assert set(uses) <= PINNED.keys()
        if "pull_request" in workflow["on"]:
            assert "secrets." not in text and "github.token" not in text
            assert all(job["permissions"] == {"contents": "read"} for job in workflow["jobs"].values())
            assert {"pull_request", "merge_group"} <= workflow["on"].keys()
        if "workflow_run" in workflow["on"]:
            assert not uses, "nothing of a pull request is checked out beside a token"
            assert "gitmesh" not in re.sub(r"#.*|GITMESH\w*", "", text)


@pytest.mark.rule("F5")
def test_every_action_is_pinned_to_a_release_that_github_still_runs() -> None:
    used = {each for file in WORKFLOWS for each in re.findall(r"uses: *(.*)", file.read_text())}
    assert used == {f"{pin} # {release}" for pin, release in PINNED.items()}
    assert all(int(release[1:].partition(".")[0]) >= 6 for release in PINNED.values())


@pytest.mark.rule("F5")
def test_deploy_runs_serially_on_main_and_on_a_schedule() -> None:
    workflow = YAML(typ="safe").load((TEMPLATES / "github-deploy.yml").read_text())
    assert workflow["on"]["push"] == {"branches": ["main"]}
    assert len(workflow["on"]["schedule"]) == 1
    assert workflow["concurrency"] == {"group": "deploy", "cancel-in-progress": False}
    job = workflow["jobs"]["deploy"]
    assert (job["environment"], job["if"]) == ("deploy", "github.ref == 'refs/heads/main'")
    (deploy,) = [step for step in job["steps"] if "KEY" in step.get("env", {})]
    assert "${{" not in deploy["run"], "a secret enters by the environment of one shell"


# --- Runs with act ---


@dataclass
class Runner:
    """Runs `act` in a mesh's clone, with the settings that a git host would provide."""

    world: World
    folder: Path

    def run(self, event: str, workflow: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run one workflow for an event."""
        text = (self.world.mesh / ".github/workflows" / workflow).read_text()
        uploads = re.findall(r"actions/upload-artifact@\w+", text)
        return subprocess.run(
            [
                *(
                    tool("act"),
                    event,
                    "-W",
                    f".github/workflows/{workflow}",
                    "--pull=false",
                    "--no-cache-server",
                ),
                *("-P", "ubuntu-latest=-self-hosted"),
                *(f"--local-repository={each}={self.folder / 'keep'}" for each in uploads),
                "--container-daemon-socket=-",
                "--secret=GITHUB_TOKEN=unused",  # otherwise, act asks gh for the developer's token
                *("--var", f"GITMESH_ORIGIN={self.world.origin}"),
                *("--env", f"KEPT={self.folder / 'kept.md'}"),
                *arguments,
            ],
            cwd=self.world.mesh,
            env=changes.runner_environment(),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
            timeout=240,
        )

    def kept(self) -> str:
        """Return the artifact uploaded for the pull request comment."""
        return (self.folder / "kept.md").read_text()


@pytest.fixture
def runner(tmp_path: Path) -> Runner:
    tool("act")
    (tmp_path / "keep").mkdir()
    (tmp_path / "keep/action.yml").write_text(FAKE_UPLOAD_ACTION)
    world = changes.mesh_with_ci(tmp_path / "world", "github", deploy=True)
    # A wheel without dependencies saves time. One test reverts this commit to install the real one.
    world.write(".github/requirements.txt", f"gitmesh @ {write_wheel(tmp_path).as_uri()}\n")
    world.commit_push("the gitmesh that this mesh runs")
    return Runner(world, tmp_path)


def pull_request(runner: Runner) -> subprocess.CompletedProcess[str]:
    """Commit the change, as if merged into main, and run the pull request check."""
    event = runner.folder / "event.json"
    payload = {"number": 7, "head": {"ref": "x"}, "base": {"ref": "main"}}
    event.write_text(json.dumps({"pull_request": payload}))
    git(runner.world.mesh, "add", "-A")
    git(runner.world.mesh, "commit", "-q", "-m", "a change")
    return runner.run("pull_request", "check.yml", "-e", str(event))


@pytest.mark.real
@pytest.mark.rule("F5")
def test_main_is_checked(runner: Runner) -> None:
    result = runner.run("push", "check.yml")
    assert result.returncode == 0, result.stdout
    assert "resolved: 4 services on 3 nodes" in result.stdout


@pytest.mark.real
@pytest.mark.rule("F5")
def test_invalid_pull_request_gets_annotations_and_a_comment(runner: Runner) -> None:
    (runner.world.mesh / "assignments/sparta/postgres.yaml").unlink()
    result = pull_request(runner)
    assert result.returncode != 0
    assert "::error file=assignments/athens/gitea.yaml,line=1" in result.stdout, result.stdout
    assert "Failure - Main Check the configuration" in result.stdout
    assert "refused[pin-bad]" in runner.kept()


@pytest.mark.real
@pytest.mark.rule("F5", "G2")
def test_committed_wheel_is_installed_and_plans_a_pull_request(runner: Runner) -> None:
    git(runner.world.mesh, "revert", "--no-edit", "HEAD")
    runner.world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    result = pull_request(runner)
    assert result.returncode == 0, result.stdout
    assert "gitea@athens" in runner.kept()


@pytest.mark.real
@pytest.mark.rule("A2")
def test_pull_request_must_pass_the_lint(runner: Runner) -> None:
    changes.hard_code_a_domain(runner.world)
    assert pull_request(runner).returncode != 0
    assert "refused[name-written-out]" in runner.kept()


@pytest.mark.real
def test_missing_key_fails_the_deploy_only_after_genesis(runner: Runner) -> None:
    result = runner.run("push", "deploy.yml")
    assert result.returncode != 0 and re.search("::error::.*GITMESH_DEPLOY_KEY", result.stdout), result.stdout
    shutil.rmtree(runner.world.mesh / "trust")
    assert runner.run("push", "deploy.yml").returncode == 0


@pytest.mark.real
@pytest.mark.parametrize("kind", ["gitea", "forgejo"])
def test_workflow_matches_the_actions_schema(kind: str, tmp_path: Path) -> None:
    (tmp_path / "check.yml").write_bytes(ci_files(kind).files[f".{kind}/workflows/check.yml"])
    result = run(
        tool("check-jsonschema"), "--builtin-schema", "vendor.github-workflows", tmp_path / "check.yml"
    )
    assert result.returncode == 0, result.stdout


@pytest.mark.real
@pytest.mark.rule("F5", "S62")
def test_row_62_no_key_is_in_the_reach_of_a_pull_requests_job(runner: Runner) -> None:
    """The fork's workflow prints its environment and searches its clone for keys."""
    key = (runner.world.root("delphi") / "etc/gitmesh/controller/deploy.key").read_text().strip()
    secrets = runner.folder / "secrets"
    secrets.write_text(f"GITMESH_DEPLOY_KEY={key}\n")
    workflow = runner.world.mesh / ".github/workflows/check.yml"
    shown = "      - {if: always(), run: 'env; cat .git/config; grep -r ed25519-private . || echo nothing'}\n"
    workflow.write_text(workflow.read_text() + shown)
    event = runner.folder / "event.json"
    event.write_text(
        json.dumps({"pull_request": {"number": 7, "head": {"ref": "x"}, "base": {"ref": "main"}}})
    )
    git(runner.world.mesh, "commit", "-q", "-a", "-m", "a fork")
    result = runner.run("pull_request", "check.yml", "-e", str(event), "--secret-file", str(secrets))
    assert result.returncode == 0, result.stdout
    assert "GITHUB_EVENT_NAME=pull_request" in result.stdout and "nothing" in result.stdout
    assert "GITMESH_DEPLOY_KEY" not in result.stdout and key.partition(":")[2] not in result.stdout


@pytest.mark.real
@pytest.mark.rule("F5")
def test_main_is_deployed(runner: Runner, monkeypatch: pytest.MonkeyPatch) -> None:
    (runner.folder / "bin").mkdir()
    (runner.folder / "bin/gh").write_text(f'#!/bin/sh\necho "$*" >{runner.folder}/enabled\n')
    (runner.folder / "bin/gh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{runner.folder / 'bin'}:{os.environ['PATH']}")
    key = (runner.world.root("delphi") / "etc/gitmesh/controller/deploy.key").read_text().strip()
    secrets = runner.folder / "secrets"
    secrets.write_text(f"GITMESH_DEPLOY_KEY={key}\n")
    result = runner.run("push", "deploy.yml", "--secret-file", str(secrets))
    assert result.returncode == 0, result.stdout
    assert "deploy 1: published for athens, delphi, sparta" in result.stdout
    assert key not in result.stdout and key.partition(":")[2] not in result.stdout
    assert "refs/heads/deploy" in runner.world.refs()
    again = runner.run("schedule", "deploy.yml", "--secret-file", str(secrets))
    assert "deploy 1 is current; no changes" in again.stdout, again.stdout
    assert (runner.folder / "enabled").read_text() == "workflow enable deploy.yml\n"
    restored = ("--input", "restored=true", "--secret-file", str(secrets))
    result = runner.run("workflow_dispatch", "deploy.yml", *restored)
    assert "deploy 1002: " in result.stdout, result.stdout


@pytest.mark.rule("G16", "C10")
@pytest.mark.parametrize("mailbox", ["", "a-token", "an ssh key"])
def test_the_deploy_reads_the_mailbox_too(mailbox: str, tmp_path: Path) -> None:
    """Runs the step's script with fake programs that print their inputs."""
    workflow = YAML(typ="safe").load((TEMPLATES / "github-deploy.yml").read_text())
    (script,) = [step["run"] for step in workflow["jobs"]["deploy"]["steps"] if "KEY" in step.get("env", {})]
    (tmp_path / "bin").mkdir()
    for name, does in {
        "gh": 'echo "ssh-ed25519 AAAA"; echo "gh $*"',
        "gitmesh": 'echo "$*"; cat "$RUNNER_TEMP/credentials"; ssh-add -l || true',
    }.items():
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh\n{does}\n")
        (tmp_path / "bin" / name).chmod(0o755)
    if mailbox == "an ssh key":
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "key"], check=True)
        mailbox = (tmp_path / "key").read_text()
        (tmp_path / "key").unlink()
    own = {
        "PATH": f"{tmp_path / 'bin'}:{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "RUNNER_TEMP": str(tmp_path),
    }
    given = {
        "KEY": "k",
        "MAILBOX": mailbox,
        "GH_TOKEN": "t",
        "HOST": "https://git.example",
        "ORIGIN": "ada/hellas",
    }
    result = run(
        "env", "-i", *(f"{name}={value}" for name, value in (own | given).items()), "bash", "-ec", script
    )
    assert "--restored" not in result.stdout
    ssh = "PRIVATE KEY" in mailbox
    lines = result.stdout.splitlines()
    assert result.returncode == 0, result.stdout
    assert "--origin https://x-access-token@git.example/ada/hellas.git" in lines[0], result.stdout
    first = ["https://mailbox:a-token@git.example"] if mailbox == "a-token" else []
    assert lines[1:-1] == [*first, "https://x-access-token:t@git.example"]
    assert ("ED25519" in lines[-1]) == ssh
    assert (tmp_path / ".ssh/known_hosts").exists() == ssh
    assert not [*tmp_path.glob("deploy.key"), *tmp_path.glob("credentials")]


@pytest.mark.rule("G1", "F5")
def test_deploy_workflow_has_a_restored_input(tmp_path: Path) -> None:
    """Only CI has the controller key, so `--restored` cannot be run elsewhere."""
    workflow = YAML(typ="safe").load((TEMPLATES / "github-deploy.yml").read_text())
    assert workflow["on"]["workflow_dispatch"]["inputs"]["restored"]["type"] == "boolean"
    (deploy,) = [step for step in workflow["jobs"]["deploy"]["steps"] if "KEY" in step.get("env", {})]
    assert deploy["env"]["RESTORED"] == "${{ inputs.restored && 'yes' || '' }}"
    (tmp_path / "gitmesh").write_text('#!/bin/sh\necho "$*"\n')
    (tmp_path / "gitmesh").chmod(0o755)
    own = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "HOME": str(tmp_path), "RUNNER_TEMP": str(tmp_path)}
    given = {"KEY": "k", "HOST": "https://git.example", "ORIGIN": "ada/hellas", "RESTORED": "yes"}
    variables = (f"{name}={value}" for name, value in (own | given).items())
    result = run("env", "-i", *variables, "bash", "-ec", deploy["run"])
    assert result.stdout.startswith("deploy --restored --wait 20 "), result.stdout


@pytest.mark.real
@pytest.mark.rule("G5")
def test_a_main_that_does_not_resolve_fails_the_deploy_and_changes_nothing(runner: Runner) -> None:
    runner.world.deploy()
    (runner.world.mesh / "assignments/sparta/postgres.yaml").unlink()
    runner.world.commit_push()
    before = runner.world.refs("refs/gitmesh/node/")
    secrets = runner.folder / "secrets"
    key = (runner.world.root("delphi") / "etc/gitmesh/controller/deploy.key").read_text().strip()
    secrets.write_text(f"GITMESH_DEPLOY_KEY={key}\n")
    result = runner.run("push", "deploy.yml", "--secret-file", str(secrets))
    assert result.returncode != 0
    assert "main does not resolve" in result.stdout
    assert runner.world.refs("refs/gitmesh/node/") == before


def serve_to_gh(mock: MockForge, folder: Path) -> dict[str, str]:
    """Switch the mock to HTTPS, which gh requires, and return the variables that point gh at it."""
    key, certificate = folder / "tls.key", folder / "tls.crt"
    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=mock -addext subjectAltName=IP:127.0.0.1"
    run(*request.split(), "-keyout", key, "-out", certificate).check_returncode()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    mock.socket = context.wrap_socket(mock.socket, server_side=True)
    mock.url = mock.url.replace("http:", "https:")
    return {
        "GH_HOST": mock.url.removeprefix("https://"),
        "GH_ENTERPRISE_TOKEN": TOKEN,
        "GH_TELEMETRY": "false",
        "SSL_CERT_FILE": str(certificate),
        "GITHUB_REPOSITORY": "acme/mesh",
    }


@pytest.mark.real
@pytest.mark.rule("F5", "S62")
def test_row_62_what_the_check_said_is_put_under_its_pull_request(runner: Runner) -> None:
    tool("gh")
    repository, event, variables = "/repos/acme/mesh", runner.folder / "event.json", runner.folder / "env"
    branch = f"x$(touch {runner.folder}/executed);`touch {runner.folder}/executed`"
    others = [{"id": 90 + each, "user": {"type": "Bot"}, "body": "Another bot"} for each in range(3)]
    comments, archive = [*others], f"{repository}/actions/artifacts/5/zip"
    with running_mock("github") as mock:
        variables.write_text(
            "".join(f"{name}={each}\n" for name, each in serve_to_gh(mock, runner.folder).items())
        )
        mock.user = "github-actions[bot]"
        artifact = {"name": "comment", "archive_download_url": f"{mock.url}{mock.prefix}{archive}"}
        mock.objects |= {
            f"{repository}/pulls": [{"number": 7, "head": {"sha": "c0ffee"}}],
            f"{repository}/issues/7/comments": comments,
            f"{repository}/actions/runs/11/artifacts": {"artifacts": [artifact]},
        }
        for commit, output in (("c0ffee", "first"), ("c0ffee", branch), ("decade", "outdated")):
            with zipfile.ZipFile(packed := io.BytesIO(), "w") as files:
                files.writestr("comment.md", output)
            mock.overrides[archive] = 200, packed.getvalue(), {"Content-Type": "application/zip"}
            checked = {"event": "pull_request", "id": 11, "head_sha": commit, "head_branch": branch}
            checked["head_repository"] = {"id": 9, "owner": {"login": "fork"}}
            event.write_text(json.dumps({"action": "completed", "workflow_run": checked}))
            result = runner.run("workflow_run", "comment.yml", "-e", str(event), "--env-file", str(variables))
            assert result.returncode == 0 and TOKEN not in result.stdout, result.stdout
            assert len(comments) == len(others) + 1, result.stdout
    variables.unlink()
    assert comments[-1]["body"].endswith(branch) and not (runner.folder / "executed").exists()
    assert quote_plus(f"fork:{branch}") in mock.requests[0][1]
