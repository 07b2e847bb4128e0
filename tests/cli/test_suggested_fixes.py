"""Suggested fixes are accurate and work when run as printed."""

from __future__ import annotations

import json
import shlex
from pathlib import Path

import pytest

from gitmesh.core.model.mesh import Json
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import FILES, commit, write_mesh

GITEA = "assignments/athens/gitea.yaml"
MODULE = "modules/gitea/module.yaml"


@pytest.fixture(autouse=True)
def mesh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(write_mesh(tmp_path))
    return tmp_path


def only_refusal() -> Json:
    (only,) = json.loads(gitmesh("check", "--format", "json").output)["refusals"]
    return only


def run_fix(command: str) -> None:
    """Run a suggested command and assert that the mesh then resolves."""
    done = gitmesh(*shlex.split(command)[1:])
    assert done.exit_code == 0, done.output
    assert gitmesh("check").exit_code == 0


@pytest.mark.parametrize(
    ("path", "line"),
    [
        (GITEA, "pins: {dropped: postgres@sparta}"),
        (GITEA, "pins: {http: postgres@sparta}"),
        (GITEA, "  dropped: 4"),
        (GITEA, "place: {dropped: /mnt/a}"),
        (GITEA, "place: {http: /mnt/a}"),
        (MODULE, "    privileged: true"),
    ],
)
def test_suggested_command_fixes_refusal(mesh: Path, path: str, line: str) -> None:
    write_mesh(mesh, {path: f"{FILES[path]}{line}\n"})
    (command,) = [each["command"] for each in only_refusal()["answers"] if each["command"]]
    run_fix(command.replace("NUMBER", "8080"))


def test_unsetting_misspelt_pin_suggests_name() -> None:
    done = gitmesh("pin", "gitea@athens", "databse", "--unset")
    assert done.exit_code == 2 and "did you mean `database`?" in done.output


def test_assign_does_not_overwrite_public_name(mesh: Path) -> None:
    done = gitmesh("assign", "gitea", "athens", "--set", "web.name=two.example.org")
    assert done.exit_code == 3 and (mesh / GITEA).read_text() == FILES[GITEA]
    run_fix(done.output.partition("try: ")[2])
    run_fix("gitmesh assign gitea athens --set web.name=two.example.org --set workers=3")


@pytest.mark.parametrize(
    ("said", "code"), [("gitea", "field-unread"), ("${db:database}", "reference-unknown")]
)
def test_assign_reports_module_refusals(mesh: Path, said: str, code: str) -> None:
    write_mesh(mesh, {MODULE: FILES[MODULE].replace("${database:database}", said)})
    assert (
        f"refused[{code}]" in gitmesh("assign", "gitea", "sparta", "--set", "web.name=a.example.org").output
    )


def test_edit_reports_only_new_refusals_of_other_assignments(mesh: Path) -> None:
    write_mesh(mesh, {GITEA: ""})
    output = gitmesh("assign", "postgres", "delphi").output
    assert "refused[ambiguous-provider]: gitea@athens" in output and "value-missing" not in output


def test_move_names_the_command_that_renames_a_node(mesh: Path) -> None:
    (mesh / "nodes/athens.yaml").rename(mesh / "nodes/corinth.yaml")
    assert "try: gitmesh node rename athens corinth" in gitmesh("move", "athens", "corinth").output


def test_move_of_a_module_to_a_node_needs_a_single_assignment(mesh: Path) -> None:
    assert gitmesh("move", "gitea", "delphi").exit_code == 0
    assert (mesh / "assignments/delphi/gitea.yaml").exists() and not (mesh / GITEA).exists()
    write_mesh(mesh, {GITEA: ""})
    assert "gitea@athens, gitea@delphi" in gitmesh("move", "gitea", "sparta").output


@pytest.mark.parametrize("command", ["check", "plan HEAD"])
def test_deleted_module_is_not_treated_as_typo(mesh: Path, command: str) -> None:
    write_mesh(mesh, {"modules/gitlab/module.yaml": FILES[MODULE].replace("module: gitea", "module: gitlab")})
    commit(mesh)
    (mesh / MODULE).unlink()
    output = gitmesh(*command.split()).output
    assert "restore the removed files: git restore" in output and "did you mean" not in output


