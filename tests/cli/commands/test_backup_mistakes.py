"""Ordinary mistakes with backups, on folder nodes with real restic and a REST server."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.main import cli
from tests.cli.commands.backup_setup import gitmesh, notes  # noqa: F401 - a fixture
from tests.cli.commands.test_removed_backups import change
from tests.cli.commands.test_restore_point import note
from tests.world import World, git

# ruff: noqa: F811 - fixtures
pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.real]


def test_last_application_of_a_node_is_restored_after_its_removal(notes: World) -> None:
    notes.pull("athens")
    note(notes).write_text("second")
    notes.edit("mesh.yaml", ["allow", "drop"], ["athens"])
    change(notes, "remove", "notes")
    result = gitmesh(notes, "restore", "notes", "--at=latest", "-y", "--wait=0")
    assert result.exit_code == 0 and not git(notes.mesh, "status", "-s"), result.output
    notes.deploy()
    for node in ("delphi", "athens", "athens"):
        notes.pull(node, notes.pass_time(61))
    assert note(notes).read_text() == "second" and list(note(notes).parent.parent.glob("*.replaced-*"))


@pytest.mark.system
def test_mistakes_lead_to_the_right_option(
    notes: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    notes.pull("athens")
    on_node = f"--root={notes.root('athens')}"
    hints = {
        f"backup enable {open_mesh(notes.mesh).mesh.backup.url} --wait=0": "--storage-key",
        "purge --backups notes": "backup.keep",
        "restore notes --extract data/note out": "--to",
        f"restore notes --extract data/* {on_node}": "wildcards",
    }
    assert not [line for line, hint in hints.items() if hint not in gitmesh(notes, *line.split()).output]

    refused = gitmesh(notes, "restore", "notes", "--at=latest", "--only=data/note")
    monkeypatch.chdir(tmp_path)
    gitmesh(notes, *shlex.split(refused.stderr.partition("try: gitmesh")[2]), on_node)
    assert refused.exit_code == 2 and (tmp_path / "rescued/note").read_text() == "first"


def test_backup_help_names_the_restore_command() -> None:
    assert "gitmesh restore" in CliRunner().invoke(cli, ["backup", "--help"]).output
