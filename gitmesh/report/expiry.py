"""What of a mesh expires when, and how long before that people are told."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec import Struct

from gitmesh.report.wording import day_of

DAY = 86400
STAGES = (365 * DAY, 30 * DAY, 7 * DAY)
"""So many seconds before something expires it is told: a year, a month and a week."""


class Expiry(Struct, frozen=True):
    """`what` expires `at` a time, in seconds; `command` makes the next one. It is told from `stages` on, each
    in seconds before that. `renewed` is when that was done last, where it should happen by itself."""

    what: str
    at: int
    command: str
    stages: Sequence[int] = ()
    renewed: int = 0

    def reached(self, now: int) -> tuple[int, ...]:
        """The stages that have begun."""
        return tuple(each for each in self.stages if self.at - each <= now)

    def __str__(self) -> str:
        since = f", last renewed on {day_of(self.renewed)}," if self.renewed else ""
        return f"{self.what}{since} expires on {day_of(self.at)}: {self.command}"


def stages_within(life: int) -> tuple[int, ...]:
    """The stages of something that lives for `life` seconds: not those that begin with it."""
    return tuple(each for each in STAGES if each < life)


def expiring_soon(expiries: Sequence[Expiry], now: int) -> Iterator[Expiry]:
    """What has to be renewed before it expires."""
    return (each for each in expiries if each.at > now and each.reached(now))


def expired(expiries: Sequence[Expiry], now: int) -> Expiry | None:
    """What has expired, and is to be renewed first."""
    return next((each for each in expiries if each.at <= now), None)
