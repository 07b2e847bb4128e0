"""A branch that is behind main is not taken to undo what others did meanwhile."""

import json
import subprocess

import pytest

from tests.cli.begun import gitmesh
from tests.cli.test_earlier_names import deploy, run
from tests.world import World, git

pytestmark = pytest.mark.rule("G2")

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
    """On a branch that was begun before somebody moved gitea and gave it another name."""
    world = World.begin(tmp_path)
    deploy(world)
    git(world.mesh, "branch", "mine")
    run(world, "move", "gitea@athens", "delphi")
    run(world, "set", "gitea@delphi", "web.name", "code.example.org")
    run(world, "set", "caddy@delphi", "acme", "theirs@example.org")
    deploy(world)
    git(world.mesh, "switch", "-q", "mine")
    return world


def said(world, command, *options):
    return json.loads(gitmesh(command, *options, "--repo", world.mesh, "--format", "json").stdout)


def test_check_and_plan_say_what_the_merge_would_do(world):
    run(world, "assign", "redis", "delphi")
    plan = gitmesh("plan", "--repo", world.mesh).output
    assert "redis@delphi" in plan and "gitea" not in plan and "is judged as merged" in plan
    world.write("assignments/athens/miniflux.yaml", "values: {web.name: code.example.org}\n")
    git(world.mesh, "add", "-A")
    for options in ((), ("--staged",)):
        (refusal,) = said(world, "check", *options)["refusals"]
        assert "code.example.org" in refusal["message"], "each of the two branches alone resolves"


def test_a_file_that_both_changed_is_left_to_git_and_its_merge_can_be_committed(world):
    run(world, "set", "caddy@delphi", "acme", "mine@example.org")
    done = gitmesh("plan", "--repo", world.mesh)
    assert (
        done.exit_code == 1 and "behind main, which has changed assignments/delphi/caddy.yaml" in done.output
    )
    git(world.mesh, "commit", "-qam", "mine")
    git(world.mesh, "merge", "-q", "--no-commit", "-Xours", "origin/main")
    assert "behind" not in said(world, "check", "--staged")["record"]


def test_check_and_an_edit_warn_of_a_file_that_both_changed(world):
    edited = said(world, "set", "caddy@delphi", "acme", "mine@example.org")
    assert not edited["refusals"] and "behind main, which has changed" in " ".join(edited["notes"])
    checked = gitmesh("check", "--repo", world.mesh)
    assert "behind main, which has changed" in checked.stderr


def test_an_edit_is_refused_for_what_its_merge_would_be(world):
    edited = said(world, "assign", "miniflux", "athens", "--set", "web.name=code.example.org")
    assert [each["code"] for each in edited["refusals"]] == ["name-held"]


def test_what_only_main_has_is_neither_made_again_nor_taken_for_gone(tmp_path):
    world = World.begin(tmp_path)
    git(world.mesh, "branch", "mine")
    world.write("modules/wiki/module.yaml", WIKI)
    run(world, "assign", "wiki", "athens")
    world.write("modules/wiki/module.yaml", WIKI.replace("secret}", "secret, source: operator}"))
    (tmp_path / "key").write_text("a-value-of-others")
    run(world, "hand", "wiki@athens.key", "--file", tmp_path / "key")
    deploy(world)
    git(world.mesh, "switch", "-q", "mine")
    assert not said(world, "assign", "redis", "athens")["refusals"]
    for command in (
        "set wiki@athens title mine",
        "unassign wiki athens",
        "move wiki@athens redis@athens",
        "hand wiki@athens.key --stdin",
    ):
        done = gitmesh(*command.split(), "--repo", world.mesh)
        assert done.exit_code == 1 and "is on main" in done.output and "git rebase" in done.output, command
    for command in ("assign wiki athens", "image update wiki", "rotate wiki@athens.key"):
        assert "is behind main" in gitmesh(*command.split(), "--repo", world.mesh).stderr, command


