"""Suggest git commands that work in this clone, and that never bring back a rewritten history."""

from __future__ import annotations

from pathlib import Path

from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.local_git import git_output
from gitmesh.repo.git.origin_branches import LOCAL_MAIN, discarded_commit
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


def require_current_history(folder: Path) -> None:
    """Raise CommandError if pushing HEAD, to any branch, would publish commits that main has discarded."""
    if discarded := discarded_commit(folder):
        raise CommandError(
            f"origin's main no longer has commit {discarded:.12}, which a push from this clone would bring "
            f"back\nif origin was restored from a backup, see {RESTORE_GUIDE}\n"
            "if main was rewritten on purpose, move your own commits onto it:",
            _leave_behind_command(discarded),
        )


def local_rewrite_error(folder: Path) -> CommandError | None:
    """Return an error if the clone's main has replaced pushed commits, which a rebase would restore."""
    if discarded := discarded_commit(folder, LOCAL_MAIN, "origin/main"):
        return CommandError(
            f"this clone has removed or amended commit {discarded:.12}, which origin's main still has\n"
            "to publish the rewritten history: git push --force-with-lease --force-if-includes origin main\n"
            f"to keep origin's history instead: {REBASE}"
        )
    return None


def _leave_behind_command(discarded: str) -> str:
    return f"git rebase --autostash --onto origin/main {discarded:.12}"
