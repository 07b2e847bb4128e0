"""A branch that lacks what is deployed is judged and edited as its merge would be.

The record is that of the last deploy. Held against it, such a branch would seem to undo all that others did
since, and the answers to that would do so for real.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.log import logger
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.repo.git.log import fork_point, untracked
from gitmesh.repo.git.merge import MergeConflictError, merge_file
from gitmesh.repo.git.tree import open_tree
from gitmesh.report.safe import safe

REBASE = "git rebase --autostash origin/main"
_UNHEARD = "origin could not be fetched"


def open_to_edit(repo: Path | None, *, fetch: bool = False, quiet: bool = False) -> Checkout:
    """The files for a command that changes them, as `merge_with_deployed` has them; it says so where those
    are not what lies there. A command that goes on from what is deployed must `fetch`: a generation that is
    asked for a second time is no change to git, and nothing is rotated. Raises CommandError, RepoError."""
    own = open_mesh(repo, quiet=quiet)
    if fetch:
        own = own.fetched(f"; {_UNHEARD}")
    checkout = merge_with_deployed(own)
    if own.fetch_failed:
        logger.warning(f"warning: {_UNHEARD}, so this clone may be missing recent deploys: git fetch")
    if checkout.on_branch:
        command = catch_up(checkout.folder, checkout.on_branch)
        logger.warning(
            safe(f"warning: this branch is behind main and is treated as if merged with it: {command}")
        )
    return checkout


def merge_with_deployed(checkout: Checkout) -> Checkout:
    """The files at hand with what was deployed since their branch left main. Raises CommandError where git
    would stop at a conflict, and RepoError."""
    # Before the first deploy a plan is held against main.
    deployed = checkout.deployed() or "refs/remotes/origin/main"
    fork = fork_point(checkout.folder, deployed)
    if fork is None:
        return checkout
    base, theirs = (open_tree(checkout.folder, each).files for each in (fork, deployed))
    own = {path: checkout.files.get(path) for path in {*base, *theirs} if base.get(path) != theirs.get(path)}
    if not own:
        return checkout
    files, conflicts = _merge(base, own, theirs, own)
    command = catch_up(checkout.folder, own)
    if conflicts and checkout.refused:
        return checkout  # its files are wrong as they are, whatever was deployed
    if conflicts:
        message = f"this branch is behind main, which has conflicting changes to {', '.join(conflicts)}"
        raise CommandError(message, command)
    return replace(
        checkout.preview(files),
        where=f"{checkout.where}; this branch is behind main and is checked as if merged ({command})",
        on_branch=own,
    )


def changes_on_branch(checkout: Checkout, changes: Mapping[str, bytes | None]) -> dict[str, bytes | None]:
    """Changes to the files as merged, made to the branch's own. Raises CommandError where they touch what
    only main has."""
    shared = changes.keys() & checkout.on_branch.keys()
    files, _ = _merge(checkout.files, checkout.on_branch, changes, shared)
    # Setting back what main has changed merges cleanly, as no change at all, and main's would win.
    again, _ = _merge(checkout.on_branch, files, checkout.files, files)
    if conflicts := sorted(path for path in shared if path not in again or again[path] != changes[path]):
        message = f"this branch is behind main, which has changed {', '.join(conflicts)}; nothing was written"
        raise CommandError(message, catch_up(checkout.folder, checkout.on_branch))
    return {**changes, **files}


def catch_up(folder: Path, on_branch: Mapping[str, bytes | None]) -> str:
    """The command that does it. A rebase stops at a file that main brings and git does not know here yet."""
    new = untracked(folder, [path for path, blob in on_branch.items() if blob is not None])
    return f"git add {shlex.join(new)} && {REBASE}" if new else REBASE


def _merge(
    base: Mapping[str, bytes | None],
    ours: Mapping[str, bytes | None],
    theirs: Mapping[str, bytes | None],
    paths: Iterable[str],
) -> tuple[dict[str, bytes | None], list[str]]:
    """Those files as git would merge them, and those at which it would stop."""
    files, conflicts = {}, []
    for path in sorted(paths):
        try:
            files[path] = merge_file(base.get(path), ours.get(path), theirs.get(path))
        except MergeConflictError:
            conflicts.append(path)
    return files, conflicts
