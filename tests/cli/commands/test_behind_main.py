"""A branch that is behind main is not treated as reverting main's newer changes."""

import json
import re
import subprocess

import pytest

from gitmesh.app.workspace.git_advice import REBASE
from gitmesh.repo.yaml.git_artifacts import artifact_refusal
from tests.cli.commands.test_edits_after_rename import deploy, run
from tests.cli.mesh_setup import gitmesh
from tests.world import World, git

pytestmark = [pytest.mark.system, pytest.mark.in_process_git, pytest.mark.rule("G2")]

CADDY = "assignments/delphi/caddy.yaml"
WIKI = """\
module: wiki
requires:
  data: {host: directory}
  key: {module: secret}
containers:
  wiki:
    image: docker.io/example/wiki:1@sha256:%s
    mounts: {/data: data}
    env: {KEY_FILE: {file: '${key:value}'}}
""" % ("0" * 64)


@pytest.fixture
def world(tmp_path):
    """Return a clone on a branch created before Gitea was moved and given a new public name."""
    world = World.begin(tmp_path)
    deploy(world)
    git(world.mesh, "branch", "mine")
    run(world, "move", "gitea@athens", "delphi")
    run(world, "set", "gitea@delphi", "web.name", "code.example.org")
    run(world, "set", "caddy@delphi", "acme", "theirs@example.org")
    deploy(world)
    git(world.mesh, "switch", "-q", "mine")
    return world


def run_json(world, command, *options):
    return json.loads(gitmesh(command, *options, "--repo", world.mesh, "--format", "json").stdout)


def test_check_and_plan_evaluate_merge_result(world):
    run(world, "assign", "redis", "delphi")
    plan = gitmesh("plan", "--repo", world.mesh).output
    assert "redis@delphi" in plan and "gitea" not in plan and "is checked as if merged" in plan
    world.write("assignments/athens/miniflux.yaml", "values: {web.name: code.example.org}\n")
    git(world.mesh, "add", "-A")
    for options in ((), ("--staged",)):
        (refusal,) = run_json(world, "check", *options)["refusals"]
        assert "code.example.org" in refusal["message"], "each of the two branches alone resolves"


def test_conflict_blocks_plan_but_not_merge_commit(world):
    world.edit(CADDY, ["values", "acme"], "mine@example.org")
    done = gitmesh("plan", "--repo", world.mesh)
    assert (
        done.exit_code == 1
        and "behind main, which has conflicting changes to assignments/delphi/caddy.yaml" in done.output
    )
    git(world.mesh, "commit", "-qam", "mine")
    git(world.mesh, "merge", "-q", "--no-commit", "-Xours", "origin/main")
    assert "behind" not in run_json(world, "check", "--staged")["record"]


def test_conflict_warns_in_check_and_blocks_edits(world):
    world.edit(CADDY, ["values", "acme"], "mine@example.org")
    assert "behind main, which has conflicting changes to" in gitmesh("check", "--repo", world.mesh).stderr
    assert run_json(world, "assign", "redis", "delphi")["error"]["command"] == REBASE


def test_editing_line_changed_on_main_requires_rebase(world):
    own = (world.mesh / CADDY).read_text()
    for value in ("mine@example.org", re.search(r"acme: ([\w@.]+)", own)[1]):
        error = run_json(world, "set", "caddy@delphi", "acme", value)["error"]
        assert error["command"] == REBASE and "nothing was written" in error["message"]
    assert (world.mesh / CADDY).read_text() == own


def test_other_lines_of_changed_file_can_be_edited(tmp_path):
    world = World.begin(tmp_path)
    path = "assignments/athens/gitea.yaml"
    world.write(path, "# mine\n\n\nvalues:\n  web.name: git.example.org\n")
    deploy(world)
    git(world.mesh, "branch", "mine")
    world.write(path, "# theirs\n\n\nvalues:\n  web.name: git.example.org\n")
    run(world, "assign", "redis", "delphi")
    deploy(world)
    git(world.mesh, "switch", "-q", "mine")
    run(world, "set", "gitea@athens", "web.name", "code.example.org")
    assert (world.mesh / path).read_text() == "# mine\n\n\nvalues:\n  web.name: code.example.org\n"
    planned = run_json(world, "plan")
    assert planned["nodes"] and "checked as if merged" in planned["record"]
    subprocess.run(REBASE, shell=True, cwd=world.mesh, capture_output=True, check=True)
    assert (world.mesh / path).read_text() == "# theirs\n\n\nvalues:\n  web.name: code.example.org\n"


