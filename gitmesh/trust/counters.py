"""Rollback protection: the newest document that a node has seen from each signer.

A node keeps these marks between pulls. An old document's signature is still valid, so without them anyone
with push access could replay it.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.fields import Number, Previous

RESTORE_GAP = 1000
"""Sequence numbers skipped after a restore: more than were issued since the backup, seen here or not."""


def follows_restore(seen: int, seq: int) -> bool:
    """Return whether origin was restored between the last deploy `seen` (0 for none) and deploy `seq`."""
    return 0 < seen <= seq - RESTORE_GAP


class HighWaterMark(Struct, frozen=True):
    """The number, digest and epoch (0 if unused) of the newest document seen from one signer."""

    seq: Number = 0
    digest: Previous = ""
    epoch: Number = 0

    def advance(self, new: HighWaterMark, name: str) -> HighWaterMark:
        """Return `new` if it is newer than or identical to this mark.

        Raises `VerificationError`: rollback, equivocation (S1–S3, S10).
        """
        if (new.epoch, new.seq) < (self.epoch, self.seq):
            raise VerificationError(
                VerificationReason.ROLLBACK,
                f"{name}: number {new.seq} is older than number {self.seq}, which was seen before",
            )
        if (new.epoch, new.seq) == (self.epoch, self.seq) and self.digest not in ("", new.digest):
            raise VerificationError(
                VerificationReason.EQUIVOCATION,
                f"{name}: number {new.seq} was seen before with different content",
            )
        return new


NEVER_SEEN = HighWaterMark()
IMPLAUSIBLE_SEQ = 1 << 40
"""No signer legitimately reaches this number, so it indicates inflation with a stolen key (S8).

An inflated approval number is reset only by a trust root that keeps too few of the old approver keys to meet
the threshold. If any new root reset it, an operator's departure would make all earlier approvals valid again.
"""


class Counters(Struct, frozen=True):
    """A node's high-water marks, with the version of each secret in `secrets`.

    `newest` is the latest issue time of a root, approval or deploy, in seconds. It is a lower bound for the
    clock (S6).
    """

    root_version: Number
    approval: HighWaterMark = NEVER_SEEN
    deploy: HighWaterMark = NEVER_SEEN
    vault: HighWaterMark = NEVER_SEEN
    answers: Mapping[str, HighWaterMark] = field(default_factory=dict)
    secrets: Mapping[str, Number] = field(default_factory=dict)
    newest: Number = 0

    def with_answers_mark(self, node: str, mark: HighWaterMark) -> Counters:
        """Return a copy with `mark` for the node's answers. Raises like `HighWaterMark.advance`."""
        seen = self.answers.get(node, NEVER_SEEN).advance(mark, f"answers of {node}")
        return replace(self, answers={**self.answers, node: seen})
