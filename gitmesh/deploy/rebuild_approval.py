"""Rebuild a pending approval from its commit to decide whether it may be signed and published."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field

from gitmesh.core.model.record import EMPTY, Record
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.deploy.content import RECORD_PATH, approved_files, bound_files, full_record
from gitmesh.deploy.pending import (
    PendingApproval,
    build_approval,
    describe_mismatch,
    open_pending,
    same_content,
    same_files,
)
from gitmesh.deploy.remote_state import RemoteState
from gitmesh.deploy.replay import replay_record
from gitmesh.deploy.resolve_commit import compose_or_refuse
from gitmesh.deploy.revocations import describe_revoked_recipient
from gitmesh.repo.git.log import commits, first_revert, is_ancestor
from gitmesh.repo.git.transport import RepoError
from gitmesh.trust.counters import RESTORE_GAP
from gitmesh.trust.documents import Approval, Role, Root
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.sshsig import raw_key
from gitmesh.trust.verify import open_record


class StaleApprovalError(Exception):
    """An approval can no longer be published and is treated as unsigned."""


class ApprovalMismatchError(Exception):
    """An approval differs from the local rebuild and must not be signed or published."""


class ApprovalBase(Struct, frozen=True):
    """The predecessor of the next approval: the deployed approval, a pending one, or nothing.

    `files` are the approved files and `root` is the version of their trust root. The next approval is
    resolved with `record` and has a sequence number of at least `number`.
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
        """Return the approved commit of main, or an empty string before the first approval."""
        return "" if self.approval is None else self.approval.source.commit

    def approves(self, other: Approval) -> bool:
        """Return whether the base approves the same files as `other`."""
        return self.approval is not None and same_files(self.approval, other)

    def record_for(self, remote_state: RemoteState, commit: str, number: int) -> Record:
        """Return the record with which to resolve `commit` for approval `number`. Raises `RepoError`.

        This is the base's record, replayed through main's commits if a jump in `number` signals a restore.
        """
        if number <= (0 if self.approval is None else self.approval.seq) + RESTORE_GAP:
            return self.record
        return replay_record(remote_state.cache, self.record, self.commit, commit)

    def is_past(self, remote_state: RemoteState, commit: str) -> bool:
        """Return whether the base approves a commit that is later than `commit` and still on main.

        If main was reset to before the approved commit, the earlier commit is current again.
        """
        later = commit != self.commit and is_ancestor(remote_state.cache, commit, self.commit)
        return later and is_ancestor(remote_state.cache, self.commit, remote_state.commit)

    def covers(self, state: RemoteState, approval: Approval) -> bool:
        """Return whether `approval` is unnecessary: its commit descends from the base and changes nothing."""
        same = self.approves(approval) and self.root == state.trusted.root.version
        return same and is_ancestor(state.cache, self.commit, state.commit)


def current_base(remote_state: RemoteState) -> ApprovalBase:
    """Return the current deploy as an approval base. Raises `VerificationError` and `RepoError`."""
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
    """A pending approval with its locally rebuilt `files` and the `state` of main at its commit.

    `resolution` is None for a renewal.
    """

    pending: PendingApproval
    base: ApprovalBase
    state: RemoteState
    files: Mapping[str, bytes]
    resolution: Resolution | None

    @property
    def next_base(self) -> ApprovalBase:
        """Return this approval as the base of the next one."""
        approval = self.pending.approval
        same = self.files[RECORD_PATH] == self.base.files.get(RECORD_PATH)
        record = self.base.record if same else open_record(approval, self.files[RECORD_PATH])
        whole = full_record(record, approval, self.files)
        version = self.state.trusted.root.version
        return ApprovalBase(
            number=approval.seq + 1,
            approval=approval,
            digest=self.pending.digest,
            files=self.files,
            record=whole,
            root=version,
        )


def rebuild_approval(
    remote_state: RemoteState, base: ApprovalBase, pending: PendingApproval, now: int
) -> RebuiltApproval:
    """Rebuild and check a pending approval, counting only signers in both its trust root and main's.

    Raises `StaleApprovalError` and `ApprovalMismatchError`.
    """
    approval = pending.approval
    if approval.prev != base.digest or approval.seq < base.number:
        raise StaleApprovalError("is not based on the preceding approval")
    if approval.expires <= now:
        raise StaleApprovalError("has expired")
    renews = base.approval is not None and same_content(approval, base.approval)
    state = (
        remote_state.published
        if renews
        else _state_at_commit(remote_state, base, approval.source.commit, approval.seq)
    )
    root = state.trusted.root
    if root.roles.deployer != remote_state.trusted.root.roles.deployer:
        raise StaleApprovalError(
            "would be published under a trust root whose controller key differs from the one on main"
        )
    if renews:
        resolution, files = None, base.files
    else:
        resolution, refusals = state.resolve()
        composed, refusals = ({}, refusals) if refusals else compose_or_refuse(resolution, state.tree.files)
        if refusals:
            raise StaleApprovalError("is for a commit that does not resolve against the current deployment")
        files = bound_files(composed)
        if recipient := describe_revoked_recipient(remote_state, state, base.files, files):
            raise StaleApprovalError(f"would give secrets to {recipient}")
    expected = build_approval(
        files,
        approval.source if renews else state.source,
        root,
        seq=approval.seq,
        prev=approval.prev,
        now=now,
    )
    mismatch = describe_mismatch(approval, expected, now, root.limits.approval_max_age)
    if mismatch is not None:
        raise ApprovalMismatchError(mismatch)
    return RebuiltApproval(
        _restrict_to_common_approvers(pending, root, remote_state.trusted.root),
        base,
        state,
        files,
        resolution,
    )


def _state_at_commit(remote_state: RemoteState, base: ApprovalBase, commit: str, number: int) -> RemoteState:
    """Return the state with main at `commit` and the record that approval `number` is resolved with.

    Raises `StaleApprovalError` if the commit was dropped, superseded or reverted, or has a bad trust root.
    """
    if not is_ancestor(remote_state.cache, commit, remote_state.commit):
        raise StaleApprovalError("is for a commit that is no longer on main")
    if base.is_past(remote_state, commit):
        raise StaleApprovalError("is for a commit older than the deployed one")
    revert = first_revert(
        commits(remote_state.cache, base.commit, commit),
        commits(remote_state.cache, commit, remote_state.commit),
    )
    if revert is not None:
        raise StaleApprovalError(f"is for a change that commit {revert.id[:12]} has since reverted on main")
    try:
        state = remote_state.at_commit(commit, base.record_for(remote_state, commit, number))
    except (VerificationError, RepoError):
        raise StaleApprovalError("is for a commit whose trust root fails verification") from None
    if state.trusted.root.version < base.root:
        raise StaleApprovalError("is for a commit older than the current trust root")
    return state


def _restrict_to_common_approvers(pending: PendingApproval, root: Root, newest: Root) -> PendingApproval:
    """Return the approval with only the signers that both trust roots authorise.

    Nodes verify against `root`, but an operator removed in `newest` must no longer count. Raises
    `StaleApprovalError` if too few approvers remain.
    """
    one, other = root.roles.approver, newest.roles.approver
    if one == other:
        return pending
    still = set(map(raw_key, other.keys))
    both = tuple(key for key in one.keys if raw_key(key) in still)
    role = Role(both, max(one.threshold, other.threshold))
    found = open_pending(pending.blob, role)
    if found is None or len(both) < role.threshold:
        raise StaleApprovalError("needs different signers because the trust root on main has changed")
    return found
