"""An approval that waits, made again from its commit: whether it may be signed, and published."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field

from gitmesh.core.model.record import EMPTY, Record
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.deploy.content import RECORD, approved_files, bound_files, content, full_record
from gitmesh.deploy.pending import (
    PendingApproval,
    approval_of,
    open_pending,
    same_content,
    same_files,
    why_differs,
)
from gitmesh.deploy.remote_state import RemoteState
from gitmesh.deploy.replay import replayed_record
from gitmesh.deploy.revocations import revoked_recipients
from gitmesh.repo.git.log import commits, first_revert, is_ancestor
from gitmesh.repo.git.transport import RepoError
from gitmesh.trust.counters import SKIPPED
from gitmesh.trust.documents import Approval, Role, Root
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.sshsig import raw_key
from gitmesh.trust.verify import open_record


class StaleApprovalError(Exception):
    """Why an approval can't be published any more: it counts as if nobody had signed it."""


class ApprovalMismatchError(Exception):
    """What an approval says that is not so here: nobody signs or publishes it."""


class ApprovalBase(Struct, frozen=True):
    """What the next approval is made upon: the one that stands, one that waits, or nothing yet.

    `files` are those that it approves, `record` is the one to resolve with, `root` the version of the root
    that they are published under, and `number` the least that the next approval may have.
    """

    number: int
    approval: Approval | None = None
    digest: str = ""
    files: Mapping[str, bytes] = field(default_factory=dict)
    record: Record = EMPTY
    root: int = 0
    deploy: int = 0

    @property
    def commit(self) -> str:
        """The commit of main that it approves; empty where there is none."""
        return "" if self.approval is None else self.approval.source.commit

    def approves(self, other: Approval) -> bool:
        """Whether this one approves the same files as another."""
        return self.approval is not None and same_files(self.approval, other)

    def record_for(self, remote_state: RemoteState, commit: str, number: int) -> Record:
        """The record to resolve `commit` with, for the approval `number`. One that leaps follows a restore,
        and whoever makes it again tells by that. Raises RepoError."""
        if number <= (0 if self.approval is None else self.approval.seq) + SKIPPED:
            return self.record
        return replayed_record(remote_state.cache, self.record, self.commit, commit)

    def is_past(self, remote_state: RemoteState, commit: str) -> bool:
        """Whether this one approves a later commit of main than `commit`. Not where main was reset to before
        its own: then the earlier one is what main says."""
        later = commit != self.commit and is_ancestor(remote_state.cache, commit, self.commit)
        return later and is_ancestor(remote_state.cache, self.commit, remote_state.commit)

    def says(self, there: RemoteState, approval: Approval) -> bool:
        """Whether this one approves the same as `approval` of main as it is `there`, which goes on from it: a
        commit that changes nothing needs nobody's approval."""
        same = self.approves(approval) and self.root == there.trusted.root.version
        return same and is_ancestor(there.cache, self.commit, there.commit)


def base_of(remote_state: RemoteState) -> ApprovalBase:
    """What stands, as the next approval is made upon it. Raises `VerificationError` and RepoError."""
    head = remote_state.head
    if head is None:
        return ApprovalBase(remote_state.least_approval)
    return ApprovalBase(
        number=remote_state.least_approval,
        approval=head.approval,
        digest=head.approval_sha256,
        files=approved_files(remote_state.seen.files, head),
        record=remote_state.record,
        root=remote_state.published.trusted.root.version,
        deploy=head.deploy.seq,
    )


