"""Every command names a service as NAME[@NODE], and lists the candidates if that is not enough."""

from __future__ import annotations

import json
import shlex
from pathlib import Path

import pytest
from click.testing import Result

from gitmesh.api import InvalidArgumentError, Workspace
from gitmesh.app.backup.run import select_sets
from gitmesh.app.errors import UsageError
from gitmesh.app.names import matching_ids
from gitmesh.app.remote.access import names_service
from gitmesh.repo.yaml.document import read
from tests.cli.mesh_setup import file_contents, gitmesh
from tests.cli.small_mesh import FILES, SECOND_POSTGRES, write_mesh

GITEA = "assignments/athens/gitea.yaml"
MODULE = "modules/gitea/module.yaml"
TWICE = FILES | SECOND_POSTGRES | {"assignments/delphi/gitea.yaml": "values: {web.name: b.example.org}\n"}
COMMANDS = [
    ("assign {} --set workers=3", "gitea@athens"),
    ("remove {}", "gitea@athens"),
    ("set {} workers=3", "gitea@athens"),
    ("pin {} database postgres@sparta", "gitea@athens"),
    ("pin gitea@athens database postgres@sparta --also {}.spare", "gitea@athens"),
    ("place {} http 3001", "gitea@athens"),
    ("move {} sparta", "gitea@athens"),
    ("graph {}", "gitea@athens"),
    ("explain {}", "gitea@athens"),
    ("explain {}.database.host", "gitea@athens"),
    ("schema {}", "gitea@athens"),
    ("pin gitea@athens database {}", "postgres@sparta"),
    ("assign gitea@athens --pin database={}", "postgres@sparta"),
    ("choose postgres-database {}", "postgres@sparta"),
    ("rotate --all-of {}", "postgres@sparta"),
]
NEED_KEYS = [("reveal {}.key", "gitea@athens"), ("hand {}.relay", "gitea@athens")]


def run(folder: Path, command: str) -> Result:
    return gitmesh(*shlex.split(command), "--repo", folder)


@pytest.mark.parametrize(("command", "id_"), [*COMMANDS, ("set {} workers=3 --mesh", "gitea@athens")])
def test_both_spellings_have_the_same_effect(tmp_path: Path, command: str, id_: str) -> None:
    effects = []
    for name in (id_, id_.partition("@")[0]):
        folder = write_mesh(tmp_path / name)
        done = run(folder, command.format(name))
        assert done.exit_code == 0, done.output
        effects.append((done.stdout.replace(str(folder), ""), file_contents(folder)))
    assert effects[0] == effects[1]


@pytest.mark.parametrize("typo", ["", "x"], ids=["ambiguous", "misspelt"])
@pytest.mark.parametrize(("command", "id_"), COMMANDS + NEED_KEYS)
def test_unclear_name_lists_candidates(tmp_path: Path, command: str, id_: str, typo: str) -> None:
    pinned = {GITEA: FILES[GITEA] + "pins: {database: postgres@sparta}\n"}
    before, module = file_contents(write_mesh(tmp_path, TWICE | pinned)), id_.partition("@")[0]
    done = run(tmp_path, command.format(module + typo))
    assert done.exit_code == 2 and id_ in done.output and f"{module}@delphi" in done.output, done.output
    assert file_contents(tmp_path) == before


def test_one_assignment_does_not_stand_for_its_siblings(tmp_path: Path) -> None:
    done = run(write_mesh(tmp_path, TWICE), "set gitea@athens title=a --mesh")
    assert done.exit_code == 2 and "gitea@delphi" in done.output


def test_unreadable_assignment_is_still_a_candidate(tmp_path: Path) -> None:
    write_mesh(tmp_path, TWICE | {GITEA: "values: {"})
    assert run(tmp_path, "remove gitea").exit_code == 2
    assert run(tmp_path, "remove gitea@athens").exit_code == 0


