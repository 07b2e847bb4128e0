"""`gitmesh move`, `gitmesh place`, shared values, and the JSON output of editing commands."""

from __future__ import annotations

import json
import os
import signal
import threading
from pathlib import Path
from typing import Any, NoReturn

import jsonschema
import pytest
from click.testing import CliRunner, Result

from gitmesh import fsops
from gitmesh.assets import asset
from gitmesh.cli.commands import place
from gitmesh.cli.main import cli
from gitmesh.repo.git.run import RepoError
from gitmesh.repo.yaml.document import read
from tests.cli.small_mesh import FILES, SECOND_POSTGRES, write_mesh

GITEA = "assignments/athens/gitea.yaml"
MOVED = "assignments/sparta/gitea.yaml"


@pytest.fixture
def mesh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    write_mesh(tmp_path)
    monkeypatch.chdir(tmp_path)
    return tmp_path


def gitmesh(*arguments: str) -> Result:
    return CliRunner().invoke(cli, list(arguments))


def files(folder: Path) -> dict[str, bytes]:
    return {str(each.relative_to(folder)): each.read_bytes() for each in folder.rglob("*") if each.is_file()}


# --- move ----------------------------------------------------------------------------------------------


@pytest.mark.rule("G8")
def test_move_keeps_identity_comments_and_values(mesh: Path) -> None:
    done = gitmesh("move", "gitea@athens", "sparta")
    assert done.exit_code == 0, done.output
    assert done.output.startswith(f"removed {GITEA}\nwrote {MOVED}\n")
    assert not (mesh / "assignments/athens").exists()
    text = (mesh / MOVED).read_text()
    assert "# ask Ada before moving it\n" in text and "# public\n" in text
    assert read(MOVED, text.encode())[0] == {
        "values": {"web.name": "git.example.org"},
        "as": "gitea_athens",
    }
    assert gitmesh("check").exit_code == 0


@pytest.mark.rule("G8")
def test_a_second_move_keeps_the_first_identity(mesh: Path) -> None:
    gitmesh("move", "gitea@athens", "sparta")
    (mesh / MOVED).write_text((mesh / MOVED).read_text() + "moved: {data: true}\n")
    assert gitmesh("move", "gitea@sparta", "delphi").exit_code == 0
    parsed = read(MOVED, (mesh / "assignments/delphi/gitea.yaml").read_bytes())[0]
    assert parsed == {"values": {"web.name": "git.example.org"}, "as": "gitea_athens"}


@pytest.mark.rule("G8")
def test_consumers_follow_a_provider_that_moves(mesh: Path) -> None:
    (mesh / "mesh.yaml").write_text(FILES["mesh.yaml"] + "choose: {postgres-database: postgres@sparta}\n")
    done = gitmesh("move", "postgres@sparta", "athens")
    assert done.exit_code == 0, done.output
    assert (mesh / GITEA).read_text() == FILES[GITEA]
    assert "postgres-database: postgres@athens" in (mesh / "mesh.yaml").read_text()
    assert read("x", (mesh / "assignments/athens/postgres.yaml").read_bytes())[0] == {
        "holds": ["mesh-store"],
        "as": "postgres_sparta",
    }
    assert gitmesh("check").exit_code == 0


@pytest.mark.rule("G8")
def test_rotations_and_supplied_secrets_follow_move(mesh: Path) -> None:
    (mesh / GITEA).write_text(FILES[GITEA] + "uses: [relay]\n")
    asked = "{0}: 3\nabandon: [{0}]\ncut-off: {{{0}: [{1}]}}\n"
    (mesh / "rotations.yaml").write_text(asked.format("gitea@athens.database", "athens"))
    (mesh / "handed").mkdir()
    (mesh / "handed/gitea@athens.relay.yaml").write_text("id: ENC[x]\nvalue: ENC[y]\nsops: {}\n")
    assert gitmesh("move", "gitea@athens", "sparta").exit_code == 0
    said = asked.format("gitea@sparta.database", "sparta").encode()
    assert read("x", (mesh / "rotations.d/gitea@sparta.database.yaml").read_bytes()) == read("x", said)
    assert not (mesh / "rotations.yaml").exists()
    assert read("x", (mesh / MOVED).read_bytes())[0]["values"]["relay"] == "gitea@athens.relay"


@pytest.mark.parametrize(
    ("arguments", "code", "said"),
    [
        (("gitea@athens", "athens"), 2, "gitea@athens is already on `athens`"),
        (("gitea@athens", "spartaa"), 2, "unknown node `spartaa`; did you mean `sparta`?"),
        (("gitae@athens", "sparta"), 2, "did you mean `gitea@athens`?"),
        (("postgres@sparta", "delphi"), 2, "`postgres` is already assigned to `delphi`"),
    ],
)
def test_invalid_move_writes_nothing(mesh: Path, arguments: tuple[str, ...], code: int, said: str) -> None:
    write_mesh(mesh, SECOND_POSTGRES)
    before = files(mesh)
    done = gitmesh("move", *arguments)
    assert (done.exit_code, said in done.output) == (code, True), done.output
    assert files(mesh) == before


