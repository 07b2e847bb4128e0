"""Follow the git advice that gitmesh prints, with real git, until the command works or names a limit."""

import json
import re
import shlex
import time
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from gitmesh.app.workspace.git_advice import fetch_command
from gitmesh.cli.main import cli
from gitmesh.repo.git.run import RepoError
from tests.app.publish import git_states as states
from tests.app.publish.commands import ASSIGNMENT
from tests.app.publish.conditions import protect_main
from tests.app.publish.git_states import assert_nothing_is_undone, shell
from tests.conftest import forget_git_answers
from tests.world import git

pytestmark = pytest.mark.integration

ADVICE = re.compile(r"(?m)(?:: (?:cd \S+ && )?|as if merged \()(git [^\n]+?)(?:  #.*|\))?$")
COMMIT = "echo Mine > mine.txt; git add mine.txt; git commit -qm Mine"
SET = "set notes env.A=b"
SITUATIONS = {
    "sync": (COMMIT, "sync"),
    "edit": ("true", f"{SET} --sync"),
    "edit after a commit": (COMMIT, f"{SET} --sync"),
    "commit": (f"{COMMIT}; echo '# mine' >> {ASSIGNMENT}", "sync --commit"),
    "proposal": (f"git switch -qc topic; {COMMIT}", f"{SET} --pr"),
    "add on a branch": (f"git switch -qc topic; {COMMIT}", "add wiki@athens --yes"),
}
"""What the operator has done in the clone, and the command that they run next."""


@pytest.fixture
def gitmesh(attempt, monkeypatch):
    """Run a command in a folder. Deployments are not awaited."""
    monkeypatch.setattr("gitmesh.app.waiting.sync.await_deployment", Mock(side_effect=SystemExit(0)))
    monkeypatch.setattr("gitmesh.app.add.run.await_service", Mock())

    def run(folder, line):
        forget_git_answers()
        return CliRunner().invoke(cli, [*shlex.split(line), f"--repo={folder}"], catch_exceptions=False)

    return run


def follow(folder, output):
    """Run the git commands that `output` suggests, and return them."""
    suggested = list(dict.fromkeys(each.partition(" && gitmesh ")[0] for each in ADVICE.findall(output)))
    for command in suggested:
        shell(folder, command)
    return suggested


def cases():
    shared = (states.subfolder, *states.RENAMED, *states.REWRITTEN, *states.PARTIAL)
    for state in shared:
        # `test_layouts.py` has the other commands in the unsupported states.
        for name in ("sync", "commit", "add on a branch") if state in states.UNSUPPORTED else SITUATIONS:
            yield pytest.param(state, *SITUATIONS[name], id=f"{state.__name__}-{name}")


@pytest.mark.parametrize(("state", "work", "line"), list(cases()))
@pytest.mark.system(except_for=["*-sync", "*-commit"])
def test_advice_leads_to_success_and_undoes_nothing(attempt, gitmesh, state, work, line):
    world = attempt.world
    shell(folder := state(world), work)
    for _ in range(4):
        done = gitmesh(folder, line)
        suggested = follow(folder, done.output)
        assert_nothing_is_undone(world, state)
        if done.exit_code == 0 or not suggested:
            break
    if state in states.UNSUPPORTED:
        assert not suggested and ("subfolder" in done.output or "no branch main" in done.output)
    else:
        assert done.exit_code == 0, done.output
    if COMMIT in work:
        assert git(folder, "log", "--all", "--reflog", "--format=%h", "--", "mine.txt")
        is_on_main = state in (*states.REWRITTEN[:3], states.shallow) and "topic" not in work
        assert not is_on_main or git(world.bare, "show", "main:mine.txt") == "Mine"


@pytest.mark.parametrize("line", ["check", "set shop env.A=b", "plan", "status"])
@pytest.mark.system(except_for=["status"])
def test_a_branch_is_rebased_without_the_discarded_history(attempt, gitmesh, line):
    world = attempt.world
    folder = states.rewritten(world)
    assert not world.deploy().refusals
    shell(world.folder / "teammate", f"sed -i s/hello/hi/ {ASSIGNMENT}; git commit -qam Theirs; git push -q")
    assert not world.deploy().refusals
    shell(folder, "git switch -qc topic; echo '# mine' >> mesh.yaml; git commit -qam Mine; git fetch -q")
    assert follow(folder, gitmesh(folder, line).output)
    assert git(folder, "log", "--format=%s", "origin/main..HEAD") == "Mine"


@pytest.mark.parametrize("state", states.PARTIAL[1:], ids=lambda each: each.__name__)
@pytest.mark.system
def test_status_brings_a_commit_onto_main(attempt, gitmesh, state):
    shell(folder := state(attempt.world), f"sed -i s/hello/hi/ {ASSIGNMENT}; git commit -qam Mine")
    assert follow(folder, gitmesh(folder, "status").output)
    assert gitmesh(folder, "sync --commit").exit_code == 0
    assert git(attempt.world.bare, "log", "-1", "--format=%s", "main") == "Mine"