def test_edit_is_validated_against_merge_result(world):
    edited = run_json(world, "assign", "miniflux", "athens", "--set", "web.name=code.example.org")
    assert [each["code"] for each in edited["refusals"]] == ["name-held"]


def test_assignment_only_on_main_requires_rebase_to_edit(tmp_path):
    world = World.begin(tmp_path)
    git(world.mesh, "branch", "mine")
    world.write("modules/wiki/module.yaml", WIKI)
    run(world, "assign", "wiki", "athens")
    world.write("modules/wiki/module.yaml", WIKI.replace("secret}", "secret, source: operator}"))
    (tmp_path / "key").write_text("a-value-of-others")
    run(world, "hand", "wiki@athens.key", "--file", tmp_path / "key")
    deploy(world)
    git(world.mesh, "switch", "-q", "mine")
    assert not run_json(world, "assign", "redis", "athens")["refusals"]
    for command in (
        "place wiki@athens data /srv/wiki",
        "remove wiki@athens --yes",
        "move wiki@athens delphi",
        f"hand wiki@athens.key --file {tmp_path / 'key'}",
    ):
        done = gitmesh(*command.split(), "--repo", world.mesh)
        assert done.exit_code == 1 and f"nothing was written\n  try: {REBASE}" in done.output, done.output
    for command in ("assign wiki athens", "image update wiki", "rotate wiki@athens.key"):
        assert "is behind main" in gitmesh(*command.split(), "--repo", world.mesh).stderr, command
    assert git(world.mesh, "status", "--short") == "?? assignments/athens/redis.yaml"


def test_suggested_rebase_handles_conflicting_new_file(world):
    world.write("assignments/delphi/gitea.yaml", "values: {web.name: mine.example.org}\n")
    mend = run_json(world, "plan")["error"]["command"]
    subprocess.run(mend, shell=True, cwd=world.mesh, capture_output=True)
    assert "file-conflict" in [each["code"] for each in run_json(world, "check")["refusals"]]


@pytest.mark.parametrize("command", ["check", "plan", "assign redis delphi"])
def test_suggested_rebase_handles_identical_new_file(world, command):
    path = "assignments/delphi/gitea.yaml"
    world.write(path, git(world.mesh, "show", f"main:{path}") + "\n")
    mend = re.search(f"git add .* && {REBASE}", gitmesh(*command.split(), "--repo", world.mesh).output)[0]
    subprocess.run(mend, shell=True, cwd=world.mesh, capture_output=True, check=True)
    assert "behind" not in run_json(world, "check")["record"]


def test_invalid_local_file_is_still_refused(world):
    (world.mesh / "nodes/thebes.yaml").symlink_to("athens.yaml")
    assert run_json(world, "check")["result"] == "refused"


def test_plan_fetches_deploy_or_reports_failure(world, monkeypatch):
    git(world.mesh, "switch", "-q", "main")
    git(world.mesh, "branch", "known", "origin/deploy")
    run(world, "assign", "redis", "delphi")
    deploy(world)
    git(world.mesh, "update-ref", "refs/remotes/origin/deploy", "known")
    with monkeypatch.context() as patch:
        patch.setattr("gitmesh.repo.git.approved_commit.FETCH_SECONDS", 0.2)
        for origin in ("false", "sleep 600 #"):
            git(world.mesh, "config", "remote.origin.uploadpack", origin)
            offline = run_json(world, "plan")
            assert offline["nodes"] and "could not be fetched" in offline["record"]
    git(world.mesh, "config", "--unset", "remote.origin.uploadpack")
    fetched = run_json(world, "plan")
    assert not fetched["nodes"] and fetched["record"].endswith("as last fetched")
    git(world.mesh, f"--git-dir={world.origin.removeprefix('file://')}", "branch", "-f", "deploy", "deploy^")
    assert run_json(world, "plan")["base"] == fetched["base"], "the clone keeps what origin has lost"


