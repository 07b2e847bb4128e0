"""Messages about a node's clock that disagrees with the mesh's signed documents (S6, S7).

They affect no decision: a pull reads the time once, and never uses a time before the last signature.
"""

from __future__ import annotations

from datetime import UTC, datetime

from gitmesh.core.model.heartbeat import CLOCK_SKEW_SECONDS


def clock_behind_message(now: int, newest: int) -> str | None:
    """Return a warning if `now` is well before the `newest` signature (Unix times), otherwise None."""
    if now >= newest - CLOCK_SKEW_SECONDS:
        return None
    return (
        f"{_describe_clock(now)}, and is behind the last accepted deploy, which was signed at "
        f"{format_utc(newest)}; correct this clock, or else the controller's"
    )


def format_utc(seconds: int) -> str:
    """Format a Unix time as `YYYY-MM-DD HH:MM UTC`."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M} UTC"


def clock_ahead_hint(now: int) -> str:
    """Return a hint that a document may appear expired only because the clock is ahead."""
    return f"{_describe_clock(now)}; correct the clock if it is wrong"


def _describe_clock(now: int) -> str:
    # Show only the date, so that the report does not change with every pull.
    return f"this machine's clock shows {datetime.fromtimestamp(now, UTC):%Y-%m-%d}"