@pytest.mark.parametrize("line", ["sync", "sync --commit", f"{SET} --sync"])
@pytest.mark.parametrize("choice", [0, 1], ids=["publish", "keep"])
@pytest.mark.system(except_for=["publish-sync*"])
def test_the_operators_own_rewrite_is_their_choice(attempt, gitmesh, line, choice):
    world, leak = attempt.world, states.LEAK
    shell(world.mesh, f"touch {leak} mine.txt; git add -A; git commit -qm Leak; git push -q")
    shell(world.mesh, f"git rm -q {leak}; git commit -q --amend -m Clean")
    done = gitmesh(world.mesh, line)
    assert done.exit_code == 1 and "try:" not in done.output
    shell(world.mesh, ADVICE.findall(done.output)[choice])
    assert gitmesh(world.mesh, line).exit_code == 0
    assert bool(git(world.bare, "log", "main", "--", leak)) == bool(choice)


def test_the_pull_after_a_merge_drops_a_discarded_commit(attempt, gitmesh):
    world = attempt.world
    git(world.mesh, "config", "pull.rebase", "false")
    protect_main(world)
    proposed = gitmesh(world.mesh, f"{SET} --sync")
    (world.bare / "hooks/update").unlink()
    assert follow(states.rewritten(world), proposed.output)
    assert git(world.mesh, "rev-parse", "HEAD") == git(world.bare, "rev-parse", "main")


@pytest.mark.parametrize("state", [*states.REWRITTEN, *states.PARTIAL], ids=lambda each: each.__name__)
@pytest.mark.system(except_for=["rewound", "shallow"])
def test_the_update_before_a_signature_brings_main(attempt, gitmesh, state):
    world = attempt.world
    folder = state(world)
    shell(world.folder / "teammate", "git pull -q; git commit -q --allow-empty -m Later; git push -q")
    key = world.root("delphi") / "etc/gitmesh/root.key"
    assert follow(folder, gitmesh(folder, f"trust sign --key {key}").output)
    expected = "feature" if state is states.shallow_branch else "main"
    assert git(folder, "rev-parse", "HEAD") == git(world.bare, "rev-parse", expected)


def test_a_plan_gets_its_record_after_the_suggested_fetch(attempt, gitmesh):
    folder, line = states.rewritten(attempt.world), "plan --fail-on=data"
    assert follow(folder, gitmesh(folder, line).output)
    assert gitmesh(folder, line).exit_code != 1


def test_no_fix_restores_a_file_that_a_rewrite_removed(attempt, gitmesh):
    world = attempt.world
    shell(
        world.mesh,
        "git rm -rq modules/notes; git reset -q --soft $(git commit-tree -m Anew $(git write-tree))",
    )
    git(world.mesh, "push", "-qf")
    (refusal,) = json.loads(gitmesh(world.mesh, "check --format=json").stdout)["refusals"]
    assert not [each for each in refusal["answers"] if "git restore" in (each.get("command") or "")]


def test_the_controller_does_not_bring_back_a_renamed_main(attempt):
    states.renamed(attempt.world)
    with pytest.raises(RepoError) as raised:
        attempt.world.deploy()
    assert raised.value.command is None and "master" in raised.value.message


def test_the_controller_does_not_copy_a_moved_mesh_back(attempt):
    states.subfolder(attempt.world)
    fixes = [fix for each in attempt.world.deploy().refusals for fix in each.answers]
    assert fixes and not [each for each in fixes if "git " in f"{each.text} {each.command}"]


@pytest.mark.parametrize("state", [states.ordinary, *states.PARTIAL], ids=lambda each: each.__name__)
@pytest.mark.system
def test_a_deployed_trust_root_is_restored_without_history(attempt, gitmesh, state):
    world, path = attempt.world, "trust/2.root.json"
    assert (
        gitmesh(world.mesh, f"trust renew --key {world.root('delphi')}/etc/gitmesh/root.key").exit_code == 0
    )
    world.commit_push()
    assert not world.deploy().refusals
    git(world.mesh, "rm", "-q", path)
    world.commit_push()
    (fix,) = [fix for each in world.deploy().refusals for fix in each.answers]
    assert follow(folder := state(world), fix.text)
    assert (folder / path).read_bytes() == world.deployed()[path]


@pytest.mark.parametrize("line", ["sync --commit", f"{SET} --sync"])
def test_a_clone_without_reflogs_notices_a_rewrite(attempt, gitmesh, line):
    world = attempt.world
    folder = states.rewound(world)
    shell(folder, f"git config core.logAllRefUpdates false; rm -r .git/logs; {COMMIT}")
    follow(folder, gitmesh(folder, line).output)
    assert_nothing_is_undone(world, states.rewound)


