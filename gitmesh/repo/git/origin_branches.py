"""Tell a rewritten or missing main from one that has only advanced, or that was never pushed."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from gitmesh.repo.git.run import query_git
from gitmesh.text.wording import join_with_and

LOCAL_MAIN, ORIGIN_MAIN = "refs/heads/main", "refs/remotes/origin/main"
_LISTED_BRANCHES = 3


def describe_missing_main(remote: str, refs: Collection[str]) -> str:
    """Describe a remote that has the branch `refs`, but no main.

    No command is suggested: pushing main would bring back a branch that somebody has renamed or deleted.
    """
    names = sorted(each.removeprefix("refs/heads/") for each in refs)
    others = f" (it has {join_with_and(names, _LISTED_BRANCHES)})" if names else ""
    return (
        f"{remote} has no branch main{others}, and gitmesh deploys from no other branch; if main was "
        "renamed, nothing is deployed until it has that name again"
    )


def discarded_commit(clone: Path, branch: str = ORIGIN_MAIN, tip: str = "HEAD") -> str | None:
    """Return the newest commit of `tip` that was on `branch` until that was rewritten, or None.

    The evidence is the branch's reflog, so a rewrite of origin is known only after a fetch.
    """
    if includes(clone, branch, tip):
        return None
    former_tips = _list_commits(clone, "rev-list", "--walk-reflogs", branch, "--")
    # Cloning writes no entry, so the first tip is only known as the old value of the oldest one.
    former_tips += _list_commits(
        clone, "rev-parse", "--verify", "--quiet", f"{branch}@{{{len(former_tips)}}}"
    )
    shared = _list_commits(clone, "merge-base", "--all", tip, *set(former_tips)) if former_tips else []
    return next((each for each in shared if not includes(clone, branch, each)), None)


def includes(repo: Path, tip: str, commit: str) -> bool:
    """Return whether `tip` descends from `commit`. Unlike `is_ancestor`, this works in a push quarantine."""
    return query_git(repo, "merge-base", "--is-ancestor", commit, tip).returncode == 0


def _list_commits(clone: Path, *arguments: str) -> list[str]:
    return query_git(clone, *arguments).stdout.decode().split()