def test_fix_for_file_from_main_starts_with_rebase(world):
    world.edit("modules/gitea/module.yaml", ["requires", "title"], {"operator": {"type": "string"}})
    (refusal,) = run_json(world, "check")["refusals"]
    assert refusal["subject"] == "gitea@delphi.title"
    assert refusal["answers"][0]["command"].startswith("git rebase")


def test_provider_removed_on_main_can_be_restored(tmp_path):
    world = World.begin(tmp_path)
    run(world, "assign", "postgres", "delphi")
    deploy(world)
    git(world.mesh, "branch", "mine")
    run(world, "remove", "postgres@delphi")
    deploy(world)
    git(world.mesh, "switch", "-q", "mine")
    text = "values: {web.name: news.example.org}\npins: {database: postgres@delphi}\n"
    world.write("assignments/athens/miniflux.yaml", text)
    for command in ("check", "plan"):
        (refusal,) = run_json(world, command)["refusals"]
        assert refusal["answers"][0]["command"] == REBASE
    subprocess.run(
        refusal["answers"][1]["command"], shell=True, cwd=world.mesh, capture_output=True, check=True
    )
    assert run_json(world, "check")["result"] == "resolved"


def test_name_conflict_is_attributed_to_later_claimant(tmp_path):
    world = World.begin(tmp_path)
    run(world, "assign", "miniflux", "athens", "--set", "web.name=news.example.org")
    deploy(world)
    (refusal,) = run_json(world, "set", "gitea@athens", "web.name", "news.example.org")["refusals"]
    (checked,) = run_json(world, "check")["refusals"]
    assert checked["answers"].pop()["command"].endswith("-- assignments/athens/gitea.yaml"), "the way back"
    assert refusal["subject"].startswith("gitea@athens") and refusal == checked


def test_main_is_the_base_before_first_deploy(tmp_path):
    world = World.begin(tmp_path)
    git(world.mesh, "branch", "mine")
    run(world, "move", "gitea@athens", "delphi")
    git(world.mesh, "add", "-A")
    git(world.mesh, "commit", "-qm", "theirs")
    git(world.mesh, "push", "-q", "origin", "main")
    git(world.mesh, "switch", "-q", "mine")
    assert not run_json(world, "plan")["nodes"]


def test_conflicting_supplied_secrets_have_a_fix(tmp_path):
    world = World.begin(tmp_path)
    deploy(world)
    for branch in ("theirs", "mine"):
        git(world.mesh, "switch", "-qc", branch, "main")
        (tmp_path / "key").write_text(f"a-value-of-{branch}")
        run(world, "hand", "--new", "mail", "--file", tmp_path / "key")
        git(world.mesh, "add", "-A")
        git(world.mesh, "commit", "-qm", branch)
    subprocess.run(["git", "merge", "theirs"], cwd=world.mesh, capture_output=True)
    (refusal,) = run_json(world, "check")["refusals"]
    git(world.mesh, *refusal["answers"][-1]["command"].split()[1:])
    assert run_json(world, "check")["result"] == "resolved"


@pytest.mark.parametrize("style", ["merge", "diff3"])
@pytest.mark.parametrize(("answer", "kept"), [(0, "mine"), (1, "theirs")])
def test_choosing_conflict_side_keeps_merged_lines(tmp_path, style, answer, kept):
    world = World.begin(tmp_path)
    path = "assignments/athens/gitea.yaml"
    text = "# {}\n\n\nvalues:\n  web.name: {}.example.org\n\n\n# {}\n".format
    for branch, words in (("main", "a git z"), ("theirs", "b theirs z"), ("mine", "a mine y")):
        git(world.mesh, "switch", "-qC", branch, "main")
        world.write(path, text(*words.split()))
        git(world.mesh, "commit", "-qam", branch)
    merge = ["git", "-c", f"merge.conflictStyle={style}", "merge", "theirs"]
    subprocess.run(merge, cwd=world.mesh, capture_output=True)
    (refusal,) = run_json(world, "check")["refusals"]
    for _ in range(2):
        subprocess.run(refusal["answers"][answer]["command"], shell=True, cwd=world.mesh, check=True)
        assert (world.mesh / path).read_text() == text("b", kept, "y")


