"""Forward a command to the node that it concerns."""

from __future__ import annotations

import sys
from collections.abc import Callable

from gitmesh.app.remote.access import HERE, Target
from gitmesh.app.remote.ssh import run_remote


def forward_if_remote(
    target: Target, command: str, *options: str | None, on_success: Callable[[], None] | None = None
) -> None:
    """If `target` is on another machine, run the command there and exit. Empty options are omitted."""
    if target.route.host != HERE:
        code = run_remote(target.route, [command, *filter(None, options), "--", target.name])
        if code == 0 and on_success:
            on_success()
        sys.exit(code)
