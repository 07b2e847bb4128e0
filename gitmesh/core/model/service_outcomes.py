"""Whether each of a service's latest configurations worked on its node (G6)."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

from msgspec import Struct

from gitmesh.core.model.condition import Condition, Reason, Severity

MAX_OUTCOMES = 20
"""The number of configurations that a node remembers for each service."""
_FAILURES = (
    *(Reason.ROLLED_BACK, Reason.RELEASE_FAILED, Reason.IMAGE_UNAVAILABLE, Reason.PORT_TAKEN),
    *(Reason.APPLY_FAILED, Reason.START_FAILED, Reason.CONTAINER_ENDED, Reason.UNHEALTHY),
)
"""The reasons of a failed outcome. Reports publish the first that applies."""


class ConfigResult(StrEnum):
    """A configuration's result. It is `unknown` until the node has started and judged it."""

    HEALTHY = "healthy"
    FAILED = "failed"
    UNKNOWN = "unknown"


class ConfigOutcome(Struct, frozen=True):
    """The `result` of a configuration that the node saw in the approvals numbered `first` to `last`.

    `since` is the Unix time of the result, and `reason` explains a failure. While an earlier version runs in
    place of the newest configuration, `serving` has the image tags of that version. `site_status` is the
    server error that the front page answers on purpose.
    """

    first: int
    last: int
    result: ConfigResult
    since: int
    reason: Reason | None = None
    serving: tuple[str, ...] | None = None
    site_status: int | None = None
    with_secrets: int | None = None
    """The last approval whose secrets it worked with, or 0. The vault delivers them later."""


def failure_reason(conditions: Iterable[Condition]) -> Reason | None:
    """Return why a service's own configuration does not work according to its conditions, or None."""
    failed = {each.reason for each in conditions if each.severity is Severity.FAILED}
    return next((each for each in _FAILURES if each in failed), None)


def outcome_of_approval(outcomes: Iterable[ConfigOutcome], approval: int) -> ConfigOutcome | None:
    """Return the outcome that covers the approval with this number, or None if none was recorded."""
    return next((each for each in outcomes if each.first <= approval <= each.last), None)
