"""Merging two pull requests that are valid only separately leaves services unchanged."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from gitmesh.app.keys.first_keys import CONTROLLER_KEY
from gitmesh.cli.main import cli
from gitmesh.core.model.refusal import Code
from gitmesh.trust.envelope import DocumentKind, read_unverified
from tests.world import DAY, NODES, World, git

pytestmark = pytest.mark.integration

NAMED = "pins: {database: postgres@sparta}\nvalues: {web.name: two.example.org}\n"


@pytest.fixture
def world(tmp_path: Path) -> World:
    """A deployed mesh whose nodes have pulled."""
    world = World.begin(tmp_path)
    world.deploy()
    world.round()
    git(world.mesh, "fetch", "-q", "origin")
    return world


def run(world: World, *arguments: str) -> Result:
    """Run gitmesh in the operator's clone."""
    return CliRunner().invoke(cli, [*arguments, "--repo", str(world.mesh)])


def propose(world: World, branch: str, node: str) -> None:
    """Create a branch that assigns miniflux to `node`, always with the same public name."""
    git(world.mesh, "checkout", "-q", "-b", branch, "main")
    world.write(f"assignments/{node}/miniflux.yaml", NAMED)
    git(world.mesh, "add", "-A")
    git(world.mesh, "commit", "-q", "-m", f"miniflux on {node}")
    git(world.mesh, "checkout", "-q", "main")


def service_files(world: World) -> dict[str, dict[str, bytes]]:
    """Return the generated files and secrets of each node."""
    return {
        node: {
            str(each.relative_to(world.root(node))): each.read_bytes()
            for folder in ("var/lib/gitmesh/files", "run/gitmesh/secrets")
            for each in sorted((world.root(node) / folder).rglob("*"))
            if each.is_file()
        }
        for node in NODES
    }


@pytest.mark.rule("G5")
def test_conflicting_merges_leave_services_unchanged(world: World) -> None:
    approved, runs = world.deployed(), service_files(world)
    for branch, node in (("one", "sparta"), ("two", "delphi")):
        propose(world, branch, node)
        assert run(world, "check", "--revision", branch).exit_code == 0
        planned = run(world, "plan", "main", branch, "--format", "markdown")
        assert planned.exit_code == 0 and f"miniflux@{node}: new" in planned.output
    git(world.mesh, "merge", "-q", "one", "-m", "one")
    git(world.mesh, "merge", "-q", "two", "-m", "two")
    world.commit_push("both are merged")

    result = world.deploy(world.pass_time(DAY))
    assert [each.code for each in result.refusals] == [Code.NAME_HELD]
    assert result.seq == 2, "the last approval is renewed"
    now = world.deployed()
    assert {path for path in now if now[path] != approved.get(path)} == {"approval.json", "deploy.json"}
    pulled = world.round()
    assert all(each.seq == 2 for each in pulled.values())
    changed = [each for one in pulled.values() for each in one.outcomes if each.started or each.stopped]
    assert not changed and service_files(world) == runs

    reported = CliRunner().invoke(cli, [
        "deploy", "--origin", world.origin, "--key", str(world.root("delphi") / CONTROLLER_KEY),
        "--cache", str(world.folder / "controller.git"),
    ])  # fmt: skip
    assert reported.exit_code == 3 and "refused[name-held]" in reported.output

    (world.mesh / "assignments/delphi/miniflux.yaml").unlink()
    git(world.mesh, "fetch", "-q", "origin")
    assert run(world, "plan", "main").exit_code == 3, "what does not resolve is no base"
    mended = run(world, "plan")
    assert mended.exit_code == 0 and "miniflux@sparta: new" in mended.output


@pytest.mark.rule("G2")
def test_plan_defaults_to_the_deployed_commit(world: World) -> None:
    source = read_unverified(world.deployed()["approval.json"], DocumentKind.APPROVAL).payload["source"][
        "commit"
    ]
    propose(world, "one", "sparta")
    git(world.mesh, "merge", "-q", "one", "-m", "one")
    world.commit_push("merged, and not deployed")
    git(world.mesh, "fetch", "-q", "origin")
    planned = run(world, "plan", "--verbose")
    assert "miniflux@sparta: new" in planned.output and "record: origin/deploy at " in planned.output
    assert f'"base": "{source}"' in run(world, "plan", "--format", "json").output
    world.deploy(world.pass_time(DAY))
    git(world.mesh, "fetch", "-q", "origin")
    assert run(world, "plan").output.startswith("nothing changes\n")


@pytest.mark.rule("G2")
def test_plan_uses_main_if_the_approval_is_unreadable(world: World) -> None:
    for blob in (
        {"record.json": world.deployed()["record.json"]},
        {**world.deployed(), "approval.json": b"{}"},
    ):
        world.send("refs/heads/deploy", blob)
        git(world.mesh, "fetch", "-q", "-f", "origin")
        assert run(world, "plan").output.startswith("nothing changes\n"), (
            "origin/main is what it compares with"
        )
