"""What git adds to the answers of a check: which files were there before, and who had a name first."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from fnmatch import fnmatchcase

from gitmesh.cli.behind import CATCH_UP
from gitmesh.cli.opened import Opened
from gitmesh.core.refusal import Answer, Code, Put, Refusal, ordered
from gitmesh.core.resolve import resolve
from gitmesh.repo.approved import approved_commit
from gitmesh.repo.load import load
from gitmesh.repo.log import untracked
from gitmesh.repo.transport import RepoError
from gitmesh.repo.tree import Tree, open_tree


def with_history(opened: Opened, refusals: tuple[Refusal, ...]) -> tuple[Refusal, ...]:
    """The refusals of `opened`, answered with what its last commits and the deployed one tell."""
    refusals = tuple(_moving(each, opened) for each in refusals)
    name_held = any(each.code is Code.NAME_HELD for each in refusals)
    if not name_held and not any(each.missing for each in refusals):
        return refusals
    earlier = _earlier(opened)
    if name_held and earlier:
        resolution = resolve(opened.mesh, opened.record, load(earlier[-1].files)[0])
        refusals = ordered([*opened.refused, *resolution.refusals])
    return tuple(_restoring(each, opened.files, earlier) for each in refusals)


def _moving(refusal: Refusal, opened: Opened) -> Refusal:
    """A misnamed file is most often a new one, which `git mv` does not take."""
    command = next((each.command for each in refusal.answers if each.command), "")
    if opened.commit or not command.startswith("git mv ") or not untracked(opened.folder, refusal.at.file):
        return refusal
    return replace(refusal, answers=(replace(refusal.answers[0], command=command.removeprefix("git ")),))


def _earlier(opened: Opened) -> list[Tree]:
    """What the files were before, the newest first, as far as the repository has it."""
    last = opened.commit or "HEAD"
    trees = []
    for choices in (
        (last, f"{last}^"),
        (approved_commit(opened.folder, opened.mesh.branch) or "origin/main",),
    ):
        with suppress(RepoError):
            other = (
                tree for each in choices if (tree := open_tree(opened.folder, each)).files != opened.files
            )
            if found := next(other, None):
                trees.append(found)
    return trees


def _restoring(refusal: Refusal, files: Mapping[str, bytes], earlier: Sequence[Tree]) -> Refusal:
    """With the answer that brings back what was removed. A renamed file would be there twice."""
    for tree in earlier if refusal.missing else ():
        renamed = {files[path] for path in files.keys() - tree.files.keys() if files[path]}
        gone = sorted(
            path
            for path in tree.files.keys() - files.keys()
            if any(fnmatchcase(path, each) for each in refusal.missing) and tree.files[path] not in renamed
        )
        if gone:
            command = shlex.join(("git", "restore", f"--source={str(tree.commit)[:12]}", "--", *gone))
            return replace(
                refusal, answers=(Answer("bring back what was removed", command), *refusal.answers)
            )
    return refusal


def for_branch(refusal: Refusal, merged: Mapping[str, bytes], own: Mapping[str, bytes]) -> Refusal:
    """A refusal of the files as `merged` with main. What the branch lacks can't be mended in it."""
    puts = (edit for each in refusal.answers for edit in each.edits if isinstance(edit, Put))
    if all(merged.get(at.file) == own.get(at.file) for at in (refusal.at, *(each.at for each in puts))):
        return refusal
    later = (replace(each, edits=()) for each in refusal.answers)
    return replace(refusal, answers=(Answer("catch up with main first", CATCH_UP), *later))
