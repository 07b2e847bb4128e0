"""What there is for operators to approve: the approvals that wait, and what main says since.

An approval that waits on origin is made again from its commit, and counts only where that gives the same
digests. What main says since is the next approval, upon that one: neither needs a quiet main.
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
    """What an operator must not sign, or has no need to: `message`, and the `command` that goes on."""

    def __init__(self, message: str, command: str) -> None:
        super().__init__(message)
        self.message = message
        self.command = command


class UnresolvedMainError(Exception):
    """Main's tip is refused: for what, and its files."""

    def __init__(self, refusals: tuple[Refusal, ...], files: Mapping[str, bytes]) -> None:
        super().__init__("main does not resolve")
        self.refusals = refusals
        self.files = files


class Proposal(Struct, frozen=True):
    """What an operator is asked to sign: `approval` of `files`, over `base`.

    `there` is main as of its commit, `waits` the approval to add a signature to, None for a new one;
    `resolution` is None where what stands is renewed.
    """

    there: RemoteState
    base: ApprovalBase
    approval: Approval
    files: Mapping[str, bytes]
    resolution: Resolution | None
    waits: PendingApproval | None = None

    @property
    def missing(self) -> tuple[VerifyingKey, ...]:
        """The approvers who have not signed it."""
        keys = self.there.trusted.root.roles.approver.keys
        return verifying_keys(keys) if self.waits is None else self.waits.missing

    @property
    def wanting(self) -> int:
        """How many more signatures it needs."""
        threshold = self.there.trusted.root.roles.approver.threshold
        return threshold if self.waits is None else self.waits.wanting

    def is_in(self, others: Iterable[Proposal]) -> bool:
        """Whether the same is among `others`, whoever signed it."""
        return any(same_content(self.approval, each.approval) for each in others)

    @classmethod
    def of(cls, found: RebuiltApproval) -> Proposal:
        """One that waits already."""
        return cls(
            there=found.there,
            base=found.base,
            approval=found.waits.approval,
            files=found.files,
            resolution=found.resolution,
            waits=found.waits,
        )


class Agenda(Struct, frozen=True):
    """What there is to sign, in order, each upon the one before: the approvals that `wait` and count, and
    the `newest`, of what main says now, where nobody has signed that yet.

    `over` is the commit that waits on origin, and `stands` what stands there; `overtaken` says why an
    approval that waited counts no more. `refused` is why main's tip can't be approved.
    """

    stands: RemoteState
    over: str
    wait: tuple[Proposal, ...]
    newest: Proposal | None = None
    overtaken: str = ""
    refused: UnresolvedMainError | UnsignableError | None = None

    @property
    def all(self) -> tuple[Proposal, ...]:
        """Everything that waits, whoever signed it."""
        return self.wait if self.newest is None else (*self.wait, self.newest)


class Reviewer(Struct, frozen=True):
    """Somebody who looks at `origin`, with an operator's public `key` or none. `renew`: for what stands, for
    longer; `anew`: for what main says now, in the place of all that waits."""

    origin: Origin
    key: str = ""
    renew: bool = False
    anew: bool = False

    def look(self, tip: str = "") -> Agenda:
        """What there is to sign now, of main as it is, or was at the commit `tip`. A damaged cache is made
        anew. Raises `UnsignableError`, `Refused` where what stands on origin does not count, and
        RepoError."""
        with self.origin.in_turn():
            return self.origin.mended(lambda: self._look(tip))

    def _look(self, tip: str) -> Agenda:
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
                # What waits was undone on main, whatever the commit that did so says.
                return Agenda(
                    remote_state, waits.commit, (), overtaken="main matches the current deployment again"
                )
            if found and self._alone(found[-1].waits):
                # A signature of one's own gives way to what main says now: nobody else's is lost.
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
        """Raises `UnsignableError` where main was rewritten: its commits would not tell what is signed."""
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
        """The approvals that wait and count, made again here, and why the first of the others does not."""
        base, found = base_of(remote_state), list[RebuiltApproval]()
        for each in waits.approvals:
            number = each.approval.seq
            try:
                rebuilt = rebuild_approval(remote_state, base, each, self.origin.now)
                if not rebuilt.waits.complete and not self._may_sign(rebuilt.waits.role):
                    # Whoever joined since would wait for all the others: main as it is now, they can sign.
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
        """Whether this operator may sign in that role; whoever only looks might."""
        return not self.key or raw_key(self.key) in map(raw_key, role.keys)

    def _alone(self, waits: PendingApproval) -> bool:
        """Whether it waits with this operator's signature alone."""
        mine = raw_key(self.key) if self.key else None
        return not waits.complete and all(raw_of(each) == mine for each in waits.signers)

    def _newest(
        self, remote_state: RemoteState, base: ApprovalBase, tip: str, waits: ApprovalQueue
    ) -> Proposal | None:
        """What main says at `tip`, upon `base`; None where that says the same. Raises
        `UnresolvedMainError`."""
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
        """Whether what main says has to be signed again although it stands: for another term, or since origin
        was restored."""
        assert base.approval is not None
        restored = remote_state.restored or remote_state.skipped > 0
        return (restored and base.deploy > 0) or base.approval.expires <= self.origin.now + WARN_BEFORE

    def _renewed(
        self, remote_state: RemoteState, waits: ApprovalQueue, found: Sequence[RebuiltApproval]
    ) -> Agenda:
        """What stands, for another term; main is not read for it."""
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
            # It would be made upon another approval than the one that follows, and void its signatures.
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
        """A new approval, under a number that was signed for nothing else."""
        number = _number(there, base, waits)
        return approval_of(files, source, there.trusted.root, number, base.digest, self.origin.now)

    def _check_key(self, root: Root, people: People) -> None:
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
    """The number of a new approval upon `base`."""
    given = [each.approval.seq + 1 for each in waits.approvals if each.approval.seq < FAR]
    return max([base.number, there.next_approval if there.restored else 0, *given])
