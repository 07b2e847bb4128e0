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
    heard: IncomingConfirms
    epoch: int
    newest: Counter[str] = field(default_factory=Counter)

    def given_out(self, secret: str, node: str) -> int:
        """Return the lowest version of `secret` that may be sent to `node`."""
        return max(self.heard.signed.get(secret, 0), self.heard.claimed(secret, node))

    def seen(self, secret: str) -> int:
        """Return the highest version of `secret` ever issued, according to any source."""
        before = self.state.secrets.get(secret)
        return max(0 if before is None else before.version, self.left(secret), self.heard.seen(secret))

    def left(self, secret: str) -> int:
        """Return the highest version of a removed or renamed secret that used this id before, or 0.

        A version above both this and the store's must come from a newer store.
        """
        before = self.state.left.get(secret)
        return 0 if before is None else before.version

    def fresh(self, secret: str) -> int:
        """Return the next unused version of `secret`."""
        return max(self.seen(secret), self.newest[secret]) + 1

    def counts(self, secret: str) -> bool:
        """Return whether no signed index lists a newer version of `secret` than the store has."""
        return self.newest[secret] >= self.heard.signed.get(secret, 0)

    def may_raise(self, secret: str) -> bool:
        """Return whether a recovery allows raising the secret's version past those that nodes have seen.

        This is allowed once per epoch, so that a node's claims cannot raise the version repeatedly.
        """
        before = self.state.secrets.get(secret)
        return self.state.recovered == self.epoch and (before is None or before.raised != self.epoch)
