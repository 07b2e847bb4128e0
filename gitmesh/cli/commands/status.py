"""`gitmesh status`: whether anything is wrong, why, and what helps (G10)."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from time import sleep
from typing import TYPE_CHECKING, NoReturn

import click

from gitmesh.app.errors import CommandError, UsageError, did_you_mean
from gitmesh.cli import completers
from gitmesh.cli.options import credentials_option, format_option, repo_option
from gitmesh.core.model.ids import module_of

if TYPE_CHECKING:
    from gitmesh.report.overview import Overview
    from gitmesh.report.status import MeshStatus

_PAUSE = 10
"""Seconds between two looks of --watch. Each is two connections to git, and nodes report once a minute."""


@click.command(epilog="Example: gitmesh status --watch")
@click.argument("names", nargs=-1, metavar="[NAME]...", shell_complete=completers.anything)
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
@credentials_option
@format_option
def status(
    names: Sequence[str],
    watch: bool,
    repo: Path | None,
    memory: Path | None,
    credentials: Path | None,
    form: str,
) -> None:
    """Show the mesh's health, problems and suggested fixes.

    Reads the nodes' signed reports. Run it in a clone that can reach origin. Pass the NAME of a node, module
    or assignment to see its details.

    Exits with 0 if nothing has failed, even if services are waiting; 1 if something failed or is overdue, or
    origin cannot be read; and 75 if the deployment has expired or fails verification.

    Run it with `--notify` on a timer to be notified when a problem starts, daily while it lasts, and when it
    is resolved.
    """
    from gitmesh.app.nodes.ssh_forward import printed_ssh
    from gitmesh.report.overview import as_json, render

    shown, ssh = "", printed_ssh(repo)
    while True:
        found = _look(repo, credentials, form, memory)
        _notify(repo, found, memory)
        stale = _stale(found.status) if found.status.stale else None
        found = _about(found, names, form) if names else found
        text = render(found, ssh)
        if (news := render(found.without_ages(), ssh) if watch else text) != shown:
            document = json.dumps(as_json(found) | (_error(stale) if stale else {})) + "\n"
            click.echo(document if form == "json" else "\n" * bool(shown) + text, nl=False)
        shown = news
        if stale and form != "json":
            raise stale
        if stale or not (watch and found.under_way):
            sys.exit(stale.exit_code if stale else int(found.wrong))
        sleep(_PAUSE)


def _look(repo: Path | None, credentials: Path | None, form: str, memory: Path | None) -> Overview:
    from gitmesh.app.nodes.mesh_status import collect_status
    from gitmesh.repo.git.transport import RepoError
    from gitmesh.report.overview import Overview
    from gitmesh.trust.errors import VerificationError

    try:
        return Overview.of(collect_status(repo, credentials))
    except CommandError as wrong:
        _fail(wrong, form, repo, memory)
    except RepoError as wrong:
        _fail(CommandError(wrong.message, wrong.command), form, repo, memory)
    except VerificationError as wrong:
        stale = f"stale: {wrong}; the nodes keep running their last accepted deployment"
        _fail(StaleError(stale, "gitmesh deploy"), form, repo, memory)


def _about(found: Overview, names: Sequence[str], form: str) -> Overview:
    nodes = found.status.nodes
    ids = [id_ for node in nodes for id_ in node.assignments]
    known = [*(node.node for node in nodes), *ids, *(module_of(each) for each in ids)]
    for name in names:
        if name not in known:
            message = f"no deployed node, module or assignment is named `{name}`{did_you_mean(name, known)}"
            _fail(UsageError(message, "gitmesh status"), form, None, None)
    return found.about(names)


def _stale(found: MeshStatus) -> StaleError:
    """What has expired and who renews it, or the clock by which it only seems so."""
    from gitmesh.report.expiry import expired

    expiry = expired(found.expiries, found.now)
    command = expiry.command if expiry else None
    if not found.clock:
        return StaleError(found.stale, command)
    return StaleError(
        f"{found.stale}; {found.clock}\n  if the clock is correct, run: {command}",
        "sudo timedatectl set-ntp true",
    )


class StaleError(CommandError):
    """What stands on origin does not count, or counts no more."""

    exit_code = 75


def _notify(repo: Path | None, found: Overview | CommandError, memory: Path | None) -> None:
    """Tell the mesh's webhooks, where `memory` is given; who was not told is named on standard error."""
    from gitmesh.app.nodes.mesh_status import open_readable

    if memory is None:
        return
    from gitmesh.app.nodes.notify import notify  # here, since only a timer tells anybody
    from gitmesh.report.notices import problems_in, unreadable

    mesh = open_readable(repo).mesh
    if not mesh.notify:
        raise CommandError("mesh.yaml lists no webhooks under `notify`", "gitmesh schema mesh")
    seen = unreadable(found.message) if isinstance(found, CommandError) else problems_in(found)
    for wrong in notify(mesh.name, mesh.notify, seen, memory, int(time.time())):
        click.echo(wrong, err=True)


def _fail(failure: CommandError, form: str, repo: Path | None, memory: Path | None) -> NoReturn:
    """End with the failure's exit code; for programs the reason is on standard output."""
    _notify(repo, failure, memory)
    if form != "json":
        raise failure
    click.echo(json.dumps({"v": 1} | _error(failure)))
    sys.exit(failure.exit_code)


def _error(failure: CommandError) -> dict[str, dict[str, str | None]]:
    return {"error": {"message": failure.message, "command": failure.command}}
