"""Decide when to send first notifications, reminders and resolutions for ongoing problems.

A stable key identifies each problem, although its text may change. An intermittent problem counts as one
until it has been absent for long enough.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field
from msgspec.structs import replace


class NoticeHistory(Struct, frozen=True):
    """When a problem began, was last notified (`told`) and cleared (`gone`); Unix times, or 0.

    `text` is that of the last notification, so that the resolution names what was notified.
    """

    text: str
    since: int
    told: int = 0
    gone: int = 0


class NoticeTiming(Struct, frozen=True):
    """Seconds before the `first` notification, a reminder (`again`) and the resolution (`over`).

    Keys that start with an entry of `once` get no reminders.
    """

    again: int
    first: int = 0
    over: int = 0
    once: tuple[str, ...] = ()


class DueNotices(Struct, frozen=True):
    """The notifications to send now, by key. `kept` is the history to store after sending them."""

    new: Mapping[str, NoticeHistory] = field(default_factory=dict)
    again: Mapping[str, NoticeHistory] = field(default_factory=dict)
    over: Mapping[str, NoticeHistory] = field(default_factory=dict)
    kept: Mapping[str, NoticeHistory] = field(default_factory=dict)

    def __bool__(self) -> bool:
        return bool(self.new or self.again or self.over)


def due_notices(
    ongoing: Mapping[str, str], before: Mapping[str, NoticeHistory], now: int, timing: NoticeTiming
) -> DueNotices:
    """Return the notifications due at `now` for the `ongoing` problems (key to text) and their history."""
    new: dict[str, NoticeHistory] = {}
    again: dict[str, NoticeHistory] = {}
    over: dict[str, NoticeHistory] = {}
    kept: dict[str, NoticeHistory] = {}
    for key, text in ongoing.items():
        cause = replace(before.get(key, NoticeHistory(text, now)), gone=0)
        if not cause.told and now >= cause.since + timing.first:
            new[key] = cause = replace(cause, text=text, told=now)
        # If the clock was set back, the last notification may lie in the future.
        elif cause.told and not (
            key.startswith(timing.once) or cause.told <= now < cause.told + timing.again
        ):
            again[key] = cause = replace(cause, text=text, told=now)
        kept[key] = cause
    for key, cause in before.items():
        gone = cause.gone or now
        if key in ongoing:
            continue
        if now < gone + timing.over:
            kept[key] = replace(cause, gone=gone)
        elif cause.told:
            over[key] = cause
    return DueNotices(new, again, over, kept)
