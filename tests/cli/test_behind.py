"""A branch that is behind main is not taken to undo what others did meanwhile."""

import json

import pytest

from tests.cli.begun import gitmesh
from tests.cli.test_earlier_names import deploy, run
from tests.world import World, git

pytestmark = pytest.mark.rule("G2")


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
