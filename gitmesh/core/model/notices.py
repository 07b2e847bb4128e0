"""Decide when to send first notifications, reminders and resolutions for ongoing problems.

A stable key identifies each problem, although its text may change. An intermittent problem counts as one
until it has been absent for long enough. Its returns are notified, at growing intervals.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field
from msgspec.structs import replace

_RETURN_PAUSES = (0, 900, 3600, 4 * 3600, 86_400)
"""The least time since the previous notification, for a problem's first, second and later returns."""


class NoticeHistory(Struct, frozen=True):
    """When a problem began, was last notified (`told`) and cleared (`gone`); Unix times, or 0.

    `text` is that of the last notification, so that the resolution names what was notified.
    """

    text: str
    since: int
    told: int = 0
    gone: int = 0
    is_back: bool = False
    """Whether it has cleared and returned since the last notification."""
    returns: int = 0
    """The number of returns that were notified."""


class NoticeTiming(Struct, frozen=True):
    """Seconds before the `first` notification, a reminder (`again`) and the resolution (`over`).

    Keys that start with an entry of `once` get no reminders, and no notice of a return.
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
    back: Mapping[str, NoticeHistory] = field(default_factory=dict)
    """The problems that have returned before their resolution was due."""

    def __bool__(self) -> bool:
        return bool(self.new or self.back or self.again or self.over)


def due_notices(
    ongoing: Mapping[str, str], before: Mapping[str, NoticeHistory], now: int, timing: NoticeTiming
) -> DueNotices:
    """Return the notifications due at `now` for the `ongoing` problems (key to text) and their history."""
    new: dict[str, NoticeHistory] = {}
    back: dict[str, NoticeHistory] = {}
    again: dict[str, NoticeHistory] = {}
    over: dict[str, NoticeHistory] = {}
    kept: dict[str, NoticeHistory] = {}
    for key, text in ongoing.items():
        cause = before.get(key, NoticeHistory(text, now))
        is_repeated = bool(cause.told) and not key.startswith(timing.once)
        cause = replace(cause, gone=0, is_back=is_repeated and (cause.is_back or bool(cause.gone)))
        notified = replace(cause, text=text, told=now, is_back=False)
        if not cause.told and now >= cause.since + timing.first:
            new[key] = cause = notified
        elif cause.is_back and now >= cause.told + _RETURN_PAUSES[: cause.returns + 1][-1]:
            back[key] = cause = replace(notified, returns=cause.returns + 1)
        # If the clock was set back, the last notification may lie in the future.
        elif is_repeated and not cause.told <= now < cause.told + timing.again:
            again[key] = cause = notified
        kept[key] = cause
    for key, cause in before.items():
        gone = cause.gone or now
        if key in ongoing:
            continue
        if now < gone + timing.over:
            kept[key] = replace(cause, gone=gone)
        elif cause.told:
            over[key] = cause
    return DueNotices(new, again, over, kept, back)
