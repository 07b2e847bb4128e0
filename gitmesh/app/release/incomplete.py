"""Find the differences between a build's directory and its commit that `git status` may not show."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from enum import Enum
from pathlib import Path

from gitmesh.app.release.private_files import used_paths
from gitmesh.app.release.source import HASH_LENGTH, BuildSource
from gitmesh.app.workspace.local_git import git_output
from gitmesh.core.model.wording import first_and_more
from gitmesh.repo.git.run import query_git

_SUBMODULE_MODE = "160000"
_LFS_POINTER = b"version https://git-lfs.github.com/spec/"


class SourceGap(Enum):
    """What is wrong with some paths, and the fix."""

    NO_SUBMODULE = ("a submodule is not checked out", "run `git submodule update --init --recursive`")
    CHANGED_SUBMODULE = ("a submodule has changes", "commit them, or run `git submodule update --recursive`")
    LFS_POINTER = ("a file is only a Git LFS pointer", "run `git lfs pull`")
    SPARSE = ("a file is not checked out", "run `git sparse-checkout disable`, or restore it")
    HIDDEN_EDIT = (
        "a file has changes that git is told to overlook",
        "undo that with `git update-index --no-skip-worktree` or `--no-assume-unchanged`",
    )


def incomplete_source_warnings(source: BuildSource) -> list[str]:
    """Return a warning for each kind of gap that can affect the image."""
    warnings = []
    for gap, paths in find_gaps(source).items():
        (problem, fix), commit = gap.value, (source.commit or "")[:HASH_LENGTH]
        warnings.append(
            f"the source differs from commit {commit}: {problem} ({first_and_more(paths)}); {fix}"
        )
    return warnings


def find_gaps(source: BuildSource) -> dict[SourceGap, list[str]]:
    """Return the paths with a gap that the build may use. A directory ends in a slash."""
    found = dict(_gaps_in(source.folder)) if source.commit else {}
    gaps: dict[SourceGap, list[str]] = {}
    for path in used_paths(source, sorted(found)) if found else ():
        gaps.setdefault(found[path], []).append(path)
    return gaps


def separately_fetched_paths(source: BuildSource) -> tuple[list[str], list[str]]:
    """Return the submodules and the LFS files that the build may use, which a plain checkout lacks."""
    entries = _query(source.folder, "ls-files", "-z", "--stage")
    submodules = [each.partition("\t")[2] + "/" for each in entries if each.startswith(_SUBMODULE_MODE)]
    return list(used_paths(source, submodules)), list(used_paths(source, _lfs_files(source.folder)))


def _gaps_in(folder: Path) -> Iterator[tuple[str, SourceGap]]:
    for entry in _query(folder, "ls-files", "-z", "--stage", "-v"):
        details, _, path = entry.partition("\t")
        flag, mode, id_, _ = details.split()
        is_overlooked = flag == "S" or flag.islower()  # skip-worktree and assume-unchanged
        if is_overlooked and not os.path.lexists(folder / path):
            yield path, SourceGap.SPARSE
        elif mode == _SUBMODULE_MODE:
            yield from ((f"{path}/{inner}", gap) for inner, gap in _submodule_gaps(folder / path, id_))
        elif is_overlooked and _has_other_content(folder, path, id_):
            yield path, SourceGap.HIDDEN_EDIT
    for path in _lfs_files(folder):
        with suppress(OSError), (folder / path).open("rb") as file:
            if file.read(len(_LFS_POINTER)) == _LFS_POINTER:
                yield path, SourceGap.LFS_POINTER


def _has_other_content(folder: Path, path: str, blob: str) -> bool:
    return not (folder / path).is_symlink() and git_output(folder, "hash-object", "--", path) != blob


def _submodule_gaps(folder: Path, commit: str) -> Iterator[tuple[str, SourceGap]]:
    if not (folder / ".git").exists():
        yield "", SourceGap.NO_SUBMODULE
        return
    # The setting `ignore` hides both from the status of the enclosing repository.
    is_edited = git_output(folder, "--no-optional-locks", "status", "--porcelain", "-uno")
    if is_edited or git_output(folder, "rev-parse", "HEAD") != commit:
        yield "", SourceGap.CHANGED_SUBMODULE
    yield from _gaps_in(folder)


def _lfs_files(folder: Path) -> list[str]:
    # In a subdirectory, git 2.39 matches nothing with the pathspec `:(attr:filter=lfs)`.
    tracked = query_git(folder, "ls-files", "-z").stdout
    fields = _query(folder, "check-attr", "-z", "--stdin", "filter", given=tracked)
    return [path for path, value in zip(fields[::3], fields[2::3], strict=True) if value == "lfs"]


def _query(folder: Path, *arguments: str, given: bytes | None = None) -> list[str]:
    return os.fsdecode(query_git(folder, *arguments, given=given).stdout).split("\0")[:-1]
