"""Tell a rewritten or missing main from one that has only advanced, or that was never pushed."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from gitmesh.repo.git.run import query_git
from gitmesh.text.wording import join_with_and

LOCAL_MAIN, ORIGIN_MAIN = "refs/heads/main", "refs/remotes/origin/main"
MAIN_NOT_FOUND = f"couldn't find remote ref {LOCAL_MAIN}\n"
"""How `git fetch` reports that the remote has no main."""
_LISTED_BRANCHES = 3


def describe_missing_main(remote: str, refs: Collection[str]) -> str:
    """Describe a remote that has the branch `refs`, but no main.

    No push is suggested: it would leave the team's renamed branch beside an outdated main.
    """
    names = sorted(each.removeprefix("refs/heads/") for each in refs)
    others = f" (it has {join_with_and(names, _LISTED_BRANCHES)})" if names else ""
    return (
        f"{remote} has no branch main{others}, and gitmesh deploys from no other branch; if main was "
        "renamed, nothing is deployed until you rename it back, in the forge's settings or with "
        "`git branch -m BRANCH main` in the bare repository"
    )


def discarded_commit(clone: Path, branch: str = ORIGIN_MAIN, tip: str = "HEAD") -> str | None:
    """Return the newest commit of `tip` that was on `branch` until that was rewritten, or None.

    The evidence is the branch's reflog, so a rewrite of origin is known only after a fetch.
    """
    if includes(clone, branch, tip):
        return None
    former_tips = _output_words(clone, "rev-list", "--walk-reflogs", branch, "--")
    # Cloning writes no entry, so the first tip is only known as the old value of the oldest one.
    former_tips += _output_words(
        clone, "rev-parse", "--verify", "--quiet", f"{branch}@{{{len(former_tips)}}}"
    )
    shared = _output_words(clone, "merge-base", "--all", tip, *set(former_tips)) if former_tips else []
    return next((each for each in shared if not includes(clone, branch, each)), None)


def replaced_commit(clone: Path, branch: str) -> str | None:
    """Return the newest commit that the clone removed from its `branch` while origin's had it, or None."""
    local, remote = f"refs/heads/{branch}", f"refs/remotes/origin/{branch}"
    if not (discarded := discarded_commit(clone, local, remote)):
        return None
    # A commit that was moved to a pull request has left the branch too, but reached origin's only later.
    entries = _output_words(clone, "log", "-g", "--no-show-signature", "--date=unix", "--format=%gd", local)
    remote_at_removal = remote
    for index, entry in enumerate(entries):
        if includes(clone, f"{local}@{{{index}}}", discarded):
            break
        remote_at_removal = remote + entry[entry.rindex("@") :]
    return discarded if includes(clone, remote_at_removal, discarded) else None


def includes(repo: Path, tip: str, commit: str) -> bool:
    """Return whether `tip` descends from `commit`. Unlike `is_ancestor`, this works in a push quarantine."""
    return query_git(repo, "merge-base", "--is-ancestor", commit, tip).returncode == 0


def _output_words(clone: Path, *arguments: str) -> list[str]:
    return query_git(clone, *arguments).stdout.decode().split()
