"""Module and node renames, by command and by hand, and the `moved` and `fresh` keys."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import put
from tests.cli.small_mesh import FILES, SECOND, commit, deployed, make
from tests.cli.test_move_commands import GITEA, MOVED, files, gitmesh


@pytest.fixture
def mesh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    make(tmp_path)
    monkeypatch.chdir(tmp_path)
    return tmp_path


# --- Manual renames and data confirmations ------------------------------------------------------------


def recorded(mesh: Path, **assignments: object) -> None:
    """Commit and fake a fetched deploy record. The keyword `gitea_athens` means gitea@athens."""
    kept = {name.replace("_", "@"): said for name, said in assignments.items()}
    commit(mesh)
    deployed(mesh, {"v": 1, "mesh": "7f0c2b9e41d84a6fb3a1c05d9e2f6a10", "assignments": kept})


@pytest.mark.rule("G8")
def test_files_that_were_moved_by_hand_are_mended_by_the_command_that_the_refusal_names(mesh: Path) -> None:
    made = {"database": {"contract": "postgres-database", "as": "gitea_athens"}}
    recorded(mesh, gitea_athens={"as": "gitea_athens", "resources": made})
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
def test_a_move_says_where_its_directories_are_by_the_record(mesh: Path) -> None:
    module = mesh / "modules/gitea/module.yaml"
    files = "requires:\n  files: {host: directory, owner: '1:1', mode: '0700'}\n"
    module.write_text(module.read_text().replace("requires:\n", files))
    assert gitmesh("move", "gitea@athens", "sparta").exit_code == 0
    at: dict[str, Any] = {"as": "gitea_athens", "places": {"files": "/var/lib/mesh/gitea/files"}}

    def moved(to: str, **record: object) -> str:
        recorded(mesh, **record)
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


@pytest.mark.rule("G8")
def test_an_edit_that_is_refused_by_the_record_says_which_that_is(mesh: Path) -> None:
    made = {"database": {"contract": "postgres-database", "as": "gitea_athens"}}
    has = {"as": "gitea_athens", "resources": made, "providers": {"database": "postgres@sparta"}}
    recorded(mesh, gitea_athens=has)
    make(mesh, SECOND)
    refused = gitmesh("pin", "gitea@athens", "database", "postgres@delphi").output
    assert "refused[move-unsaid]" in refused and ", as last fetched); to update it: git fetch\n" in refused
    (mesh / GITEA).write_text("pins: {database: postgres@sparta}\n")
    refused = gitmesh("set", "gitea@athens", "workers", "3").output
    assert "still to fix" in refused and "git fetch" not in refused, "no record would change that"


@pytest.mark.rule("G8")
def test_what_is_said_of_a_module_follows_its_new_name(mesh: Path) -> None:
    make(
        mesh,
        {
            "values/gitea.yaml": "mesh: {title: Code}\n",
            "assignments/sparta/gitea.yaml": "values: {web.name: b.example.org}\n",
            "spreads/forges.yaml": "module: gitea\nlabel: forge\n",
            "rotations.yaml": "gitea@athens.database: 2\n",
        },
    )
    made = {"database": {"contract": "postgres-database", "as": "gitea_athens"}}
    recorded(mesh, gitea_athens={"as": "gitea_athens", "ports": {"http": 31005}, "resources": made})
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
    assert (mesh / "rotations.yaml").read_text() == "forge@athens.database: 2\n"
    assert gitmesh("check").exit_code == 0


@pytest.mark.rule("G8")
def test_a_module_whose_folder_alone_was_renamed_is_one_mistake_with_one_command(mesh: Path) -> None:
    recorded(mesh, gitea_athens={"as": "gitea_athens"})
    (mesh / "modules/gitea").rename(mesh / "modules/forge")
    refused = gitmesh("check")
    assert "\n1 refusal in 1 file" in refused.output, refused.output
    assert "rename the module everywhere: gitmesh move gitea forge\n" in refused.output
    assert gitmesh("move", "gitea", "forge").exit_code == 0
    assert "module: forge\n" in (mesh / "modules/forge/module.yaml").read_text()
    assert "as: gitea_athens" in (mesh / "assignments/athens/forge.yaml").read_text()
    assert gitmesh("check").exit_code == 0


@pytest.mark.rule("G8")
def test_what_was_assigned_to_the_old_name_meanwhile_goes_along(mesh: Path) -> None:
    """One person renames a node, another assigns something to it, and git merges both."""
    assert gitmesh("node", "rename", "athens", "corinth").exit_code == 0
    make(mesh, {"assignments/athens/postgres.yaml": "uses: []\n"})
    refused = gitmesh("check")
    assert "renaming the node to `corinth`: gitmesh node rename athens corinth\n" in refused.output
    assert gitmesh("node", "rename", "athens", "corinth").exit_code == 0
    assert (mesh / "assignments/corinth/postgres.yaml").exists()
    assert "no node `athens`" not in gitmesh("check").output


@pytest.mark.rule("B14")
def test_of_two_with_one_identity_the_copy_is_named(mesh: Path) -> None:
    recorded(mesh, gitea_sparta={"as": "gitea_sparta"})
    make(mesh, {MOVED: "values: {web.name: b.example.org}\n"})
    (mesh / GITEA).write_text("as: gitea_sparta\nvalues: {web.name: c.example.org}\n")
    refused = gitmesh("check").output
    assert "refused[identity-held]: gitea@athens: the identity" in refused
    assert "gitmesh unassign gitea athens\n" in refused


@pytest.mark.rule("G8")
def test_directories_stay_where_they_are_when_their_module_is_renamed(mesh: Path) -> None:
    recorded(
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
def test_an_assignment_says_that_its_data_moved_or_begins_anew(mesh: Path) -> None:
    source = "from: {database: {node: athens, engine: docker, container: db, database: a, user: a}}\n"
    (mesh / GITEA).write_text((mesh / GITEA).read_text() + source + "moved: {data: true}\n")
    both = gitmesh("assign", "gitea", "athens", "--moved", "database", "--fresh", "database")
    assert both.exit_code == 2 and "`database`" in both.output
    for word in ("--moved", "--fresh"):
        assert gitmesh("assign", "gitea", "athens", word, "database").exit_code == 0
    said = read(GITEA, (mesh / GITEA).read_bytes())[0]
    assert (said["moved"], said["fresh"]) == (["database"], ["database"])
    for word in ("--fresh", "--moved"):
        done = gitmesh("assign", "gitea", "athens", word, "http")
        assert done.exit_code == 2 and "`http` stores no data" in done.output
    recorded(mesh, gitea_athens={"as": "gitea_athens", "moved": True, "fresh": ["database"],
                                 "providers": {"database": "postgres@sparta"}})  # fmt: skip
    make(mesh, SECOND)
    assert gitmesh("pin", "gitea@athens", "database", "postgres@delphi").exit_code == 0
    said = read(GITEA, (mesh / GITEA).read_bytes())[0]
    assert not said.keys() & {"moved", "fresh", "from"}, "they spoke of an earlier move"


@pytest.mark.rule("G8")
def test_what_began_anew_and_is_lost_again_begins_anew_by_the_same_command(mesh: Path) -> None:
    def deploys(**more: object) -> None:
        kept = {"as": "gitea_athens", "providers": {"database": "postgres@sparta"}, **more}
        commit(mesh)
        formats = {"gitmesh": "0.2.0", "formats": "0.2.0", "assignments": {"gitea@athens": kept}}
        deployed(mesh, {"v": 1, "mesh": "7f0c2b9e41d84a6fb3a1c05d9e2f6a10", **formats})

    (mesh / "mesh.yaml").write_text(FILES["mesh.yaml"] + "gitmesh: '0.2.0'\n")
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


def test_an_edit_takes_out_what_was_said_by_an_earlier_name(mesh: Path) -> None:
    gitmesh("pin", "gitea@athens", "database", "postgres@sparta")
    module = mesh / "modules/gitea/module.yaml"
    text = module.read_text().replace(
        "  database: {module: postgres-database}", "  db: {module: postgres-database, was: database}"
    )
    module.write_text(text.replace("${database:", "${db:"))
    (mesh / "mesh.yaml").write_text(FILES["mesh.yaml"] + "gitmesh: '0.2.0'\n")
    assert gitmesh("check").exit_code == 0
    make(mesh, SECOND)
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
def test_a_file_whose_merge_is_unfinished_is_named_and_left_alone(mesh: Path, command: str) -> None:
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
def test_a_node_whose_file_alone_was_renamed_is_one_mistake_with_one_command(mesh: Path) -> None:
    (mesh / "nodes/sparta.yaml").rename(mesh / "nodes/corinth.yaml")
    done = gitmesh("check")
    command = "node rename sparta corinth"
    assert f"finish the rename: gitmesh {command}" in done.output
    assert gitmesh(*command.split()).exit_code == 0
    assert "corinth" not in gitmesh("check").output


@pytest.mark.rule("G8")
@pytest.mark.parametrize("by_hand", [False, True])
def test_a_node_is_renamed_wherever_it_is_named(mesh: Path, by_hand: bool) -> None:
    make(
        mesh,
        {
            "assignments/athens/gitea.yaml": "pins: {database: postgres@sparta}\nvalues: {web.name: a.org}\n",
            "mesh.yaml": FILES["mesh.yaml"] + "choose: {postgres-database: postgres@sparta}\n",
            "rotations.yaml": "cut-off: {gitea@athens.database: [sparta]}\npostgres@sparta.superuser: 2\n",
        },
    )
    recorded(mesh, postgres_sparta={"as": "postgres_sparta", "ports": {"sql": 31007}})
    if by_hand:
        (mesh / "nodes/sparta.yaml").rename(mesh / "nodes/corinth.yaml")
        (mesh / "assignments/sparta").rename(mesh / "assignments/corinth")
    done = gitmesh("node", "rename", "sparta", "corinth")
    assert done.exit_code == 0, done.output
    assert "sudo gitmesh enrol corinth --renamed" in done.output
    assert read("x", (mesh / "nodes/corinth.yaml").read_bytes())[0]["was"] == "sparta"
    assert not (mesh / "assignments/sparta").exists() and not (mesh / "nodes/sparta.yaml").exists()
    said = read("x", (mesh / "assignments/corinth/postgres.yaml").read_bytes())[0]
    assert said == {"holds": ["mesh-store"], "as": "postgres_sparta"}
    assert read(GITEA, (mesh / GITEA).read_bytes())[0]["pins"] == {"database": "postgres@corinth"}
    assert "postgres-database: postgres@corinth" in (mesh / "mesh.yaml").read_text()
    asked = {"cut-off": {"gitea@athens.database": ["corinth"]}, "postgres@corinth.superuser": 2}
    assert read("x", (mesh / "rotations.yaml").read_bytes())[0] == asked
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
def test_a_node_that_can_not_be_called_so(mesh: Path, arguments: tuple[str, ...], said: str) -> None:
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
def test_no_answer_names_other_data_than_was_meant(mesh: Path, line: str, answer: str) -> None:
    (mesh / GITEA).write_text(f"{(mesh / GITEA).read_text()}{line}\n")
    assert f"= fix: {answer}" in gitmesh("check").output


def test_a_key_is_not_said_to_have_moved(mesh: Path) -> None:
    module = mesh / "modules/gitea/module.yaml"
    module.write_bytes(put(module.read_bytes(), ["requires", "key"], {"module": "secret", "takes": "never"}))
    done = gitmesh("assign", "gitea", "athens", "--moved", "key")
    assert done.exit_code == 2 and "move automatically" in done.output


def test_what_is_on_another_node_is_not_assigned_a_second_time(mesh: Path) -> None:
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
def test_a_moved_that_is_not_deployed_stays_where_it_is_still_true(
    mesh: Path, command: str, file: str, stays: list[str]
) -> None:
    module = mesh / "modules/gitea/module.yaml"
    directory = {"host": "directory", "owner": "1:1", "mode": "0700"}
    module.write_bytes(put(module.read_bytes(), ["requires", "files"], directory))
    place = "/var/lib/mesh/gitea/files"
    waits = {"places": {"files": place}, "moving": {"files": {"node": "sparta", "location": place}}}
    recorded(mesh, gitea_athens={"as": "gitea_athens", **waits})
    assert gitmesh("assign", "gitea", "athens", "--moved", "files", "--moved", "database").exit_code == 0
    if command == "move gitea forge":
        (mesh / "modules/gitea").rename(mesh / "modules/forge")
    done = gitmesh(*command.split())
    assert done.exit_code == 0, done.output
    assert read("x", (mesh / f"assignments/{file}.yaml").read_bytes())[0].get("moved") == stays
    assert ("removed `moved` for files: it referred to athens" in done.output) == ("files" not in stays)


def test_a_database_that_is_to_be_copied_follows_the_name_of_its_machine(mesh: Path) -> None:
    source = "from: {database: {node: athens, engine: docker, container: db, database: a, user: a}}\n"
    (mesh / GITEA).write_text((mesh / GITEA).read_text() + source)
    assert gitmesh("node", "rename", "athens", "rome").exit_code == 0
    said = read(GITEA, (mesh / "assignments/rome/gitea.yaml").read_bytes())[0]
    assert said["from"]["database"]["node"] == "rome"