def test_the_way_to_catch_up_works_with_a_new_file_that_main_has_too(world):
    world.write("assignments/delphi/gitea.yaml", "values: {web.name: mine.example.org}\n")
    mend = said(world, "plan")["error"]["command"]
    subprocess.run(mend, shell=True, cwd=world.mesh, capture_output=True)
    assert "file-conflict" in [each["code"] for each in said(world, "check")["refusals"]]


def test_what_is_refused_of_its_own_files_is_refused_all_the_same(world):
    (world.mesh / "nodes/thebes.yaml").symlink_to("athens.yaml")
    assert said(world, "check")["result"] == "refused"


def test_a_plan_hears_of_the_deploy_after_a_push_or_says_that_it_could_not(world, monkeypatch):
    git(world.mesh, "switch", "-q", "main")
    git(world.mesh, "branch", "known", "origin/deploy")
    run(world, "assign", "redis", "delphi")
    deploy(world)
    git(world.mesh, "update-ref", "refs/remotes/origin/deploy", "known")
    with monkeypatch.context() as patch:
        patch.setattr("gitmesh.repo.git.approved_commit.FETCH_SECONDS", 0.2)
        for origin in ("false", "sleep 600 #"):
            git(world.mesh, "config", "remote.origin.uploadpack", origin)
            offline = said(world, "plan")
            assert offline["nodes"] and "could not be fetched" in offline["record"]
    git(world.mesh, "config", "--unset", "remote.origin.uploadpack")
    fetched = said(world, "plan")
    assert not fetched["nodes"] and fetched["record"].endswith("as last fetched")
    git(world.mesh, f"--git-dir={world.origin.removeprefix('file://')}", "branch", "-f", "deploy", "deploy^")
    assert said(world, "plan")["base"] == fetched["base"], "the clone keeps what origin has lost"


def test_a_file_that_main_brought_is_mended_after_catching_up(world):
    world.edit("modules/gitea/module.yaml", ["requires", "title"], {"operator": {"type": "string"}})
    (refusal,) = said(world, "check")["refusals"]
    assert refusal["subject"] == "gitea@delphi.title"
    assert refusal["answers"][0]["command"].startswith("git rebase")


def test_what_only_main_has_removed_is_brought_back_after_catching_up(tmp_path):
    world = World.begin(tmp_path)
    run(world, "assign", "postgres", "delphi")
    deploy(world)
    git(world.mesh, "branch", "mine")
    run(world, "unassign", "postgres", "delphi")
    deploy(world)
    git(world.mesh, "switch", "-q", "mine")
    run(world, "assign", "miniflux", "athens", "--pin", "database=postgres@delphi")
    (refusal,) = said(world, "check")["refusals"]
    assert refusal["answers"][0]["command"].startswith("git rebase")


def test_before_the_first_deploy_main_counts(tmp_path):
    world = World.begin(tmp_path)
    git(world.mesh, "branch", "mine")
    run(world, "move", "gitea@athens", "delphi")
    git(world.mesh, "add", "-A")
    git(world.mesh, "commit", "-qm", "theirs")
    git(world.mesh, "push", "-q", "origin", "main")
    git(world.mesh, "switch", "-q", "mine")
    assert not said(world, "plan")["nodes"]


def test_a_new_value_that_two_branches_handed_over_has_a_way_out(tmp_path):
    world = World.begin(tmp_path)
    deploy(world)
    for branch in ("theirs", "mine"):
        git(world.mesh, "switch", "-qc", branch, "main")
        (tmp_path / "key").write_text(f"a-value-of-{branch}")
        run(world, "hand", "--new", "mail", "--file", tmp_path / "key")
        git(world.mesh, "add", "-A")
        git(world.mesh, "commit", "-qm", branch)
    subprocess.run(["git", "merge", "theirs"], cwd=world.mesh, capture_output=True)
    (refusal,) = said(world, "check")["refusals"]
    git(world.mesh, *refusal["answers"][-1]["command"].split()[1:])
    assert said(world, "check")["result"] == "resolved"
