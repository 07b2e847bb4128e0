"""Decide whether a service may use a provider to which an operator copies its data (G8)."""

from __future__ import annotations

from enum import Enum, auto

from msgspec import Struct

from gitmesh.core.data.admission_types import Hold, Start, Stop


class ProviderCopy(Struct, frozen=True):
    """The data at a provider. `stamp` identifies the move that brought it, if that move has a stamp."""

    provider: str
    stamp: str = ""


class ExpectedDatabase(Struct, frozen=True):
    """The declared copy. `source` is set until a commit confirms the move."""

    target: ProviderCopy
    source: str | None


class SignInResult(Enum):
    """The outcome of signing in at the target and reading its stamp."""

    NOT_TRIED = auto()
    UNSUPPORTED = auto()
    FOUND = auto()
    NO_DATA = auto()
    NO_STAMP = auto()
    FAILED = auto()


class ObservedDatabase(Struct, frozen=True, kw_only=True):
    """The facts about one requirement. The defaults apply if the node cannot investigate, as at boot."""

    has_values: bool
    """Whether all the assignment's secrets and answers have been delivered."""
    login_at: str | None
    """The provider that accepts the delivered login."""
    login_used: bool = False
    last_used: ProviderCopy | None = None
    """The record learns of a finished move only at the next deploy. Until then, only the node knows."""
    has_former_writer: bool = False
    sign_in: SignInResult | None = None
    """None if there is no login to test."""


class DatabaseReason(Enum):
    """Why a service cannot start with its declared provider."""

    TARGET_NOT_READY = auto()
    WRITER_NOT_STOPPED = auto()
    NOT_COPIED = auto()
    MOVE_REVERTED = auto()
    MOVE_FORGOTTEN = auto()
    NO_LOGIN = auto()
    NO_DATA = auto()
    NO_STAMP = auto()
    OUTDATED_COPY = auto()
    UNVERIFIED = auto()


_SIGN_IN_REASONS = {
    SignInResult.NOT_TRIED: DatabaseReason.UNVERIFIED,
    SignInResult.FAILED: DatabaseReason.UNVERIFIED,
    SignInResult.NO_DATA: DatabaseReason.NO_DATA,
    SignInResult.NO_STAMP: DatabaseReason.NO_STAMP,
}


def admit_database(
    expected: ExpectedDatabase, observed: ObservedDatabase
) -> Start | Hold[DatabaseReason] | Stop[DatabaseReason]:
    """Stop the service from the moment that a copy may begin until the target provably has the data."""
    if expected.source is not None and not observed.has_values:
        return Hold(DatabaseReason.TARGET_NOT_READY)  # the service keeps using the old provider
    reason = (
        _confirmed_move(expected.target, observed)
        if expected.source is None
        else _pending_move(expected, observed)
    )
    if reason is None:
        return Start()
    return Stop(DatabaseReason.WRITER_NOT_STOPPED if observed.has_former_writer else reason)


def _pending_move(expected: ExpectedDatabase, observed: ObservedDatabase) -> DatabaseReason:
    if expected.source == expected.target.provider:
        return DatabaseReason.MOVE_REVERTED
    if observed.login_used and observed.login_at == expected.target.provider:
        return DatabaseReason.MOVE_FORGOTTEN  # another copy would overwrite current data
    return DatabaseReason.NOT_COPIED


def _confirmed_move(target: ProviderCopy, observed: ObservedDatabase) -> DatabaseReason | None:
    last = observed.last_used
    if observed.login_at not in (None, target.provider):
        return DatabaseReason.NO_LOGIN if target.stamp and last == target else DatabaseReason.NO_DATA
    if observed.sign_in is None or observed.login_used:
        return None
    if last is not None and last.provider != target.provider and not (last.stamp and target.stamp):
        return DatabaseReason.OUTDATED_COPY
    return _SIGN_IN_REASONS.get(observed.sign_in)
