"""A branch that lacks what is deployed is judged as its merge would be.

The record is that of the last deploy. Held against it, such a branch would seem to undo all that others did
since, and the answers to that would do so for real.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable
from pathlib import Path

import click
from msgspec.structs import replace

from gitmesh.cli.errors import CommandError
from gitmesh.cli.workspace.checkout import Checkout, open_mesh
from gitmesh.repo.git.log import fork_point, untracked
from gitmesh.repo.git.tree import open_tree

CATCH_UP = "git rebase --autostash origin/main"


def open_to_edit(repo: Path | None) -> Checkout:
    """The files as they lie there, for a command that goes by them alone: it warns where they lack what is
    deployed. Raises as `open_mesh` does."""
    checkout = open_mesh(repo)
    deployed = checkout.deployed()
    if deployed is not None and fork_point(checkout.folder, deployed) is not None:
        click.echo(f"warning: this branch is behind main, and lacks what is new there: {CATCH_UP}", err=True)
    return checkout


def require_caught_up(checkout: Checkout, name: str, is_in: Callable[[Checkout], bool]) -> None:
    """For a `name` that the files at hand lack: raise CommandError where catching up brings it, since making
    it here would be a second one. Raises RepoError."""
    merged = merge_with_deployed(checkout)
    if merged is not checkout and is_in(merged):
        raise CommandError(f"`{name}` is on main, and this branch is behind that", CATCH_UP)


def merge_with_deployed(checkout: Checkout) -> Checkout:
    """The files at hand with what was deployed since their branch left main. Raises CommandError where both
    have changed one file, which is git's to merge, and RepoError."""
    if checkout.refused:
        return checkout  # its files are wrong as they are, whatever was deployed
    # Before the first deploy a plan is held against main.
    deployed = checkout.deployed() or "refs/remotes/origin/main"
    fork = fork_point(checkout.folder, deployed)
    if fork is None:
        return checkout
    base, theirs = (open_tree(checkout.folder, each).files for each in (fork, deployed))
    news = {path: theirs.get(path) for path in {*base, *theirs} if base.get(path) != theirs.get(path)}
    both = sorted(
        path for path, blob in news.items() if checkout.files.get(path) not in (base.get(path), blob)
    )
    if both:
        # A rebase stops at a file that git does not know yet.
        new = [path for path in both if path in checkout.files and untracked(checkout.folder, path)]
        mend = f"git add {shlex.join(new)} && {CATCH_UP}" if new else CATCH_UP
        raise CommandError(f"this branch is behind main, which has changed {', '.join(both)} too", mend)
    where = f"{checkout.where}; this branch is behind that, and is judged as merged ({CATCH_UP})"
    return replace(checkout.with_files(news), where=where) if news else checkout