@pytest.mark.parametrize(
    "command",
    ["remove gitea@", "assign gitea@", "assign gitea@athens sparta", "add gitea@athens --node sparta"],
)
def test_empty_or_contradictory_node_is_rejected(tmp_path: Path, command: str) -> None:
    assert run(write_mesh(tmp_path), command).exit_code == 2


@pytest.mark.parametrize(
    ("name", "count"), [("a", 3), ("a@x", 2), ("a.db", 2), ("a@x.db", 1), ("a@", 0), ("a.", 0), ("", 0)]
)
def test_omitted_parts_match_any(name: str, count: int) -> None:
    assert len(matching_ids(name, ["a@x.db", "a@x.key", "a@y.db", "ab@x.db"])) == count


@pytest.mark.parametrize(("name", "is_service"), [("gitea", True), ("athens", False), ("caddy", False)])
def test_node_takes_precedence_in_node_commands(tmp_path: Path, name: str, is_service: bool) -> None:
    write_mesh(tmp_path, nodes__caddy="address: 10.7.0.14\n")
    assert names_service(name, tmp_path, tmp_path) is is_service


def test_bare_name_selects_every_backup() -> None:
    known = ["gitea@athens", "gitea@delphi", "wiki@athens"]
    assert select_sets("gitea", known) == known[:2]
    assert select_sets("gitea@delphi", known) == ["gitea@delphi"]
    with pytest.raises(UsageError, match="gitea@athens, gitea@delphi"):
        select_sets("gitae", known)


def test_api_takes_the_same_names(tmp_path: Path) -> None:
    workspace = Workspace(write_mesh(tmp_path), fetch=False)
    workspace.set("gitea", "workers", 3)
    workspace.pin("gitea", "database", "postgres")
    workspace.assign("gitea", places={"http": 3001})
    workspace.move("gitea", "sparta")
    workspace.assign("postgres@delphi")
    assert workspace.resolve().assignments["gitea@sparta"].providers["database"] == "postgres@sparta"
    workspace.unassign("gitea")
    with pytest.raises(InvalidArgumentError, match="postgres@delphi, postgres@sparta"):
        workspace.unassign("postgres")


def test_remove_names_only_volumes_as_deleted(tmp_path: Path) -> None:
    storage = "requires:\n  thumbnails: {host: volume}\n  repos: {host: directory}\n"
    module = FILES[MODULE].replace("requires:\n", storage) + "    mounts: {/a: thumbnails, /b: repos}\n"
    done = run(write_mesh(tmp_path, FILES | {MODULE: module}), "remove gitea --format json")
    (warning,) = [each for each in json.loads(done.stdout)["notes"] if "thumbnails" in each]
    assert "repos" not in warning and not (tmp_path / GITEA).exists()


def test_set_writes_several_values(tmp_path: Path) -> None:
    assert run(write_mesh(tmp_path), "set gitea workers=4 env.OPTS=-Da=b env.EMPTY=").exit_code == 0
    assert run(tmp_path, "set gitea title a=b").exit_code == 0
    values = read(GITEA, (tmp_path / GITEA).read_bytes())[0]["values"]
    assert values.items() > {"workers": 4, "env.OPTS": "-Da=b", "env.EMPTY": "", "title": "a=b"}.items()


@pytest.mark.parametrize(
    "words",
    [
        "title=a workers=many",
        "title=a workers=many --mesh",
        "title=a title=b",
        "title=a GMCANARY",
        "env.A=GMCANARY --secret",
        "title=GMCANARY --unset",
        "env.A=GMCANARY --unset",
        "env.A=GMCANARY --unset --mesh",
    ],
)
def test_set_writes_all_values_or_none(tmp_path: Path, words: str) -> None:
    before = file_contents(write_mesh(tmp_path))
    done = run(tmp_path, f"set gitea {words}")
    assert done.exit_code == 2 and "GMCANARY" not in done.output and file_contents(tmp_path) == before
