"""Determine which approvals operators can sign: pending ones, then newer changes on main.

A pending approval is rebuilt from its commit and is valid only if the digests match. Later changes on main
form the next approval, based on the pending one, so merging can continue while operators sign.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct

from gitmesh.core.model.refusal import Refusal
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.deploy.blockers import find_blocker
from gitmesh.deploy.content import bound_files, content
from gitmesh.deploy.oversized import SHRINK_HINT, describe_oversized
from gitmesh.deploy.pending import (
    WARN_BEFORE,
    ApprovalQueue,
    PendingApproval,
    approval_of,
    fetch_pending,
    same_content,
)
from gitmesh.deploy.rebuild_approval import (
    ApprovalBase,
    ApprovalMismatchError,
    RebuiltApproval,
    StaleApprovalError,
    base_of,
    rebuild_approval,
)
from gitmesh.deploy.remote_state import Origin, RemoteState
from gitmesh.repo.git.log import is_ancestor
from gitmesh.trust.counters import FAR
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

    there: RemoteState
    base: ApprovalBase
    approval: Approval
    files: Mapping[str, bytes]
    resolution: Resolution | None
    waits: PendingApproval | None = None

    @property
    def missing(self) -> tuple[VerifyingKey, ...]:
        """The keys of the approvers who have not signed yet."""
        keys = self.there.trusted.root.roles.approver.keys
        return verifying_keys(keys) if self.waits is None else self.waits.missing

    @property
    def wanting(self) -> int:
        """The number of signatures still needed to meet the threshold."""
        threshold = self.there.trusted.root.roles.approver.threshold
        return threshold if self.waits is None else self.waits.wanting

    def is_in(self, others: Iterable[Proposal]) -> bool:
        """Return whether one of `others` approves the same commit and files, ignoring signers."""
        return any(same_content(self.approval, each.approval) for each in others)

    @classmethod
    def of(cls, found: RebuiltApproval) -> Proposal:
        """Return the proposal to add a signature to a pending approval."""
        return cls(
            there=found.there,
            base=found.base,
            approval=found.waits.approval,
            files=found.files,
            resolution=found.resolution,
            waits=found.waits,
        )


class Agenda(Struct, frozen=True):
    """The proposals to sign, in order, each based on the previous one.

    `pending` holds the valid pending approvals, and `newest` proposes changes on main that nobody has signed.
    `queue_commit` is the commit of the approval queue on origin. `stale_reason` explains why a pending
    approval was dropped, and `refused` why main's tip cannot be approved.
    """

    stands: RemoteState
    over: str
    wait: tuple[Proposal, ...]
    newest: Proposal | None = None
    overtaken: str = ""
    refused: UnresolvedMainError | UnsignableError | None = None

    @property
    def all(self) -> tuple[Proposal, ...]:
        """The pending proposals, followed by the new proposal if there is one."""
        return self.wait if self.newest is None else (*self.wait, self.newest)


class Reviewer(Struct, frozen=True):
    """A reader of the agenda on `origin`, optionally with an operator's public `key`.

    `renew` proposes extending the current approval. `anew` replaces all pending approvals with a new one.
    """

    origin: Origin
    key: str = ""
    renew: bool = False
    anew: bool = False

    def look(self, tip: str = "") -> Agenda:
        """Return the agenda for the commit `tip` (default: main's tip), rebuilding a damaged cache.

        Raises `UnsignableError`, `RepoError`, and `VerificationError` if the current deploy is invalid.
        """
        with self.origin.in_turn():
            return self.origin.mended(lambda: self._look(tip))

    def _look(self, tip: str) -> Agenda:
        """Fetch origin and build the agenda. The caller holds the cache lock."""
        remote_state = self.origin.look(readers=False)
        root = remote_state.trusted.root
        self._check_key(root, People.read(remote_state.tree.files))
        waits = fetch_pending(self.origin, root, remote_state.least_approval)
        found, overtaken = ((), "") if self.anew else self._remade(remote_state, waits)
        if self.renew:
            return self._renewed(remote_state, waits, found)
        tip = tip or remote_state.commit
        wait = tuple(map(Proposal.of, found))
        try:
            first = base_of(remote_state)
            undone = found and not first.approves(found[0].waits.approval)
            if undone and self._newest(remote_state, first, tip, waits) is None:
                # The pending change was undone on main, whether or not the commit is labelled as a revert.
                return Agenda(
                    remote_state, waits.commit, (), overtaken="main matches the current deployment again"
                )
            if found and self._alone(found[-1].waits):
                # Newer changes on main may replace this approval, because no other signature is lost.
                newest = self._newest(remote_state, found[-1].base, tip, waits)
                if newest is None or not same_content(newest.approval, found[-1].waits.approval):
                    return Agenda(remote_state, waits.commit, wait[:-1], newest, overtaken)
                return Agenda(remote_state, waits.commit, wait, None, overtaken)
            base = found[-1].next_base if found else first
            newest = self._newest(remote_state, base, tip, waits)
            if newest is not None:
                self._check_descends(remote_state, base, tip)
            return Agenda(remote_state, waits.commit, wait, newest, overtaken)
        except (UnresolvedMainError, UnsignableError) as refused:
            return Agenda(remote_state, waits.commit, wait, overtaken=overtaken, refused=refused)

    def _check_descends(self, remote_state: RemoteState, base: ApprovalBase, tip: str) -> None:
        """Raise `UnsignableError` if main was rewritten: its log would not show the signed changes."""
        if base.commit and not (
            self.anew or remote_state.restored or is_ancestor(remote_state.cache, base.commit, tip)
        ):
            raise UnsignableError(
                f"main was rewritten and does not descend from the approved commit {base.commit[:12]}; "
                "merge that commit from a clone that has it, or approve main as it is",
                "gitmesh approve --anew --key FILE",
            )

    def _remade(
        self, remote_state: RemoteState, waits: ApprovalQueue
    ) -> tuple[tuple[RebuiltApproval, ...], str]:
        """Rebuild pending approvals up to the first stale one. Return them and why it is stale, or ""."""
        base, found = base_of(remote_state), list[RebuiltApproval]()
        for each in waits.approvals:
            number = each.approval.seq
            try:
                rebuilt = rebuild_approval(remote_state, base, each, self.origin.now)
                if not rebuilt.waits.complete and not self._may_sign(rebuilt.waits.role):
                    # A new approver would have to wait for the others, but can sign the current main.
                    raise StaleApprovalError("is for a commit from before you became an approver")
                found.append(rebuilt)
            except StaleApprovalError as wrong:
                return tuple(found), f"approval {number} {wrong}"
            except ApprovalMismatchError as wrong:
                message = f"pending approval {number} {wrong}"
                raise UnsignableError(message, "gitmesh approve --anew --key FILE") from None
            base = found[-1].next_base
        return tuple(found), ""

    def _may_sign(self, role: Role) -> bool:
        """Return whether the reviewer's key has `role`. True for a reviewer without a key."""
        return not self.key or raw_key(self.key) in map(raw_key, role.keys)

    def _alone(self, waits: PendingApproval) -> bool:
        """Return whether the approval is incomplete and only this operator has signed it."""
        mine = raw_key(self.key) if self.key else None
        return not waits.complete and all(raw_of(each) == mine for each in waits.signers)

    def _newest(
        self, remote_state: RemoteState, base: ApprovalBase, tip: str, waits: ApprovalQueue
    ) -> Proposal | None:
        """Return a proposal for the commit `tip`, or None if `base` already covers that commit.

        Raises `UnresolvedMainError` and `UnsignableError`.
        """
        if base.is_past(remote_state, tip):
            return None
        number = _number(remote_state, base, waits)
        there = remote_state.at(tip, base.record_for(remote_state, tip, number))
        resolution, refusals = there.resolve()
        if refusals:
            raise UnresolvedMainError(refusals, there.tree.files)
        if awaited := find_blocker(there):
            raise UnsignableError(f"main cannot be approved yet: {awaited.message}", awaited.command)
        files = bound_files(content(resolution, there.tree.files))
        if oversized := describe_oversized(files):
            raise UnsignableError(oversized, SHRINK_HINT)
        approval = self._approval(there, base, files, there.source, waits)
        if base.says(there, approval) and not self._ends(remote_state, base):
            return None
        return Proposal(there, base, approval, files, resolution)

    def _ends(self, remote_state: RemoteState, base: ApprovalBase) -> bool:
        """Return whether an unchanged main needs signing: `base` expires soon or origin was restored."""
        assert base.approval is not None
        restored = remote_state.restored or remote_state.skipped > 0
        return (restored and base.deploy > 0) or base.approval.expires <= self.origin.now + WARN_BEFORE

    def _renewed(
        self, remote_state: RemoteState, waits: ApprovalQueue, found: Sequence[RebuiltApproval]
    ) -> Agenda:
        """Return the agenda that extends the current approval, ignoring changes on main."""
        base = base_of(remote_state)
        if base.approval is None:
            raise UnsignableError("there is no deployment to renew", "gitmesh approve --key FILE")
        if not self._may_sign(remote_state.published.trusted.root.roles.approver):
            raise UnsignableError(
                "the current deployment is from before your key became an approver\n"
                "Approve main instead, which starts a new validity period",
                "gitmesh approve --key FILE",
            )
        if found and found[0].resolution is None:
            return Agenda(remote_state, waits.commit, (Proposal.of(found[0]),))
        if found:
            # A renewal would change the pending approval's predecessor and so void its signatures.
            first = found[0].waits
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
        there = remote_state.published
        approval = self._approval(there, base, base.files, base.approval.source, waits)
        return Agenda(remote_state, waits.commit, (), Proposal(there, base, approval, base.files, None))

    def _approval(
        self,
        there: RemoteState,
        base: ApprovalBase,
        files: Mapping[str, bytes],
        source: SourceCommit,
        waits: ApprovalQueue,
    ) -> Approval:
        """Build an approval of `files` with a sequence number that has not been signed before."""
        number = _number(there, base, waits)
        return approval_of(files, source, there.trusted.root, number, base.digest, self.origin.now)

    def _check_key(self, root: Root, people: People) -> None:
        """Raise `UnsignableError` if the mesh approves by merging or the key is not an approver's."""
        if root.roles.merges:
            raise UnsignableError(
                "this mesh approves changes by merging: the controller signs main\n"
                "To require operator approvals, see "
                "docs/how-to/manage-operators.md#require-multiple-approvals",
                "gitmesh trust show",
            )
        if not self._may_sign(root.roles.approver):
            message = f"trust root {root.version} does not list {people.describe(self.key)} as an approver"
            raise UnsignableError(message, "gitmesh trust show")


def _number(there: RemoteState, base: ApprovalBase, waits: ApprovalQueue) -> int:
    """Return the sequence number for a new approval based on `base`, above the pending ones."""
    given = [each.approval.seq + 1 for each in waits.approvals if each.approval.seq < FAR]
    return max([base.number, there.next_approval if there.restored else 0, *given])
