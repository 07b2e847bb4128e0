"""Publish each stage of a removal as one commit, and find the pull request of an earlier run."""

from __future__ import annotations

from collections.abc import Callable
from enum import StrEnum

from gitmesh.app.edits.save_edits import write_changes
from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.publish.publish import publish_edit
from gitmesh.app.publish.pull_requests import find_proposal
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.local_git import git_output
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.trust.succession import PENDING_ROOT_PATH

_WRITING = "gitmesh.removal"
"""The git setting with the title of the commit that is being written. Only a killed run leaves it set."""
SIGN_HINT = "have the other holders of root keys run `gitmesh trust sign --key FILE`, commit and push"


class RemovalState(StrEnum):
    """How a run ended (schemas/node-remove.json)."""

    PLANNED = "planned"
    REMOVED = "removed"
    CANCELLED = "cancelled"
    AWAITS_MERGE = "awaits-merge"
    AWAITS_APPROVAL = "awaits-approval"
    AWAITS_SIGNATURES = "awaits-signatures"
    AWAITS_DNS = "awaits-dns"


class OperatorNeededError(Exception):
    """The removal continues once a person has taken the `steps`. All services run meanwhile."""

    def __init__(self, state: RemovalState, *steps: str, pull_request: str | None = None) -> None:
        self.state, self.steps, self.pull_request = state, steps, pull_request


def update_clone(clone: OperatorClone) -> None:
    """Make the clone equal to origin's main, setting aside the unpublished edit of a killed run."""
    if clone.branch() != "main":
        raise CommandError("this clone is not on main", "git switch main")
    if title := git_output(clone.folder, "config", _WRITING):
        if clone.unpushed() == [title]:
            clone.git("reset", "--quiet", "--keep", "HEAD^")
        if paths := _uncommitted(clone):
            clone.git("reset", "--quiet", "--", *paths)
            clone.git("stash", "push", "--quiet", "--include-untracked", "--message", title, "--", *paths)
            warn("stashed the uncommitted files of an interrupted run")
        clone.git("config", "--unset", _WRITING)
    if paths := _uncommitted(clone):
        raise CommandError(f"{paths[0]} has uncommitted changes\ndeploy or stash them first", "git status")
    clone.fast_forward()


def publish_stage(clone: OperatorClone, title: str, write: Callable[[], None]) -> None:
    """Commit and push what `write` changes. Raise `OperatorNeededError` if that needs a merge."""
    steps = []
    if not (proposal := find_proposal(clone.folder, title)):
        clone.git("config", _WRITING, title)
        try:
            write()
            paths = _uncommitted(clone)
            # On main, an unsigned trust root would block all deployments.
            steps = [f"on that branch, {SIGN_HINT}"] if PENDING_ROOT_PATH in paths else []
            proposal = publish_edit(clone, title, paths, pull_request=bool(steps))
        finally:
            if paths := _uncommitted(clone):
                clone.discard(paths)
            clone.git("config", "--unset", _WRITING)
    if proposal:
        steps = [*proposal.describe().splitlines(), *steps, "merge it into main"]
        raise OperatorNeededError(RemovalState.AWAITS_MERGE, *steps, pull_request=proposal.url)


def write_mesh(before: Checkout, after: Checkout) -> None:
    write_changes(before, before.differing({**dict.fromkeys(before.files), **after.files}))


def _uncommitted(clone: OperatorClone) -> list[str]:
    """Return the changed files of the mesh, without strays such as key files."""
    if not (changed := clone.uncommitted()):
        return []
    trees = (open_mesh(clone.folder, revision, quiet=True) for revision in (None, "HEAD"))
    return sorted(changed & {path for each in trees for path in each.files})
