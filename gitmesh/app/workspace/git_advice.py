"""Suggest git commands that work in this clone, and that never bring back a rewritten history."""

from __future__ import annotations

import shlex
from pathlib import Path

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.workspace.local_git import git_output
from gitmesh.repo.git.origin_branches import LOCAL_MAIN, discarded_commit, includes, replaced_commit
from gitmesh.trust.errors import RESTORE_GUIDE

REBASE = "git rebase --autostash origin/main"
"""Safe only after `require_current_history`, because it replays any commits that origin has discarded."""
PULL = "git pull --rebase --autostash"
"""Unlike a merge, this drops the commits that origin has discarded. It needs an upstream branch."""


def fetch_command(folder: Path) -> str:
    """Return the command that fetches main and the deploy branch, which a shallow clone does not follow."""
    refspecs = git_output(folder, "config", "--get-all", "remote.origin.fetch")
    is_limited = refspecs and "refs/heads/*" not in refspecs
    return "git remote set-branches origin '*' && git fetch" if is_limited else "git fetch"


def switch_to_main_command(folder: Path) -> str:
    worktree = git_output(folder, "for-each-ref", "--format=%(worktreepath)", LOCAL_MAIN)
    if worktree and Path(worktree).resolve() != folder.resolve():
        return f"cd {shlex.quote(worktree)}"  # git checks out a branch in only one worktree
    if git_output(folder, "rev-parse", "--verify", "--quiet", LOCAL_MAIN):
        return "git switch main"
    return f"{fetch_command(folder)} && git switch main"


def not_on_main_error(folder: Path, message: str = "this clone is not on main") -> CommandError:
    return CommandError(message, switch_to_main_command(folder))


def pull_command(folder: Path) -> str:
    """Return the command that updates the clone, even if HEAD is detached or its branch was never pushed."""
    if git_output(folder, "rev-parse", "--verify", "--quiet", "@{upstream}"):
        return PULL
    return f"{fetch_command(folder)} && git rebase --autostash --fork-point origin/main"


def rebase_on_main_command(folder: Path) -> str:
    """Return the command that moves only the clone's own commits onto origin's main, as last fetched."""
    discarded = discarded_commit(folder)
    return _leave_behind_command(discarded) if discarded else REBASE


def require_current_history(folder: Path, *, quiet: bool = False) -> None:
    """Raise CommandError if pushing HEAD, to any branch, would publish commits that main has discarded.

    If origin's copy of the branch has them already, only warn: they may have been moved there for review.
    """
    if not (discarded := discarded_commit(folder)):
        return
    problem, rebase = f"origin's main no longer has commit {discarded:.12}", _leave_behind_command(discarded)
    branch = git_output(folder, "branch", "--show-current")
    if branch and includes(folder, f"refs/remotes/origin/{branch}", discarded):
        if not quiet:
            warn(f"warning: {problem}, which merging this branch would restore; to drop it, run `{rebase}`")
        return
    raise CommandError(
        f"{problem}, which a push from this clone would bring back\n"
        f"if origin was restored from a backup, see {RESTORE_GUIDE}\n"
        "if main was rewritten on purpose, move your own commits onto it:",
        rebase,
    )


def local_rewrite_error(folder: Path, branch: str = "main") -> CommandError | None:
    """Return an error if the clone's `branch` has replaced pushed commits, which a rebase would restore."""
    if not (replaced := replaced_commit(folder, branch)):
        return None
    name = shlex.quote(branch)
    return CommandError(
        f"this clone has removed or amended commit {replaced:.12}, which origin's {branch} still has\n"
        f"to publish the rewritten history: git push --force-with-lease --force-if-includes origin {name}\n"
        f"to keep origin's history instead: git rebase --autostash origin/{name}"
    )


def _leave_behind_command(discarded: str) -> str:
    return f"git rebase --autostash --onto origin/main {discarded:.12}"
