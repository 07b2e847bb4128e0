"""The life of a credential, pure: which of its values count, who has to confirm, what comes next.

A credential that a provider applies has two logins. A rotation sets the one that is not in use, moves the
readers to it, and retires the other once nobody has that any more: at no moment does a reader hold a login
that does not work. Who has to confirm is told anew at each step, so that a reader who came in between is
waited for and one who left is not; nothing moves on because time has passed.
The exception is a rotation that replaces a revoked credential, which waits for no reader.
docs/concepts/rotation.md tells it for operators.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Literal, Protocol, assert_never

from msgspec import Struct

Slot = Literal["a", "b"]
"""Which of a secret's two values, and of its two logins; one that has a single value keeps it in `a`."""

MAX_AGE_SPREAD = 0.1
"""The fraction of its `max-age` by which a secret may be rotated early."""


class Phase(StrEnum):
    """Where a secret stands."""

    ENSURE = "ensure"
    """its provider sets the next value beside the current one, and has to confirm it; readers keep theirs"""
    CHANGE = "change"
    """its provider changes the one login that there is to the next value, and has to confirm it (D4, D8)"""
    MOVE = "move"
    """both work; every reader takes the next value, and has to confirm it"""
    BACK = "back"
    """both work; the rotation was abandoned, and every reader has to confirm the current value again (D3)"""
    RETIRE = "retire"
    """no reader has the other login any more, and its provider has to confirm that it is gone"""
    CURRENT = "current"
    """one value, and nothing to be done"""


ASKED: Mapping[Phase, str] = {
    Phase.ENSURE: "to set the new login",
    Phase.CHANGE: "to change the login",
    Phase.MOVE: "to sign in with the new login",
    Phase.BACK: "to sign in with the retained login",
    Phase.RETIRE: "to remove the old login",
}
"""What the nodes that a phase waits on are to do, in words; a secret that is current waits on none."""


class SecretVersion(Struct, frozen=True):
    """One value of a secret. Its `version` is used once: a greater one was given out later."""

    slot: Slot
    version: int


class RotationState(Struct, frozen=True):
    """Where a secret stands. `current` is None until its first value works; `next` is what a rotation moves
    to, or away from again."""

    phase: Phase
    current: SecretVersion | None
    next: SecretVersion | None = None


class Parties(Struct, frozen=True):
    """Who has to do with a secret, by node. `in_place`: it has a single login, whose value is changed."""

    appliers: frozenset[str] = frozenset()
    readers: frozenset[str] = frozenset()
    in_place: bool = False


class Confirmation(Protocol):
    """What a node confirmed last of a secret: the value, and what it did with it. `stopped`: no other one
    works there any more."""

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


# --- what each side does -------------------------------------------------------------------------------


def reader_version(state: RotationState) -> SecretVersion | None:
    """The value that a reader uses; None while there is none that works."""
    return state.next if state.phase is Phase.MOVE else state.current


def provider_versions(state: RotationState) -> tuple[SecretVersion, ...]:
    """The values that the provider is given: first the one that it confirms, then the one before or beside
    it. Every other login of the secret is to be gone."""
    pair = (state.current, state.next) if state.phase is Phase.BACK else (state.next, state.current)
    return tuple(each for each in pair if each is not None)


def waits_on(
    state: RotationState, parties: Parties, confirmed: Mapping[str, Confirmation]
) -> tuple[str, ...]:
    """The nodes whose confirm the phase needs and does not have, in order."""
    value = provider_versions(state)[0]

    def lacks(node: str) -> bool:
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


# --- what comes next -----------------------------------------------------------------------------------


def initial_state(value: SecretVersion, applied: bool) -> RotationState:
    """A secret that has its first value: where it is `applied`, its provider sets it before a reader gets it;
    any other readers get at once (D2)."""
    return RotationState(Phase.ENSURE, None, value) if applied else RotationState(Phase.CURRENT, value)


def begin(current: SecretVersion, version: int, parties: Parties) -> RotationState:
    """A rotation from `current` to a new value, which gets the number `version`. Where nobody applies it,
    its readers get it at once, and it takes the place of the one before."""
    if not parties.appliers:
        return RotationState(Phase.CURRENT, SecretVersion(current.slot, version))
    other: Slot = "b" if current.slot == "a" else "a"
    return RotationState(
        Phase.CHANGE if parties.in_place else Phase.ENSURE, current, SecretVersion(other, version)
    )


def abandon(state: RotationState, version: int) -> RotationState:
    """The rotation taken back, as far as it can be (D3).

    Before a reader has moved, the next value is let go. Later each reader first goes back to the current
    one. That gets the new number `version`: what a reader confirmed of it before it moved says nothing.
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
    """The next phase, where everybody whom this one needs has confirmed; else the same."""
    if waits_on(state, parties, confirmed):
        return state
    current, following = state.current, state.next
    match state.phase:
        case Phase.ENSURE if current is None and following is not None:
            # There was another before it, whose login may still be in use: readers leave that, then it goes.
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
