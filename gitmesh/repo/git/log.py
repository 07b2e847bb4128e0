"""What lies between two commits: who changed what, and what was taken back."""

from __future__ import annotations

import hashlib
import os
import re
import subprocess
from collections.abc import Iterable
from pathlib import Path, PurePosixPath

from msgspec import Struct

from gitmesh.repo.git.run import environment, in_repository

_REVERTS = re.compile("This reverts commit ([0-9a-f]{40,64})")
"""What `git revert` writes, and the forges' buttons."""
_MOST = 1000
"""So many commits are read, the newest."""


class Commit(Struct, frozen=True):
    """A commit, who wrote it, its message and when it was made, in seconds."""

    id: str
    author: str
    when: int
    message: str

    @property
    def subject(self) -> str:
        """The first line of its message."""
        return self.message.partition("\n")[0]


def is_ancestor(repo: Path, commit: str, tip: str) -> bool:
    """Whether `commit` is `tip` or in its history; not where the repository lacks one of them."""
    return _git(repo, "merge-base", "--is-ancestor", commit, tip).returncode == 0


def fork_point(repo: Path, commit: str) -> str | None:
    """Where the branch at hand left origin's main, if that was before `commit` of main. None too where the
    merge under way brings that commit, and where a shallow clone can't tell."""
    # 0: the branch has it. 128: one of the two is not there, as in a mesh that was never pushed.
    if _git(repo, "merge-base", "--is-ancestor", commit, "HEAD").returncode != 1:
        return None
    if is_ancestor(repo, commit, "MERGE_HEAD") or not is_ancestor(repo, commit, "refs/remotes/origin/main"):
        return None
    return _git(repo, "merge-base", "HEAD", commit).stdout.decode().strip() or None


def ever_had(repo: Path, tip: str, content: bytes) -> bool:
    """Whether a file had this content in `tip` or its history, as far as the repository has that."""
    blob = hashlib.sha1(b"blob %d\0%b" % (len(content), content), usedforsecurity=False).hexdigest()
    return bool(_git(repo, "log", "-1", "--format=%H", f"--find-object={blob}", tip, "--").stdout)


def untracked(repo: Path, paths: Iterable[str]) -> list[str]:
    """Those at and below which the index has nothing, sorted; none where there is no repository."""
    done = _git(repo, "ls-files", "-z")
    known = {PurePosixPath(each) for each in os.fsdecode(done.stdout).split("\0")}
    known |= {folder for each in known for folder in each.parents}
    return [] if done.returncode else sorted(each for each in paths if PurePosixPath(each) not in known)


def unignored(repo: Path, path: Path) -> bool:
    """Whether `git add -A` would take a file: it lies in the work tree, and no `.gitignore` names it."""
    return _git(repo, "check-ignore", "--quiet", "--", str(path.resolve())).returncode == 1


def commits(repo: Path, after: str, upto: str) -> tuple[Commit, ...]:
    """The commits from `upto` back to `after`, which is not among them, or to the first where that is empty.
    Nothing where the repository lacks one of them."""
    span = f"{after}..{upto}" if after else upto
    form = "--format=%H%x00%an%x00%ct%x00%B"
    done = _git(repo, "log", "-z", f"--max-count={_MOST}", "--topo-order", form, span, "--")
    if done.returncode:
        return ()
    fields = done.stdout.decode("utf-8", "replace").split("\0")
    found = zip(*[iter(fields)] * 4, strict=False)
    return tuple(Commit(id_, author, int(when), message.strip()) for id_, author, when, message in found)


def main_line(repo: Path, after: str, upto: str) -> tuple[str, ...]:
    """The commits that main was at from `after`, which is not among them, to `upto`, the oldest first; none
    where it does not descend from that. A merge that only brought main forward, as a pull request does after
    a restore, is followed into what it merged."""
    listed = _git(repo, "rev-list", "--parents", "--ancestry-path", f"{after}..{upto}", "--").stdout.decode()
    parents = {words[0]: words[1:] for words in map(str.split, listed.splitlines())}

    def leads_to(commit: str, earlier: str) -> bool:
        while commit != earlier and commit in parents:
            commit = parents[commit][0]
        return commit == earlier

    found = []
    while upto in parents:
        found.append(upto)
        within = [each for each in parents[upto] if each in parents or each == after]
        upto = within[-1] if leads_to(within[-1], within[0]) else within[0]
    return tuple(reversed(found))


def first_revert(which: Iterable[Commit], since: Iterable[Commit]) -> Commit | None:
    """The first commit `since` that reverts one of `which`."""
    ids = {each.id for each in which}
    return next((each for each in since if ids & set(_REVERTS.findall(each.message))), None)


def _git(repo: Path, *arguments: str) -> subprocess.CompletedProcess[bytes]:
    return subprocess.run(
        [*in_repository(repo), *arguments], env=environment(), capture_output=True, check=False
    )
