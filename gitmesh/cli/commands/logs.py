"""`gitmesh logs`: show the journal of an assignment's containers and jobs, or its requests."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path

import click

from gitmesh.app.errors import UsageError
from gitmesh.app.remote.access import HERE, Target, locate_copies
from gitmesh.app.remote.ssh import run_remote
from gitmesh.app.services.demo_logs import select_demo_lines
from gitmesh.app.services.inspect import service_journal_matches
from gitmesh.app.services.journal import format_entry, plain_command, select_entries
from gitmesh.app.services.log_query import LogQuery, build_query, compile_pattern, missing_journal_errors
from gitmesh.cli.node_options import assignment_options
from gitmesh.cli.options import format_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.requests import request_json, request_line
from gitmesh.text.safe import safe

_STATUS = re.compile(r"[1-5]([0-9][0-9]|xx)")
_ERRORS = ("4xx", "5xx")


@click.command(epilog="Example: gitmesh logs gitea --requests --errors --since 10m --follow")
@assignment_options
@click.option("--follow", "-f", is_flag=True, help="Keep printing new log entries.")
@click.option(
    "--since",
    metavar="TIME",
    help="Show entries since TIME, such as 10m, 2h, 12:30 or 2027-01-31. Default: the last 100 lines.",
)
@click.option("--until", metavar="TIME", help="Show entries until TIME.")
@click.option(
    "--grep",
    metavar="PATTERN",
    help="Show entries that match this regular expression. A lowercase PATTERN ignores case.",
)
@click.option(
    "--tail", "-n", type=click.IntRange(0), metavar="N", help="Show only the last N matching entries."
)
@click.option("--requests", is_flag=True, help="Show the HTTP requests that Caddy received for the service.")
@click.option("--errors", is_flag=True, help="Show only requests with a status of 400 or more.")
@click.option(
    "--status",
    "statuses",
    metavar="CODE",
    multiple=True,
    help="Show only requests with this status, such as 502 or 5xx. Repeatable.",
)
@click.option(
    "--probes", is_flag=True, help="Also show the successful requests with which alerts test a site."
)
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
    until: str | None,
    grep: str | None,
    tail: int | None,
    requests: bool,
    errors: bool,
    statuses: tuple[str, ...],
    probes: bool,
    form: str,
) -> None:
    """Show a service's logs or requests.

    Reads the systemd journal for NAME, a module or assignment. From another machine, connects to the node
    with your SSH login. Times are in the node's time zone. JSON output uses the journal's format, with one
    entry per line.

    With --requests, reads the request log on Caddy's node instead. `gitmesh logs caddy --requests` shows the
    requests of all services.

    For a service with replicas, reads every copy or edge, and starts each line with its node. NAME@NODE
    selects one copy.
    """
    with report_errors_as(form if requests else "text"):
        pattern = None if grep is None else compile_pattern(grep)
        statuses = _selected_statuses(statuses, errors=errors)
        if not requests and (statuses or probes):
            raise UsageError("--errors, --status and --probes select requests", "gitmesh logs … --requests")
        if requests and container:
            raise UsageError("--requests cannot be combined with --container")
        if follow and until is not None:
            raise UsageError("--follow cannot be combined with --until")
        if requests:
            from gitmesh.app.services.requests import locate_edges

            copies = locate_edges(name, on, root, repo, credentials)
        else:
            copies = locate_copies(name, on, root, repo, credentials, container=container)
        target, *others = copies.values()
        if (others or target.route.host != HERE) and not target.route.demo:
            given = (
                *_valued(container=container or None, since=since or None),
                "--follow" * follow,
                *_valued(tail=tail, format=form, until=until, grep=grep),
                "--requests" * requests,
                "--probes" * probes,
                *(f"--status={each}" for each in statuses),
            )
            options = list(filter(None, given))
            if others:
                _show_copies(copies, options, form, follow=follow)
                return
            sys.exit(run_remote(target.route, ["logs", *options, "--", target.name]))
        query = build_query(since, until, pattern, tail, follow)
        if requests:
            _show_requests(
                target.route.demo_root or root, target.name, query, statuses, probes=probes, form=form
            )
        elif target.route.demo:
            lines = select_demo_lines(Path(target.route.demo), target.name, query)
            _print((json.dumps({"MESSAGE": each}) if form == "json" else safe(each) for each in lines), form)
        else:
            _show_journal(service_journal_matches(root, target.name, container), query, form)


def _selected_statuses(given: Sequence[str], *, errors: bool) -> tuple[str, ...]:
    if errors and given:
        raise UsageError("--errors cannot be combined with --status")
    for each in given:
        if not _STATUS.fullmatch(each.lower()):
            raise UsageError(
                f"--status: `{safe(each)}` is not a status\npass a code or class, such as 502 or 5xx"
            )
    return _ERRORS if errors else tuple(each.lower() for each in given)


def _valued(**values: str | int | None) -> list[str]:
    return [f"--{name}={value}" for name, value in values.items() if value is not None]


def _show_copies(copies: Mapping[str, Target], options: Sequence[str], form: str, *, follow: bool) -> None:
    from gitmesh.app.services.copies import read_logs

    width = max(map(len, copies))

    def labelled(node: str, line: str) -> str:
        if form == "text":
            return f"{node:<{width}} | {safe(line.expandtabs())}"
        with suppress(ValueError, TypeError):  # a login script may print something else
            return json.dumps(json.loads(line) | {"node": node})
        return ""

    with closing(read_logs(copies, options, follow=follow)) as lines:
        _print(filter(None, (labelled(*each) for each in lines)), form)


def _show_journal(matches: Sequence[str], query: LogQuery, form: str) -> None:
    if command := plain_command(matches, query, as_json=form == "json"):
        with missing_journal_errors():
            sys.exit(subprocess.run(command, check=False).returncode)
    entries = select_entries(matches, query)
    _print((json.dumps(each) if form == "json" else format_entry(each) for each in entries), form)


def _show_requests(
    root: Path, name: str, query: LogQuery, statuses: Sequence[str], *, probes: bool, form: str
) -> None:
    from gitmesh.app.services.requests import RequestFilter, select_requests

    found = select_requests(root, name, query, RequestFilter(statuses, probes))
    _print(
        (request_json(each, route) if form == "json" else request_line(each) for each, route in found), form
    )


def _print(lines: Iterable[str], form: str) -> None:
    is_empty = True
    for line in lines:
        is_empty = False
        click.echo(line)
    if is_empty and form == "text":
        click.echo("no entries", err=True)
