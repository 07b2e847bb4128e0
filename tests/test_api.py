"""The public Python API, and the examples on its reference page."""

import dataclasses
import json
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from click.testing import CliRunner

from gitmesh import api
from gitmesh.api import ChangeRefusedError, GitmeshError, InvalidArgumentError, SaveConflictError, Workspace
from gitmesh.cli.main import cli
from gitmesh.repo.yaml.document import read
from tests.template import TEMPLATE
from tests.world import DAY, World, git

PAGE = (Path(__file__).parents[1] / "docs/reference/python-api.md").read_text()
CHECK, EDIT, PREVIEW, STATUS, POLICY, BOT = re.findall(r"(?s)```python\n(.*?)```", PAGE)
GITEA = "assignments/athens/gitea.yaml"


@pytest.fixture
def mesh(tmp_path: Path) -> Path:
    folder = shutil.copytree(TEMPLATE, tmp_path / "mesh")
    git(folder, "init", "-q", "-b", "main")
    git(folder, "add", "-A")
    git(folder, "commit", "-qm", "Start")
    return folder


@pytest.fixture
def deployed(world: World, monkeypatch: pytest.MonkeyPatch) -> World:
    monkeypatch.chdir(world.mesh)
    monkeypatch.setattr("time.time", lambda: world.now)
    return world


def run_example(source: str) -> dict:
    variables: dict = {}
    exec(source, variables)
    return variables


def replace_in(file: Path, old: str, new: str) -> None:
    file.write_text(file.read_text().replace(old, new))


def staged_diff(mesh: Path) -> str:
    git(mesh, "add", "-A")
    return git(mesh, "diff", "--staged")


