"""Formats times, lists and counts for messages. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime

_MAX_TIMESTAMP = 253402300799
"""The last second that `datetime` can represent. A node may have signed any number."""
_MAX_LISTED_NAMES = 5
MANY_NODES = 10
"""Output about more nodes than this is summarised, unless `--verbose` is passed."""


def in_utc(seconds: int) -> str:
    """Format a Unix time as `YYYY-MM-DD HH:MM UTC`."""
    return f"{datetime.fromtimestamp(min(max(seconds, 0), _MAX_TIMESTAMP), UTC):%Y-%m-%d %H:%M} UTC"


def iso_time(seconds: int) -> str:
    """Format a Unix time as `restore --at` and its requests take it."""
    return f"{datetime.fromtimestamp(min(max(seconds, 0), _MAX_TIMESTAMP), UTC):%FT%TZ}"


def day_of(seconds: int) -> str:
    """Format a Unix time as its UTC date."""
    return in_utc(seconds).partition(" ")[0]


def short_time(seconds: int, now: int) -> str:
    """Format a Unix time in UTC, omitting the date if it is today."""
    return in_utc(seconds).removeprefix(day_of(now)).lstrip()


def join_with_and(names: Iterable[str], most: int = _MAX_LISTED_NAMES) -> str:
    """Join distinct names as `a, b and c`. A long list shows `most` names and counts the rest."""
    items = list(dict.fromkeys(names))
    if len(items) > most + 1:
        items[most:] = [f"{len(items) - most} more"]
    return " and ".join(filter(None, (", ".join(items[:-1]), *items[-1:])))


def pluralize(number: int, noun: str) -> str:
    """Return a count with its noun, such as `1 commit` or `2 commits`."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def shorten_at_word(text: str, most: int) -> str:
    """Return at most `most` characters, ending in an ellipsis if needed. Only a very long word is split."""
    if len(text) <= most:
        return text
    end = text.rfind(" ", most // 2, most)
    return f"{text[: end if end > 0 else most - 1].rstrip(' ,:;')}…"
