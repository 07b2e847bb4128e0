"""Query commit history for ancestry, authors and reverts."""

from __future__ import annotations

import hashlib
import os
import re
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path, PurePosixPath

from msgspec import Struct

from gitmesh.repo.git.run import environment, git_command_for

_REVERTS = re.compile("This reverts commit ([0-9a-f]{40,64})")
"""The line that `git revert` and the forges' revert buttons write."""
_MAX_COMMITS = 1000


class Commit(Struct, frozen=True):
    """A commit's id, author, Unix timestamp and message."""

    id: str
    author: str
    when: int
    message: str
    is_merge: bool = False

    @property
    def subject(self) -> str:
        return self.message.partition("\n")[0]


def is_ancestor(repo: Path, commit: str, tip: str) -> bool:
    """Return whether `commit` is `tip` or its ancestor. False if either is missing."""
    return _git(repo, "merge-base", "--is-ancestor", commit, tip).returncode == 0


def fork_point(repo: Path, commit: str) -> str | None:
    """Return the commit where HEAD forked from origin's main, if that was before `commit`.

    Returns None otherwise, if a merge in progress includes `commit`, or if the clone is too shallow.
    """
    # 0: HEAD contains the commit. 128: either is missing, as in a mesh that was never pushed.
    if _git(repo, "merge-base", "--is-ancestor", commit, "HEAD").returncode != 1:
        return None
    if is_ancestor(repo, commit, "MERGE_HEAD") or not is_ancestor(repo, commit, "refs/remotes/origin/main"):
        return None
    return _git(repo, "merge-base", "HEAD", commit).stdout.decode().strip() or None


def superseded_files(repo: Path, tip: str, pattern: str, files: Mapping[str, bytes]) -> dict[str, str]:
    """Return the `files` that repeat an earlier version from the history of `pattern` up to `tip`.

    Each path maps to the blob id of the version that was introduced last. A revert introduces no version.
    """
    options = ("--raw", "--no-abbrev", "--diff-filter=AM")
    versions: dict[str, list[str]] = {}
    for line in _changes(repo, *options, "--format=", tip, "--", pattern).splitlines():
        if line.startswith(":"):
            _, _, _, blob, _, path = line.split(maxsplit=5)
            known = versions.setdefault(path, [])
            if blob not in known:
                known.append(blob)
    found = {}
    for path, (*earlier, newest) in versions.items():
        if path in files and _blob_id(files[path]) in earlier:
            found[path] = newest
    return found


def content_before_deletion(repo: Path, path: str) -> bytes:
    """Return the last content of a deleted file, or nothing if HEAD's history lacks the file."""
    deletion = _git(repo, "rev-list", "-1", "HEAD", "--", path).stdout.decode().strip()
    return _git(repo, "cat-file", "blob", f"{deletion}^:{path}").stdout if deletion else b""


def _blob_id(content: bytes) -> str:
    return hashlib.sha1(b"blob %d\0%b" % (len(content), content), usedforsecurity=False).hexdigest()


def added_lines(
    repo: Path, tips: Iterable[str], patterns: Iterable[str], text: str
) -> Iterator[tuple[str, list[str]]]:
    """Yield (path, added lines that contain `text`) for each change up to `tips`, oldest first."""
    options = ("--patch", "--unified=0", "--no-prefix", "--text", "--no-textconv", f"-G{re.escape(text)}")
    patches = _changes(repo, *options, "--format=", *tips, "--", *patterns)
    for patch in patches.split("\n+++ ")[1:]:
        path, *lines = patch.split("\n")
        yield path, [line[1:] for line in lines if line.startswith("+") and text in line]


def _changes(repo: Path, *arguments: str) -> str:
    """Return `git log` for the available history, oldest first and regardless of the user's settings."""
    order = ("--reverse", "--topo-order", "--root", "--ignore-missing")
    plain = ("--no-renames", "--no-follow", "--no-color", "--no-show-signature")
    return _git(repo, "log", *order, *plain, *arguments).stdout.decode("utf-8", "replace")


def untracked_paths(repo: Path, paths: Iterable[str]) -> list[str]:
    """Return the sorted `paths` that contain no tracked files, or [] outside a repository."""
    done = _git(repo, "ls-files", "-z")
    known = {PurePosixPath(each) for each in os.fsdecode(done.stdout).split("\0")}
    known |= {folder for each in known for folder in each.parents}
    return [] if done.returncode else sorted(each for each in paths if PurePosixPath(each) not in known)


def is_unignored(repo: Path, path: Path) -> bool:
    """Return whether `path` is inside the working tree and not ignored by git."""
    return _git(repo, "check-ignore", "--quiet", "--", str(path.resolve())).returncode == 1


def commits(repo: Path, after: str, upto: str) -> tuple[Commit, ...]:
    """Return the newest commits in `after..upto` (unbounded if `after` is ""), or () for a bad range."""
    span = f"{after}..{upto}" if after else upto
    options = ("--topo-order", "--no-show-signature")
    form = "--format=%H%x00%an%x00%ct%x00%P%x00%B"
    done = _git(repo, "log", "-z", f"--max-count={_MAX_COMMITS}", *options, form, span, "--")
    if done.returncode:
        return ()
    fields = done.stdout.decode("utf-8", "replace").split("\0")
    found = zip(*[iter(fields)] * 5, strict=False)
    return tuple(
        Commit(id_, author, int(when), message.strip(), " " in parents)
        for id_, author, when, parents, message in found
    )


def main_line(repo: Path, after: str, upto: str) -> tuple[str, ...]:
    """Return main's successive tips in `after..upto`, oldest first, or () if they are unrelated.

    A merge that could have been a fast-forward, such as a pull request after a restore, is followed into the
    merged branch.
    """
    listed = _git(repo, "rev-list", "--parents", "--ancestry-path", f"{after}..{upto}", "--").stdout.decode()
    parents = {words[0]: words[1:] for words in map(str.split, listed.splitlines())}

    def leads_to(commit: str, earlier: str) -> bool:
        """Return whether first parents lead from `commit` to `earlier`."""
        while commit != earlier and commit in parents:
            commit = parents[commit][0]
        return commit == earlier

    found = []
    while upto in parents:
        found.append(upto)
        within = [each for each in parents[upto] if each in parents or each == after]
        upto = within[-1] if leads_to(within[-1], within[0]) else within[0]
    return tuple(reversed(found))


def first_revert(targets: Iterable[Commit], since: Iterable[Commit]) -> Commit | None:
    """Return the first commit in `since` that reverts any of `targets`, or None."""
    ids = {each.id for each in targets}
    return next((each for each in since if ids & set(_REVERTS.findall(each.message))), None)


def _git(repo: Path, *arguments: str) -> subprocess.CompletedProcess[bytes]:
    return subprocess.run(
        [*git_command_for(repo), *arguments], env=environment(), capture_output=True, check=False
    )