def test_spread_assignment_cannot_move(mesh: Path) -> None:
    write_mesh(mesh, {"spreads/forges.yaml": "module: gitea\nlabel: linux\nvalues: {title: Git}\n"})
    done = gitmesh("move", "gitea@delphi", "athens")
    assert done.exit_code == 2 and "already assigned to `athens`" in done.output
    (mesh / GITEA).unlink()
    done = gitmesh("move", "gitea@delphi", "athens")
    assert done.exit_code == 1 and "by the spread spreads/forges.yaml" in done.output


def test_interrupt_waits_for_edit_to_finish(mesh: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    real = fsops.RootDir.write

    def interrupted(self: fsops.RootDir, *arguments: Any, **more: Any) -> bool:
        os.kill(os.getpid(), signal.SIGINT)
        return real(self, *arguments, **more)

    assert threading.current_thread() is threading.main_thread(), "where Python takes signals"
    monkeypatch.setattr(fsops.RootDir, "write", interrupted)
    gitmesh("move", "gitea@athens", "sparta")
    assert (mesh / MOVED).exists() and not (mesh / GITEA).exists()


# --- place ---------------------------------------------------------------------------------------------


def test_assign_accepts_place_option(mesh: Path) -> None:
    done = gitmesh("assign", "gitea", "athens", "--place", "http=8080")
    assert done.exit_code == 0, done.output
    assert read(GITEA, (mesh / GITEA).read_bytes())[0]["place"] == {"http": 8080}
    done = gitmesh("assign", "gitea", "athens", "--place", "http=/srv")
    assert done.exit_code == 2 and "a port number from 1 to 65535" in done.output


@pytest.mark.rule("B15")
def test_place_strips_trailing_slash(mesh: Path) -> None:
    assert gitmesh("place", "gitmesh-vault@delphi", "store", "/mnt/vault/").exit_code == 0
    assert b"/mnt/vault/" not in (mesh / "assignments/delphi/gitmesh-vault.yaml").read_bytes()


@pytest.mark.rule("B17")
def test_unsetting_place_restores_file(mesh: Path) -> None:
    before = files(mesh)
    assert gitmesh("place", "gitea@athens", "http", "8080").exit_code == 0
    assert read(GITEA, (mesh / GITEA).read_bytes())[0]["place"] == {"http": 8080}
    done = gitmesh("place", "gitmesh-vault@delphi", "store", "/mnt/vault")
    assert done.exit_code == 0, done.output
    assert gitmesh("check").exit_code == 0
    gitmesh("place", "gitea@athens", "http", "--unset")
    gitmesh("place", "gitmesh-vault@delphi", "store", "--unset")
    assert files(mesh) == before


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (("gitea@athens", "http", "/srv"), "a port number from 1 to 65535"),
        (("gitea@athens", "http", "70000"), "a port number from 1 to 65535"),
        (("gitmesh-vault@delphi", "store", "mnt"), "must be an absolute path"),
        (("gitmesh-vault@delphi", "store", "/mnt/../etc"), "must be an absolute path"),
        (("gitmesh-vault@delphi", "store", "/mnt/disk\u201d"), "pasted by mistake"),
        (("gitea@athens", "database", "/mnt"), "requirements of `gitea`: `http`"),
        (("gitea@athens", "htp", "80"), "did you mean `http`?"),
        (("gitea@athens", "http"), "one of PATH, NUMBER and --unset"),
        (("gitea@athens", "http", "80", "--unset"), "one of PATH, NUMBER and --unset"),
    ],
)
def test_invalid_place_writes_nothing(mesh: Path, arguments: tuple[str, ...], said: str) -> None:
    before = files(mesh)
    done = gitmesh("place", *arguments)
    assert (done.exit_code, said in done.output) == (2, True), done.output
    assert files(mesh) == before


# --- Shared values ------------------------------------------------------------------------------------


