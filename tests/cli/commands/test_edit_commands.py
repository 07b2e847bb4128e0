"""Editing commands preserve comments and write nothing if the input is invalid."""

from __future__ import annotations

import resource
import shutil
import subprocess
import sys
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from gitmesh import fsops
from gitmesh.app.edits import save_edits as written
from gitmesh.cli.commands import assign
from gitmesh.cli.main import cli, main
from gitmesh.cli.output.given_options import ChangeOptions
from gitmesh.repo.yaml.document import read
from gitmesh.trust.keys import AgeKey
from gitmesh.trust.secret import Secret
from gitmesh.vault.handed_secrets import seal_handed
from tests.cli.small_mesh import FILES, SECOND_POSTGRES, write_mesh
from tests.template import TEMPLATE

GITEA = "assignments/athens/gitea.yaml"


@pytest.fixture
def mesh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    write_mesh(tmp_path, FILES | SECOND_POSTGRES)
    monkeypatch.chdir(tmp_path)
    return tmp_path


def gitmesh(*arguments: str, given: str | None = None) -> Result:
    return CliRunner().invoke(cli, list(arguments), input=given)


def files(folder: Path) -> dict[str, bytes]:
    return {str(each.relative_to(folder)): each.read_bytes() for each in folder.rglob("*") if each.is_file()}


def write_supplied_secret(mesh: Path, name: str) -> None:
    """Write a supplied secret called `name`, so that an assignment can refer to it."""
    (mesh / "handed").mkdir()
    sealed = seal_handed(name, Secret("GMCANARY"), [AgeKey.generate().public_text])
    (mesh / f"handed/{name}.yaml").write_bytes(sealed)


@pytest.fixture
def terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(assign, "is_interactive", lambda: True)
    monkeypatch.setattr(ChangeOptions, "can_ask", property(lambda options: options.form == "text"))


# --- Valid edits --------------------------------------------------------------------------------------


def test_assign_takes_an_empty_value(mesh: Path) -> None:
    module = mesh / "modules/gitea/module.yaml"
    motto = "requires:\n  motto: {operator: {type: string}}\n"
    module.write_text(module.read_text().replace("requires:\n", motto, 1))
    done = gitmesh("assign", "gitea", "athens", "--pin", "database=postgres@sparta", "--set", "motto=")
    assert done.exit_code == 0, done.output
    assert "motto: ''" in (mesh / GITEA).read_text().replace('"', "'")


def test_pin_keeps_comments_and_prints_next_step(mesh: Path) -> None:
    done = gitmesh("pin", "gitea@athens", "database", "postgres@sparta")
    assert (done.exit_code, done.output) == (
        0,
        f"wrote {GITEA}\nthe edit is not deployed yet; next: gitmesh check\n",
    )
    text = (mesh / GITEA).read_text()
    assert "# ask Ada before moving it\n" in text and "# public\n" in text
    assert read(GITEA, text.encode())[0] == {
        "values": {"web.name": "git.example.org"},
        "pins": {"database": "postgres@sparta"},
    }
    assert gitmesh("check").exit_code == 0


@pytest.mark.rule("G1")
def test_pin_writes_several_at_once_or_none(mesh: Path) -> None:
    shutil.copytree(mesh / "assignments/athens", mesh / "assignments/delphi", dirs_exist_ok=True)
    done = gitmesh("pin", "gitea@athens", "database", "postgres@sparta", "--also", "gitea@delphi.database")
    assert done.exit_code == 0, done.output
    for node in ("athens", "delphi"):
        assert "database: postgres@sparta" in (mesh / f"assignments/{node}/gitea.yaml").read_text()
    before = (mesh / GITEA).read_bytes()
    for wrong in ("gitea@nowhere.database", "gitea@delphi", "gitea@delphi.data"):
        done = gitmesh("pin", "gitea@athens", "database", "postgres@delphi", "--also", wrong)
        assert done.exit_code == 2, done.output
        assert (mesh / GITEA).read_bytes() == before


def test_unchanged_file_is_not_rewritten(mesh: Path) -> None:
    gitmesh("pin", "gitea@athens", "database", "postgres@sparta")
    before = (mesh / GITEA).stat()
    done = gitmesh("pin", "gitea@athens", "database", "postgres@sparta")
    assert done.output == f"{GITEA} is already up to date; nothing was written\n"
    assert (mesh / GITEA).stat().st_ino == before.st_ino


