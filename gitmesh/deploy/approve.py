"""`gitmesh approve`: operators sign what commits of main resolve to, each on their own machine.

They sign the result and not the commit, so that a node compares digests and needs neither main nor a
resolver. See docs/development/decisions/0016-how-operators-approve.md.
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
"""How often an approval is read anew when another operator signed meanwhile."""


class AlreadyApprovedError(Exception):
    """What main says is approved already, by what stands: there is nothing to sign."""

    def __init__(self, standing: PendingApproval) -> None:
        super().__init__("main is approved")
        self.standing = standing


class Operator(Struct, frozen=True):
    """An operator who looks at `origin` and signs with `signer`. `renew`: what stands, for longer; `anew`:
    what main says now, in the place of all that waits."""

    origin: Origin
    signer: Signer
    renew: bool = False
    anew: bool = False

    def approve(self, agreed: Callable[[Proposal], bool]) -> tuple[PendingApproval, ...]:
        """Sign, in order, what `agreed` says yes to, up to its first no, and put it on origin; returns all
        that waits then, nothing where it was not agreed to.

        Where another operator signed meanwhile, both signatures stand in the end. Raises
        `AlreadyApprovedError`, `UnsignableError`, `UnresolvedMainError`, `Refused` where what stands on
        origin does not count, `InvalidKeyError`, RepoError, and `PushRaceError` where others came first each
        time.
        """
        seen = self.look()
        asked = self._asked(seen)
        chosen = list(itertools.takewhile(agreed, asked))
        if asked and not chosen:
            return ()
        agenda = seen if self._stands(seen) else self._again(chosen)
        for _ in range(ATTEMPTS - 1):
            try:
                return self._sign(agenda, chosen)
            except PushRaceError:
                # Whoever came first is not overwritten, also where this one began anew.
                agenda = replace(self, anew=False)._again(chosen)
        return self._sign(agenda, chosen)

    def _asked(self, seen: Agenda) -> list[Proposal]:
        """What this operator has not signed. Raises `AlreadyApprovedError` and `UnresolvedMainError` where
        nothing waits."""
        if not seen.all:
            if seen.refused is not None:
                raise seen.refused
            raise AlreadyApprovedError(_standing(seen.stands))
        return [each for each in seen.all if each.waits is None or each.waits.lacks(self._key)]

    def _stands(self, seen: Agenda) -> bool:
        """Whether no other deploy came while a person looked at this one, which is made upon what stands."""
        at = remote_refs(self.origin.url, [WHOLE_REF], access=self.origin.access)
        return at.get(WHOLE_REF) == seen.stands.seen.refs.get(WHOLE_REF)

    def _again(self, chosen: Sequence[Proposal]) -> Agenda:
        """What there is to sign now, of main as it was looked at. Raises `UnsignableError` where what was
        agreed to is not among it."""
        agenda = self.look(chosen[-1].approval.source.commit if chosen else "")
        if all(each.is_in(agenda.all) for each in chosen):
            return agenda
        message = "the pending approvals or the current deployment changed while you were reviewing"
        raise UnsignableError(message, "gitmesh approve --key FILE")

    def _sign(self, agenda: Agenda, chosen: Sequence[Proposal]) -> tuple[PendingApproval, ...]:
        """Sign what was `chosen`, and put all that waits on origin."""
        waits = [each.waits for each in agenda.wait if each.waits is not None]
        blobs = [
            add_signature(each.waits.blob, DocumentKind.APPROVAL, self.signer)
            if each.is_in(chosen) and each.waits.lacks(self._key)
            else each.waits.blob
            for each in agenda.wait
            if each.waits is not None
        ]
        roles = [each.role for each in waits]
        if agenda.newest is not None and agenda.newest.is_in(chosen):
            blobs.append(sign_document(agenda.newest.approval, [self.signer]))
            roles.append(agenda.newest.there.trusted.root.roles.approver)
        if blobs != [each.blob for each in waits]:
            with self.origin.in_turn():
                push_pending(self.origin, blobs, agenda.over)
        found = [open_pending(blob, role) for blob, role in zip(blobs, roles, strict=True)]
        return tuple(each for each in found if each is not None)

    @property
    def _key(self) -> VerifyingKey:
        return verifying_key(self.signer.public_text)

    def look(self, tip: str = "") -> Agenda:
        """What there is to sign now, of main as it is, or was at the commit `tip`."""
        return Reviewer(self.origin, self.signer.public_text, self.renew, self.anew).look(tip)


def _standing(remote_state: RemoteState) -> PendingApproval:
    """The approval that stands."""
    assert remote_state.head is not None
    found = open_pending(
        remote_state.seen.files["approval.json"], remote_state.head.trusted.root.roles.approver
    )
    assert found is not None
    return found
