"""Relate the time of a restore to the workstation's clock and zone."""

from __future__ import annotations

import time
from datetime import datetime

import click

from gitmesh.app.backup.select_point import is_point_id, restore_time
from gitmesh.app.times import DAY, read_time
from gitmesh.assess.status import format_age
from gitmesh.cli.output.given_options import change_options


def settle_time(name: str, at: str | None) -> str | None:
    """Return `at` with its date and zone, so that it means the same later and on a node.

    Raises `UsageError`.
    """
    now, options = time.time(), change_options()
    typed = None if at is None or is_point_id(at) else read_time(at, now)
    if at is None or typed is None or typed.seconds == DAY:
        return at
    local = read_time(at, now, zone=None)
    if local and local != typed and options.can_ask and not options.yes:
        question = f"Is {at} in [u]tc or in [l]ocal time ({local.start.astimezone():%Z, UTC%z})?"
        choices = click.Choice(["u", "l", "utc", "local"], case_sensitive=False)
        if click.prompt(question, type=choices, show_choices=False, err=True).startswith("l"):
            return str(restore_time(name, at, now, zone=None))
    return str(restore_time(name, at, now))


def describe_age(second: int) -> str:
    """Return how long ago `second` was, and its local time unless that is UTC."""
    age, local = format_age(max(0, int(time.time()) - second)), datetime.fromtimestamp(second).astimezone()
    return f"{age} ago" + (f", at {local:%F %T %Z} local time" if local.utcoffset() else "")