@pytest.mark.rule("B4")
def test_choose_sets_mesh_wide_provider(mesh: Path) -> None:
    done = gitmesh("choose", "postgres-database", "postgres@delphi")
    written = "choose.d/postgres-database.yaml"
    assert done.output == f"wrote {written}\nthe edit is not deployed yet; next: gitmesh check\n"
    assert (mesh / "mesh.yaml").read_text() == FILES["mesh.yaml"]
    assert gitmesh("check").exit_code == 0


@pytest.mark.rule("B5")
@pytest.mark.parametrize(
    ("key", "value", "written"),
    [
        ("web.name", "code.example.org", "web.name: code.example.org"),
        ("workers", "4", "workers: 4"),
        ("title", "4", "title: '4'"),
        ("title", "1.10", "title: '1.10'"),
        ("title", "true", "title: 'true'"),
        ("title", "a: b # c", "title: 'a: b # c'"),
        ("title", "", "title: ''"),
        ("relay", "offsite", "relay: offsite"),
    ],
)
def test_set_writes_declared_type(key: str, value: str, written: str, mesh: Path) -> None:
    write_supplied_secret(mesh, "offsite")
    done = gitmesh("set", "gitea@athens", key, value)
    assert done.exit_code == 0, done.output
    assert written in (mesh / GITEA).read_text().replace('"', "'")


@pytest.mark.rule("B5")
@pytest.mark.parametrize(("key", "value"), [("workers", "4"), ("title", "a: b # c"), ("relay", "offsite")])
def test_a_value_set_and_unset_leaves_the_file_as_it_was(key: str, value: str, mesh: Path) -> None:
    write_supplied_secret(mesh, "offsite")
    gitmesh("pin", "gitea@athens", "database", "postgres@sparta")
    before = files(mesh)
    assert gitmesh("set", "gitea@athens", key, value).exit_code == 0
    assert files(mesh) != before
    done = gitmesh("set", "gitea@athens", key, "--unset")
    assert (done.exit_code, done.output) == (
        0,
        f"wrote {GITEA}\nthe edit is not deployed yet; next: gitmesh check\n",
    )
    assert files(mesh) == before


def test_unsetting_absent_value_writes_nothing(mesh: Path) -> None:
    before = files(mesh)
    done = gitmesh("set", "gitea@athens", "workers", "--unset")
    assert done.output == f"{GITEA} is already up to date; nothing was written\n"
    for wrong in (["workers"], ["workers", "4", "--unset"]):
        done = gitmesh("set", "gitea@athens", *wrong)
        assert done.exit_code == 2 and "KEY=VALUE" in done.output
    done = gitmesh("set", "gitea@athens", "wokers", "--unset")
    assert done.exit_code == 2 and "did you mean `workers`?" in done.output
    assert files(mesh) == before


def test_set_takes_a_value_that_looks_like_an_option(mesh: Path) -> None:
    done = gitmesh("set", "gitea@athens", "workers", "-1")
    assert done.exit_code == 2
    assert "invalid value for" in done.output, "it is a value, and one below the minimum"


@pytest.mark.rule("B4")
def test_assign_asks_and_writes_the_choice_as_a_pin(mesh: Path, terminal: None) -> None:
    done = gitmesh(
        "assign", "gitea", "sparta", "--set", "web.name=two.example.org", "--pin", "spare=postgres@delphi"
    )
    assert done.exit_code == 0, done.output
    # On sparta the local PostgreSQL is chosen without a prompt.
    assert "Which provider should satisfy" not in done.output
    done = gitmesh("assign", "gitea", "athens", given="1\n")
    assert done.exit_code == 0, done.output
    first, second = done.output.split("Which provider should satisfy `database`?\n")[1].splitlines()[:2]
    assert first == "  1  `postgres@sparta` (holds `mesh-store`)"
    assert second == "  2  `postgres@delphi`"
    assert "database: postgres@sparta" in (mesh / GITEA).read_text()
    assert "# ask Ada" in (mesh / GITEA).read_text()


@pytest.mark.rule("B4")
def test_assign_without_terminal_lists_pin_options(mesh: Path) -> None:
    (mesh / GITEA).unlink()
    before = files(mesh)
    done = gitmesh("assign", "gitea", "athens", "--use", "spare", "--set", "web.name=git.example.org")
    assert done.exit_code == 3
    assert done.output.splitlines()[:3] == [
        "refused: gitea@athens.database: 2 providers are available; choose one with",
        "  --pin database=postgres@sparta    `postgres@sparta` (holds `mesh-store`)",
        "  --pin database=postgres@delphi    `postgres@delphi`",
    ]
    assert "  --pin spare=postgres@sparta" in done.output
    assert done.output.endswith("nothing was written\n")
    assert files(mesh) == before
    done = gitmesh(
        "assign", "gitea", "athens", "--use", "spare", "--set", "web.name=git.example.org",
        "--pin", "database=postgres@sparta", "--pin", "spare=postgres@delphi",
    )  # fmt: skip
    assert done.exit_code == 0, done.output
    assert gitmesh("check").exit_code == 0


