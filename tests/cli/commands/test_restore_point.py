"""`gitmesh restore NAME` on folder nodes, with real restic and a REST server."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from gitmesh import __version__
from gitmesh.app.backup.point_cautions import latest_point_notes
from gitmesh.app.backup.select_point import named_second, select_point
from gitmesh.app.edits.save_edits import save_edit
from gitmesh.app.errors import UsageError
from gitmesh.app.keys.hand import hand_secret
from gitmesh.app.status.mesh_status import collect_status
from gitmesh.app.waiting.await_restore import is_running
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.main import cli
from gitmesh.cli.output import prompts
from gitmesh.core.model.backup import DAY, Point
from gitmesh.core.model.condition import Reason
from gitmesh.host.node.data_lock import is_fenced
from gitmesh.repo.yaml.edit import drop
from gitmesh.vault.local_reveal import value_in_use
from tests.cli.commands.backup_setup import APP, DATA, MODULE, backup, deploy, gitmesh, notes, run_on  # noqa: F401 - a fixture
from tests.cli.json_output import validated_json
from tests.world import World, git

pytestmark = pytest.mark.in_process_git
POINTS = [Point(generation=1, time=DAY + at, id=f"{at:08}") for at in (7230, 7290, DAY)]


@pytest.fixture
def saved(notes: World) -> World:  # noqa: F811 - a fixture
    """A mesh whose note reads "second", and "first" in its only restore point."""
    notes.pull("athens")
    note(notes).write_text("second")
    return notes


def note(world: World) -> Path:
    return world.root("athens") / DATA / "note"


def restore(world: World, *options: str) -> Any:
    return validated_json(
        "shown",
        gitmesh(world, "restore", "notes", "--at=latest", "-y", "--wait=0", "--format=json", *options),
    )


def pull(world: World) -> set[Reason]:
    world.pull("athens", world.pass_time(61))
    return {each.reason for each in world.pull("athens").conditions}


@pytest.mark.parametrize(
    ("at", "index"),
    [
        ("latest", 2),
        ("00007230", 0),
        ("0000729", 1),
        ("0008", 2),
        ("1970-01-02", 1),
        ("1970-01-02 02:00 UTC", 0),
        ("1970-01-02T03:01:29+01:00", 0),
    ],
)
def test_point_is_selected_by_id_or_time(at: str, index: int) -> None:
    assert select_point(APP, POINTS, at) == POINTS[index]


@pytest.mark.parametrize("reason", ["manual", "stop"])
def test_latest_point_after_possible_damage_has_a_warning(reason: str) -> None:
    undo = Point(generation=1, time=3 * DAY, id="undo", reason=reason)
    stop = Point(generation=1, time=3 * DAY - 1, id="stop", reason="stop")
    (warning,) = latest_point_notes([*POINTS, stop, undo], undo)
    assert f"--at {POINTS[-1].id}" in warning
    assert not latest_point_notes(POINTS, POINTS[-1]) and not latest_point_notes([undo], undo)


@pytest.mark.parametrize(
    ("at", "second"),
    [
        ("1970-01-01 01:00:30", 3630),
        ("1970-01-01 01:00:30.9 UTC", 3629),
        ("1970-01-01 01:00:30.123456+00", 3629),
        ("1970-01-01T02:00:30+01:00", 3630),
        ("19700101T010030Z", 3630),
        ("1970-01-01 01:00", 3659),
        ("1970-01-01 02:00+01:00", 3659),
        *((each, None) for each in ("1970-01-01", "19700101", "19700101a0100", "yesterday at noon", "")),
    ],
)
def test_only_a_time_of_day_names_a_second(at: str, second: int | None) -> None:
    assert named_second(at) == second


@pytest.mark.parametrize("at", ["1970-01-01", "yesterday", "", "0000"])
def test_no_later_point_is_substituted(at: str) -> None:
    with pytest.raises(UsageError):
        select_point(APP, POINTS, at)


@pytest.mark.parametrize("at", ["deadbeef", "98765432", "20270131a12"])
def test_unknown_point_is_named(at: str) -> None:
    with pytest.raises(UsageError, match=at):
        select_point(APP, POINTS, at)


@pytest.mark.parametrize("point", ["2027-01-31", "5f2c09ab"])
def test_point_passed_as_a_file_suggests_at(world: World, point: str) -> None:
    assert f"gitmesh restore notes --at {point}" in gitmesh(world, "restore", "notes", point).output


def test_a_service_that_was_merged_since_the_last_pull_is_found(world: World) -> None:
    world.write("modules/wiki/module.yaml", MODULE.replace("notes", "wiki"))
    world.write("assignments/athens/wiki.yaml", "")
    deploy(world)
    git(world.mesh, "reset", "-q", "--hard", "HEAD^")
    assert "wiki@athens" in gitmesh(world, "restore", "wiki").output


@pytest.mark.real
@pytest.mark.integration
def test_restore_after_a_stop_does_not_guess_the_damaged_point(
    saved: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run(*options: str, answers: str = "") -> Any:
        arguments = ["restore", "notes", "--wait=0", f"--repo={saved.mesh}", *options]
        return CliRunner().invoke(cli, arguments, input=answers)

    assert gitmesh(saved, "stop", "notes", "--yes").exit_code == 0
    deploy(saved)
    pull(saved)
    good, damaged = (each["id"] for each in backup(saved, "list")["sets"][APP]["points"])
    head = git(saved.bare, "rev-parse", "main")
    refusals = [run("--yes"), run("--dry-run"), run(answers=f"{good}\ny\n")]
    monkeypatch.setattr(prompts, "is_interactive", lambda: True)
    for refused in (*refusals, run("--yes"), run("--format=json")):
        assert refused.exit_code == 2 and good in refused.output and damaged in refused.output
    assert run(answers="\n\n").exit_code and git(saved.bare, "rev-parse", "main") == head

    asked = run(answers=f"{good}\ny\n")
    assert asked.exit_code == 0 and damaged in asked.stderr, asked.output
    saved.deploy()
    pull(saved)
    assert note(saved).read_text() == "first"


@pytest.mark.real
def test_point_from_before_an_upgrade_is_restored_once_it_is_readable(saved: World, tmp_path: Path) -> None:
    first = backup(saved, "list")["sets"][APP]["points"][0]["id"]
    saved.write("modules/notes/module.yaml", MODULE.replace("1.0@sha256:a", "2.0@sha256:b"))
    deploy(saved)
    unit = saved.root("athens") / f"var/lib/gitmesh/files/{APP}/notes.json"
    assert not pull(saved) and "notes:2.0" in unit.read_text()
    assert f"gitmesh backup list {APP}" in gitmesh(saved, "restore", "notes", "--at=yesterday").output
    assert gitmesh(saved, "restore", "notes", "--at=latest").exit_code == 2 and not git(
        saved.mesh, "status", "-s"
    )
    requested = restore(saved, f"--at={first}")
    (image,) = requested["images"]
    assert requested["point"] == first and ":1.0@" in image["restored"] and ":2.0@" in image["current"]
    assert image["upgrade"] == f"gitmesh image set notes {image['current'].partition(':')[2]} --sync"
    head = git(saved.mesh, "rev-parse", "HEAD")
    saved.deploy()
    packs = {each: each.read_bytes() for each in tmp_path.glob("storage/notes*/data/*/*")}
    for path, blob in packs.items():
        path.write_bytes(bytes(len(blob)))
    assert Reason.TRANSFER_FAILED in pull(saved) and not is_running(collect_status(saved.mesh), [APP])
    assert note(saved).read_text() == "second" and "notes:2.0" in unit.read_text()
    assert not is_fenced(saved.root("athens"), "notes_athens")
    assert restore(saved, f"--at={first}") == requested and git(saved.mesh, "rev-parse", "HEAD") == head
    for path, blob in packs.items():
        path.write_bytes(blob)
    assert not pull(saved) and is_running(collect_status(saved.mesh), [APP])
    assert note(saved).read_text() == "first" and "notes:1.0" in unit.read_text()
    assert [each.read_text() for each in saved.root("athens").glob(f"{DATA}.replaced-*/note")] == ["second"]
    assert "point" in run_on(saved, "athens")  # although no deployment has recorded the receipt yet
    git(saved.mesh, "fetch")
    assert APP in gitmesh(saved, "purge").output


@pytest.mark.real
@pytest.mark.system
def test_restore_waits_for_a_merge_and_for_the_matching_key(saved: World) -> None:
    gitmesh(saved, "assign", "notes", "athens", "--fresh", "key")
    deploy(saved)
    saved.round()
    hook = saved.bare / "hooks/update"
    hook.write_text('#!/bin/sh\n[ "$1" != refs/heads/main ] || { echo protected branch; exit 1; }\n')
    hook.chmod(0o755)
    assert restore(saved)["result"] == "awaits-merge"
    hook.unlink()
    git(saved.mesh, "merge", *saved.refs("refs/heads/restore-*").values())
    deploy(saved)
    assert Reason.TRANSFER_FAILED in pull(saved) and note(saved).read_text() == "second"
    old = value_in_use(saved.root("delphi"), saved.files("refs/gitmesh/node/delphi"), f"{APP}.key", back=1)
    saved.write("modules/notes/module.yaml", MODULE.replace("takes: never", "takes: never, source: operator"))
    assignment = saved.mesh / "assignments/athens/notes.yaml"
    assignment.write_bytes(drop(assignment.read_bytes(), ["fresh"]))
    save_edit(hand_secret(open_mesh(saved.mesh), f"{APP}.key", lambda: old, new=True))
    deploy(saved)
    saved.pull("delphi")
    assert not pull(saved) and note(saved).read_text() == "first"


@pytest.mark.real
@pytest.mark.system
def test_point_may_predate_a_mounted_subdirectory(saved: World) -> None:
    saved.write("modules/notes/module.yaml", MODULE.replace("mounts: {", "mounts: {/socket: data/socket, "))
    deploy(saved)
    assert not pull(saved)
    restore(saved)
    saved.deploy()
    assert not pull(saved) and note(saved).read_text() == "first"
    assert note(saved).with_name("socket").is_dir()


@pytest.mark.real
@pytest.mark.system
def test_restore_resets_an_overridden_image_in_the_assignment(saved: World) -> None:
    file, (container,) = (
        "assignments/athens/notes.yaml",
        open_mesh(saved.mesh).mesh.modules["notes"].containers,
    )
    saved.edit("mesh.yaml", ["gitmesh"], __version__)
    saved.edit(file, ["images", container], f"1.1@sha256:{'b' * 64}")
    deploy(saved)
    saved.round()

    restore(saved)

    assert git(saved.mesh, "diff", "--name-only", "HEAD~") == file
    assert open_mesh(saved.mesh).mesh.assignments[APP].images == {}, "it would equal the module's image"
    saved.deploy()
    saved.round()
    pull(saved)
    assert note(saved).read_text() == "first"