@pytest.mark.rule("G17")
@pytest.mark.rule("B5")
def test_shared_value_is_set_and_unset(mesh: Path) -> None:
    before = files(mesh)
    assert gitmesh("set", "gitea", "workers", "4", "--mesh").exit_code == 0
    assert gitmesh("set", "gitea", "workers", "8", "--label", "linux").exit_code == 0
    parsed = read("x", (mesh / "values/gitea.yaml").read_bytes())[0]
    assert parsed == {"mesh": {"workers": 4}, "labels": {"linux": {"workers": 8}}}
    assert gitmesh("check").exit_code == 0
    assert gitmesh("set", "gitea", "workers", "--unset", "--mesh").exit_code == 0
    assert gitmesh("set", "gitea", "workers", "--unset", "--label", "linux").exit_code == 0
    assert files(mesh) == before


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (("gitea", "workers", "none", "--mesh"), "invalid value"),
        (("gitea", "wrokers", "4", "--mesh"), "did you mean `workers`?"),
        (("gitea", "workers", "4", "--label", "linus"), "did you mean `linux`?"),
        (("gitea", "workers", "4", "--label", "linux", "--mesh"), "cannot be combined"),
        (("gitea", "web.name", "a.example.org", "--mesh"), "only be set per assignment"),
    ],
)
def test_invalid_shared_value_writes_nothing(mesh: Path, arguments: tuple[str, ...], said: str) -> None:
    before = files(mesh)
    done = gitmesh("set", *arguments)
    assert (done.exit_code, said in done.output) == (2, True), done.output
    assert files(mesh) == before


# --- JSON output --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("arguments", "changes", "result"),
    [
        (("pin", "gitea@athens", "database", "postgres@sparta"), [(GITEA, "changed")], "resolved"),
        (("set", "gitea@athens", "workers", "4"), [(GITEA, "changed")], "resolved"),
        (("set", "gitea", "workers", "4", "--mesh"), [("values/gitea.yaml", "added")], "resolved"),
        (("place", "gitea@athens", "http", "8080"), [(GITEA, "changed")], "resolved"),
        (("move", "gitea@athens", "sparta"), [(GITEA, "removed"), (MOVED, "added")], "resolved"),
        (
            ("choose", "postgres-database", "postgres@sparta"),
            [("choose.d/postgres-database.yaml", "added")],
            "resolved",
        ),
        (("remove", "gitea@athens"), [(GITEA, "removed")], "resolved"),
        (("assign", "gitea", "delphi"), [("assignments/delphi/gitea.yaml", "added")], "refused"),
    ],
)
def test_edits_are_reported_as_json(
    mesh: Path, arguments: tuple[str, ...], changes: list[tuple[str, str]], result: str
) -> None:
    done = gitmesh(*arguments, "--format", "json")
    parsed = json.loads(done.output)
    jsonschema.validate(parsed, json.loads((asset("schemas") / "edited.json").read_text()))
    assert [(each["file"], each["action"]) for each in parsed["changes"]] == changes
    assert parsed["result"] == result


@pytest.mark.parametrize(
    ("arguments", "left"),
    [
        (("move", "gitea@athens", "sparta"), "gitmesh assign gitea sparta --moved files"),
        (("remove", "gitea@athens"), "the directories and databases of gitea@athens are kept"),
        (("node", "rename", "athens", "corinth"), "sudo gitmesh enrol corinth --renamed"),
    ],
)
def test_json_includes_remaining_steps(mesh: Path, arguments: tuple[str, ...], left: str) -> None:
    module = mesh / "modules/gitea/module.yaml"
    files = "requires:\n  files: {host: directory, owner: '1:1', mode: '0700'}\n"
    module.write_text(module.read_text().replace("requires:\n", files))
    whole = {path: path.read_bytes() for path in mesh.rglob("*") if path.is_file()}
    notes = json.loads(gitmesh(*arguments, "--format", "json").output)["notes"]
    for path, blob in whole.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(blob)
    for path in {*mesh.rglob("*.yaml")} - whole.keys():
        path.unlink()
    text = gitmesh(*arguments).output
    assert left in text and any(left in each for each in notes)
    assert [line[2:] for line in text.splitlines() if line.startswith("  ")] == notes


def test_failure_is_reported_as_json(mesh: Path) -> None:
    done = gitmesh("pin", "gitea@athens", "databse", "postgres@sparta", "--format", "json")
    assert done.exit_code == 2
    assert "did you mean `database`?" in json.loads(done.output)["error"]["message"]
    write_mesh(mesh, SECOND_POSTGRES)
    done = gitmesh("assign", "gitea", "sparta", "--format", "json")
    assert done.exit_code == 0, "its own node has one"
    done = gitmesh("remove", "postgres@sparta", "--format", "json")
    assert done.exit_code == 3
    assert "still used" in json.loads(done.output)["error"]["message"]


def test_git_error_is_reported_as_json(mesh: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def unreadable(*_: object, **__: object) -> NoReturn:
        raise RepoError("no repository", "git init")

    monkeypatch.setattr(place, "open_to_edit", unreadable)
    done = gitmesh("place", "gitea@athens", "http", "8080", "--format", "json")
    assert (done.exit_code, json.loads(done.output)["error"]["message"]) == (1, "no repository")