@pytest.mark.parametrize("command", ["rotate gitea@athens.internal", "node revoke athens"])
def test_deployed_generation_is_not_requested_again(tmp_path, command):
    world = World.begin(tmp_path)
    deploy(world)
    known = {each: git(world.mesh, "rev-parse", f"origin/{each}") for each in ("main", "deploy")}
    run(world, "rotate", "gitea@athens.internal")
    deploy(world)
    git(world.mesh, "reset", "-q", "--hard", known["main"])
    for branch, commit in known.items():
        git(world.mesh, "update-ref", f"refs/remotes/origin/{branch}", commit)
    assert run_json(world, *command.split())["error"]["command"] == REBASE
    git(world.mesh, *REBASE.split()[1:])
    git(world.mesh, "config", "remote.origin.uploadpack", "false")
    done = gitmesh(*command.split(), "--repo", world.mesh)
    assert done.exit_code == 0 and "origin could not be fetched" in done.stderr


@pytest.mark.parametrize("revert_is_deployed", [False, True])
def test_rotation_after_revert_exceeds_deployed_generation(tmp_path, revert_is_deployed):
    world = World.begin(tmp_path)
    run(world, "rotate", "gitea@athens.internal")
    deploy(world)
    git(world.mesh, "revert", "--no-edit", "HEAD")
    if revert_is_deployed:
        world.write("README.md", "Another line.\n")
        deploy(world)
    run(world, "rotate", "gitea@athens.internal")
    assert [each.read_text() for each in world.mesh.glob("rotations.d/*")] == ["gitea@athens.internal: 2\n"]


@pytest.mark.parametrize("answer", [0, 1])
def test_modify_delete_conflict_is_refused(tmp_path, answer):
    world, file = World.begin(tmp_path), "assignments/delphi/redis.yaml"
    run(world, "assign", "redis", "delphi")
    git(world.mesh, "add", "-A")
    git(world.mesh, "commit", "-qm", "both have it")
    git(world.mesh, "branch", "mine")
    git(world.mesh, "rm", "-q", file)
    git(world.mesh, "commit", "-qm", "theirs")
    git(world.mesh, "switch", "-q", "mine")
    run(world, "place", "redis@delphi", "data", "/srv/redis")
    git(world.mesh, "commit", "-qam", "mine")
    assert subprocess.run(["git", "rebase", "main"], cwd=world.mesh, capture_output=True).returncode
    (refusal,) = run_json(world, "check")["refusals"]
    assert (refusal["code"], refusal["subject"]) == ("file-conflict", file)
    git(world.mesh, *refusal["answers"][answer]["command"].split()[1:])
    assert run_json(world, "check")["result"] == "resolved"


@pytest.mark.parametrize("left", ["<<<<<<< HEAD", "=======", ">>>>>>> theirs"])
def test_no_side_is_offered_where_markers_were_partly_removed(left):
    conflict = "b: 1\n<<<<<<< HEAD\nc: 1\n||||||| base\nc: 0\n=======\nc: 2\n>>>>>>> theirs\n"
    assert any(each.command for each in artifact_refusal(CADDY, (conflict * 2).encode()).answers)
    assert not any(each.command for each in artifact_refusal(CADDY, f"{left}\n{conflict}".encode()).answers)


def test_stashed_side_of_conflict_is_labelled_yours():
    conflict = b"<<<<<<< Updated upstream\na: 1\n=======\na: 2\n>>>>>>> Stashed changes\n"
    assert ["yours" in each.text for each in artifact_refusal(CADDY, conflict).answers] == [
        False,
        True,
        False,
    ]
