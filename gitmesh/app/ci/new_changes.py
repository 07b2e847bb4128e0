"""Divide main's new commits into pull requests and direct pushes."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path

from gitmesh.app.ci.ledger import MAX_CHANGES, FeedbackLedger, MergedChange
from gitmesh.app.ci.poster import Poster
from gitmesh.app.workspace.local_git import git_output
from gitmesh.repo.git.log import Commit, commits, is_ancestor

_LOOK_BACK = 6
"""How many of main's commits are searched for unfinished comments if the ledger is lost."""


def find_new_changes(cache: Path, ledger: FeedbackLedger, tip: str, poster: Poster) -> list[MergedChange]:
    """Return the changes up to `tip` that the ledger must start to follow. Raises `ForgeError`."""
    if ledger.tip and is_ancestor(cache, ledger.tip, tip):
        return _divide(cache, _first_parents(cache, f"{ledger.tip}..{tip}", MAX_CHANGES), poster)
    followed = {each.commit for each in ledger.changes}
    recent = _divide(cache, _first_parents(cache, tip, _LOOK_BACK), poster)
    unknown = [each for each in recent if each.commit not in followed]
    return [each for each in unknown if _is_unfinished(each, tip, poster)]


def _first_parents(cache: Path, revisions: str, limit: int) -> list[str]:
    """Return the newest of main's successive commits in `revisions`, oldest first and after their parent."""
    options = ("--first-parent", "--parents", "--min-parents=1", "--reverse", f"--max-count={limit}")
    listed = git_output(cache, "rev-list", *options, revisions, "--") or ""
    rows = [each.split() for each in listed.splitlines()]
    return [rows[0][1], *(each[0] for each in rows)] if rows else []


def _is_unfinished(change: MergedChange, tip: str, poster: Poster) -> bool:
    is_final = poster.adopt_comment(change)
    return change.commit == tip if is_final is None else not is_final


def _divide(cache: Path, line: Sequence[str], poster: Poster) -> list[MergedChange]:
    """Return the changes along main's successive commits `line`, of which the first is already known."""
    known = {each.id: each for each in commits(cache, line[0], line[-1])} if line else {}
    changes: list[MergedChange] = []
    for base, id_ in pairwise(line):
        commit = known.get(id_)
        change = MergedChange(base=base, commit=id_, since=poster.now, request=poster.request_of(id_))
        change.is_merge_commit = bool(commit and commit.is_merge)
        if change.request and commit and not commit.is_merge and changes and not changes[-1].request:
            rebased = _rebased_subjects(poster.commit_messages(change.request), commit)
            while changes and not changes[-1].request and _take(rebased, known.get(changes[-1].commit)):
                change.base, change.is_series = changes.pop().base, True
        changes.append(change)
    return changes


def _rebased_subjects(messages: Sequence[str], last: Commit) -> list[str]:
    """Return the subjects of a pull request's other commits on main. A squash leaves none."""
    subjects = [each.strip().partition("\n")[0] for each in messages]
    return subjects if _take(subjects, last) else []


def _take(subjects: list[str], commit: Commit | None) -> bool:
    """Remove the commit's subject from `subjects`, and return whether it was there."""
    if commit is None or commit.subject not in subjects:
        return False
    subjects.remove(commit.subject)
    return True