class RebuiltApproval(Struct, frozen=True):
    """An approval that `waits`, over its `base`, as it is made here: `there` is what its commit says, `files`
    are those that it approves, `resolution` is None where it approves for another term what stands."""

    waits: PendingApproval
    base: ApprovalBase
    there: RemoteState
    files: Mapping[str, bytes]
    resolution: Resolution | None

    @property
    def next_base(self) -> ApprovalBase:
        """This one, for an approval that is made upon it."""
        approval = self.waits.approval
        same = self.files[RECORD] == self.base.files.get(RECORD)
        record = self.base.record if same else open_record(approval, self.files[RECORD])
        whole = full_record(record, approval, self.files)
        version = self.there.trusted.root.version
        return ApprovalBase(
            number=approval.seq + 1,
            approval=approval,
            digest=self.waits.digest,
            files=self.files,
            record=whole,
            root=version,
        )


def rebuild_approval(
    remote_state: RemoteState, base: ApprovalBase, waits: PendingApproval, now: int
) -> RebuiltApproval:
    """The approval `waits`, whose signers are those who may approve it under its own root and under main's.

    Raises `StaleApprovalError` and `ApprovalMismatchError`.
    """
    approval = waits.approval
    if approval.prev != base.digest or approval.seq < base.number:
        raise StaleApprovalError("is not based on the preceding approval")
    if approval.expires <= now:
        raise StaleApprovalError("has expired")
    renews = base.approval is not None and same_content(approval, base.approval)
    there = (
        remote_state.published if renews else _at(remote_state, base, approval.source.commit, approval.seq)
    )
    root = there.trusted.root
    if root.roles.deployer != remote_state.trusted.root.roles.deployer:
        raise StaleApprovalError(
            "would be published under a trust root whose controller key differs from the one on main"
        )
    if renews:
        resolution, files = None, base.files
    else:
        resolution, refusals = there.resolve()
        if refusals:
            raise StaleApprovalError("is for a commit that does not resolve against the current deployment")
        files = bound_files(content(resolution, there.tree.files))
        if whom := revoked_recipients(remote_state, there, base.files, files):
            raise StaleApprovalError(f"would give secrets to {whom}")
    expected = approval_of(
        files, approval.source if renews else there.source, root, approval.seq, approval.prev, now
    )
    wrong = why_differs(approval, expected, now, root.limits.approval_max_age)
    if wrong is not None:
        raise ApprovalMismatchError(wrong)
    return RebuiltApproval(_by_both(waits, root, remote_state.trusted.root), base, there, files, resolution)


def _at(remote_state: RemoteState, base: ApprovalBase, commit: str, number: int) -> RemoteState:
    """Main as of `commit`, which it still stands by, for approval `number`. Raises `StaleApprovalError`."""
    if not is_ancestor(remote_state.cache, commit, remote_state.commit):
        raise StaleApprovalError("is for a commit that is no longer on main")
    if base.is_past(remote_state, commit):
        raise StaleApprovalError("is for a commit older than the deployed one")
    back = first_revert(
        commits(remote_state.cache, base.commit, commit),
        commits(remote_state.cache, commit, remote_state.commit),
    )
    if back is not None:
        raise StaleApprovalError(f"is for a change that commit {back.id[:12]} has since reverted on main")
    try:
        there = remote_state.at(commit, base.record_for(remote_state, commit, number))
    except (VerificationError, RepoError):
        raise StaleApprovalError("is for a commit whose trust root fails verification") from None
    if there.trusted.root.version < base.root:
        raise StaleApprovalError("is for a commit older than the current trust root")
    return there


def _by_both(waits: PendingApproval, root: Root, newest: Root) -> PendingApproval:
    """With the signers who may approve under both roots: nodes go by `root`, and whoever has left since by
    `newest` signs nothing more. Raises `StaleApprovalError` where too few are left."""
    one, other = root.roles.approver, newest.roles.approver
    if one == other:
        return waits
    still = set(map(raw_key, other.keys))
    both = tuple(key for key in one.keys if raw_key(key) in still)
    role = Role(both, max(one.threshold, other.threshold))
    found = open_pending(waits.blob, role)
    if found is None or len(both) < role.threshold:
        raise StaleApprovalError("needs different signers because the trust root on main has changed")
    return found