def test_assign_grants_what_the_module_needs_and_nothing_else(mesh: Path) -> None:
    module = mesh / "modules/caddy/module.yaml"
    module.write_text(
        module.read_text().replace("    publish:", "    capabilities: [NET_ADMIN]\n    publish:")
    )
    before = files(mesh)
    done = gitmesh("assign", "caddy", "delphi", "--grant", "cap:NET_ADMN")
    assert done.exit_code == 2
    assert "`caddy` does not need the grant `cap:NET_ADMN`; did you mean `cap:NET_ADMIN`?" in done.output
    assert files(mesh) == before
    done = gitmesh("assign", "caddy", "delphi", "--grant", "cap:NET_ADMIN")
    assert done.exit_code == 0, done.output
    assert "grant-missing" not in gitmesh("check").output


@pytest.mark.parametrize(("arguments", "given", "gone"), [
    ((), "n\n", False), ((), "", False), ((), "y\n", True), (("--yes",), None, True),
])  # fmt: skip
def test_unassign_prompts_on_terminal(
    arguments: tuple[str, ...], given: str | None, gone: bool, mesh: Path, terminal: None
) -> None:
    done = gitmesh("remove", "gitea@athens", *arguments, given=given)
    assert (done.exit_code == 0) is gone, done.output
    assert (mesh / GITEA).exists() is not gone


@pytest.mark.rule("B2")
def test_assign_adds_seat_to_existing_assignment(mesh: Path) -> None:
    path = mesh / "assignments/delphi/gitmesh-vault.yaml"
    path.write_text("# the vault\n")
    assert "refused[seat-unheld]" in gitmesh("check").output
    assert gitmesh("assign", "gitmesh-vault", "delphi", "--hold", "mesh-vault").exit_code == 0
    assert path.read_text().startswith("# the vault\n")
    assert "seat-unheld" not in gitmesh("check").output


@pytest.mark.rule("B10")
def test_assign_reports_remaining_refusals(mesh: Path) -> None:
    done = gitmesh("assign", "gitea", "delphi")
    assert done.exit_code == 0
    assert "wrote assignments/delphi/gitea.yaml\n" in done.output
    assert "refused[value-missing]: gitea@delphi.web.name" in done.output
    assert "ambiguous-provider" not in done.output, "gitea@athens's own affair is not shown"
    assert done.output.endswith("next: gitmesh check\n")


def test_overriding_spread_copies_its_values(mesh: Path) -> None:
    (mesh / "spreads").mkdir()
    (mesh / "spreads/forges.yaml").write_text("module: gitea\nlabel: linux\nvalues: {workers: 7}\n")
    done = gitmesh("set", "gitea@delphi", "title", "Delphi")
    assert done.exit_code == 0, done.output
    assert "overrides spreads/forges.yaml for gitea@delphi" in done.output
    text = (mesh / "assignments/delphi/gitea.yaml").read_text()
    assert "workers: 7" in text and "title: Delphi" in text


def test_place_reports_spread_override(mesh: Path) -> None:
    (mesh / "spreads").mkdir()
    (mesh / "spreads/forges.yaml").write_text("module: gitea\nlabel: linux\n")
    done = gitmesh("place", "gitea@delphi", "http", "31099")
    assert "overrides spreads/forges.yaml for gitea@delphi" in done.output


@pytest.mark.parametrize("words", ["node accept athens", "assign postgres athens", "move gitea forge"])
def test_invalid_node_file_blocks_edit(tmp_path: Path, words: str) -> None:
    mesh = shutil.copytree(TEMPLATE, tmp_path / "mesh")
    (mesh / "nodes/athens.yaml").write_text("address: [\n")
    renamed = (mesh / "modules/gitea/module.yaml").read_text().replace("module: gitea", "module: forge")
    shutil.copytree(mesh / "modules/gitea", mesh / "modules/forge")
    (mesh / "modules/forge/module.yaml").write_text(renamed)
    before = files(mesh)
    done = gitmesh(*words.split(), "--repo", str(mesh))
    assert "nodes/athens.yaml is invalid" in done.output and files(mesh) == before


