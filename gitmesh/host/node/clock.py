"""What a machine's clock that is wrong looks like from the documents of its mesh (S6, S7).

Nothing is decided by it: time is taken once a pull, and never as earlier than what was signed last.
"""

from __future__ import annotations

from datetime import UTC, datetime

BEHIND = 86_400
"""So many seconds a clock may be behind the newest document: that of who signed it is not exact either."""


def clock_behind_message(now: int, newest: int) -> str | None:
    """What to say where the clock, at `now`, is behind documents that were signed at `newest`; in seconds."""
    if now >= newest - BEHIND:
        return None
    return (
        f"{_says(now)}, which is before the last accepted deploy was signed; correct the clock if it is wrong"
    )


def in_utc(seconds: int) -> str:
    """A time as people read it."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M} UTC"


def clock_ahead_hint(now: int) -> str:
    """What to say beside a document that has expired by the clock, which may be ahead."""
    return f"{_says(now)}; correct the clock if it is wrong"


def _says(now: int) -> str:
    # The day alone: what is reported is to be the same from one pull to the next.
    return f"this machine's clock shows {datetime.fromtimestamp(now, UTC):%Y-%m-%d}"
