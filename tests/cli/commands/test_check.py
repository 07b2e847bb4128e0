"""`gitmesh check`: results, output formats and the choice of record."""

from __future__ import annotations

import json
from pathlib import Path

import jsonschema
import pytest
from click.testing import CliRunner, Result

from gitmesh.assets import asset
from gitmesh.cli.main import cli
from gitmesh.core.model.record import EMPTY
from gitmesh.repo.git.transport import RepoError
from gitmesh.repo.load.last_record import last_record
from tests.cli.small_mesh import FILES, SECOND_POSTGRES, commit, fake_deploy_record, git, write_mesh
from tests.formats import CURRENT_FORMAT, CURRENT_RELEASE
from tests.world import World

MESH = "7f0c2b9e41d84a6fb3a1c05d9e2f6a10"
RECORD = {
    "v": 1,
    "gitmesh": CURRENT_RELEASE,
    "formats": CURRENT_FORMAT,
    "mesh": MESH,
    "assignments": {
        "gitea@athens": {
            "as": "gitea_athens",
            "providers": {"database": "postgres@delphi", "web": "caddy@delphi"},
        },
    },
}


def check(folder: Path, *options: str) -> Result:
    return CliRunner().invoke(cli, ["check", "--repo", str(folder), *options])


def test_a_mesh_that_resolves(tmp_path: Path) -> None:
    done = check(write_mesh(tmp_path))
    assert done.output == ("resolved: 4 services on 3 nodes, 10 requirements, 3 secrets\n")
    assert done.exit_code == 0


@pytest.mark.rule("B10")
def test_all_refusals_are_reported_together(tmp_path: Path) -> None:
    write_mesh(tmp_path, FILES | SECOND_POSTGRES, assignments__athens__gitea="")
    (tmp_path / "assignments/delphi/gitmesh-vault.yaml").write_text("")
    done = check(tmp_path)
    assert done.exit_code == 3
    for code in ("ambiguous-provider", "value-missing", "seat-unheld"):
        assert done.output.count(f"refused[{code}]: ") == 1, code
    assert "(holds `mesh-store`): gitmesh pin gitea@athens database postgres@sparta\n" in done.output
    assert "= fix: set a value for this assignment: gitmesh set gitea@athens web.name VALUE\n" in done.output
    assert "gitmesh assign gitmesh-vault delphi --hold mesh-vault\n" in done.output
    assert "\n3 refusals in 1 file; nothing is deployed until they are fixed\n" in done.output
    assert "\x1b" not in done.output, "no colour in a pipe"


@pytest.mark.rule("F5")
def test_revision_option_ignores_worktree(tmp_path: Path) -> None:
    good = commit(write_mesh(tmp_path))
    (tmp_path / "nodes/athens.yaml").write_text("adress: 10.7.0.11\n")
    assert check(tmp_path).exit_code == 3
    done = check(tmp_path, "--revision", good, "--format", "json")
    assert done.exit_code == 0
    assert json.loads(done.output)["commit"] == good


@pytest.mark.rule("F5")
def test_bare_repo_can_be_checked(tmp_path: Path) -> None:
    commit(write_mesh(tmp_path / "work"))
    git(tmp_path, "clone", "-q", "--bare", "work", "bare.git")
    assert check(tmp_path / "bare.git", "--revision", "main").exit_code == 0
    fake_deploy_record(tmp_path / "bare.git", RECORD, "refs/heads/deploy")
    done = check(tmp_path / "bare.git", "--revision", "main", "--verbose")
    assert "record: deploy at " in done.output


def test_json_matches_schema(tmp_path: Path) -> None:
    schema = jsonschema.Draft202012Validator(json.loads((asset("schemas") / "refusals.json").read_text()))
    write_mesh(tmp_path)
    resolved = json.loads(check(tmp_path, "--format", "json").output)
    assert resolved["counts"] == {"assignments": 4, "nodes": 3, "requirements": 10, "secrets": 3}
    write_mesh(tmp_path, FILES | SECOND_POSTGRES)
    refused_ = json.loads(check(tmp_path, "--format", "json").output)
    assert [each["code"] for each in refused_["refusals"]] == ["ambiguous-provider"]
    assert refused_["record"].startswith("empty, because ")
    failed = check(tmp_path, "--format", "json", "--revision", "main")
    assert failed.exit_code == 1
    for outcome in (resolved, refused_, json.loads(failed.output)):
        schema.validate(outcome)


def test_finds_mesh_in_parent_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_mesh(tmp_path)
    monkeypatch.chdir(tmp_path / "assignments/athens")
    assert CliRunner().invoke(cli, ["check"]).exit_code == 0


