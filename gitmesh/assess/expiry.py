"""Expiry dates in a mesh, and the stages at which operators are warned."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec import Struct

from gitmesh.assess.hint import controller_hint
from gitmesh.text.wording import day_of

DAY = 86400
STAGES = (365 * DAY, 30 * DAY, 7 * DAY)
"""The seconds before expiry at which to warn: a year, a month and a week."""


class Expiry(Struct, frozen=True):
    """An item, described by `what`, that expires at the Unix time `at` and is renewed with `command`.

    `stages` are the warning times in seconds before expiry. `renewed` is the last renewal of an item that
    should renew automatically. `controller` is set if the command runs there, and names its holder, if any.
    """

    what: str
    at: int
    command: str
    stages: Sequence[int] = ()
    renewed: int = 0
    controller: str | None = None

    @property
    def advice(self) -> str:
        return (
            self.command if self.controller is None else str(controller_hint(self.command, self.controller))
        )

    def reached_stages(self, now: int) -> tuple[int, ...]:
        """Return the warning stages that have started by `now`."""
        return tuple(each for each in self.stages if self.at - each <= now)

    def __str__(self) -> str:
        since = f", last renewed on {day_of(self.renewed)}," if self.renewed else ""
        return f"{self.what}{since} expires on {day_of(self.at)}: {self.advice}"


def stages_within(lifetime: int) -> tuple[int, ...]:
    """Return the warning stages shorter than `lifetime` seconds, so that none starts at creation."""
    return tuple(each for each in STAGES if each < lifetime)


def expiring_soon(expiries: Sequence[Expiry], now: int) -> Iterator[Expiry]:
    """Return the items that have reached a warning stage but not yet expired."""
    return (each for each in expiries if each.at > now and each.reached_stages(now))


def first_expired(expiries: Sequence[Expiry], now: int) -> Expiry | None:
    """Return the first expired item in list order, which is the order of renewal, or None."""
    return next((each for each in expiries if each.at <= now), None)
