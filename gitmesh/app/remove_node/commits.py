"""Publish each stage of a removal as one commit, and find the pull request of an earlier run."""

from __future__ import annotations

from collections.abc import Callable
from enum import StrEnum

from msgspec import Struct

from gitmesh.app.edits.save_edits import changes_between, write_changes
from gitmesh.app.publish.base import Base, update_main
from gitmesh.app.publish.committed_change import CommittedChange
from gitmesh.app.publish.publisher import MeshChange, publish, require_separable
from gitmesh.app.publish.pull_requests import PushedBranch, find_proposal
from gitmesh.app.publish.scratch import temporary_worktree
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.trust.succession import PENDING_ROOT_PATH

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


class RemovalCommit(StrEnum):
    """The commits of a removal. Each value is a subject without the old node's name."""

    SERVICES = "Move the services of"
    ROLES = "Move the roles of"
    RETIREMENT = "Retire"
    CANCELLATION = "Keep"
    REVOCATION = "Revoke the lost node"
    RESTORATION = "Restore the services of"


class OperatorNeededError(Exception):
    """The removal continues once a person has taken the `steps`. All services run meanwhile."""

    def __init__(self, state: RemovalState, *steps: str, pull_request: str | None = None) -> None:
        self.state, self.steps, self.pull_request = state, steps, pull_request


class StageCommits(Struct, frozen=True):
    """The commits that remove the node `old`. Methods raise `CommandError` and `OperatorNeededError`."""

    clone: OperatorClone
    old: str

    def update(self) -> Base:
        """Make the clone's main equal to origin's."""
        return update_main(self.clone)

    def find_proposal(self, kind: RemovalCommit) -> PushedBranch | None:
        return find_proposal(self.clone, lambda change: self._kind_of(change) is kind)

    def publish(
        self,
        kind: RemovalCommit,
        write: Callable[[Checkout], None],
        before_push: Callable[[], None] = lambda: None,
    ) -> None:
        """Publish what `write` changes in a temporary copy of main, unless it already awaits a merge.

        `before_push` is called once none of the operator's work is in the way.
        """
        base = self.update()
        if proposal := self.find_proposal(kind):
            raise _awaits_merge(proposal)
        with temporary_worktree(self.clone, base.commit, "removal") as worktree:
            before = open_mesh(worktree.folder)
            write(before)
            after = open_mesh(worktree.folder, like=before)
        files = changes_between(before, after)
        # On main, an unsigned trust root would block all deployments.
        needs_signatures = PENDING_ROOT_PATH in files
        change = MeshChange(f"{kind} {self.old}", files, pull_request=needs_signatures)
        require_separable(base, change)
        before_push()
        if proposal := publish(base, change):
            raise _awaits_merge(proposal, *([f"on that branch, {SIGN_HINT}"] if needs_signatures else []))

    def _kind_of(self, change: CommittedChange) -> RemovalCommit | None:
        if not all(self.old in side.mesh.nodes for side in (change.before, change.after)):
            return None
        before, after = (Removal(side, self.old, "") for side in (change.before, change.after))
        had, has = (len(side.assignments) + len(side.replicas) for side in (before, after))
        has_fewer_services = has < had
        if after.node.state == "revoked" and after.node.successor and not after.node.retired:
            if (before.node.state, before.node.successor) != (after.node.state, after.node.successor):
                return RemovalCommit.REVOCATION
            return RemovalCommit.RESTORATION if has_fewer_services else None
        if before.node.successor and before.roles != after.roles:
            return RemovalCommit.ROLES
        if after.node.retired and not before.node.retired:
            return RemovalCommit.RETIREMENT
        if before.node.successor and not after.node.successor:
            return RemovalCommit.CANCELLATION
        if after.node.successor and (has_fewer_services or not before.node.successor):
            return RemovalCommit.SERVICES
        return None


def _awaits_merge(proposal: PushedBranch, *steps: str) -> OperatorNeededError:
    lines = [*proposal.describe().splitlines(), *steps, "merge it into main"]
    return OperatorNeededError(RemovalState.AWAITS_MERGE, *lines, pull_request=proposal.url)


def write_mesh(before: Checkout, after: Checkout) -> None:
    write_changes(before, changes_between(before, after))