def test_no_mesh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_mesh(tmp_path)
    done = check(tmp_path / "nodes")
    assert done.exit_code == 1
    assert done.output.startswith(f"error: no mesh.yaml in {tmp_path}/nodes\n  try: "), (
        "it is where it is said"
    )
    (tmp_path / "mesh.yaml").unlink()
    monkeypatch.chdir(tmp_path / "nodes")
    done = CliRunner().invoke(cli, ["check"])
    assert done.output.startswith(f"error: no mesh.yaml in {tmp_path}/nodes or its parent directories\n")
    assert all(each in done.output for each in ("gitmesh start ", "gitmesh demo", "--repo FOLDER"))


def test_a_commit_without_a_mesh_is_refused(tmp_path: Path) -> None:
    (tmp_path / "README").write_text("nothing yet\n")
    commit(tmp_path)
    done = check(tmp_path, "--revision", "HEAD")
    assert done.exit_code == 3
    assert "refused[file-missing]" in done.output


def test_github_markdown_and_sarif_formats(tmp_path: Path) -> None:
    write_mesh(tmp_path, FILES | SECOND_POSTGRES)
    done = check(tmp_path, "--format", "github")
    assert done.output.startswith("::error file=assignments/athens/gitea.yaml,line=2,endLine=2,")
    assert done.exit_code == 3
    done = check(tmp_path, "--format", "markdown")
    assert done.output.startswith("**gitmesh:** 1 refusal in 1 file; ")
    assert "Record:" not in done.output
    assert done.exit_code == 3
    done = check(tmp_path, "--format", "sarif")
    assert done.exit_code == 3
    assert [each["ruleId"] for each in json.loads(done.output)["runs"][0]["results"]] == [
        "ambiguous-provider"
    ]
    done = check(write_mesh(tmp_path / "sarif"), "--format", "sarif")
    assert done.exit_code == 0
    assert json.loads(done.output)["runs"][0]["results"] == []
    for form in ("github", "markdown"):
        assert check(write_mesh(tmp_path / form), "--format", form).output.startswith("resolved: 4 services")


def test_github_format_writes_job_summary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    summary = tmp_path / "summary.md"
    summary.write_text("before\n")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(summary))
    mesh = write_mesh(tmp_path / "mesh", FILES | SECOND_POSTGRES)
    comment = check(mesh, "--format", "markdown").output
    assert summary.read_text() == "before\n", "only annotations come with a summary"
    assert check(mesh, "--format", "github").exit_code == 3
    assert summary.read_text() == "before\n" + comment


# --- the record ----------------------------------------------------------------------------------------


@pytest.mark.rule("G1")
def test_deployed_provider_is_kept(tmp_path: Path) -> None:
    commit(write_mesh(tmp_path, FILES | SECOND_POSTGRES))
    assert check(tmp_path).exit_code == 3
    tip = fake_deploy_record(tmp_path, RECORD)
    done = check(tmp_path)
    assert done.exit_code == 0, done.output
    assert f"record: origin/deploy at {tip[:12]}, as last fetched\n" in check(tmp_path, "--verbose").output
    assert tip[:12] not in done.output


@pytest.mark.rule("B21")
def test_provider_in_use_cannot_be_removed(tmp_path: Path) -> None:
    commit(write_mesh(tmp_path))
    fake_deploy_record(tmp_path, RECORD)
    done = check(tmp_path)
    assert done.exit_code == 3
    assert "refused[provider-in-use]: postgres@delphi" in done.output


def test_configured_deploy_branch_is_read(tmp_path: Path) -> None:
    commit(write_mesh(tmp_path, mesh=FILES["mesh.yaml"] + "deploy: {branch: live}\n"))
    tip = fake_deploy_record(tmp_path, RECORD | {"assignments": {}}, "refs/remotes/origin/live")
    assert f"record: origin/live at {tip[:12]}" in check(tmp_path, "--verbose").output


def test_record_is_empty_without_deploy_branch(tmp_path: Path) -> None:
    commit(write_mesh(tmp_path))
    fake_deploy_record(tmp_path, RECORD, "refs/heads/deploy")
    assert last_record(tmp_path) == (EMPTY, "empty, because branch `deploy` has not been fetched from origin")