def test_a_pushed_branch_may_keep_a_commit_that_was_taken_off_main(attempt, gitmesh):
    world = attempt.world
    shell(world.mesh, f"{COMMIT}; git push -q; git switch -qc topic; git push -qu origin topic")
    git(world.mesh, "push", "-qf", "origin", "HEAD~:main")
    done = gitmesh(world.mesh, f"{SET} --pr")
    assert done.exit_code == 0, done.output
    assert git(world.bare, "rev-list", "--count", "main..topic") == "2"
    assert done.stderr.count("--onto") == 1


def test_a_pushed_branch_can_leave_the_discarded_history(attempt, gitmesh):
    world = attempt.world
    folder = states.rewritten(world)
    shell(folder, f"git switch -qc topic; {COMMIT}; git push -qu origin topic; git fetch -q")
    git(folder, "rebase", "-q", "--onto", "origin/main", "HEAD~")
    shell(folder, ADVICE.findall(gitmesh(folder, f"{SET} --pr").output)[0])
    assert gitmesh(folder, f"{SET} --pr").exit_code == 0
    assert_nothing_is_undone(world, states.rewritten)


@pytest.mark.parametrize("line", ["sync", "sync --commit", f"{SET} --sync"])
def test_a_commit_that_reached_main_through_a_branch_is_no_rewrite(attempt, gitmesh, monkeypatch, line):
    world = attempt.world
    shell(world.mesh, "touch merged.txt; git add -A; git commit -qm Merged; git push -q origin HEAD:topic")
    git(world.mesh, "reset", "-q", "--keep", "origin/main")
    git(world.bare, "branch", "-f", "main", "topic")
    shell(world.mesh, f"{COMMIT}; GIT_COMMITTER_DATE='{int(time.time()) + 60} +0000' git fetch -q")
    assert len(follow(world.mesh, gitmesh(world.mesh, line).output)) == 1
    assert git(world.bare, "ls-tree", "main", "merged.txt")


def test_a_second_shallow_fetch_costs_no_commit(attempt, gitmesh):
    world = attempt.world
    shell(folder := states.shallow(world), f"git switch -qc topic; {COMMIT}")
    shell(world.folder / "teammate", "git pull -q; git commit -q --allow-empty -m Later; git push -q")
    git(folder, "fetch", "-q", "--depth=1")
    done = gitmesh(folder, f"{SET} --pr")
    assert done.exit_code == 0, done.output
    assert git(world.bare, "rev-list", "--count", "main..topic") == "2"


def test_a_shallow_clone_names_a_renamed_main(attempt, gitmesh):
    states.shallow(attempt.world)
    done = gitmesh(states.renamed(attempt.world), f"{SET} --sync")
    assert done.exit_code == 1 and "master" in done.output and not ADVICE.findall(done.output)


def test_the_suggested_rename_repairs_the_mesh(attempt, gitmesh):
    world = attempt.world
    (rename,) = re.findall("`(git .*?)`", gitmesh(states.renamed(world), f"{SET} --sync").output)
    shell(world.bare, rename.replace("BRANCH", "master"))
    assert gitmesh(world.mesh, f"{SET} --sync").exit_code == 0
    assert not world.deploy().refusals


def test_a_shallow_clone_gets_the_record_in_both_suggested_ways(attempt, gitmesh):
    world = attempt.world
    deployed = git(world.bare, "rev-parse", "deploy")
    assert gitmesh(states.shallow(world), "check").exit_code == 0
    assert git(world.mesh, "rev-parse", "origin/deploy") == deployed
    shell(states.shallow(world), fetch_command(world.mesh))
    assert git(world.mesh, "rev-parse", "origin/deploy") == deployed


def test_a_linked_worktree_is_sent_to_the_one_that_has_main(attempt, gitmesh):
    world = attempt.world
    git(world.mesh, "worktree", "add", "-q", "-b", "topic", str(linked := world.folder / "linked"))
    advice = gitmesh(linked, f"{SET} --sync").output.rpartition("try: ")[2]
    assert shell(linked, f"{advice}\ngit branch --show-current") == "main\n"
    assert gitmesh(linked, f"{SET} --pr").exit_code == 0


def test_the_guide_for_a_restored_origin_ends_the_refusal(attempt, gitmesh):
    world = attempt.world
    shell(world.mesh, f"{COMMIT}; git push -q")
    git(world.bare, "update-ref", "refs/heads/main", "main~")
    assert "restore-git-host" in gitmesh(world.mesh, f"{SET} --sync").output
    shell(world.mesh, "git pull --no-rebase && git push")
    assert gitmesh(world.mesh, f"{SET} --sync").exit_code == 0
    assert git(world.bare, "show", "main:mine.txt") == "Mine"
