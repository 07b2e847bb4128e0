"""Module and node renames, by command and by hand, and the `moved` and `fresh` keys."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import put
from tests.cli.commands.test_move_commands import GITEA, MOVED, files, gitmesh
from tests.cli.small_mesh import FILES, SECOND_POSTGRES, commit, fake_deploy_record, write_mesh
from tests.formats import CURRENT_FORMAT, CURRENT_RELEASE


@pytest.fixture
def mesh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    write_mesh(tmp_path)
    monkeypatch.chdir(tmp_path)
    return tmp_path


# --- Manual renames and data confirmations ------------------------------------------------------------


def fake_record(mesh: Path, **assignments: object) -> None:
    """Commit and fake a fetched deploy record. The keyword `gitea_athens` means gitea@athens."""
    kept = {name.replace("_", "@"): said for name, said in assignments.items()}
    commit(mesh)
    fake_deploy_record(
        mesh,
        {
            "v": 1,
            "mesh": "7f0c2b9e41d84a6fb3a1c05d9e2f6a10",
            "gitmesh": CURRENT_RELEASE,
            "formats": CURRENT_FORMAT,
            "assignments": kept,
        },
    )


@pytest.mark.rule("G8")
def test_suggested_command_completes_manual_move(mesh: Path) -> None:
    made = {"database": {"contract": "postgres-database", "as": "gitea_athens"}}
    fake_record(mesh, gitea_athens={"as": "gitea_athens", "resources": made})
    (mesh / MOVED).write_bytes((mesh / GITEA).read_bytes())
    (mesh / GITEA).unlink()
    refused = gitmesh("check")
    assert (
        "gitea@sparta is the same service, keep its data: gitmesh move gitea@athens gitea@sparta"
        in refused.output
    )
    done = gitmesh("move", "gitea@athens", "gitea@sparta")
    assert done.exit_code == 0, done.output
    assert "as: gitea_athens" in (mesh / MOVED).read_text() and "# public\n" in (mesh / MOVED).read_text()
    assert gitmesh("check").exit_code == 0


@pytest.mark.rule("G8", "G14")
def test_move_locates_directories_from_record(mesh: Path) -> None:
    module = mesh / "modules/gitea/module.yaml"
    files = "requires:\n  files: {host: directory, owner: '1:1', mode: '0700'}\n"
    module.write_text(module.read_text().replace("requires:\n", files))
    assert gitmesh("move", "gitea@athens", "sparta").exit_code == 0
    at: dict[str, Any] = {"as": "gitea_athens", "places": {"files": "/var/lib/mesh/gitea/files"}}

    def moved(to: str, **record: object) -> str:
        fake_record(mesh, **record)
        done = gitmesh("move", "gitea@sparta", to)
        assert done.exit_code == 0, done.output
        assert gitmesh("move", f"gitea@{to}", "sparta").exit_code == 0
        return done.output

    waits = {**at, "moving": {"files": {"node": "athens", "location": at["places"]["files"]}}}
    assert "are on sparta: files; copy them" in moved("delphi", gitea_sparta=at)
    assert "are on athens: files; copy them" in moved("delphi", gitea_sparta=waits)
    # Nothing was copied to sparta, so copying back would overwrite the only data.
    for back in (moved("athens", gitea_sparta=waits), moved("athens", gitea_athens=at)):
        assert "already on the new node: files\n" in back and "copy" not in back and "--moved" not in back
    node = mesh / "nodes/athens.yaml"
    node.write_text(node.read_text() + "state: revoked\n")
    stolen = moved("delphi", gitea_sparta=waits)
    assert "were on athens, which is revoked: files; restore them from a backup\n" in stolen


@pytest.mark.parametrize(("origin", "exit_code"), [(None, 3), ("sparta", 0)])
def test_only_a_service_that_awaits_its_data_moves_to_a_revoked_node(mesh: Path, origin, exit_code) -> None:
    path = "/var/lib/mesh/gitea/files"
    moving = {"files": {"node": origin, "location": path}} if origin else {}
    fake_record(mesh, gitea_athens={"as": "gitea_athens", "places": {"files": path}, "moving": moving})
    node = mesh / "nodes/sparta.yaml"
    node.write_text(node.read_text() + "state: revoked\n")
    assert gitmesh("move", "gitea@athens", "sparta").exit_code == exit_code
    assert (mesh / GITEA).exists() == bool(exit_code)


@pytest.mark.rule("G8")
def test_refusal_based_on_record_suggests_fetch(mesh: Path) -> None:
    made = {"database": {"contract": "postgres-database", "as": "gitea_athens"}}
    has = {"as": "gitea_athens", "resources": made, "providers": {"database": "postgres@sparta"}}
    # Only the record knows that the last move, from athens, is still unconfirmed.
    fake_record(mesh, gitea_athens=has | {"leaving": {"database": "postgres@athens"}})
    write_mesh(mesh, SECOND_POSTGRES, assignments__athens__postgres="")
    refused = gitmesh("pin", "gitea@athens", "database", "postgres@delphi").output
    assert "refused[move-unsaid]" in refused and ", as last fetched); to update it: git fetch\n" in refused
    (mesh / GITEA).write_text("pins: {database: postgres@sparta}\n")
    refused = gitmesh("set", "gitea@athens", "workers", "3").output
    assert "still to fix" in refused and "git fetch" not in refused, "no record would change that"


@pytest.mark.rule("G8")
def test_module_rename_updates_all_references(mesh: Path) -> None:
    write_mesh(
        mesh,
        {
            "values/gitea.yaml": "mesh: {title: Code}\n",
            "assignments/sparta/gitea.yaml": "values: {web.name: b.example.org}\n",
            "spreads/forges.yaml": "module: gitea\nlabel: forge\n",
            "rotations.yaml": "gitea@athens.database: 2\n",
        },
    )
    made = {"database": {"contract": "postgres-database", "as": "gitea_athens"}}
    fake_record(mesh, gitea_athens={"as": "gitea_athens", "ports": {"http": 31005}, "resources": made})
    assert gitmesh("move", "gitea", "forge").exit_code == 2
    (mesh / "modules/gitea").rename(mesh / "modules/forge")
    module = mesh / "modules/forge/module.yaml"
    module.write_text(module.read_text().replace("module: gitea\n", "module: forge\n"))
    done = gitmesh("move", "gitea", "forge")
    assert done.exit_code == 0, done.output
    assert not [each for each in files(mesh) if each.endswith("gitea.yaml")]
    assert "as: gitea_athens" in (mesh / "assignments/athens/forge.yaml").read_text()
    assert "as: gitea_sparta" in (mesh / "assignments/sparta/forge.yaml").read_text()
    assert "module: forge" in (mesh / "spreads/forges.yaml").read_text()
    assert (mesh / "values/forge.yaml").read_text() == "mesh: {title: Code}\n"
    assert open_mesh(mesh).mesh.rotations == {"forge@athens.database": 2}
    assert gitmesh("check").exit_code == 0


@pytest.mark.rule("G8")
def test_renamed_module_directory_has_one_refusal_and_fix(mesh: Path) -> None:
    fake_record(mesh, gitea_athens={"as": "gitea_athens"})
    (mesh / "modules/gitea").rename(mesh / "modules/forge")
    refused = gitmesh("check")
    assert "\n1 refusal in 1 file" in refused.output, refused.output
    assert "rename the module everywhere: gitmesh move gitea forge\n" in refused.output
    assert gitmesh("move", "gitea", "forge").exit_code == 0
    assert "module: forge\n" in (mesh / "modules/forge/module.yaml").read_text()
    assert "as: gitea_athens" in (mesh / "assignments/athens/forge.yaml").read_text()
    assert gitmesh("check").exit_code == 0


@pytest.mark.rule("G8")
def test_rename_includes_concurrently_added_assignment(mesh: Path) -> None:
    """One person renames a node, another assigns something to it, and git merges both."""
    assert gitmesh("node", "rename", "athens", "corinth").exit_code == 0
    write_mesh(mesh, {"assignments/athens/postgres.yaml": "uses: []\n"})
    refused = gitmesh("check")
    assert "renaming the node to `corinth`: gitmesh node rename athens corinth\n" in refused.output
    assert gitmesh("node", "rename", "athens", "corinth").exit_code == 0
    assert (mesh / "assignments/corinth/postgres.yaml").exists()
    assert "no node `athens`" not in gitmesh("check").output


@pytest.mark.rule("B14")
def test_duplicate_identity_is_attributed_to_copy(mesh: Path) -> None:
    fake_record(mesh, gitea_sparta={"as": "gitea_sparta"})
    write_mesh(mesh, {MOVED: "values: {web.name: b.example.org}\n"})
    (mesh / GITEA).write_text("as: gitea_sparta\nvalues: {web.name: c.example.org}\n")
    refused = gitmesh("check").output
    assert "refused[identity-held]: gitea@athens: the identity" in refused
    assert "gitmesh remove gitea@athens\n" in refused


@pytest.mark.rule("G8")
def test_directories_stay_where_they_are_when_their_module_is_renamed(mesh: Path) -> None:
    fake_record(
        mesh, postgres_sparta={"as": "postgres_sparta", "places": {"data": "/var/lib/mesh/postgres/data"}}
    )
    module = mesh / "modules/postgres/module.yaml"
    text = module.read_text().replace(
        "requires:\n", "requires:\n  data: {host: directory, owner: '0:0', mode: '0700'}\n"
    )
    module.write_text(text.replace("module: postgres\n", "module: pg\n"))
    (mesh / "modules/postgres").rename(mesh / "modules/pg")
    assert gitmesh("move", "postgres", "pg").exit_code == 0
    assert "data: /var/lib/mesh/postgres/data" in (mesh / "assignments/sparta/pg.yaml").read_text()


def test_moved_with_the_wrong_node_adds_no_second_assignment(mesh: Path) -> None:
    done = gitmesh("assign", "gitea", "sparta", "--moved", "database")
    assert done.exit_code == 2 and not (mesh / MOVED).exists()
    assert gitmesh(*done.output.rpartition("gitmesh ")[2].split()).exit_code == 0
    assert read(GITEA, (mesh / GITEA).read_bytes())[0]["moved"] == ["database"]


@pytest.mark.rule("G8")
def test_moved_and_fresh_are_written_and_cleared(mesh: Path) -> None:
    source = "from: {database: {node: athens, engine: docker, container: db, database: a, user: a}}\n"
    (mesh / GITEA).write_text((mesh / GITEA).read_text() + source + "moved: {data: true}\n")
    both = gitmesh("assign", "gitea", "athens", "--moved", "database", "--fresh", "database")
    assert both.exit_code == 2 and "`database`" in both.output
    for word in ("--moved", "--fresh"):
        assert gitmesh("assign", "gitea", "athens", word, "database").exit_code == 0
    parsed = read(GITEA, (mesh / GITEA).read_bytes())[0]
    assert (parsed["moved"], parsed["fresh"]) == (["database"], ["database"])
    for word in ("--fresh", "--moved"):
        done = gitmesh("assign", "gitea", "athens", word, "http")
        assert done.exit_code == 2 and "`http` stores no data" in done.output
    fake_record(mesh, gitea_athens={"as": "gitea_athens", "moved": True, "fresh": ["database"],
                                 "providers": {"database": "postgres@sparta"}})  # fmt: skip
    write_mesh(mesh, SECOND_POSTGRES)
    assert gitmesh("pin", "gitea@athens", "database", "postgres@delphi").exit_code == 0
    parsed = read(GITEA, (mesh / GITEA).read_bytes())[0]
    assert not parsed.keys() & {"moved", "fresh", "from"}, "they spoke of an earlier move"


@pytest.mark.rule("G8")
def test_fresh_can_be_repeated_after_deploy(mesh: Path) -> None:
    def deploys(**more: object) -> None:
        kept = {"as": "gitea_athens", "providers": {"database": "postgres@sparta"}, **more}
        commit(mesh)
        formats = {
            "gitmesh": CURRENT_RELEASE,
            "formats": CURRENT_FORMAT,
            "assignments": {"gitea@athens": kept},
        }
        fake_deploy_record(mesh, {"v": 1, "mesh": "7f0c2b9e41d84a6fb3a1c05d9e2f6a10", **formats})

    command = ("assign", "gitea", "athens", "--fresh", "database")
    assert gitmesh(*command).exit_code == 0
    done = gitmesh(*command)
    assert "already deployed, run git fetch" in done.output, "this clone can't know every deploy"
    deploys(fresh=["database"], begun={"database": 1})
    done = gitmesh(*command)
    assert (done.exit_code, f"then run: gitmesh {' '.join(command)}" in done.output) == (0, True)
    assert "fresh" not in read(GITEA, (mesh / GITEA).read_bytes())[0]
    deploys(begun={"database": 1})
    assert gitmesh(*command).exit_code == 0
    assert read(GITEA, (mesh / GITEA).read_bytes())[0]["fresh"] == ["database"]


def test_edit_removes_entry_under_former_name(mesh: Path) -> None:
    gitmesh("pin", "gitea@athens", "database", "postgres@sparta")
    module = mesh / "modules/gitea/module.yaml"
    text = module.read_text().replace(
        "  database: {module: postgres-database}", "  db: {module: postgres-database, was: database}"
    )
    module.write_text(text.replace("${database:", "${db:"))
    assert gitmesh("check").exit_code == 0
    write_mesh(mesh, SECOND_POSTGRES)
    done = gitmesh("pin", "gitea@athens", "db", "postgres@delphi")
    assert done.exit_code == 0, done.output
    assert read(GITEA, (mesh / GITEA).read_bytes())[0]["pins"] == {"db": "postgres@delphi"}


@pytest.mark.parametrize(
    "command",
    [
        "move gitea@athens sparta",
        "move gitea forge",
        "node rename athens corinth",
        "assign gitea athens --moved database",
        "pin gitea@athens database postgres@sparta",
        "set gitea@athens web.name b.example.org",
        "place gitea@athens http 8080",
    ],
)
def test_conflicted_file_is_reported_and_not_edited(mesh: Path, command: str) -> None:
    if command == "move gitea forge":
        (mesh / "modules/gitea").rename(mesh / "modules/forge")
        module = mesh / "modules/forge/module.yaml"
        module.write_text(module.read_text().replace("module: gitea\n", "module: forge\n"))
    (mesh / GITEA).write_text("<<<<<<< HEAD\n" + (mesh / GITEA).read_text() + ">>>>>>> theirs\n")
    before = files(mesh)
    done = gitmesh(*command.split())
    assert (done.exit_code, f"{GITEA}: the file is invalid" in done.output) == (1, True), done.output
    assert files(mesh) == before


# --- nodes ---------------------------------------------------------------------------------------------


@pytest.mark.rule("G8")
def test_renamed_node_file_has_one_fix(mesh: Path) -> None:
    (mesh / "nodes/sparta.yaml").rename(mesh / "nodes/corinth.yaml")
    done = gitmesh("check")
    command = "node rename sparta corinth"
    assert f"finish the rename: gitmesh {command}" in done.output
    assert gitmesh(*command.split()).exit_code == 0
    assert "corinth" not in gitmesh("check").output


@pytest.mark.rule("G8")
@pytest.mark.parametrize("by_hand", [False, True])
def test_a_node_is_renamed_wherever_it_is_named(mesh: Path, by_hand: bool) -> None:
    write_mesh(
        mesh,
        {
            "assignments/athens/gitea.yaml": "pins: {database: postgres@sparta}\nvalues: {web.name: a.org}\n",
            "mesh.yaml": FILES["mesh.yaml"] + "choose: {postgres-database: postgres@sparta}\n",
            "rotations.yaml": "cut-off: {gitea@athens.database: [sparta]}\npostgres@sparta.superuser: 2\n",
        },
    )
    fake_record(mesh, postgres_sparta={"as": "postgres_sparta", "ports": {"sql": 31007}})
    if by_hand:
        (mesh / "nodes/sparta.yaml").rename(mesh / "nodes/corinth.yaml")
        (mesh / "assignments/sparta").rename(mesh / "assignments/corinth")
    done = gitmesh("node", "rename", "sparta", "corinth")
    assert done.exit_code == 0, done.output
    assert "sudo gitmesh enrol corinth --renamed" in done.output
    assert read("x", (mesh / "nodes/corinth.yaml").read_bytes())[0]["was"] == "sparta"
    assert not (mesh / "assignments/sparta").exists() and not (mesh / "nodes/sparta.yaml").exists()
    parsed = read("x", (mesh / "assignments/corinth/postgres.yaml").read_bytes())[0]
    assert parsed == {"holds": ["mesh-store"], "as": "postgres_sparta"}
    assert read(GITEA, (mesh / GITEA).read_bytes())[0]["pins"] == {"database": "postgres@corinth"}
    assert "postgres-database: postgres@corinth" in (mesh / "mesh.yaml").read_text()
    renamed = open_mesh(mesh).mesh
    assert renamed.cut_off == {"gitea@athens.database": ("corinth",)}
    assert renamed.rotations == {"postgres@corinth.superuser": 2}
    checked = gitmesh("check")
    assert checked.exit_code == 0, checked.output


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (("athens", "sparta"), "node `sparta` already exists"),
        (("athen", "corinth"), "did you mean `athens`?"),
        (("athens", "Corinth"), "not a valid node name"),
    ],
)
def test_invalid_node_rename_writes_nothing(mesh: Path, arguments: tuple[str, ...], said: str) -> None:
    before = files(mesh)
    done = gitmesh("node", "rename", *arguments)
    assert (done.exit_code, said in done.output) == (2, True), done.output
    assert files(mesh) == before


@pytest.mark.parametrize(
    ("line", "answer"),
    [
        ("fresh: files", "put it in brackets: `fresh: [files]`"),
        ("moved: files", "put it in brackets: `moved: [files]`"),
        ("fresh: files, database", "put it in brackets: `fresh: [files, database]`"),
        ("fresh: 'no'", "write `true` or `false`"),
    ],
)
def test_syntax_fix_keeps_requirement_names(mesh: Path, line: str, answer: str) -> None:
    (mesh / GITEA).write_text(f"{(mesh / GITEA).read_text()}{line}\n")
    assert f"= fix: {answer}" in gitmesh("check").output


def test_secret_cannot_be_marked_moved(mesh: Path) -> None:
    module = mesh / "modules/gitea/module.yaml"
    module.write_bytes(put(module.read_bytes(), ["requires", "key"], {"module": "secret", "takes": "never"}))
    done = gitmesh("assign", "gitea", "athens", "--moved", "key")
    assert done.exit_code == 2 and "move automatically" in done.output


def test_wrong_source_node_suggests_existing_assignment(mesh: Path) -> None:
    done = gitmesh("move", "gitea@sparta", "delphi")
    assert "did you mean `gitea@athens`" in done.output and "gitmesh assign" not in done.output


@pytest.mark.rule("G8")
@pytest.mark.parametrize(
    ("command", "file", "stays"),
    [
        ("node rename athens corinth", "corinth/gitea", ["files", "database"]),
        ("move gitea forge", "athens/forge", ["files", "database"]),
        ("move gitea@athens delphi", "delphi/gitea", ["database"]),
    ],
)
def test_undeployed_moved_is_kept_while_valid(mesh: Path, command: str, file: str, stays: list[str]) -> None:
    module = mesh / "modules/gitea/module.yaml"
    directory = {"host": "directory", "owner": "1:1", "mode": "0700"}
    module.write_bytes(put(module.read_bytes(), ["requires", "files"], directory))
    place = "/var/lib/mesh/gitea/files"
    waits = {"places": {"files": place}, "moving": {"files": {"node": "sparta", "location": place}}}
    fake_record(mesh, gitea_athens={"as": "gitea_athens", **waits})
    assert gitmesh("assign", "gitea", "athens", "--moved", "files", "--moved", "database").exit_code == 0
    if command == "move gitea forge":
        (mesh / "modules/gitea").rename(mesh / "modules/forge")
    done = gitmesh(*command.split())
    assert done.exit_code == 0, done.output
    assert read("x", (mesh / f"assignments/{file}.yaml").read_bytes())[0].get("moved") == stays
    assert ("removed `moved` for files: it referred to athens" in done.output) == ("files" not in stays)


def test_database_source_follows_node_rename(mesh: Path) -> None:
    source = "from: {database: {node: athens, engine: docker, container: db, database: a, user: a}}\n"
    (mesh / GITEA).write_text((mesh / GITEA).read_text() + source)
    assert gitmesh("node", "rename", "athens", "rome").exit_code == 0
    parsed = read(GITEA, (mesh / "assignments/rome/gitea.yaml").read_bytes())[0]
    assert parsed["from"]["database"]["node"] == "rome"