@pytest.mark.integration
def test_single_branch_clone_reports_skipped_checks(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    git(tmp_path, "clone", "-q", "--single-branch", world.origin, "single")
    _, said, fetch, _ = check(tmp_path / "single", "--staged").output.rsplit("`", 3)
    assert "moves, renames and upgrades are not checked" in said
    git(tmp_path / "single", *fetch.split()[1:])
    assert "record: origin/deploy at" in check(tmp_path / "single", "--staged", "--verbose").output


@pytest.mark.parametrize(
    ("record", "said"),
    [
        ("{", "is not a valid gitmesh record"),
        ("[" * 100_000, "is not a valid gitmesh record"),
        ({"v": 2}, "is not a valid gitmesh record"),
        (RECORD | {"mesh": "another"}, "belongs to another mesh"),
        (RECORD | {"assignments": {"a@b": {"as": 3}}}, "is not a valid gitmesh record"),
    ],
)
def test_invalid_record_fails(record: object, said: str, tmp_path: Path) -> None:
    commit(write_mesh(tmp_path))
    fake_deploy_record(tmp_path, record)
    with pytest.raises(RepoError, match=said):
        last_record(tmp_path, "deploy", MESH)
    assert check(tmp_path).exit_code == 1


def test_a_branch_without_a_record_fails(tmp_path: Path) -> None:
    tip = commit(write_mesh(tmp_path))
    git(tmp_path, "update-ref", "refs/remotes/origin/deploy", tip)
    with pytest.raises(RepoError, match=r"has no record\.json"):
        last_record(tmp_path)


def test_a_file_without_its_extension_is_warned_of(tmp_path: Path) -> None:
    write_mesh(tmp_path)
    (tmp_path / "nodes/corinth").write_text("address: 10.7.0.14\n")
    done = check(tmp_path)
    assert done.exit_code == 0 and "mv nodes/corinth nodes/corinth.yaml" in done.stderr
    (tmp_path / "nodes/athens.yaml").rename(tmp_path / "nodes/athens")
    done = check(tmp_path)
    assert done.exit_code == 3 and "mv nodes/athens nodes/athens.yaml" in done.stderr


def test_the_example_mesh_resolves(example_mesh: Path) -> None:
    done = check(example_mesh)
    assert done.output.startswith("resolved: 23 services on 3 nodes, "), done.output
    assert ", 38 secrets\n" in done.output


def test_a_directory_in_one_of_gitmeshs_own_folders_is_refused(tmp_path: Path) -> None:
    module, gitea = "modules/gitea/module.yaml", "assignments/athens/gitea.yaml"
    directory = "requires:\n  data: {host: directory, owner: '1000:1000', mode: '0750'}\n"
    placed = {
        module: FILES[module].replace("requires:\n", directory) + "    mounts: {/data: data}\n",
        gitea: FILES[gitea] + "place: {data: /var/lib/gitmesh/gitea}\n",
    }
    done = check(write_mesh(tmp_path, FILES | placed))
    assert done.exit_code == 3 and "gitea@athens.data: this directory overlaps with" in done.stdout


@pytest.mark.parametrize("slip", ["$key:value", "{key:value}", "{{ key.value }}", "$(key:value)"])
def test_warns_of_malformed_reference(tmp_path, slip):
    module = "modules/gitea/module.yaml"
    text = FILES[module].replace(
        "      TITLE:", f"      A: '{slip} $other:value $http:80 {{{{ key.title }}}}'\n      TITLE:"
    )
    done = check(write_mesh(tmp_path, FILES | {module: text}))
    assert done.exit_code == 0 and done.stderr.count("looks like a reference") == 1
    assert "write `${key:value}`" in done.stderr


@pytest.mark.parametrize("reach", ["public", "mesh"])
def test_warns_of_public_port_53(tmp_path: Path, reach: str) -> None:
    module = "modules/gitea/module.yaml"
    port = f"requires:\n  dns: {{host: port, listens: 53, number: 53, reach: {reach}}}\n"
    text = FILES[module].replace("requires:\n", port).replace("publish: [", "publish: [dns, ")
    done = check(write_mesh(tmp_path, FILES | {module: text}))
    assert done.exit_code == 0, done.output
    assert ("gitea@athens.dns: the service cannot start" in done.stderr) == (reach == "public")


@pytest.mark.parametrize("place", ["", "place: {dns: 53}\n"])
def test_an_optional_port_53_is_warned_of_once_it_is_placed(tmp_path: Path, place: str) -> None:
    module, assignment = "modules/gitea/module.yaml", "assignments/athens/gitea.yaml"
    port = "requires:\n  dns: {host: port, listens: 53, number: 53, reach: public, optional: true}\n"
    text = (
        FILES[module]
        .replace("requires:\n", port)
        .replace("    when:\n", "    when:\n      dns: {publish: [dns]}\n")
    )
    done = check(write_mesh(tmp_path, FILES | {module: text, assignment: FILES[assignment] + place}))
    assert done.exit_code == 0, done.output
    assert ("gitea@athens.dns: the service cannot start" in done.stderr) == bool(place)
