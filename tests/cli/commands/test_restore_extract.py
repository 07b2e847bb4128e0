"""`gitmesh restore --extract` on folder nodes, with real restic and a REST server."""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path
from typing import Any

import pytest

from gitmesh.app.remote import access
from gitmesh.app.remote.orphan_access import fetch_replaced, replaced_commands
from tests.cli.commands.backup_setup import APP, DATA, deploy, gitmesh, notes  # noqa: F401 - a fixture
from tests.cli.commands.test_removed_backups import change, purge_data
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.real]
LATIN = os.fsdecode(b"caf\xe9")
SSH = """\
#!/bin/sh
[ "$1" = -G ] && exit
while [ "$1" != -- ]; do shift; done
printf 'Welcome'
NODE=$2 sh -c "$3" | head -c "${LOST_AFTER:-1G}"
[ -z "$LOST_AFTER" ] || exit 255
exit "$(cat "$(dirname "$0")/code")"
"""


@pytest.fixture
def saved(notes: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:  # noqa: F811 - a fixture
    """A mesh with a restore point, and an `ssh` that runs gitmesh in the node's folder."""
    (folder := tmp_path / "bin").mkdir()
    on_node = f'{sys.executable} -m gitmesh restore --root="$(realpath {folder}/$NODE)"'
    programs = {
        "ssh": SSH,
        "sudo": '#!/bin/sh\nshift; exec "$@"',
        "gitmesh": f'#!/bin/sh\nshift; {on_node} "$@"; echo $? >{folder}/code',
    }
    for name, script in programs.items():
        (folder / name).write_text(script)
        (folder / name).chmod(0o755)
    for node in ("athens", "sparta", "delphi"):
        (folder / node).symlink_to(notes.root(node))
    (notes.root("athens") / DATA / LATIN).write_bytes(os.urandom(300_000))
    (notes.root("athens") / DATA / "a").write_text("sent first")
    notes.pull("athens")
    (notes.root("athens") / DATA / "note").write_text("second")
    monkeypatch.setenv("PATH", str(folder), prepend=os.pathsep)
    monkeypatch.setattr(access, "route_to", lambda node, _: access.Route(node))
    return notes


def extract(world: World, path: str, *options: str, code: int = 0) -> Any:
    result = gitmesh(world, "restore", "notes", "--at=latest", f"--extract={path}", "--format=json", *options)
    assert result.exit_code == code, result.output
    return json.loads(result.stdout)


@pytest.mark.system
def test_files_are_listed_and_extracted_also_after_a_move(
    saved: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    live, head = saved.root("athens") / DATA, git(saved.mesh, "rev-parse", "HEAD")
    listing = extract(saved, "data")
    assert ("data/note", 5) in [(each["path"], each["size"]) for each in listing["items"]]
    assert "--extract data " in str(extract(saved, "data/absent", code=2))
    with monkeypatch.context() as patch:
        patch.setenv("LOST_AFTER", "100000")
        assert "ssh athens" in str(extract(saved, f"data/{LATIN}", f"--to={tmp_path}/lost", code=1))
        assert not list((tmp_path / "lost").iterdir())
        extract(saved, "data", f"--to={tmp_path}/lost", code=1)
    (kept,) = (each.stat().st_ino for each in tmp_path.glob("lost/*/data/a"))
    extract(saved, "data", f"--to={tmp_path}/lost")
    assert (tmp_path / "lost/data/a").stat().st_ino == kept
    assert (tmp_path / "lost/data" / LATIN).read_bytes() == (live / LATIN).read_bytes()
    assert (live / "note").read_text() == "second" and git(saved.mesh, "rev-parse", "HEAD") == head

    for command in (("node", "revoke", "athens"), ("move", APP, "sparta")):
        assert gitmesh(saved, *command).exit_code == 0
    deploy(saved)
    for node in ("delphi", "sparta"):
        saved.pull(node)
    result = extract(saved, "data/", f"--to={tmp_path}/out", f"--at={listing['point']}")
    assert result["assignment"] == "notes@sparta" and (tmp_path / "out/data/note").read_text() == "first"
    assert (tmp_path / "out/data" / LATIN).read_bytes() == (live / LATIN).read_bytes()


@pytest.mark.system
def test_a_file_is_extracted_after_its_application_is_purged(saved: World, tmp_path: Path) -> None:
    saved.write("modules/idle/module.yaml", "module: idle\n")  # so that athens keeps an assignment
    saved.write("assignments/athens/idle.yaml", "{}\n")
    deploy(saved)
    change(saved, "remove", "notes")
    purge_data(saved)
    assert extract(saved, "data/note", f"--to={tmp_path}/out")["assignment"] == APP
    assert (tmp_path / "out/note").read_text() == "second"
    on_vault = gitmesh(saved, "restore", "notes", "--extract=/", f"--root={saved.root('delphi')}")
    assert on_vault.exit_code == 0 and on_vault.stdout.splitlines()[1].split() == ["folder", "data"]


def test_nothing_is_extracted_from_a_guessed_point(saved: World, tmp_path: Path) -> None:
    command = ("restore", "notes", "--extract=data/note", f"--to={tmp_path}/out")
    assert gitmesh(saved, *command).exit_code == 2 and not (tmp_path / "out/note").exists()
    assert gitmesh(saved, *command, "--at=latest").exit_code == 0
    assert (tmp_path / "out/note").read_text() == "first"


@pytest.mark.parametrize("options", ["--to=out", "--extract=data --only=data", "--extract=data dump.sql"])
def test_conflicting_options_restore_nothing(world: World, options: str) -> None:
    assert gitmesh(world, "restore", "gitea", "--yes", *options.split()).exit_code == 2


def test_replaced_directory_is_read_with_the_listed_command(
    saved: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (saved.root("athens") / DATA / "outside").symlink_to(saved.mesh)
    assert gitmesh(saved, "restore", "notes", "--at=latest", "-y", "--wait=0").exit_code == 0
    saved.deploy()
    assert gitmesh(saved, "restore", "notes:replaced", "--extract=/").exit_code == 1
    for _ in range(2):
        saved.pull("athens", saved.pass_time(61))
    monkeypatch.chdir(tmp_path)
    (early,) = replaced_commands(fetch_replaced(APP, saved.mesh, None).values())  # it has no ID yet
    assert gitmesh(saved, *early.split()[1:], "--to=early").exit_code == 0
    assert (tmp_path / "early/data/note").read_text() == "second"
    saved.deploy()
    git(saved.mesh, "fetch")
    assert gitmesh(saved, "restore", "notes.other:replaced", "--extract=/").exit_code == 2
    _, *command = gitmesh(saved, "purge").stdout.partition("to read it:")[2].splitlines()[0].split()
    assert gitmesh(saved, *command).exit_code == 0
    assert (tmp_path / "rescued/data/note").read_text() == "second"
    assert (tmp_path / "rescued/data/outside").is_symlink()
    orphan, local = command[1], f"--root={saved.root('athens')}"
    assert "data/note" in gitmesh(saved, "restore", orphan, "--extract=/", local).stdout
    for path in ("data/outside/mesh.yaml", "data/../data", "data/absent", "note"):
        assert gitmesh(saved, "restore", orphan, f"--extract={path}", local).exit_code == 2
    assert gitmesh(saved, "restore", "o99", "--extract=/").exit_code == 2
    wrong = gitmesh(saved, "exec", orphan, "--db")
    assert wrong.exit_code == 2 and " ".join(command) in wrong.stderr
