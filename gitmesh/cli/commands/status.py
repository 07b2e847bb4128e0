"""`gitmesh status`: show the mesh's health, problems and fixes (G10)."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from time import sleep
from typing import TYPE_CHECKING, NoReturn

import click

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.cli import completers
from gitmesh.cli.options import credentials_option, format_option, repo_option, verbose_option
from gitmesh.cli.output.terminal import command_errors

if TYPE_CHECKING:
    from gitmesh.assess.overview import Overview

_POLL_SECONDS = 10
"""The polling interval of --watch. Each poll connects to git twice."""


@click.command(epilog="Example: gitmesh status --watch")
@click.argument("names", nargs=-1, metavar="[NAME]...", shell_complete=completers.nodes_and_services)
@click.option(
    "--watch",
    is_flag=True,
    help="Keep checking until all services are healthy or a problem needs your action.",
)
@repo_option
@click.option(
    "--notify",
    "memory",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Send changes since the last run to the webhooks in mesh.yaml. FILE stores the state between runs.",
)
@click.option(
    "--as-node",
    is_flag=True,
    help="With --notify, run as the job of the alerts service, which `gitmesh add alerts` sets up.",
)
@verbose_option
@credentials_option
@format_option
def status(
    names: Sequence[str],
    watch: bool,
    verbose: bool,
    repo: Path | None,
    memory: Path | None,
    as_node: bool,
    credentials: Path | None,
    form: str,
) -> None:
    """Show the mesh's health, problems and suggested fixes.

    Reads the nodes' signed reports. Run it in a clone that can reach origin. Pass the NAME of a node, module,
    assignment or environment to see its details. Edits that this clone has not published are listed last.

    Exits with 0 if nothing has failed, even if services are waiting; 1 if something failed or is overdue, or
    origin cannot be read; and 75 if the deployment has expired or fails verification.

    To be notified when a problem starts, daily while it lasts, and when it is resolved, run `gitmesh add
    alerts`, or run this command with `--notify` on a timer. With `--as-node`, it also probes the nodes and
    sites, prints no status, and exits with 1 only if it cannot deliver or save its state.
    """
    if as_node:
        if memory is None or names or watch or repo or credentials or form != "text":
            raise UsageError("--as-node needs --notify, and accepts no other option", "gitmesh add alerts")
        _run_alerts_job(memory)
        return

    from msgspec import to_builtins

    from gitmesh.app.remote.access import ssh_prefix_lookup, warn_if_demo_is_stopped
    from gitmesh.app.status.local_edits import find_local_edits
    from gitmesh.app.status.query import expand_environments, expiry_error, filter_status, read_status
    from gitmesh.cli.output.screen import stdout_screen
    from gitmesh.report.status.mesh import as_json, diagnosis_lines, render, unpublished_lines

    warn_if_demo_is_stopped(repo)
    shown, ssh = "", ssh_prefix_lookup(repo)
    while True:
        try:
            with command_errors(), _room_to_read(memory):
                overview = read_status(repo, credentials)
        except CommandError as error:
            _notify(repo, error, memory)
            _fail(error, form)
        _notify(repo, overview, memory)
        whole = overview.status
        stale = expiry_error(whole) if whole.stale else None
        try:
            if names:
                overview = filter_status(overview, expand_environments(overview.status, names))
        except UsageError as error:
            _fail(error, form)
        news = render(overview.without_ages(), ssh, verbose=verbose) if watch else ""
        if not watch or news != shown:
            if overview.advised_rollbacks:
                from gitmesh.app.status.rollback_advice import with_rollback_targets  # lazy: rarely needed

                overview = with_rollback_targets(overview, whole, repo)
            local = find_local_edits(repo, overview.status.commit)
            if form == "json":
                document = as_json(overview) | ({"unpublished": to_builtins(local)} if local else {})
                click.echo(json.dumps(document | (_error_json(stale) if stale else {})))
            else:
                text = render(overview, ssh, verbose=verbose, screen=stdout_screen())
                click.echo("\n" * bool(shown) + text, nl=False)
                if pointers := diagnosis_lines(overview.status, names):
                    click.echo("\n".join(("", *pointers)))
                if local:
                    click.echo(
                        "\n".join(("", *unpublished_lines(local.edits, local.command, stdout_screen())))
                    )
        shown = news
        if stale and form != "json":
            raise stale
        if stale or not (watch and overview.under_way):
            sys.exit(stale.exit_code if stale else int(overview.wrong))
        sleep(_POLL_SECONDS)


def _run_alerts_job(history: Path) -> None:
    """Run the job. Its failure appears in the node's report, and therefore in the status."""
    from gitmesh.app.alerts.job import run_alerts
    from gitmesh.app.alerts.settings import RECONFIGURE

    outcome = run_alerts(Path("/"), history, os.environ)
    if outcome.errors:
        raise CommandError("\n".join(outcome.errors), RECONFIGURE)


def _room_to_read(history: Path | None) -> AbstractContextManager[object]:
    """With --notify, keep a full disk from hiding the mesh's status."""
    if history is None:
        return nullcontext()
    from gitmesh.app.workspace.full_disk import memory_folder_for, temporary_files_with_room

    return temporary_files_with_room(memory_folder_for(history))


def _notify(repo: Path | None, result: Overview | CommandError, history: Path | None) -> None:
    """Notify the webhooks if --notify gave a `history` file, and print delivery errors."""
    from gitmesh.app.status.query import notify_webhooks

    if history is not None:
        for failure in notify_webhooks(repo, result, history):
            click.echo(failure, err=True)


def _fail(failure: CommandError, form: str) -> NoReturn:
    """Raise the failure or, for JSON, print it on standard output and exit with its code."""
    if form != "json":
        raise failure
    click.echo(json.dumps({"v": 1} | _error_json(failure)))
    sys.exit(failure.exit_code)


def _error_json(failure: CommandError) -> dict[str, dict[str, str | None]]:
    return {"error": {"message": failure.message, "command": failure.command}}