@pytest.mark.integration
def test_check_preview_and_edit_examples(deployed: World, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_example(CHECK)["report"].ok
    previews = run_example(PREVIEW)
    assert "gitea@delphi" in previews["moved"].resolve().assignments
    assert {"stop", "start", "move-data"} <= {each.action for each in previews["moved"].plan().steps}
    assert previews["refusal"].code == "drop-unsaid"
    assert Workspace(".").check() and not previews["removed"].check()
    assert not staged_diff(deployed.mesh)
    capsys.readouterr()
    run_example(EDIT)
    assert capsys.readouterr().out.splitlines() == re.findall(r"  # (.*)", EDIT)
    assert Workspace().resolve().assignments["gitea@athens"].public_names == {"web": "code.example.org"}


@pytest.mark.integration
def test_status_example_matches_the_command(deployed: World) -> None:
    for days in (0, 400):
        deployed.pass_time(days * DAY)
        status = run_example(STATUS)["status"]
        done = CliRunner().invoke(cli, ["status", "--format", "json"])
        expected = json.loads(done.stdout)
        assert (status.ok, status.summary) == (done.exit_code == 0, expected["summary"])
        assert [each.reason for each in status.problems] == [each["reason"] for each in expected["causes"]]
    assert status.problems and not status
    assert status.commit == git(deployed.mesh, "rev-parse", "HEAD")


@pytest.mark.integration
def test_bot_example_pushes_a_branch_once(mesh: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    origin = mesh.parent / "origin.git"
    git(mesh, "clone", "-q", "--bare", ".", str(origin))
    git(mesh, "remote", "add", "-f", "origin", origin.as_uri())
    monkeypatch.chdir(mesh)
    assert run_example(BOT)["plan"].changes["mariadb@sparta"] == "new"
    assert git(origin, "diff", "--name-only", "HEAD", "add-mariadb") == "assignments/sparta/mariadb.yaml"
    assert run_example(BOT)["paths"] == ()


@pytest.mark.integration
def test_policy_example_passes_and_detects_each_violation(mesh: Path) -> None:
    policy = mesh.parent / "test_policy.py"
    policy.write_text(POLICY)
    command = [sys.executable, "-m", "pytest", "-q", str(policy)]
    assert "3 passed" in subprocess.run(command, cwd=mesh, capture_output=True, text=True).stdout
    replace_in(mesh / "modules/redis/module.yaml", "docker.io/", "registry.example.com/")
    replace_in(mesh / "nodes/sparta.yaml", "storage", "small")
    replace_in(mesh / GITEA, "example.org", "example.com")
    assert "3 failed" in subprocess.run(command, cwd=mesh, capture_output=True, text=True).stdout


def test_edits_write_the_same_files_as_the_commands(mesh: Path, capfd: pytest.CaptureFixture[str]) -> None:
    workspace = Workspace(mesh)
    workspace.assign("postgres", "delphi", places={"sql": 31500})
    workspace.pin("umami@athens", "database", "postgres@delphi")
    workspace.move("umami@athens", "sparta")
    workspace.set("gitea@athens", "web.name", None)
    workspace.unassign("redis@sparta")
    assert not staged_diff(mesh)
    assert "assignments/sparta/redis.yaml" in workspace.save()
    assert workspace.save() == ()
    assert capfd.readouterr() == ("", "")
    written = staged_diff(mesh)
    git(mesh, "reset", "--hard")
    for line in (
        "assign postgres delphi --place sql=31500",
        "pin umami@athens database postgres@delphi",
        "move umami@athens sparta",
        "set gitea@athens web.name --unset",
        "remove redis@sparta",
    ):
        assert CliRunner().invoke(cli, [*line.split(), "--repo", str(mesh)]).exit_code == 0
    assert staged_diff(mesh) == written


def test_strings_are_not_parsed(mesh: Path) -> None:
    replace_in(
        mesh / "modules/gitea/module.yaml",
        "\nrequires:\n",
        "\nrequires:\n  motto: {operator: {type: string}}\n",
    )
    workspace = Workspace(mesh)
    for text in ("a # b", "'quoted'", "4", "VALUE", ""):
        workspace.set("gitea@athens", "motto", text)
        workspace.save()
        assert read(GITEA, (mesh / GITEA).read_bytes())[0]["values"]["motto"] == text


@pytest.mark.parametrize(
    ("call", "error"),
    [
        (lambda w: w.assign("gitea", "rome"), InvalidArgumentError),
        (lambda w: w.assign("gitea", "sparta", uses=["smtp"], values={"colour": 1}), InvalidArgumentError),
        (lambda w: w.assign("gitea", "athens", fresh=["data"], moved=["data"]), InvalidArgumentError),
        (lambda w: w.assign("gitea", "athens", values={"web.name": "b.example.org"}), ChangeRefusedError),
        (lambda w: w.set("gitea@athens", "web.name", 4), InvalidArgumentError),
        (lambda w: w.set("gitea@athens", "web.name", Path("a")), InvalidArgumentError),
        (lambda w: w.pin("gitea@athens", "database", "redis@sparta"), InvalidArgumentError),
        (lambda w: w.move("gitae", "sparta"), InvalidArgumentError),
        (lambda w: w.unassign("postgres@sparta"), ChangeRefusedError),
        (lambda w: w.unassign("gitae"), InvalidArgumentError),
        (lambda w: w.status(credentials="missing"), InvalidArgumentError),
        (lambda w: w.plan("no-such-branch"), GitmeshError),
    ],
)
def test_a_failed_call_changes_nothing(mesh: Path, call, error: type[GitmeshError]) -> None:
    workspace = Workspace(mesh)
    with pytest.raises(error) as raised:
        call(workspace)
    assert raised.type is error
    assert workspace.save() == ()


def test_missing_mesh_and_unreachable_origin(mesh: Path) -> None:
    with pytest.raises(GitmeshError):
        Workspace(mesh / "missing")
    git(mesh, "remote", "add", "origin", (mesh.parent / "missing.git").as_uri())
    assert Workspace(mesh).fetch_failed
    assert not Workspace(mesh, fetch=False).fetch_failed
    with pytest.raises(GitmeshError):
        Workspace(mesh).status()


def test_an_unsaved_mistake_is_refused(mesh: Path) -> None:
    workspace = Workspace(mesh)
    workspace.set("gitea@athens", "web.name", "news.example.org")
    [refusal] = workspace.check().refusals
    assert (refusal.code, refusal.file, refusal.line) == ("name-held", GITEA, 3)
    for call in (workspace.resolve, workspace.plan):
        with pytest.raises(ChangeRefusedError) as raised:
            call()
        assert raised.value.refusals == (refusal,)


@pytest.mark.parametrize(
    "damage", [lambda file: file.write_text("a: ["), lambda file: file.symlink_to("umami.yaml")]
)
def test_edits_are_refused_if_a_file_cannot_be_loaded(mesh: Path, damage) -> None:
    (mesh / GITEA).unlink()
    damage(mesh / GITEA)
    workspace = Workspace(mesh)
    for edit, *arguments in (
        (workspace.move, "postgres@sparta", "delphi"),
        (workspace.assign, "redis", "athens"),
        (workspace.unassign, "redis@sparta"),
        (workspace.set, "umami@athens", "web.name", None),
        (workspace.pin, "umami@athens", "database", "postgres@sparta"),
    ):
        with pytest.raises(ChangeRefusedError) as raised:
            edit(*arguments)
        assert {each.file for each in raised.value.refusals} == {GITEA}
    assert workspace.save() == ()


@pytest.mark.parametrize(
    ("call", "parameter"),
    [
        (lambda w: Workspace(4), "path"),
        (lambda w: w.assign("gitea", "athens", uses="smtp"), "uses"),
        (lambda w: w.assign("gitea", "athens", values=["a=b"]), "values"),
        (lambda w: w.assign("gitea", "athens", pins={"web": None}), "pins"),
        (lambda w: w.set(w.resolve().assignments["gitea@athens"], "web.name", None), "assignment"),
        (lambda w: w.unassign(None), "assignment"),
        (lambda w: w.pin("gitea@athens", "web", 4), "provider"),
        (lambda w: w.move("gitea@athens", ["delphi"]), "node"),
        (lambda w: w.plan(4), "base"),
    ],
)
def test_a_wrong_type_names_its_parameter(mesh: Path, call, parameter: str) -> None:
    with pytest.raises(InvalidArgumentError, match=f"`{parameter}`"):
        call(Workspace(mesh))


def test_results_export_to_json(mesh: Path) -> None:
    workspace = Workspace(mesh)
    workspace.assign("mariadb", "sparta")
    for result in (workspace.check(), workspace.resolve(), workspace.plan()):
        assert json.loads(json.dumps(dataclasses.asdict(result))).keys() == vars(result).keys()


def test_plan_distinguishes_a_move_from_a_removal(mesh: Path) -> None:
    workspace = Workspace(mesh)
    workspace.move("gitea@athens", "delphi")
    assert "left" not in workspace.plan().changes.values()
    workspace.unassign("redis@sparta")
    plan = workspace.plan()
    assert plan.moves == {"gitea@athens": "gitea@delphi"}
    assert plan.changes["gitea@athens"] == plan.changes["gitea@delphi"] == "moved"
    assert plan.changes["redis@sparta"] == "left"


def test_assignments_have_effective_values_ports_and_directories(mesh: Path) -> None:
    setting = "  tags: {operator: {type: array, items: {type: string}}, default: [a]}\n"
    replace_in(mesh / "modules/gitea/module.yaml", "\nrequires:\n", f"\nrequires:\n{setting}")
    workspace = Workspace(mesh)
    workspace.assign("gitea", "athens", places={"data": "/srv/gitea", "ssh": 2222})
    workspace.resolve().assignments["gitea@athens"].values["tags"].append("only in this result")
    gitea = workspace.resolve().assignments["gitea@athens"]
    assert (
        gitea.values.items() >= {"tags": ["a"], "web.name": "git.example.org", "web.sign-in": False}.items()
    )
    assert gitea.ports == {"http": 31000, "ssh": 2222}
    assert gitea.directories == {"data": "/srv/gitea", "config": "/var/lib/mesh/gitea/config"}


def test_only_the_default_path_searches_parents(mesh: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(mesh / "nodes")
    from_below = Workspace()
    monkeypatch.chdir(mesh)
    from_top = Workspace()
    monkeypatch.chdir(mesh.parent)
    assert from_below.plan() == from_top.plan()
    for path in (None, mesh / "nodes"):
        with pytest.raises(GitmeshError) as raised:
            Workspace(path)
        assert raised.value.command is None


def test_save_does_not_overwrite_a_concurrent_edit(mesh: Path) -> None:
    workspace = Workspace(mesh)
    workspace.unassign("redis@sparta")
    workspace.set("gitea@athens", "web.name", "ours.example.org")
    replace_in(mesh / GITEA, "git.example", "theirs.example")
    before = staged_diff(mesh)
    with pytest.raises(SaveConflictError):
        workspace.save()
    assert staged_diff(mesh) == before


def test_threads_edit_one_repository(mesh: Path) -> None:
    def rename(module: str) -> None:
        workspace = Workspace(mesh)
        workspace.set(f"{module}@athens", "web.name", f"{module}.example.net")
        workspace.plan()
        workspace.save()

    modules = ("gitea", "miniflux", "umami", "vaultwarden")
    with ThreadPoolExecutor(len(modules)) as pool:
        list(pool.map(rename, modules))
    assignments = Workspace(mesh).resolve().assignments
    for module in modules:
        assert assignments[f"{module}@athens"].public_names == {"web": f"{module}.example.net"}


@pytest.mark.integration
def test_the_api_is_silent_and_does_not_import_click(deployed: World) -> None:
    program = """
import sys
sys.modules["click"] = sys.modules["gitmesh.cli"] = None
from gitmesh.api import Workspace
w = Workspace()
w.assign("miniflux", "athens"), w.check(), w.resolve(), w.plan(), w.save()
open("nodes/rome.yaml", "w").write("[")
w.status()
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", ""), done.stderr


def test_the_page_documents_every_public_name_and_field() -> None:
    rows = dict(re.findall(r"(?m)^\| `(\w+)` \|(.*)", PAGE))
    assert {*rows, "Workspace"} == set(api.__all__)
    for name, row in rows.items():
        if dataclasses.is_dataclass(kind := getattr(api, name)):
            assert {each.name for each in dataclasses.fields(kind)} <= set(re.findall(r"`(\w+)`", row))
