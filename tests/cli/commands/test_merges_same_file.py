"""Each pair of editing commands on one file, each on a branch, merged by git without a driver."""

from __future__ import annotations

import itertools
import json
import subprocess
from collections.abc import Sequence
from pathlib import Path

import jsonschema
import pytest

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import put, with_headings
from tests.cli.commands.test_merges import commit, merge_commands, run
from tests.cli.small_mesh import FILES, SECOND_POSTGRES, write_mesh
from tests.formats import with_release
from tests.world import git

pytestmark = pytest.mark.integration

FILE, SHARED = "assignments/athens/gitea.yaml", "values/gitea.yaml"
MORE = """\
seats: [forge]
requires:
  data: {host: directory, owner: '0:0', mode: '0700'}
  gpu: {host: device, optional: true}
  films: {host: access, allow: read, optional: true}
"""
ASSIGN = "assign gitea athens"
BEGIN = f"{ASSIGN} --pin database=postgres@sparta --pin web=caddy@delphi --set web.name=git.example.org"
EDITS = {
    "database": "pin gitea@athens database postgres@delphi",
    "web": "pin gitea@athens web --unset",
    "spare": "pin gitea@athens spare postgres@delphi",
    "web.name": "set gitea@athens web.name code.example.org",
    "workers": "set gitea@athens workers 4",
    "title": "set gitea@athens title Ours",
    "data": "place gitea@athens data /srv/a",
    "http": "place gitea@athens http 31007",
    "use relay": f"{ASSIGN} --use relay",
    "use gpu": f"{ASSIGN} --use gpu",
    "grant gpu": f"{ASSIGN} --grant device:gpu",
    "grant films": f"{ASSIGN} --grant access:films",
    "hold": f"{ASSIGN} --hold forge",
    "fresh": f"{ASSIGN} --fresh data",
    "moved": f"{ASSIGN} --moved database",
}
BY_HAND = """\
# ask Ada before moving it
values:
    # as on the poster
    web.name: 'git.example.org'  # public
    workers:  3

pins: {database: postgres@sparta, web: caddy@delphi} # ours
uses:
- films
"""


@pytest.fixture
def mesh(tmp_path: Path) -> Path:
    module = FILES["modules/gitea/module.yaml"].replace("requires:\n", MORE)
    module = module.replace("    publish: [http]\n", "    publish: [http]\n    mounts: {/data: data}\n")
    files = {**FILES, **SECOND_POSTGRES, "modules/gitea/module.yaml": module}
    files["mesh.yaml"] += "seats: {forge: null}\n"
    folder = write_mesh(tmp_path / "mesh", files)
    (folder / FILE).unlink()
    return folder


def yaml_leaves(blob: bytes) -> set[tuple[object, ...]]:
    """Return the leaves of a YAML file as (*keys, value) tuples."""
    value, refusals = read("", blob)
    assert not refusals

    def leaves(each: object, *keys: object) -> set[tuple[object, ...]]:
        if isinstance(each, dict):
            return {leaf for key, inner in each.items() for leaf in leaves(inner, *keys, key)}
        return {(*keys, one) for one in (each if isinstance(each, list) else [each]) if one is not None}

    return leaves(value)


def conflicts(mesh: Path, path: str, commands: Sequence[str]) -> list[tuple[str, str]]:
    """Return the command pairs that conflict. Assert that other merges load and keep both edits."""
    file, sides = mesh / path, [mesh.parent / f"side{number}" for number in range(len(commands))]
    base, opened, found = file.read_bytes(), open_mesh(mesh), []
    for side, command in zip(sides, commands, strict=True):
        run(mesh, command)
        side.write_bytes(file.read_bytes())
        assert yaml_leaves(side.read_bytes()) != yaml_leaves(base), command
        file.write_bytes(base)
    for (one, ours), (other, theirs) in itertools.combinations(zip(commands, sides, strict=True), 2):
        done = subprocess.run(["git", "merge-file", "-p", ours, file, theirs], capture_output=True)
        if done.returncode:
            found.append((one, other))
            continue
        both = yaml_leaves(ours.read_bytes()), yaml_leaves(theirs.read_bytes())
        assert yaml_leaves(done.stdout) == (both[0] & both[1]) | ((both[0] | both[1]) - yaml_leaves(base))
        assert not opened.with_files({path: done.stdout}).refused
    return found


@pytest.mark.parametrize("before", [None, "", BY_HAND, BY_HAND.replace("\n", "\r\n").rstrip()])
@pytest.mark.system(except_for=["None"])
def test_every_pair_merges_once_assign_has_written_the_file(mesh: Path, before: str | None) -> None:
    if before is not None:
        (mesh / FILE).write_bytes(before.encode())
    run(mesh, ASSIGN if before else BEGIN)
    assert conflicts(mesh, FILE, list(EDITS.values())) == []


