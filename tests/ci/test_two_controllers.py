"""`init --forge github` sets up a controller on a node, and a workflow that can take over from it."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

import pytest
from ruamel.yaml import YAML

from gitmesh.host.node.installation import CONTROLLER_KEY
from gitmesh.trust.documents import FRESH_REF
from tests.cli.commands.test_init import GITHUB, init
from tests.cli.mesh_setup import gitmesh
from tests.world import DAY, World

pytestmark = pytest.mark.integration
MODULE = "modules/gitmesh-controller/module.yaml"
ASSIGNMENT = "assignments/delphi/gitmesh-controller.yaml"
WORKFLOW = ".github/workflows/deploy.yml"


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    """An undeployed mesh with the controller files that `init` writes."""
    monkeypatch.setattr(
        "gitmesh.app.ci_files.generate.build_wheel", lambda: b"nothing is installed in these tests"
    )
    world = World.begin(tmp_path, int(time.time()), enrolled=("delphi",))
    assert init(tmp_path / "new", GITHUB).exit_code == 0
    for path in (MODULE, ASSIGNMENT, WORKFLOW):
        world.write(path, (tmp_path / "new" / path).read_text())
    world.commit_push()
    return world


def run_workflow(site: World, key: Path = Path(os.devnull)) -> int:
    """Run the workflow's deploy step with the file `key` as its secret, and return the exit code."""
    steps = YAML(typ="safe").load(site.mesh / WORKFLOW)["jobs"]["deploy"]["steps"]
    (step,) = (each for each in steps if each.get("name") == "Deploy")
    variables = {name: value for name, value in step["env"].items() if "${{" not in value}
    variables |= {
        "ORIGIN": site.origin,
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    }
    script = f"KEY=$(cat {key})\n{step['run']}"
    with TemporaryDirectory() as folder:
        variables |= {"RUNNER_TEMP": folder, "HOME": folder}
        return subprocess.run(["bash", "-ec", script], cwd=site.mesh, env=variables, check=False).returncode


def job_publishes(site: World) -> bool:
    """Run the node's job, which must succeed, and return whether it published a deployment."""
    job, before = YAML(typ="safe").load(site.mesh / MODULE)["jobs"]["deploy"], site.refs(FRESH_REF)
    with patch.dict(os.environ, job["env"]):
        done = gitmesh(*job["host"][1:], "--root", site.root("delphi"))
    assert done.exit_code == 0, (done.output, done.exception)
    return site.refs(FRESH_REF) != before


def merge(site: World, name: str) -> None:
    site.edit("assignments/athens/gitea.yaml", ["values", "web.name"], f"{name}.example.org")
    site.commit_push()


def test_workflow_without_the_key_leaves_deploying_to_the_node(site: World) -> None:
    assert run_workflow(site) == 0 and not site.refs(FRESH_REF)
    assert job_publishes(site)
    (site.mesh / ASSIGNMENT).unlink()
    assert run_workflow(site) == 1


def test_key_moves_from_the_node_to_ci(site: World) -> None:
    key = site.root("delphi") / CONTROLLER_KEY
    secret = key.rename(site.folder / "deploy.key")
    assert not job_publishes(site)
    assert run_workflow(site, secret) == 0 and site.refs(FRESH_REF)
    assert gitmesh("deploy", "--root", site.root("delphi")).exit_code == 1


def test_node_that_keeps_the_key_yields_while_ci_deploys(
    site: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert job_publishes(site)
    merge(site, "first")
    assert run_workflow(site, site.root("delphi") / CONTROLLER_KEY) == 0
    merge(site, "second")
    assert not job_publishes(site)
    monkeypatch.setattr("time.time", lambda: site.now + 4 * DAY)
    assert job_publishes(site)
    assert gitmesh("audit", "--repo", site.mesh).exit_code == 0
