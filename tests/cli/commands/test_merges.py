"""Git merges edits made by commands on two branches without conflicts."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from gitmesh import __version__
from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.edits.file_headings import add_assignment_headings
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.refusal import Code
from tests.cli.commands.test_purge import deploy_and_pull, with_notes
from tests.cli.mesh_setup import gitmesh
from tests.template import TEMPLATE
from tests.world import git

pytestmark = pytest.mark.integration

ONE, OTHER = "gitea@athens.database", "miniflux@athens.database"
PIN = "pin gitea@athens database postgres@delphi"
SET = "set gitea@athens web.name code.example.org"


@pytest.fixture
def mesh(tmp_path: Path) -> Path:
    folder = Path(shutil.copytree(TEMPLATE, tmp_path / "mesh"))
    git(folder, "init", "-q", "-b", "main")
    return folder


def run(mesh: Path, command: str) -> str:
    done = gitmesh(*command.split(), "--repo", mesh)
    assert done.exit_code == 0, done.output
    return done.output


def commit(mesh: Path) -> None:
    git(mesh, "add", "-A")
    git(mesh, "commit", "-q", "--allow-empty", "-m", "a change")


def merge_commands(mesh: Path, theirs: str, ours: str) -> Mesh:
    commit(mesh)
    git(mesh, "branch", "-f", "theirs")
    for branch, command in (("theirs", theirs), ("main", ours)):
        git(mesh, "switch", "-q", branch)
        run(mesh, command)
        commit(mesh)
    git(mesh, "merge", "--no-edit", "theirs")
    opened = open_mesh(mesh)
    assert not opened.refused
    return opened.mesh


@pytest.mark.parametrize("before", [0, 4])
@pytest.mark.system
def test_two_rotations_merge(mesh: Path, before: int) -> None:
    if before:
        (mesh / "rotations.yaml").write_text(f"{ONE}: {before}\n{OTHER}: {before}\n")
    assert merge_commands(mesh, f"rotate {ONE}", f"rotate {OTHER}").rotations == {
        ONE: before + 1,
        OTHER: before + 1,
    }
    assert merge_commands(mesh, f"rotate {ONE} --abandon", f"rotate {OTHER} --abandon").abandon == (
        ONE,
        OTHER,
    )
    after = merge_commands(mesh, f"rotate {ONE}", "remove miniflux@athens")
    assert (after.rotations, after.abandon) == ({ONE: before + 2}, ())


def test_two_purges_merge(tmp_path: Path) -> None:
    world = with_notes(tmp_path)
    run(world.mesh, "remove notes@delphi")
    deploy_and_pull(world)
    assert merge_commands(world.mesh, "purge o1", "purge o2").purges == ("o1", "o2")
    assert merge_commands(world.mesh, "purge o1 --done", "purge o2 --done").purges == ()


def test_the_templates_assignments_have_their_headings(mesh: Path) -> None:
    checkout = open_mesh(mesh)
    for each in checkout.mesh.assignments.values():
        draft = AssignmentDraft.of(checkout, each.module, each.node)
        add_assignment_headings(draft, checkout.mesh.modules[each.module])
        assert draft.blob == checkout.files[draft.path]
    after = merge_commands(mesh, "place gitea@athens data /srv/a", "pin gitea@athens web caddy@delphi")
    assert after.assignments["gitea@athens"].place and after.assignments["gitea@athens"].pins


def test_two_choices_merge(mesh: Path) -> None:
    after = merge_commands(mesh, "choose redis redis@sparta", "choose route caddy@delphi")
    assert after.choose == {"redis": "redis@sparta", "route": "caddy@delphi"}
    run(mesh, "move redis@sparta athens")
    assert open_mesh(mesh).mesh.choose["redis"] == "redis@athens"


@pytest.mark.parametrize(
    "begun", [None, "assign gitea athens", "assign gitea athens --set web.name=git.example.org", SET]
)
@pytest.mark.system(except_for=["None"])
def test_pin_and_value_merge(mesh: Path, begun: str | None) -> None:
    if begun is not None:
        (mesh / "assignments/athens/gitea.yaml").write_text("")
        run(mesh, begun.replace("code.", "git."))
    run(mesh, "assign postgres delphi")
    after = merge_commands(mesh, PIN, SET).assignments["gitea@athens"]
    assert (after.pins["database"], after.values["web.name"]) == ("postgres@delphi", "code.example.org")


@pytest.mark.parametrize("other", [PIN, SET])
def test_edited_flow_mapping_merges(mesh: Path, other: str) -> None:
    file = mesh / "assignments/athens/gitea.yaml"
    file.write_text("pins: {web: caddy@delphi} # ours\nvalues: {web.name: 'a.example.org'}\n")
    for command in ("assign postgres delphi", PIN.replace("delphi", "sparta"), SET.replace("code", "b")):
        run(mesh, command)
    assert "pins: # ours\n  web: caddy@delphi\n" in file.read_text()
    assert merge_commands(mesh, "place gitea@athens data /srv/a", other).assignments["gitea@athens"].place


@pytest.mark.parametrize("committed", [False, True])
@pytest.mark.system
def test_editor_settings_do_not_conflict(mesh: Path, committed: bool) -> None:
    assert "out of git" not in run(mesh, "schema --write")
    if committed:
        (mesh / ".gitignore").write_text(".gitmesh/\n")
        commit(mesh)
        subprocess.run(["sh", "-c", run(mesh, "schema --write").splitlines()[-1]], cwd=mesh, check=True)
    commit(mesh)
    for name in ("wiki", "zine"):
        git(mesh, "switch", "-qc", name, "main")
        (mesh / "modules" / name).mkdir()
        (mesh / "modules" / name / "module.yaml").write_text(f"module: {name}\n")
        run(mesh, "schema --write")
        commit(mesh)
    git(mesh, "merge", "--no-edit", "wiki")
    run(mesh, "schema --write")
    assert "wiki.yaml" in (mesh / ".vscode/settings.json").read_text()
    assert not git(mesh, "status", "--porcelain")


def test_a_mesh_of_the_first_release_keeps_the_shared_files(mesh: Path) -> None:
    (mesh / "mesh.yaml").write_text((mesh / "mesh.yaml").read_text().replace(__version__, "0.1.0"))
    assert "wrote rotations.yaml" in run(mesh, f"rotate {ONE}")
    assert "wrote mesh.yaml" in run(mesh, "choose redis redis@sparta")


def test_higher_generation_in_shared_file_wins(mesh: Path) -> None:
    run(mesh, f"rotate {ONE}")
    (mesh / "rotations.yaml").write_text(f"{ONE}: 2\n")
    assert open_mesh(mesh).mesh.rotations == {ONE: 2}


@pytest.mark.parametrize(
    ("file", "text", "code", "keys"),
    [
        ("rotations.d/x.yaml", "abandon: [wiki@athens.key]", Code.KEY_UNKNOWN, ("abandon", 0)),
        ("rotations.d/x.yaml", f"cut-off: {{{ONE}: [troy]}}", Code.NODE_UNKNOWN, ("cut-off", ONE, 0)),
        ("rotations.d/x.yaml", f"{ONE}: soon", Code.SCHEMA, (ONE,)),
        ("purges.d/x.yaml", "[o7]", Code.PURGE_REFUSED, (0,)),
        ("choose.d/x.yaml", "route: redis@sparta", Code.PIN_BAD, ("route",)),
        ("choose.d/x.yaml", "redis: redis@athens", Code.DEFINED_TWICE, ("redis",)),
    ],
)
def test_a_mistake_is_shown_in_its_own_file(
    mesh: Path, file: str, text: str, code: Code, keys: tuple[str | int, ...]
) -> None:
    beside = {"rotations.yaml": f"abandon: [{OTHER}]".encode(), "choose.d/a.yaml": b"redis: redis@sparta"}
    [refusal] = open_mesh(mesh).with_files({**beside, file: text.encode()}).resolve()[1]
    assert (refusal.code, refusal.at.file, refusal.at.keys) == (code, file, keys)