@pytest.mark.rule("B10")
@pytest.mark.parametrize(
    ("right", "wrong"),
    [
        (MODULE, "modules/gitea/module.yml"),
        ("modules/postgres", "modules/Postgres"),
        ("nodes/athens.yaml", "nodes/athens.yml"),
        ("contracts/route.yaml", "contracts/Route.yaml"),
        ("assignments/sparta/postgres.yaml", "assignments/sparta/postgres.yml"),
        ("assignments/delphi/gitmesh-vault.yaml", "assignments/delphi/gitmesh_vault.yaml"),
    ],
)
def test_misnamed_file_causes_one_refusal(mesh: Path, right: str, wrong: str) -> None:
    (mesh / right).rename(mesh / wrong)
    assert only_refusal()["answers"][0]["command"] == f"git mv {wrong} {right}"


def test_no_rename_is_suggested_onto_existing_directory(mesh: Path) -> None:
    write_mesh(mesh, {"modules/Gitea/module.yaml": FILES[MODULE]})
    (answer,) = only_refusal()["answers"]
    assert answer["command"] is None and "modules/gitea already exists" in answer["text"]


JOB = "{at: init, like: gitea, command: [migrate], retries: 3}"


@pytest.mark.rule("B10")
@pytest.mark.parametrize(
    ("path", "text", "said"),
    [
        (GITEA, f"```yaml\n{FILES[GITEA]}```\n", "remove the lines that begin with three backticks"),
        (GITEA, json.dumps({"values": {"web.name": "a.org"}}, indent="\t"), "3 lines"),
        (MODULE, FILES[MODULE] + "    files: {/a: {text: a, mode: 0o640}}\n", "in quotes: '0640'"),
        (MODULE, FILES[MODULE] + "secrets: {}\n", "under `requires`"),
        (MODULE, FILES[MODULE] + f"jobs: {{a: {JOB}, b: {JOB}}}\n", "`jobs.a.retries`: unknown key"),
        ("rotations.yaml", "gitae@athens.key: 2\n", "or did you mean `gitea@athens`?"),
    ],
    ids=["fence", "tabs", "mode", "secrets", "jobs", "rotation"],
)
def test_one_mistake_causes_one_specific_refusal(mesh: Path, path: str, text: str, said: str) -> None:
    write_mesh(mesh, {path: text})
    assert said in json.dumps(only_refusal())


def test_stale_rotation_does_not_suggest_unrelated_secret(mesh: Path) -> None:
    write_mesh(mesh, {"rotations.yaml": "wiki@athens.key: 2\n"})
    assert [each["text"] for each in only_refusal()["answers"]] == ["remove this entry if the secret is gone"]


def test_missing_mesh_yaml_hint_depends_on_context(mesh: Path) -> None:
    (mesh / "mesh.yaml").rename(mesh / "mesh.yml")
    assert "try: mv mesh.yml mesh.yaml" in gitmesh("check").output
    assert "1 refusal in 1 file" in gitmesh("check", "--revision", commit(mesh)).output
    (mesh / "mesh.yml").unlink()
    assert "try: gitmesh schema … --repo FOLDER" in gitmesh("schema", "contract", "route").output


def test_explain_shows_requirement_parameter() -> None:
    done = gitmesh("explain", "gitea@athens.web.name")
    assert done.exit_code == 0 and "git.example.org" in done.output
    assert "try: gitmesh explain NAME.web.name" in gitmesh("explain", "web.name").output


def test_grant_shared_with_job_is_reported_once(mesh: Path) -> None:
    job = "jobs: {a: {at: init, like: gitea, command: [migrate]}}\n"
    write_mesh(mesh, {MODULE: f"{FILES[MODULE]}    privileged: true\n{job}"})
    run_fix(only_refusal()["answers"][0]["command"])


def test_check_warns_of_unknown_container_host(mesh: Path) -> None:
    write_mesh(mesh, {MODULE: FILES[MODULE].replace("URL:", "CACHE: 'http://gitae:11211'\n      URL:")})
    done = gitmesh("check")
    assert done.exit_code == 0 and "did you mean `gitea`?" in done.stderr


def test_unsetting_public_name_suggests_default(mesh: Path) -> None:
    write_mesh(mesh, {"mesh.yaml": f"{FILES['mesh.yaml']}domain: example.org\n"})
    output = gitmesh("set", "gitea@athens", "web.name", "--unset").output
    assert "use the default name: " in output
    run_fix(output.partition("use the default name: ")[2].splitlines()[0])
