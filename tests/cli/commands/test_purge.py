"""Unassigned data stays orphaned until an operator purges it by ID (D5, E5)."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from gitmesh.cli.output.pull_output import as_text
from gitmesh.core.model.frozen_text import purged_message
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.repo.yaml.document import read
from tests.cli.mesh_setup import gitmesh
from tests.deploy.test_provider_change import audit_all_deploys
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

NOTES = """\
module: notes
requires:
  data: {host: directory, owner: '0:0', mode: '0750'}
  other: {host: directory, owner: '0:0', mode: '0750'}
containers:
  notes:
    image: docker.io/library/notes:1@sha256:%s
    mounts: {/data: data, /other: other}
"""


def with_notes(folder: Path) -> World:
    """A mesh that runs notes on delphi."""
    world = World.begin(folder)
    world.write("modules/notes/module.yaml", NOTES % ("a" * 64))
    world.write("assignments/delphi/notes.yaml", "")
    deploy_and_pull(world)
    return world


@pytest.mark.rule("E5", "D5", "G10", "G12")
def test_unassign_then_purge_deletes_data(tmp_path: Path) -> None:
    world = with_notes(tmp_path)
    folder = world.root("delphi") / "var/lib/mesh/notes"
    for name in ("data", "other"):
        (folder / name / "precious").write_text("data")

    assert gitmesh("remove", "notes@delphi", "--yes", "--repo", world.mesh).exit_code == 0
    deploy_and_pull(world)
    assert (folder / "data/precious").read_text() == "data"
    listed = gitmesh("purge", "--repo", world.mesh).output.splitlines()
    (line,) = (each for each in listed if "/var/lib/mesh/notes/data on delphi" in each)
    id_ = line.split()[0]
    assert f"orphaned: {id_}, /var/lib/mesh/notes/data" in gitmesh("status", "--repo", world.mesh).output

    nothing = gitmesh("purge", "o99", "--repo", world.mesh)
    assert nothing.exit_code == 3 and "o99" in nothing.output
    assert gitmesh("purge", id_, "--yes", "--repo", world.mesh).exit_code == 0
    assert (world.mesh / f"purges.d/{id_}.yaml").read_text().strip() in (f"[{id_}]", f"- {id_}")
    deploy_and_pull(world)
    assert [each.name for each in folder.iterdir()] == ["other"]
    assert (folder / "other/precious").read_text() == "data"
    assert (
        f"{id_} is purged; remove the purge request: gitmesh purge {id_} --done"
        in gitmesh("status", "--repo", world.mesh).output
    )
    assert gitmesh("purge", id_, "--done", "--repo", world.mesh).exit_code == 0
    assert not (world.mesh / "purges.d").exists()
    deploy_and_pull(world)
    assert id_ not in gitmesh("status", "--repo", world.mesh).output
    assert id_ not in gitmesh("purge", "--repo", world.mesh).output
    audit_all_deploys(world)


@pytest.mark.rule("E5", "D5")
def test_reverted_purge_keeps_orphans(tmp_path: Path) -> None:
    world = with_notes(tmp_path)
    assert gitmesh("remove", "notes@delphi", "--yes", "--repo", world.mesh).exit_code == 0
    deploy_and_pull(world)
    before = gitmesh("purge", "--repo", world.mesh).output
    assert gitmesh("purge", "o1", "o2", "--yes", "--repo", world.mesh).exit_code == 0
    world.commit_push()
    world.deploy()
    git(world.mesh, "fetch", "-q", "origin")

    git(world.mesh, "revert", "--no-edit", "HEAD")
    assert gitmesh("purge", "--repo", world.mesh).output == before, "as soon as nobody purges it"
    deploy_and_pull(world)
    assert gitmesh("purge", "--repo", world.mesh).output == before
    assert len([*(world.root("delphi") / "var/lib/mesh/notes").iterdir()]) == 2


@pytest.mark.rule("D5", "G8")
def test_reassigning_restores_identity_and_place(tmp_path: Path) -> None:
    world, said = World.begin(tmp_path), {"as": "our_notes", "place": {"data": "/srv/notes"}}
    world.write("modules/notes/module.yaml", NOTES % ("a" * 64))
    world.write("assignments/delphi/notes.yaml", json.dumps(said))
    world.commit_push()
    assert world.deploy().refusals == ()
    assert gitmesh("remove", "notes@delphi", "--yes", "--repo", world.mesh).exit_code == 0
    world.commit_push()
    assert world.deploy(world.pass_time(60)).refusals == ()
    git(world.mesh, "fetch", "-q")
    assert gitmesh("assign", "notes", "delphi", "--repo", world.mesh).exit_code == 0
    value, _ = read("", (world.mesh / "assignments/delphi/notes.yaml").read_bytes())
    assert value == said


@pytest.mark.rule("E5", "D5")
def test_orphan_has_no_id_before_deploy(tmp_path: Path) -> None:
    world = with_notes(tmp_path)

    # IDs are allocated at deploy time, because two branches could both claim o1.
    assert gitmesh("remove", "notes@delphi", "--yes", "--repo", world.mesh).exit_code == 0
    listed = gitmesh("purge", "--repo", world.mesh).output
    assert "nothing is orphaned" in listed and "/var/lib/mesh/notes/data on delphi" in listed
    assert "o1" not in listed
    early = gitmesh("purge", "o1", "--yes", "--repo", world.mesh)
    assert early.exit_code == 3 and not (world.mesh / "purges.d").exists()

    # If the mesh does not resolve, data may only appear to be orphaned.
    git(world.mesh, "checkout", "-q", "assignments")
    git(world.mesh, "mv", "modules/notes", "modules/renamed")
    listed = gitmesh("purge", "--repo", world.mesh).output
    assert "nothing is known to be orphaned\nthe mesh has validation errors" in listed
    assert "/var/lib" not in listed
    assert gitmesh("purge", "o1", "--yes", "--repo", world.mesh).exit_code == 3


@pytest.mark.rule("E5", "D5")
@pytest.mark.parametrize("again", ["", "pins: ["])
def test_reassigned_data_cannot_be_purged(tmp_path: Path, again: str) -> None:
    world = with_notes(tmp_path)
    assert gitmesh("remove", "notes@delphi", "--yes", "--repo", world.mesh).exit_code == 0
    deploy_and_pull(world)
    world.write("assignments/delphi/caddy.yaml", "[")
    assert "/var/lib/mesh/notes/data on delphi" in gitmesh("purge", "--repo", world.mesh).output
    world.write("assignments/delphi/notes.yaml", again)
    assert "/var/lib/mesh/notes" not in gitmesh("purge", "--repo", world.mesh).output
    named = gitmesh("purge", "o1", "--yes", "--repo", world.mesh)
    assert named.exit_code == 3 and named.output.endswith("  try: gitmesh check\n")
    assert not (world.mesh / "purges.d").exists()


def test_done_option_requires_id(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    nameless = gitmesh("purge", "--done", "--repo", world.mesh)
    assert nameless.exit_code == 2 and "no purge requests" in nameless.output
    world.write("purges.yaml", "[o1, o3]")
    nameless = gitmesh("purge", "--done", "--repo", world.mesh)
    assert nameless.exit_code == 2 and "`gitmesh status` reports as purged" in nameless.output
    assert nameless.output.endswith("(requested: o1, o3)\n  try: gitmesh purge o1 --done\n")


def deploy_and_pull(world: World) -> None:
    """Deploy what the clone holds, and let delphi pull it."""
    world.commit_push()
    assert world.deploy().refusals == ()
    git(world.mesh, "fetch", "-q", "origin")
    world.pull("delphi")


def test_missing_record_is_reported(tmp_path: Path) -> None:
    output = gitmesh("purge", "--repo", World.begin(tmp_path).mesh).output
    assert "the record is empty, because branch `deploy` has not been fetched" in output


def test_pull_suggests_removing_completed_request() -> None:
    assert "gitmesh purge o12 --done" in as_text(PullResult("athens", remarks=[purged_message("o12")]))


@pytest.mark.parametrize("arguments", [[], ["o1", "--yes"]])
def test_new_orphans_need_no_manual_fetch(tmp_path: Path, arguments: list[str]) -> None:
    world = with_notes(tmp_path)
    assert gitmesh("remove", "notes@delphi", "--yes", "--repo", world.mesh).exit_code == 0
    world.commit_push()
    assert world.deploy().refusals == ()
    result = gitmesh("purge", *arguments, "--repo", world.mesh)
    assert result.exit_code == 0 and "o1" in result.output
