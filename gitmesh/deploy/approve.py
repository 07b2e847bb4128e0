"""`gitmesh approve`: each operator signs the resolved result of main on their own machine.

Operators sign the result instead of the commit, so a node only compares digests and needs neither main nor a
resolver. See docs/development/decisions/0016-approve-individual-commits-on-main.md.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.deploy.agenda import Agenda, Proposal, Reviewer, UnsignableError
from gitmesh.deploy.pending import PendingApproval, open_pending, push_pending
from gitmesh.deploy.remote_state import Origin, RemoteState
from gitmesh.repo.git.transport import PushRaceError, remote_refs
from gitmesh.trust.document_bytes import sign_document
from gitmesh.trust.documents import WHOLE_REF
from gitmesh.trust.envelope import DocumentKind, add_signature
from gitmesh.trust.keys import Signer
from gitmesh.trust.sshsig import VerifyingKey, verifying_key

ATTEMPTS = 5
"""The maximum number of push attempts when other operators sign concurrently."""


class AlreadyApprovedError(Exception):
    """The current approval already covers main, so there is nothing to sign."""

    def __init__(self, standing: PendingApproval) -> None:
        super().__init__("main is approved")
        self.standing = standing


class Operator(Struct, frozen=True):
    """An operator who signs approvals on `origin`. See `Reviewer` for `renew` and `anew`."""

    origin: Origin
    signer: Signer
    renew: bool = False
    anew: bool = False

    def approve(self, agreed: Callable[[Proposal], bool]) -> tuple[PendingApproval, ...]:
        """Sign and push proposals in order until `agreed` declines one. Return all pending approvals.

        The result is empty if the first proposal is declined. Concurrent signatures are preserved. Raises
        `AlreadyApprovedError`, `UnsignableError`, `UnresolvedMainError`, `InvalidKeyError`, `RepoError`,
        `VerificationError` if the current deploy is invalid, and `PushRaceError` if every attempt loses a
        race.
        """
        seen = self.fetch_agenda()
        unsigned = self._unsigned_proposals(seen)
        chosen = list(itertools.takewhile(agreed, unsigned))
        if unsigned and not chosen:
            return ()
        agenda = seen if self._is_deploy_unchanged(seen) else self._refresh_agenda(chosen)
        for _ in range(ATTEMPTS - 1):
            try:
                return self._sign_and_push(agenda, chosen)
            except PushRaceError:
                # Never overwrite the operator who pushed first, even with --anew.
                agenda = replace(self, anew=False)._refresh_agenda(chosen)
        return self._sign_and_push(agenda, chosen)

    def _unsigned_proposals(self, seen: Agenda) -> list[Proposal]:
        """Return the proposals that lack this operator's signature.

        If the agenda is empty, raises the error that blocks main, or `AlreadyApprovedError`.
        """
        if not seen.all:
            if seen.refused is not None:
                raise seen.refused
            raise AlreadyApprovedError(_current_approval(seen.remote_state))
        return [
            each for each in seen.all if each.pending is None or each.pending.awaits_signer(self._public_key)
        ]

    def _is_deploy_unchanged(self, seen: Agenda) -> bool:
        """Return whether origin still has the deploy that the reviewed agenda is based on."""
        at = remote_refs(self.origin.url, [WHOLE_REF], access=self.origin.access, cache=self.origin.cache)
        return at.get(WHOLE_REF) == seen.remote_state.seen.refs.get(WHOLE_REF)

    def _refresh_agenda(self, chosen: Sequence[Proposal]) -> Agenda:
        """Refetch the agenda at the reviewed commit. Raise `UnsignableError` if it lacks any of `chosen`."""
        agenda = self.fetch_agenda(chosen[-1].approval.source.commit if chosen else "")
        if all(each.is_in(agenda.all) for each in chosen):
            return agenda
        message = "the pending approvals or the current deployment changed while you were reviewing"
        raise UnsignableError(message, "gitmesh approve --key FILE")

    def _sign_and_push(self, agenda: Agenda, chosen: Sequence[Proposal]) -> tuple[PendingApproval, ...]:
        """Sign the `chosen` proposals, push the queue if it changed, and return its approvals."""
        pending = [each.pending for each in agenda.pending if each.pending is not None]
        blobs = [
            add_signature(each.pending.blob, DocumentKind.APPROVAL, self.signer)
            if each.is_in(chosen) and each.pending.awaits_signer(self._public_key)
            else each.pending.blob
            for each in agenda.pending
            if each.pending is not None
        ]
        roles = [each.role for each in pending]
        if agenda.newest is not None and agenda.newest.is_in(chosen):
            blobs.append(sign_document(agenda.newest.approval, [self.signer]))
            roles.append(agenda.newest.state.trusted.root.roles.approver)
        if blobs != [each.blob for each in pending]:
            with self.origin.lock():
                push_pending(self.origin, blobs, agenda.queue_commit)
        found = [open_pending(blob, role) for blob, role in zip(blobs, roles, strict=True)]
        return tuple(each for each in found if each is not None)

    @property
    def _public_key(self) -> VerifyingKey:
        return verifying_key(self.signer.public_text)

    def fetch_agenda(self, tip: str = "") -> Agenda:
        """Return this operator's agenda for the commit `tip` (default: main's tip)."""
        return Reviewer(self.origin, self.signer.public_text, self.renew, self.anew).fetch_agenda(tip)


def _current_approval(remote_state: RemoteState) -> PendingApproval:
    """Return the deployed approval with its signers."""
    assert remote_state.head is not None
    found = open_pending(
        remote_state.seen.files["approval.json"], remote_state.head.trusted.root.roles.approver
    )
    assert found is not None
    return found
