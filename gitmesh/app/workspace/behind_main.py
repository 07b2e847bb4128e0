"""Check and edit a branch that is behind the deployed commit as if it were merged.

Compared with the last deploy's record, such a branch would appear to undo everyone else's changes, and the
suggested fixes would really undo them.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.git_advice import fetch_command, rebase_on_main_command
from gitmesh.repo.git.log import fork_point, untracked_paths
from gitmesh.repo.git.merge import MergeConflictError, merge_file
from gitmesh.repo.git.tree import open_tree
from gitmesh.text.safe import safe

_FETCH_FAILED = "origin could not be fetched"


def open_to_edit(
    repo: Path | None, *, fetch: bool = False, quiet: bool = False, only_committed: bool = False
) -> Checkout:
    """Open the working tree merged with the deployed commit, and warn if the branch is behind.

    An edit that builds on the deployed state must `fetch`: requesting the same secret generation twice
    changes no file and rotates nothing. Raises CommandError and RepoError.
    """
    own = open_mesh(repo, quiet=quiet)
    if only_committed:
        own = without_uncommitted(own)
    if fetch:
        own = own.fetched(f"; {_FETCH_FAILED}")
    checkout = merge_with_deployed(own)
    if own.fetch_failed:
        update = fetch_command(own.folder)
        warn(f"warning: using {own.where}, so this clone may be missing recent deploys: {update}")
    if checkout.on_branch:
        command = rebase_command(checkout.folder, checkout.on_branch)
        warn(safe(f"warning: this branch is behind main and is treated as if merged with it: {command}"))
    return checkout


def without_uncommitted(checkout: Checkout) -> Checkout:
    """Return the working tree without the operator's other edits, which `--sync` and `--pr` do not push."""
    committed = open_tree(checkout.folder, "HEAD").files
    paths = {*checkout.files, *committed} - checkout.on_branch.keys()
    edited = checkout.differing({path: committed.get(path) for path in paths})
    return checkout.with_files(edited) if edited else checkout


def as_pushed(before: Checkout, after: Checkout) -> tuple[Checkout, Checkout]:
    """Return both sides of an edit of the working tree without the operator's other edits."""
    committed = without_uncommitted(before)
    if committed is before:
        return before, after
    return committed, committed.with_files(before.differing({**dict.fromkeys(before.files), **after.files}))


def merge_with_deployed(checkout: Checkout) -> Checkout:
    """Merge, in memory, the changes that were deployed since the branch left main.

    Raises CommandError on a conflict, and RepoError.
    """
    # Before the first deploy, plans compare against main.
    return merge_with(checkout, checkout.deployed_commit() or "refs/remotes/origin/main")


def merge_with(checkout: Checkout, commit: str) -> Checkout:
    """Merge, in memory, the changes of main up to `commit`. Raises like `merge_with_deployed`."""
    fork = fork_point(checkout.folder, commit)
    if fork is None:
        return checkout
    base, theirs = (open_tree(checkout.folder, each).files for each in (fork, commit))
    own = {path: checkout.files.get(path) for path in {*base, *theirs} if base.get(path) != theirs.get(path)}
    if not own:
        return checkout
    files, conflicts = merge_paths(base, own, theirs, own)
    command = rebase_command(checkout.folder, own)
    if conflicts and checkout.refused:
        return checkout  # the branch's own files are invalid, whatever was deployed
    if conflicts:
        message = f"this branch is behind main, which has conflicting changes to {', '.join(conflicts)}"
        raise CommandError(message, command)
    return replace(
        checkout.preview(files),
        where=f"{checkout.where}; this branch is behind main and is checked as if merged ({command})",
        on_branch=own,
    )


def changes_on_branch(checkout: Checkout, changes: Mapping[str, bytes | None]) -> dict[str, bytes | None]:
    """Translate changes to the merged files into changes to the branch's own files.

    Raises CommandError if they touch lines that only main has.
    """
    shared = changes.keys() & checkout.on_branch.keys()
    files, _ = merge_paths(checkout.files, checkout.on_branch, changes, shared)
    # Undoing a change from main merges cleanly as an empty edit, after which main's version would win.
    again, _ = merge_paths(checkout.on_branch, files, checkout.files, files)
    if conflicts := sorted(path for path in shared if path not in again or again[path] != changes[path]):
        message = f"this branch is behind main, which has changed {', '.join(conflicts)}; nothing was written"
        raise CommandError(message, rebase_command(checkout.folder, checkout.on_branch))
    return {**changes, **files}


def rebase_command(folder: Path, on_branch: Mapping[str, bytes | None]) -> str:
    """Return the command that rebases onto main, first adding untracked files that would block it."""
    new = untracked_paths(folder, [path for path, blob in on_branch.items() if blob is not None])
    rebase = rebase_on_main_command(folder)
    return f"git add {shlex.join(new)} && {rebase}" if new else rebase


def merge_paths(
    base: Mapping[str, bytes | None],
    ours: Mapping[str, bytes | None],
    theirs: Mapping[str, bytes | None],
    paths: Iterable[str],
) -> tuple[dict[str, bytes | None], list[str]]:
    """Merge `paths` as git would. Return the merged files and the conflicting paths."""
    files, conflicts = {}, []
    for path in sorted(paths):
        try:
            files[path] = merge_file(base.get(path), ours.get(path), theirs.get(path))
        except MergeConflictError:
            conflicts.append(path)
    return files, conflicts