@pytest.mark.rule("D5")
def test_unassign_removes_file_and_mentions_data(mesh: Path) -> None:
    done = gitmesh("remove", "gitea@athens")
    assert done.exit_code == 0, done.output
    assert done.output.startswith(
        f"removed {GITEA}\n  the directories and databases of gitea@athens are kept"
    )
    assert not (mesh / GITEA).exists() and not (mesh / "assignments/athens").exists()


@pytest.mark.rule("D1")
@pytest.mark.parametrize("rest", ["", "postgres@sparta.superuser: 1\n"])
def test_unassign_removes_rotation_requests(rest: str, mesh: Path) -> None:
    secret, file = "gitea@athens.database", mesh / "rotations.yaml"
    file.write_text(f"{rest}{secret}: 3\nabandon: [{secret}]\ncut-off: {{{secret}: [athens]}}\n")
    refused = gitmesh("check").output
    assert gitmesh("remove", "gitea@athens").exit_code == 0
    assert (file.read_text() if file.exists() else "") == rest
    assert "rotations.yaml" not in refused + gitmesh("check").output


@pytest.mark.rule("B21")
def test_unassigning_used_provider_lists_consumers(mesh: Path) -> None:
    before = files(mesh)
    done = gitmesh("remove", "caddy@delphi")
    assert done.exit_code == 3
    assert "  gitea@athens.web    gitmesh pin gitea@athens web PROVIDER\n" in done.output
    assert files(mesh) == before


def test_unassigning_vault_suggests_no_pin(mesh: Path) -> None:
    done = gitmesh("remove", "gitmesh-vault@delphi")
    assert (
        done.exit_code == 3
        and "can be moved but not removed" in done.output
        and "gitmesh pin" not in done.output
    )


# --- Invalid edits ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        ("assign gitae athens", "unknown module `gitae`; did you mean `gitea`?"),
        ("assign gitea atens", "unknown node `atens`; did you mean `athens`?"),
        ("assign gitea athens --pin database", "--pin expects REQUIREMENT=PROVIDER"),
        (
            "assign gitea athens --pin databse=postgres@sparta",
            "no requirement `databse`; did you mean `database`?",
        ),
        ("assign gitea athens --set workers", "--set expects KEY=VALUE"),
        (
            "assign gitea athens --hold mesh-store",
            "does not declare the seat `mesh-store`; it declares no seats",
        ),
        ("assign postgres athens --hold mesh-stor", "not a seat of this mesh; did you mean `mesh-store`?"),
        ("assign postgres athens --hold mesh-edge", "it can hold `mesh-store`"),
        ("assign gitea athens --use database", "`database` is not optional"),
        (
            "assign gitea athens --use nothing",
            "`gitea` has no requirement `nothing`; available: `database`, ",
        ),
        ("remove gitea@delphi", "did you mean `gitea@athens`"),
        ("assign athens gitea", "`athens` is a node, not a module"),
        ("pin gitea@delphi database postgres@sparta", "did you mean `gitea@athens`"),
        ("pin gitea@athens database postgres@sparty", "did you mean `postgres@sparta`"),
        ("pin gitea@athens database caddy@delphi", "available: postgres@delphi, "),
        ("pin gitea@athens key gitmesh-vault@delphi", "come from the holder of `mesh-vault`"),
        ("pin gitea@athens http postgres@sparta", "satisfied by the host and has no provider to pin"),
        ("choose postgres-databse postgres@sparta", "did you mean `postgres-database`?"),
        ("choose postgres-database caddy@delphi", "available: postgres@delphi, "),
        ("set gitea@athens worker 4", "has no setting `worker`; did you mean `workers`?"),
        ("set gitea@athens web 4", "has no setting `web`; available: `database.connections`, "),
        ("set gitea@athens TZ UTC", "`env.NAME`, `limits.memory`"),
        ("set gitea@athens key GMCANARY", "cannot set `key`"),
        ("set gitea@athens workers many", "invalid value for `workers`: "),
        ("set gitea@athens workers 007", "the value of `workers`\nif it is text, quote it"),
        ("set gitea@athens workers [", "cannot parse the value of `workers`"),
        ("set gitea@athens web.name not_a_host", "invalid value for `web.name`: "),
    ],
)
def test_invalid_arguments_write_nothing(arguments: str, said: str, mesh: Path) -> None:
    before = files(mesh)
    done = gitmesh(*arguments.split())
    assert said in done.output
    assert done.exit_code == 2
    assert files(mesh) == before
    assert "GMCANARY" not in done.output


@pytest.mark.rule("F6")
@pytest.mark.parametrize("value", ["x\nholds: [mesh-vault]", "x}\nuses: [spare]", "'\n"])
def test_value_cannot_inject_yaml(value: str, mesh: Path) -> None:
    gitmesh("set", "gitea@athens", "title", value)
    text = (mesh / GITEA).read_text()
    assert "\nholds:" not in text and "\nuses:" not in text
    assert "seat" not in gitmesh("check").output


