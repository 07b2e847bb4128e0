"""What a node has seen of each authority, so that nothing goes back.

Each authority has its own mark; the node keeps them between pulls (`Counters`). An old document is as
well signed as a new one: without the marks, whoever may push could serve it again.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.fields import Number, Previous

SKIPPED = 1000
"""So many numbers are left out after a restore: more than were given since the backup, seen here or not."""


def follows_restore(seen: int, seq: int) -> bool:
    """Whether git was restored between the deploy that a node has `seen`, 0 for none, and deploy `seq`."""
    return 0 < seen <= seq - SKIPPED


class HighWaterMark(Struct, frozen=True):
    """The newest document seen of one authority: its epoch (0 where it has none), number and digest."""

    seq: Number = 0
    digest: Previous = ""
    epoch: Number = 0

    def advance(self, new: HighWaterMark, name: str) -> HighWaterMark:
        """`new`, which may be newer or the same. Raises `VerificationError`: rollback, equivocation (S1–S3,
        S10)."""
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


NEVER = HighWaterMark()
FAR = 1 << 40
"""No authority counts so far by itself: a number from here on was run up with a stolen key (S8).

An approval's is forgotten only with a root in which too few of the old approvers' keys stay to meet the
threshold: with any new root, an operator who leaves would let every earlier approval count again.
"""


class Counters(Struct, frozen=True):
    """Every mark that a node keeps. `secrets` are versions by secret; `newest` is the newest time that the
    root, an approval or a deploy was issued at, in seconds: the clock never counts as earlier (S6)."""

    root_version: Number
    approval: HighWaterMark = NEVER
    deploy: HighWaterMark = NEVER
    vault: HighWaterMark = NEVER
    answers: Mapping[str, HighWaterMark] = field(default_factory=dict)
    secrets: Mapping[str, Number] = field(default_factory=dict)
    newest: Number = 0

    def answered(self, node: str, mark: HighWaterMark) -> Counters:
        """With the answers of `node` seen as far as `mark`. Raises `VerificationError`: rollback,
        equivocation."""
        seen = self.answers.get(node, NEVER).advance(mark, f"answers of {node}")
        return replace(self, answers={**self.answers, node: seen})
