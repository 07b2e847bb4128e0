"""The state machine of credential rotation. docs/how-to/secrets.md explains it for operators.

A credential that a provider applies has two logins. A rotation sets the unused login, moves the readers to it
and then retires the other, so no reader ever holds an invalid login. The nodes that must confirm are
recomputed at each step, so new readers are awaited and removed ones are not. No phase times out.

The exception is a rotation that replaces a revoked credential, which waits for no reader.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Literal, Protocol, assert_never

from msgspec import Struct

Slot = Literal["a", "b"]
"""One of a secret's two values and logins. A secret with a single value uses `a`."""

MAX_AGE_SPREAD = 0.1
"""The fraction of its `max-age` by which a secret may be rotated early."""


class Phase(StrEnum):
    """The phase of a secret's rotation."""

    ENSURE = "ensure"
    """The provider must add the next value alongside the current one, which readers keep using."""
    CHANGE = "change"
    """The provider must change the only login to the next value (D4, D8)."""
    MOVE = "move"
    """Both values work, and every reader must confirm the next value."""
    BACK = "back"
    """Both values work, but the rotation was abandoned: readers must reconfirm the current one (D3)."""
    RETIRE = "retire"
    """No reader uses the other login, and the provider must confirm its removal."""
    CURRENT = "current"
    """No rotation is in progress."""


AWAITED_ACTIONS: Mapping[Phase, str] = {
    Phase.ENSURE: "to set the new login",
    Phase.CHANGE: "to change the login",
    Phase.MOVE: "to sign in with the new login",
    Phase.BACK: "to sign in with the retained login",
    Phase.RETIRE: "to remove the old login",
}
"""The action that each phase awaits from nodes, for messages."""


class SecretVersion(Struct, frozen=True):
    """One value of a secret. Version numbers increase and are never reused."""

    slot: Slot
    version: int


class RotationState(Struct, frozen=True):
    """A secret's phase and values. `current` is None until the first value works.

    `next` is the target of an ongoing or abandoned rotation.
    """

    phase: Phase
    current: SecretVersion | None
    next: SecretVersion | None = None


class Parties(Struct, frozen=True):
    """The nodes that apply and read a secret. `in_place` means that it has only one login."""

    appliers: frozenset[str] = frozenset()
    readers: frozenset[str] = frozenset()
    in_place: bool = False


class Confirmation(Protocol):
    """A node's latest confirmation of a secret's value. `stopped` means that no other value works."""

    @property
    def slot(self) -> str: ...
    @property
    def version(self) -> int: ...
    @property
    def applied(self) -> bool | None: ...
    @property
    def authenticated(self) -> bool | None: ...
    @property
    def stopped(self) -> bool | None: ...


# --- values and confirmations -----------------------------------------------------------------------


def reader_version(state: RotationState) -> SecretVersion | None:
    """Return the version that readers must use, or None if none works yet."""
    return state.next if state.phase is Phase.MOVE else state.current


def first_login(state: RotationState) -> SecretVersion | None:
    """Return a secret's very first value while its provider sets it. A reader must test it before use.

    A later value may replace a login that is still in use, so readers get it only once it is set.
    """
    is_first = state.current is None and state.next is not None and state.next.version == 1
    return state.next if is_first else None


def provider_versions(state: RotationState) -> tuple[SecretVersion, ...]:
    """Return the provider's versions, first the one to confirm. It must remove all other logins."""
    pair = (state.current, state.next) if state.phase is Phase.BACK else (state.next, state.current)
    return tuple(each for each in pair if each is not None)


def waits_on(
    state: RotationState, parties: Parties, confirmed: Mapping[str, Confirmation]
) -> tuple[str, ...]:
    """Return the sorted nodes that have not yet confirmed the current phase."""
    value = provider_versions(state)[0]

    def lacks(node: str) -> bool:
        """Return whether the node has yet to confirm this phase's action for the expected version."""
        confirm = confirmed.get(node)
        if confirm is None or (confirm.slot, confirm.version) != (value.slot, value.version):
            return True
        match state.phase:
            case Phase.ENSURE | Phase.CHANGE:
                return not confirm.applied
            case Phase.MOVE | Phase.BACK:
                return not confirm.authenticated
            case Phase.RETIRE:
                return not confirm.stopped
            case Phase.CURRENT:
                return False
            case _:
                assert_never(state.phase)

    match state.phase:
        case Phase.CURRENT:
            asked: frozenset[str] = frozenset()
        case Phase.MOVE | Phase.BACK:
            asked = parties.readers
        case _:
            asked = parties.appliers
    return tuple(sorted(node for node in asked if lacks(node)))


# --- transitions ------------------------------------------------------------------------------------


def initial_state(value: SecretVersion, applied: bool) -> RotationState:
    """Return a new secret's state. If it is `applied`, it works only once the provider sets it (D2)."""
    return RotationState(Phase.ENSURE, None, value) if applied else RotationState(Phase.CURRENT, value)


def begin(current: SecretVersion, version: int, parties: Parties) -> RotationState:
    """Start a rotation from `current` to `version`. Without an applier, it completes immediately."""
    if not parties.appliers:
        return RotationState(Phase.CURRENT, SecretVersion(current.slot, version))
    other: Slot = "b" if current.slot == "a" else "a"
    return RotationState(
        Phase.CHANGE if parties.in_place else Phase.ENSURE, current, SecretVersion(other, version)
    )


def abandon(state: RotationState, version: int) -> RotationState:
    """Return the state after abandoning a rotation, unchanged if that is impossible (D3).

    If no reader has moved, the next value is retired. Otherwise readers first return to the current value,
    which is renumbered as `version` so that their earlier confirmations do not count.
    """
    current = state.current
    if current is None:
        return state
    match state.phase:
        case Phase.ENSURE:
            return RotationState(Phase.RETIRE, current)
        case Phase.MOVE:
            return RotationState(Phase.BACK, SecretVersion(current.slot, version), state.next)
        case _:
            return state


def advance(state: RotationState, parties: Parties, confirmed: Mapping[str, Confirmation]) -> RotationState:
    """Return the next state if all required nodes have confirmed, otherwise `state`."""
    if waits_on(state, parties, confirmed):
        return state
    current, following = state.current, state.next
    match state.phase:
        case Phase.ENSURE if current is None and following is not None:
            # An earlier value's login may still be in use. Move the readers off it before retiring it.
            again = following.version > 1 and not parties.in_place
            return RotationState(Phase.BACK if again else Phase.CURRENT, following)
        case Phase.ENSURE:
            return RotationState(Phase.MOVE, current, following)
        case Phase.CHANGE:
            return RotationState(Phase.CURRENT, following)
        case Phase.MOVE:
            return RotationState(Phase.RETIRE, following)
        case Phase.BACK:
            return RotationState(Phase.RETIRE, current)
        case Phase.RETIRE | Phase.CURRENT:
            return RotationState(Phase.CURRENT, current)
        case _:
            assert_never(state.phase)
