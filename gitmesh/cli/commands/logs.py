"""`gitmesh logs`: show the journal of an assignment's containers and jobs."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import click

from gitmesh.app.errors import CommandError
from gitmesh.app.remote.access import Target
from gitmesh.app.services.inspect import service_journal_matches
from gitmesh.cli.forwarding import forward_if_remote
from gitmesh.cli.node_options import assignment_options
from gitmesh.cli.options import format_option

_DEFAULT_LINES = 100


@click.command(epilog="Example: gitmesh logs gitea --since 10m --follow")
@assignment_options
@click.option("--follow", "-f", is_flag=True, help="Keep printing new log entries.")
@click.option(
    "--since",
    metavar="TIME",
    help="Show entries since TIME, such as 10m, 2h, 12:30 or 2027-01-31. Default: the last 100 lines.",
)
@click.option("--tail", "-n", type=click.IntRange(0), metavar="N", help="Show only the last N entries.")
@format_option
def logs(
    name: str,
    container: str | None,
    on: str | None,
    repo: Path | None,
    credentials: Path | None,
    root: Path,
    follow: bool,
    since: str | None,
    tail: int | None,
    form: str,
) -> None:
    """Show a service's logs.

    Reads the systemd journal for NAME, a module or assignment. From another machine, connects to the node
    with your SSH login. Times are in the node's time zone. JSON output uses the journal's format, with one
    entry per line.
    """
    target = Target.of(name, on, root, repo, credentials)
    given = (container and f"--container={container}", since and f"--since={since}", "--follow" * follow)
    forward_if_remote(target, "logs", *given, None if tail is None else f"--tail={tail}", f"--format={form}")
    matches = service_journal_matches(root, target.name, container)
    output = "--output=json" if form == "json" else "--no-hostname"
    try:
        start = _start_option(matches, since, tail)
        command = ["journalctl", "--no-pager", start, output, *["--follow"] * follow, *matches]
        sys.exit(subprocess.run(command, check=False).returncode)
    except FileNotFoundError:
        raise CommandError(
            "this machine has no systemd journal, so gitmesh runs no services on it", "gitmesh doctor"
        ) from None


def _start_option(matches: Sequence[str], since: str | None, tail: int | None) -> str:
    """Return the journalctl option that selects the first entry to show."""
    if since is None:
        return f"--lines={_DEFAULT_LINES if tail is None else tail}"
    ago = re.fullmatch(r"(\d+ ?[a-z]+ ?)+", since) and not since.endswith("ago")
    from_time = f"--since={'-' if ago else ''}{since}"
    if tail is None:
        return from_time
    # Given both limits, some versions of journalctl show the oldest entries. Pass only the stricter one.
    count = ["journalctl", "--quiet", "--output=json", from_time, f"--lines={tail}", *matches]
    counted = subprocess.run(count, capture_output=True, check=False)
    return f"--lines={tail}" if len(counted.stdout.splitlines()) == tail else from_time
