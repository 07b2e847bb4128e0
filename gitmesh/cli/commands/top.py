"""`gitmesh top`: show the live usage of containers and database connections."""

from __future__ import annotations

import gc
import json
import shutil
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from gitmesh.cli import completers
from gitmesh.cli.node_options import hidden_root_option, on_option
from gitmesh.cli.options import credentials_option, format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as

if TYPE_CHECKING:
    from gitmesh.app.services.top import TopQuery

_HOME, _ERASE_LINE, _ERASE_BELOW = "\x1b[H", "\x1b[K", "\x1b[J"


@click.command(epilog="Example: gitmesh top gitea")
@click.argument("names", nargs=-1, metavar="[NAME]...", shell_complete=completers.nodes_and_services)
@click.option("--once", is_flag=True, help="Print once and exit, also in a terminal.")
@on_option
@repo_option
@credentials_option
@hidden_root_option
@format_option
def top(
    names: Sequence[str],
    once: bool,
    on: str | None,
    repo: Path | None,
    credentials: Path | None,
    root: Path,
    form: str,
) -> None:
    """Show live CPU, memory and database connections.

    Lists each container's CPU, memory, restarts and uptime, and each service's connections to PostgreSQL and
    MariaDB. Pass the NAME of a node, module, assignment or environment to see only that. Connects to the
    nodes with your SSH login. On a node outside a clone, or with --on, shows only that node.

    In a terminal, refreshes until you press Ctrl-C. Otherwise, and with `--format json`, prints once, and
    exits with 1 if a node cannot be read.
    """
    from gitmesh.app.services.top import top_query
    from gitmesh.cli.output.screen import stdout_screen
    from gitmesh.report.status.top import top_as_json, top_lines

    with report_errors_as(form):
        query = top_query(names, on, root, repo, credentials)
        if form == "text" and not once and sys.stdout.isatty():
            with suppress(KeyboardInterrupt):
                _refresh_forever(query)
            return
        nodes = query.read()
    if form == "json":
        click.echo(json.dumps(top_as_json(nodes)))
    else:
        click.echo("\n".join(top_lines(nodes, stdout_screen())))
    sys.exit(int(any(each.error for each in nodes)))


def _refresh_forever(query: TopQuery) -> None:
    """Redraw the terminal in place. The last figures stay visible after Ctrl-C."""
    from gitmesh.cli.output.screen import stdout_screen
    from gitmesh.report.status.top import top_lines

    gc.enable()  # other commands are short-lived
    for number, nodes in enumerate(query.follow()):
        height = max(4, shutil.get_terminal_size().lines - 1)
        lines = [f"{time.strftime('%H:%M:%S')}, Ctrl-C to quit", "", *top_lines(nodes, stdout_screen())]
        if len(lines) > height:
            lines[height - 1 :] = [f"and {len(lines) - height + 1} more lines: gitmesh top --once"]
        scroll = "" if number else "\n" * height  # keep earlier output in the scrollback
        frame = "".join(f"{line}{_ERASE_LINE}\n" for line in lines)
        click.echo(f"{scroll}{_HOME}{frame}{_ERASE_BELOW}", nl=False)
