"""Determine which approvals operators can sign: pending ones, then newer changes on main.

A pending approval is rebuilt from its commit and is valid only if the digests match. Later changes on main
form the next approval, based on the pending one, so merging can continue while operators sign.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct

from gitmesh.core.model.refusal import Refusal
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.deploy.blockers import find_blocker, find_reader_blocker, with_release_advice
from gitmesh.deploy.content import bound_files
from gitmesh.deploy.pending import (
    WARN_BEFORE,
    ApprovalQueue,
    PendingApproval,
    build_approval,
    fetch_pending,
    same_content,
)
from gitmesh.deploy.rebuild_approval import (
    ApprovalBase,
    ApprovalMismatchError,
    RebuiltApproval,
    StaleApprovalError,
    current_base,
    rebuild_approval,
)
from gitmesh.deploy.remote_state import Origin, RemoteState
from gitmesh.deploy.resolve_commit import compose_or_refuse
from gitmesh.repo.conversions.releases import is_old_mesh
from gitmesh.repo.git.log import is_ancestor
from gitmesh.trust.counters import IMPLAUSIBLE_SEQ
from gitmesh.trust.documents import Approval, Role, Root, SourceCommit
from gitmesh.trust.people import People
from gitmesh.trust.sshsig import VerifyingKey, raw_key, raw_of, verifying_keys


class UnsignableError(Exception):
    """An approval that must not or need not be signed, with the `command` to run next."""

    def __init__(self, message: str, command: str) -> None:
        super().__init__(message)
        self.message = message
        self.command = command


class UnresolvedMainError(Exception):
    """Main's tip does not resolve. Carries the refusals and main's files."""

    def __init__(self, refusals: tuple[Refusal, ...], files: Mapping[str, bytes]) -> None:
        super().__init__("main does not resolve")
        self.refusals = refusals
        self.files = files


class Proposal(Struct, frozen=True):
    """An `approval` of `files`, based on `base`, that an operator is asked to sign.

    `state` is main at the approval's commit. `pending` is the approval to add a signature to, or None for a
    new one. `resolution` is None for a renewal.
    """

    state: RemoteState
    base: ApprovalBase
    approval: Approval
    files: Mapping[str, bytes]
    resolution: Resolution | None
    pending: PendingApproval | None = None

    @property
    def missing(self) -> tuple[VerifyingKey, ...]:
        """Return the keys of the approvers who have not signed yet."""
        keys = self.state.trusted.root.roles.approver.keys
        return verifying_keys(keys) if self.pending is None else self.pending.missing

    @property
    def signatures_needed(self) -> int:
        """Return the number of signatures still needed to meet the threshold."""
        threshold = self.state.trusted.root.roles.approver.threshold
        return threshold if self.pending is None else self.pending.signatures_needed

    def is_in(self, others: Iterable[Proposal]) -> bool:
        """Return whether one of `others` approves the same commit and files, ignoring signers."""
        return any(same_content(self.approval, each.approval) for each in others)

    @classmethod
    def from_rebuilt(cls, found: RebuiltApproval) -> Proposal:
        """Return the proposal to add a signature to a pending approval."""
        return cls(
            state=found.state,
            base=found.base,
            approval=found.pending.approval,
            files=found.files,
            resolution=found.resolution,
            pending=found.pending,
        )


class Agenda(Struct, frozen=True):
    """The proposals to sign, in order, each based on the previous one.

    `pending` holds the valid pending approvals, and `newest` proposes changes on main that nobody has signed.
    `queue_commit` is the commit of the approval queue on origin. `stale_reason` explains why a pending
    approval was dropped, and `refused` why main's tip cannot be approved.
    """

    remote_state: RemoteState
    queue_commit: str
    pending: tuple[Proposal, ...]
    newest: Proposal | None = None
    stale_reason: str = ""
    refused: UnresolvedMainError | UnsignableError | None = None

    @property
    def all(self) -> tuple[Proposal, ...]:
        return self.pending if self.newest is None else (*self.pending, self.newest)


class Reviewer(Struct, frozen=True):
    """A reader of the agenda on `origin`, optionally with an operator's public `key`.

    `renew` proposes extending the current approval. `anew` replaces all pending approvals with a new one.
    """

    origin: Origin
    key: str = ""
    renew: bool = False
    anew: bool = False

    def fetch_agenda(self, tip: str = "") -> Agenda:
        """Return the agenda for the commit `tip` (default: main's tip), rebuilding a damaged cache.

        Raises `UnsignableError`, `RepoError`, and `VerificationError` if the current deploy is invalid.
        """
        with self.origin.lock():
            return self.origin.with_cache_repair(lambda: self._build_agenda(tip))

    def _build_agenda(self, tip: str) -> Agenda:
        """Fetch origin and build the agenda. The caller holds the cache lock."""
        remote_state = self.origin.fetch_state(readers=False)
        root = remote_state.trusted.root
        self._check_approver(root, People.read(remote_state.tree.files))
        pending = fetch_pending(self.origin, root, remote_state.least_approval)
        found, overtaken = ((), "") if self.anew else self._rebuild_queue(remote_state, pending)
        if self.renew:
            return self._renewal_agenda(remote_state, pending, found)
        tip = tip or remote_state.commit
        wait = tuple(map(Proposal.from_rebuilt, found))
        try:
            first = current_base(remote_state)
            undone = found and not first.approves(found[0].pending.approval)
            if undone and self._propose_main(remote_state, first, tip, pending) is None:
                # The pending change was undone on main, whether or not the commit is labelled as a revert.
                return Agenda(
                    remote_state, pending.commit, (), stale_reason="main matches the current deployment again"
                )
            if found and self._is_sole_signer(found[-1].pending):
                # Newer changes on main may replace this approval, because no other signature is lost.
                newest = self._propose_main(remote_state, found[-1].base, tip, pending)
                if newest is None or not same_content(newest.approval, found[-1].pending.approval):
                    return Agenda(remote_state, pending.commit, wait[:-1], newest, overtaken)
                return Agenda(remote_state, pending.commit, wait, None, overtaken)
            base = found[-1].next_base if found else first
            newest = self._propose_main(remote_state, base, tip, pending)
            if newest is not None:
                self._check_descends(remote_state, base, tip)
            return Agenda(remote_state, pending.commit, wait, newest, overtaken)
        except (UnresolvedMainError, UnsignableError) as refused:
            return Agenda(remote_state, pending.commit, wait, stale_reason=overtaken, refused=refused)

    def _check_descends(self, remote_state: RemoteState, base: ApprovalBase, tip: str) -> None:
        """Raise `UnsignableError` if `tip` does not descend from `base`, except with `anew` or a restore.

        The log of a rewritten main would not show the signed changes.
        """
        if base.commit and not (
            self.anew or remote_state.restored or is_ancestor(remote_state.cache, base.commit, tip)
        ):
            raise UnsignableError(
                f"main was rewritten and does not descend from the approved commit {base.commit[:12]}; "
                "if that was an accident, merge that commit from a clone that has it, or else approve main "
                "as it is",
                "gitmesh approve --anew --key FILE",
            )

    def _rebuild_queue(
        self, remote_state: RemoteState, pending: ApprovalQueue
    ) -> tuple[tuple[RebuiltApproval, ...], str]:
        """Rebuild pending approvals up to the first stale one. Return them and why it is stale, or ""."""
        base, found = current_base(remote_state), list[RebuiltApproval]()
        for each in pending.approvals:
            number = each.approval.seq
            try:
                rebuilt = rebuild_approval(remote_state, base, each, self.origin.now)
                if not rebuilt.pending.complete and not self._may_sign(rebuilt.pending.role):
                    # A new approver would have to wait for the others, but can sign the current main.
                    raise StaleApprovalError("is for a commit from before you became an approver")
                found.append(rebuilt)
            except StaleApprovalError as error:
                return tuple(found), f"approval {number} {error}"
            except ApprovalMismatchError as error:
                message = with_release_advice(f"pending approval {number} {error}", remote_state)
                raise UnsignableError(message, "gitmesh approve --anew --key FILE") from None
            base = found[-1].next_base
        return tuple(found), ""

    def _may_sign(self, role: Role) -> bool:
        """Return whether the reviewer's key has `role`. True for a reviewer without a key."""
        return not self.key or raw_key(self.key) in map(raw_key, role.keys)

    def _is_sole_signer(self, pending: PendingApproval) -> bool:
        """Return whether the approval is incomplete and only this operator has signed it."""
        own_key = raw_key(self.key) if self.key else None
        return not pending.complete and all(raw_of(each) == own_key for each in pending.signers)

    def _propose_main(
        self, remote_state: RemoteState, base: ApprovalBase, tip: str, pending: ApprovalQueue
    ) -> Proposal | None:
        """Return a proposal for the commit `tip`, or None if `base` already covers that commit.

        Raises `UnresolvedMainError` and `UnsignableError`.
        """
        if base.is_past(remote_state, tip):
            return None
        number = _next_approval_seq(remote_state, base, pending)
        state = remote_state.at_commit(tip, base.record_for(remote_state, tip, number))
        resolution, refusals = state.resolve()
        if refusals:
            raise UnresolvedMainError(refusals, state.tree.files)
        if awaited := find_blocker(state):
            raise UnsignableError(f"main cannot be approved yet: {awaited.message}", awaited.command)
        composed, refusals = compose_or_refuse(resolution, state.tree.files)
        if refusals:
            raise UnresolvedMainError(refusals, state.tree.files)
        files = bound_files(composed)
        if unreadable := find_reader_blocker(self.origin, state, files):
            message = unreadable.message
            if is_old_mesh(state.mesh, state.record):
                message += (
                    "\nIf the controller still runs an earlier release, you can approve with that instead"
                )
            raise UnsignableError(message, unreadable.command)
        approval = self._new_approval(state, base, files, state.source, pending)
        if base.covers(state, approval) and not self._needs_reapproval(remote_state, base):
            return None
        return Proposal(state, base, approval, files, resolution)

    def _needs_reapproval(self, remote_state: RemoteState, base: ApprovalBase) -> bool:
        """Return whether an unchanged main needs signing: `base` expires soon or origin was restored."""
        assert base.approval is not None
        restored = remote_state.restored or remote_state.skipped > 0
        return (restored and base.deploy > 0) or base.approval.expires <= self.origin.now + WARN_BEFORE

    def _renewal_agenda(
        self, remote_state: RemoteState, pending: ApprovalQueue, found: Sequence[RebuiltApproval]
    ) -> Agenda:
        """Return the agenda that extends the current approval, ignoring changes on main."""
        base = current_base(remote_state)
        if base.approval is None:
            raise UnsignableError("there is no deployment to renew", "gitmesh approve --key FILE")
        if not self._may_sign(remote_state.published.trusted.root.roles.approver):
            raise UnsignableError(
                "the current deployment is from before your key became an approver\n"
                "Approve main instead, which starts a new validity period",
                "gitmesh approve --key FILE",
            )
        if found and found[0].resolution is None:
            return Agenda(remote_state, pending.commit, (Proposal.from_rebuilt(found[0]),))
        if found:
            # A renewal would change the pending approval's predecessor and so void its signatures.
            first = found[0].pending
            number, count = first.approval.seq, f"{len(first.signers)} of {first.role.threshold}"
            raise UnsignableError(
                f"renewing would invalidate pending approval {number}, which has {count} signatures\n"
                "Sign that approval to start a new validity period, or add --anew to discard all pending "
                "approvals and renew the current deployment",
                "gitmesh approve --key FILE",
            )
        if (remote_state.restored or remote_state.skipped) and base.commit != remote_state.commit:
            raise UnsignableError(
                "origin's deployment comes from a backup, so renewing it would roll the nodes back\n"
                "Approve main instead",
                "gitmesh approve --restored --key FILE",
            )
        state = remote_state.published
        approval = self._new_approval(state, base, base.files, base.approval.source, pending)
        return Agenda(remote_state, pending.commit, (), Proposal(state, base, approval, base.files, None))

    def _new_approval(
        self,
        state: RemoteState,
        base: ApprovalBase,
        files: Mapping[str, bytes],
        source: SourceCommit,
        pending: ApprovalQueue,
    ) -> Approval:
        """Build an approval of `files` with a sequence number that has not been signed before."""
        number = _next_approval_seq(state, base, pending)
        return build_approval(
            files, source, state.trusted.root, seq=number, prev=base.digest, now=self.origin.now
        )

    def _check_approver(self, root: Root, people: People) -> None:
        """Raise `UnsignableError` if the mesh approves by merging or the key is not an approver's."""
        if root.roles.merges:
            raise UnsignableError(
                "this mesh approves changes by merging: the controller signs main\n"
                "To require operator approvals, see "
                "`gitmesh help manage-operators require-multiple-approvals`",
                "gitmesh trust show",
            )
        if not self._may_sign(root.roles.approver):
            message = f"trust root {root.version} does not list {people.describe(self.key)} as an approver"
            raise UnsignableError(message, "gitmesh trust show")


def _next_approval_seq(state: RemoteState, base: ApprovalBase, pending: ApprovalQueue) -> int:
    """Return the sequence number for a new approval based on `base`, above the pending ones."""
    given = [each.approval.seq + 1 for each in pending.approvals if each.approval.seq < IMPLAUSIBLE_SEQ]
    return max([base.number, state.next_approval if state.restored else 0, *given])