def test_a_file_that_is_refused_is_left_alone(mesh: Path) -> None:
    (mesh / GITEA).write_text("values: {web.name: git.example.org\n")
    done = gitmesh("set", "gitea@athens", "workers", "4")
    assert done.exit_code in (1, 2)
    assert (mesh / GITEA).read_text() == "values: {web.name: git.example.org\n"


@pytest.mark.rule("F6")
def test_nothing_is_written_through_a_link(mesh: Path, tmp_path: Path) -> None:
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    (mesh / "assignments/athens/gitea.yaml").unlink()
    (mesh / "assignments/athens").rmdir()
    (mesh / "assignments/athens").symlink_to(elsewhere)
    done = gitmesh("assign", "postgres", "athens")
    assert done.exit_code == 1, done.output
    assert list(elsewhere.iterdir()) == []


@pytest.mark.rule("F6")
def test_a_mesh_file_that_is_a_link_is_not_edited(mesh: Path) -> None:
    (mesh / "mesh.yaml").rename(mesh / "elsewhere.yaml")
    (mesh / "mesh.yaml").symlink_to("elsewhere.yaml")
    before = files(mesh)
    done = gitmesh("choose", "postgres-database", "postgres@sparta")
    assert done.stderr.startswith("refused[file-kind]")
    assert done.exit_code == 1
    assert files(mesh) == before


def test_an_abandoned_choice_writes_nothing(mesh: Path, terminal: None) -> None:
    before = files(mesh)
    done = gitmesh("assign", "gitea", "athens", "--set", "workers=3", given="9\n")
    assert done.exit_code != 0
    assert files(mesh) == before


# --- Concurrent edits ---------------------------------------------------------------------------------


def test_concurrent_edits_are_both_kept(mesh: Path) -> None:
    """Both have read the file before either writes it."""
    edits = (
        ("set", "gitea@athens", "web.name", "code.example.org"),
        ("pin", "gitea@athens", "database", "postgres@sparta"),
    )
    with fsops.exclusive_lock(mesh):
        both = [
            subprocess.Popen(
                [sys.executable, "-m", "gitmesh", *each],
                cwd=mesh,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
            )
            for each in edits
        ]
        for each in both:
            assert each.stderr and each.stderr.readline().startswith(b"waiting for another gitmesh")
    said = [each.communicate(timeout=200) for each in both]
    assert [each.returncode for each in both] == [0, 0], said
    text = (mesh / GITEA).read_text()
    assert "web.name: code.example.org" in text and "database: postgres@sparta" in text
    assert "# ask Ada before moving it\n" in text


def test_edit_gives_up_if_file_keeps_changing(
    mesh: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    turns = iter(range(100))

    def overtaken(path: Path, told: object) -> AbstractContextManager[None]:
        (mesh / GITEA).write_text((mesh / GITEA).read_text() + f"# {next(turns)}\n")
        return nullcontext()

    monkeypatch.setattr(written, "exclusive_lock", overtaken)
    with pytest.raises(SystemExit) as ended:
        main(["pin", "gitea@athens", "database", "postgres@sparta"])
    assert ended.value.code == 1
    assert capsys.readouterr().err == f"error: another process keeps changing {GITEA}; nothing was written\n"
    assert "postgres@sparta" not in (mesh / GITEA).read_text()


def test_partial_write_is_rolled_back(mesh: Path) -> None:
    write_mesh(mesh, {GITEA: "pins: {web: caddy@delphi}\n" + "# long\n" * 1000})
    before = files(mesh)
    done = subprocess.run(
        [sys.executable, "-B", "-m", "gitmesh", "move", "caddy@delphi", "sparta"],
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (4096, 4096)),
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1 and GITEA in done.stderr
    assert files(mesh) == before


def test_relative_place_suggests_absolute_path(mesh: Path) -> None:
    write_mesh(mesh, {GITEA: "place: {data: x}\n"})
    assert "fix: write an absolute path, such as `/srv/gitea`" in gitmesh("check").output


def test_refuses_place_in_temporary_directory(mesh: Path) -> None:
    path = "modules/gitea/module.yaml"
    module = (mesh / path).read_text().replace("requires:\n", "requires:\n  data: {host: directory}\n")
    write_mesh(mesh, {GITEA: "{}\n", path: module})
    assert "the system clears /tmp/gitea" in gitmesh("place", "gitea@athens", "data", "/tmp/gitea").output