def test_every_pair_of_changes_and_removals_merges(mesh: Path) -> None:
    run(mesh, f"{BEGIN} --set workers=3 --set title=A --place data=/srv/b --place http=31008")
    commands = [EDITS[each] for each in ("web", "workers", "web.name", "database")]
    commands += [f"{each} --unset" for each in ("place gitea@athens data", "place gitea@athens http")]
    assert conflicts(mesh, FILE, [*commands, "set gitea@athens title --unset"]) == []


def test_removing_last_entry_merges_with_addition(mesh: Path) -> None:
    run(mesh, f"{BEGIN} --place data=/srv/b")
    assert conflicts(mesh, FILE, ["place gitea@athens data --unset", EDITS["http"]]) == []


@pytest.mark.parametrize("edit", ["data", "workers", "moved"])
def test_an_edit_follows_a_move(mesh: Path, edit: str) -> None:
    run(mesh, BEGIN)
    git(mesh, "init", "-q", "-b", "main")
    merge_commands(mesh, "move gitea@athens delphi", EDITS[edit])
    commit(mesh)
    assert not (mesh / FILE).exists()
    assert len(yaml_leaves((mesh / FILE.replace("athens", "delphi")).read_bytes())) == 6


def test_headings_are_added_once_and_keep_manual_text(mesh: Path) -> None:
    (mesh / FILE).write_text(BY_HAND)
    run(mesh, ASSIGN)
    text = (mesh / FILE).read_text()
    assert yaml_leaves(text.encode()) == yaml_leaves(BY_HAND.encode())
    assert text.startswith("# ask Ada before moving it\nvalues:\n") and "\n\npins: # ours\n" in text
    assert "    # as on the poster\n    web.name: 'git.example.org'  # public\n" in text
    assert "nothing was written" in run(mesh, ASSIGN)
    for command in (EDITS["data"], "place gitea@athens data --unset"):
        run(mesh, command)
    assert (mesh / FILE).read_text() == text


def test_file_without_headings_can_conflict(mesh: Path) -> None:
    pair = [EDITS["database"], EDITS["data"]]
    (mesh / FILE).write_text("")
    assert conflicts(mesh, FILE, pair)
    (mesh / FILE).write_text("pins:\n  database: postgres@sparta\nvalues:\n  web.name: git.example.org\n")
    assert not conflicts(mesh, FILE, [*pair, EDITS["workers"]])
    assert conflicts(mesh, FILE, [EDITS["workers"], EDITS["title"]])
    run(mesh, f"{ASSIGN} --set workers=3")
    assert "#" not in (mesh / FILE).read_text()


def test_a_mesh_of_the_first_release_gets_no_empty_section(mesh: Path) -> None:
    (mesh / "mesh.yaml").write_text(with_release(FILES["mesh.yaml"], "0.1.0") + "seats: {forge: null}\n")
    run(mesh, BEGIN)
    assert None not in read("", (mesh / FILE).read_bytes())[0].values()


@pytest.mark.parametrize("first", ["--mesh", "--label linux"])
def test_shared_values_merge_and_empty_file_is_removed(mesh: Path, first: str) -> None:
    (mesh / "nodes/athens.yaml").write_text("address: 10.7.0.11\nlabels: [linux, small]\n")
    run(mesh, BEGIN)
    run(mesh, f"set gitea workers 3 {first}")
    others = [f"set gitea title A {each}" for each in ("--mesh", "--label linux", "--label small")]
    assert conflicts(mesh, SHARED, [f"set gitea workers 4 {first}", *others]) == []
    run(mesh, f"set gitea workers --unset {first}")
    assert not (mesh / SHARED).exists()


def test_merge_without_headings_keeps_both_edits(mesh: Path) -> None:
    (mesh / FILE).write_text(BY_HAND)
    found = conflicts(mesh, FILE, list(EDITS.values()))
    assert not {(EDITS[each], EDITS["web.name"]) for each in ("database", "web", "spare")} & set(found)


def test_key_is_inserted_below_its_heading() -> None:
    blob = with_headings(b"", [], {"as": "identity", "fresh": "anew"})
    assert put(blob, ["as"], "a") == b"# as (identity)\nas: a\n# fresh (anew)\n"


def test_comment_only_section_stays_block_style() -> None:
    """This happens after a rename. Merging an entry below a flow mapping would give invalid YAML."""
    blob = b"pins:\n  # database (postgres-database)\n"
    assert put(blob + b"as: a\n", ["pins", "db"], "b") == blob + b"  db: b\nas: a\n"


def test_schemas_accept_empty_sections(mesh: Path) -> None:
    for command in (BEGIN, "set gitea workers 3 --mesh"):
        run(mesh, command)
    for path, names in ((FILE, ("assignment", "gitea@athens", FILE)), (SHARED, ("values", SHARED))):
        for name in names:
            jsonschema.validate(
                read("", (mesh / path).read_bytes())[0], json.loads(run(mesh, f"schema {name}"))
            )
