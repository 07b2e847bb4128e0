"""Secret version numbers, which only increase and are never issued twice.

A store restored from an old backup has lower versions than nodes have seen. Operators decide whether it is
authoritative anyway (S49).
"""

from __future__ import annotations

from collections import Counter

from msgspec import Struct, field

from gitmesh.vault.incoming import IncomingConfirms
from gitmesh.vault.state import VaultState


class VersionCounters(Struct, frozen=True):
    """The known versions of each secret (0 for none) in the vault's `epoch`.

    `newest` has the highest versions in the store. `state` and `incoming` show which versions were issued.
    """

    state: VaultState
    incoming: IncomingConfirms
    epoch: int
    newest: Counter[str] = field(default_factory=Counter)

    def minimum_for(self, secret: str, node: str) -> int:
        """Return the lowest version of `secret` that may be sent to `node`."""
        return max(self.incoming.signed.get(secret, 0), self.incoming.claimed_version(secret, node))

    def highest_issued(self, secret: str) -> int:
        """Return the highest version of `secret` ever issued, according to any source."""
        before = self.state.secrets.get(secret)
        return max(
            0 if before is None else before.version,
            self.highest_retired(secret),
            self.incoming.highest_version(secret),
        )

    def highest_retired(self, secret: str) -> int:
        """Return the highest version of a removed or renamed secret that used this id before, or 0.

        A version above both this and the store's must come from a newer store.
        """
        before = self.state.left.get(secret)
        return 0 if before is None else before.version

    def next_version(self, secret: str) -> int:
        return max(self.highest_issued(secret), self.newest[secret]) + 1

    def is_store_current(self, secret: str) -> bool:
        """Return whether no signed index lists a newer version of `secret` than the store has."""
        return self.newest[secret] >= self.incoming.signed.get(secret, 0)

    def may_raise(self, secret: str) -> bool:
        """Return whether a recovery allows raising the secret's version past those that nodes have seen.

        This is allowed once per epoch, so that a node's claims cannot raise the version repeatedly.
        """
        before = self.state.secrets.get(secret)
        return self.state.recovered == self.epoch and (before is None or before.raised != self.epoch)
