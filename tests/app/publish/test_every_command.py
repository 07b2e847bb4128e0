"""Every publishing command treats passwords, other pushes and the operator's own work alike."""

import pytest

from tests.app.publish.commands import ASSIGNMENT, COMMANDS
from tests.app.publish.conditions import (
    PASSWORD,
    before_next_push,
    clone_state,
    commit_as_teammate,
    once,
    protect_main,
    pushed_branches,
    teammates_commit,
)
from tests.world import git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


def run(attempt, command, code=0):
    assert getattr(attempt, command.name)() == code, attempt.output


def published_paths(world, since):
    """Return the files that origin's branches have changed since a commit."""
    tips = pushed_branches(world).values()
    return {path for tip in tips for path in git(world.bare, "diff", "--name-only", since, tip).splitlines()}


def assert_clone_is_current(world):
    assert git(world.mesh, "status", "-sb").splitlines()[0] == "## main...origin/main"
    assert len(git(world.mesh, "worktree", "list").splitlines()) == 1


def a_password(attempt, command, start):
    world, before = attempt.world, pushed_branches(attempt.world)
    if command.takes_value:
        attempt.value = PASSWORD
    else:
        once(world.mesh / ".git/hooks/pre-commit", f"sed -i 's|hello|{PASSWORD}|' {ASSIGNMENT}; git add -u")
    run(attempt, command, 3)
    assert "secret-exposed" in attempt.output and "Tulip" not in attempt.output
    assert pushed_branches(world) == before and git(world.mesh, "rev-parse", "HEAD") == start


def a_competing_push(attempt, command, start):
    world = attempt.world
    before_next_push(world, commit_as_teammate(world, "README.md", "Theirs\n"))
    run(attempt, command)
    git(world.bare, "merge-base", "--is-ancestor", teammates_commit(world), "main")
    assert command.path in published_paths(world, start) and not git(world.mesh, "status", "-s")
    if command.name != "set_pr":
        assert_clone_is_current(world)


def a_rejected_push(attempt, command, start):
    world = attempt.world
    once(world.bare / "hooks/update", "echo not today; exit 1")
    run(attempt, command, 1)
    assert "not today" in attempt.output and not published_paths(world, start)
    assert_clone_is_current(world)
    run(attempt, command)
    assert command.path in published_paths(world, start) and not git(world.mesh, "status", "-s")


def a_protected_main(attempt, command, start):
    world = attempt.world
    protect_main(world)
    run(attempt, command, command.proposal_code)
    branches = pushed_branches(world)
    assert branches.pop("refs/heads/main") == start and len(branches) == 1
    assert command.path in published_paths(world, start) and not git(world.mesh, "status", "-s")
    assert_clone_is_current(world)


def unrelated_edits(attempt, command, start):
    """The operator has staged, unstaged and new files, and writes more while the command pushes."""
    world = attempt.world
    world.write("runbook.md", "Staged\n")
    git(world.mesh, "add", "runbook.md")
    world.write("README.md", "Unstaged\n")
    others = {"runbook.md", "README.md", "modules/later/module.yaml"}
    if command.name != "sync_commit":  # whose job is to publish every mesh file
        world.write("modules/draft/module.yaml", "module: [half written\n")
        world.edit("modules/notes/module.yaml", ["containers", "notes", "env"], {"URL": PASSWORD})
        others |= {"modules/draft/module.yaml", "modules/notes/module.yaml"}
    before = clone_state(world)
    later = world.mesh / "modules/later"
    before_next_push(world, f"mkdir {later}; echo 'module: later' > {later}/module.yaml")

    run(attempt, command)
    published = published_paths(world, start)
    assert command.path in published and not published & others
    (later / "module.yaml").unlink()
    assert clone_state(world) == before


def a_commit_during_the_push(attempt, command, start):
    world = attempt.world
    before_next_push(
        world, f"cd {world.mesh}; touch runbook.md; git add runbook.md; git commit -qm Mine runbook.md"
    )
    run(attempt, command, 0 if command.name == "set_pr" else 1)
    assert git(world.mesh, "log", "--format=%s", f"{start}..HEAD") == "Mine"
    published = published_paths(world, start)
    assert command.path in published and "runbook.md" not in published


def an_unpushed_commit(attempt, command, start):
    world = attempt.world
    git(world.mesh, "commit", "-q", "--allow-empty", "-m", "Mine")
    mine = git(world.mesh, "rev-parse", "HEAD")
    run(attempt, command, 1)
    assert "Mine" in attempt.output
    assert git(world.mesh, "rev-parse", "HEAD") == mine and git(world.bare, "rev-parse", "main") == start
    git(world.mesh, "push", "-q")
    run(attempt, command)
    assert command.path in published_paths(world, start)


def cases():
    """In CI, every command meets two conditions. The others test shared code, so two commands suffice."""
    shared = (
        a_rejected_push,
        a_protected_main,
        unrelated_edits,
        a_commit_during_the_push,
        an_unpushed_commit,
    )
    for condition in (a_password, a_competing_push, *shared):
        for command in COMMANDS:
            if condition is an_unpushed_commit and command.name in ("sync_commit", "node_add"):
                continue  # one publishes the commit, and the other leaves its file to the operator
            is_in_ci = condition not in shared or command.name in ("add", "release")
            marks = () if is_in_ci else pytest.mark.system
            yield pytest.param(command, condition, id=f"{condition.__name__}-{command.name}", marks=marks)


@pytest.mark.parametrize(("command", "condition"), list(cases()))
@pytest.mark.system(except_for=["a_password-*", "*-add", "*-release"])
def test_publishing(attempt, command, condition):
    attempt.prepare_for(command.name)
    condition(attempt, command, git(attempt.world.mesh, "rev-parse", "HEAD"))


@pytest.mark.rule("I12")
def test_add_recognises_its_merged_commit_by_content(attempt):
    command = next(each for each in COMMANDS if each.name == "add")
    attempt.prepare_for(command.name)
    world, start = attempt.world, git(attempt.world.mesh, "rev-parse", "HEAD")
    git(world.mesh, "switch", "-qc", "topic")
    run(attempt, command)
    git(world.mesh, "switch", "-q", "main")
    git(world.mesh, "merge", "-q", "topic")
    git(world.mesh, "commit", "-q", "--amend", "-m", "Another subject")
    own = git(world.mesh, "rev-parse", "HEAD")

    world.write("runbook.md", "Mine\n")
    git(world.mesh, "add", "runbook.md")
    git(world.mesh, "commit", "-q", "--amend", "-C", "topic")
    mixed = git(world.mesh, "rev-parse", "HEAD")
    run(attempt, command, 1)
    assert git(world.mesh, "rev-parse", "HEAD") == mixed and not published_paths(world, start)

    git(world.mesh, "reset", "-q", "--hard", own)
    commit_as_teammate(world, "README.md", "Theirs\n")
    git(world.folder / "teammate", "push", "-q")
    run(attempt, command)
    assert {command.path, "README.md"} <= published_paths(world, start)
    assert_clone_is_current(world)
