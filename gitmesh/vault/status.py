"""The status of each secret, without its value, from the approved slice and the vault's state."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from gitmesh.core.model.rotation import AWAITED_ACTIONS, Phase
from gitmesh.trust.documents import SliceSecret
from gitmesh.vault.state import VaultState


class SecretStatus(Struct, frozen=True):
    """A secret's newest version (0 for none), its phase, and its `readers` with their roles.

    `waits` describes anything awaited `since` a time in seconds. `reveal` is the key of a requested reveal.
    `window` describes how long a rotation leaves the reader without a login, and is empty if it does not
    (D8).
    """

    secret: str
    kind: str
    version: int
    phase: str
    readers: Mapping[str, str]
    waits: str
    reveal: str | None
    revealed: bool
    since: int = 0
    window: str = ""


def secret_statuses(secrets: Mapping[str, SliceSecret], state: VaultState) -> tuple[SecretStatus, ...]:
    """Return the status of each secret in the vault's slice, sorted by id."""
    return tuple(_secret_status(secret, approved, state) for secret, approved in sorted(secrets.items()))


def _secret_status(secret: str, approved: SliceSecret, state: VaultState) -> SecretStatus:
    known = state.secrets.get(secret)
    waits = state.waits.get(secret, "")
    if known is None:
        waits = waits or "the vault's next run"
    elif not waits:
        waits = "; ".join(
            _describe_wait(known.phase, node, reason) for node, reason in (known.waits_on or {}).items()
        )
    in_place = approved.rotation == "in-place" and approved.applier is not None
    return SecretStatus(
        secret=secret,
        kind=str(approved.kind),
        version=0 if known is None else known.version,
        phase="none" if known is None else str(known.phase),
        readers={each.node: str(each.role) for each in approved.recipients or ()},
        waits=waits,
        reveal=approved.reveal,
        revealed=approved.reveal is not None and state.revealed.get(secret) == approved.reveal,
        since=(known.since or 0) if known is not None and waits else 0,
        window=_WINDOW if in_place else "",
    )


_WINDOW = "from the provider's next pull until the consumer's next pull"


def _describe_wait(phase: Phase, node: str, error: str) -> str:
    return f"{node}, {AWAITED_ACTIONS[phase]}" + (f" ({error})" if error else "")
