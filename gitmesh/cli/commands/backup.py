"""`gitmesh backup`: enable backups, take restore points and list them."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.cli import completers
from gitmesh.cli.change_options import operation_options
from gitmesh.cli.node_options import hidden_root_option, on_option
from gitmesh.cli.options import credentials_option, format_option, repo_option
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import command_progress
from gitmesh.cli.output.prompts import is_interactive
from gitmesh.text.safe import safe

if TYPE_CHECKING:
    from gitmesh.assess.status import MeshStatus

_name_argument = click.argument("name", required=False, shell_complete=completers.assignments_and_modules)
storage_key_option = click.option(
    "--storage-key",
    type=click.Path(path_type=Path, dir_okay=False),
    help="File with the storage credential: KEY_ID:SECRET, USER:PASSWORD or an SSH private key.",
)
host_key_option = click.option(
    "--host-key",
    metavar="KEY",
    help="Public key of the SFTP server. Default: from known_hosts or the server.",
)
s3_region_option = click.option(
    "--s3-region", metavar="REGION", help="The bucket's region. Default: reported by the server."
)
s3_lookup_option = click.option(
    "--s3-lookup",
    type=click.Choice(["dns", "path"]),
    help="Name the bucket in the host name or in the path. Default: automatic.",
)


def prompt_for_secret(name: str) -> str:
    return str(click.prompt(name, hide_input=True, err=True))


@click.group(epilog="Example: gitmesh backup enable s3:https://s3.example.org/hellas")
def backup() -> None:
    """Enable, take and list encrypted backups.

    To get data back, use `gitmesh restore`.
    """


@backup.command(epilog="Example: gitmesh backup enable s3:https://s3.example.org/hellas")
@click.argument("url", required=False)
@storage_key_option
@host_key_option
@s3_region_option
@s3_lookup_option
@click.option("--schedule", metavar="WHEN", help="When to back up, such as 'every 6h'. Default: 02:00.")
@click.option("--append-only", is_flag=True, help="The storage refuses deletions, so keep every point.")
@click.option(
    "--continuous",
    metavar="DAYS",
    help="Save PostgreSQL every minute, and keep each second restorable for this long; or 'off'. "
    "Default: 7d when backups are turned on, unless the storage is append-only.",
)
@operation_options("the first backups", wait=60)
@repo_option
def enable(
    url: str | None,
    storage_key: Path | None,
    host_key: str | None,
    s3_region: str | None,
    s3_lookup: str | None,
    schedule: str | None,
    append_only: bool,
    continuous: str | None,
    wait: int,
    repo: Path | None,
    form: str,
) -> None:
    """Turn on backups, and take the first ones.

    URL is s3:https://HOST/BUCKET, sftp:USER@HOST:PATH or rest:https://HOST/PATH. The credential is read from
    --storage-key, from restic's environment variables, or from a prompt. Every node receives it.

    Tests the storage, then commits and pushes the `backup` section of mesh.yaml, which also holds retention
    and exclusions. No service restarts. Run the command again to resume waiting or to change the settings;
    URL then defaults to the current storage. It changes no setting of a bucket.
    """
    from gitmesh.app.backup.enable import DEFAULT_WINDOW, EnableRequest, await_first_points, commit_settings
    from gitmesh.app.backup.storage import read_storage_url
    from gitmesh.app.remote.access import require_real_mesh
    from gitmesh.app.workspace.checkout import open_mesh
    from gitmesh.assess.backups import backups_of, data_at_risk
    from gitmesh.cli.output.screen import stdout_screen
    from gitmesh.core.model.codec import encode
    from gitmesh.core.resolve.backups import why_no_log
    from gitmesh.report.status.backups import set_table

    given = {
        "host-key": " ".join((host_key or "").split()[:2]),
        "s3-region": s3_region,
        "s3-lookup": s3_lookup,
        "schedule": schedule,
        "append-only": append_only,
    }
    with report_errors_as(form):
        checkout, settings = open_mesh(repo), {key: each for key, each in given.items() if each}
        folder, current = checkout.folder, checkout.mesh.backup
        require_real_mesh(folder, "backup enable")
        if continuous is not None:
            settings["continuous"] = _read_window(continuous)
        if url is not None:
            url = read_storage_url(url)
        elif current:
            url = current.url
        else:
            raise UsageError("backups are off, so the storage's URL is required", "gitmesh backup enable URL")
        asks = is_interactive() and not change_options().yes
        # The plan's question replaces a confirmation.
        confirm = partial(click.confirm, err=True) if asks and not change_options().reviews else None
        request = EnableRequest(
            folder=folder, url=url, key_file=storage_key, settings=settings, confirm=confirm
        )
        steps, status = commit_settings(request, prompt_for_secret if is_interactive() else None), None
        pending = bool(steps)
        if wait and not steps:
            command_progress().stage("Wait for the first backups. They continue if you stop waiting.")
            status = await_first_points(folder, wait, command_progress().update)
            steps = [] if status else ["gitmesh approve"]
        steps += [] if status else [f"gitmesh backup enable {url}  # waits for the first backups"]
        mesh = open_mesh(folder).mesh
    if form == "json":
        click.echo(
            json.dumps(
                {
                    "v": 1,
                    "url": url,
                    "next": steps,
                    **(encode(backups_of(status), strict=True) if status else {}),
                    **({"can-lose": encode(data_at_risk(status), strict=True)} if status else {}),
                }
            )
        )
        return
    if status:
        _print([*set_table(backups_of(status), status.now, stdout_screen()), *_loss_lines(status), ""])
    can_cover = any(why_no_log(mesh, id_) == "" for id_ in mesh.assignments)
    if mesh.backup and can_cover and not (mesh.backup.continuous or mesh.backup.append_only):
        click.echo(f"To save PostgreSQL every minute: gitmesh backup enable --continuous {DEFAULT_WINDOW}")
    click.echo(
        "To recover the mesh, you need all of these. Keep a copy outside the mesh:\n"
        f"  the location {url}\n  the storage credential\n"
        f"  the recovery key and the root key (by default in ~/.gitmesh/{mesh.name})"
    )
    _print(f"next: {each}" for each in steps)
    if pending:
        click.echo("these settings are not deployed until their pull request is merged")


@backup.command(epilog="Example: gitmesh backup run gitea")
@_name_argument
@click.option("--verify", is_flag=True, help="Also restore each new point into scratch space.")
@click.option("--due", is_flag=True, hidden=True)
@click.option("--probe", is_flag=True, hidden=True)
@on_option
@repo_option
@credentials_option
@hidden_root_option
@format_option
def run(
    name: str | None,
    verify: bool,
    due: bool,
    probe: bool,
    on: str | None,
    repo: Path | None,
    credentials: Path | None,
    root: Path,
    form: str,
) -> None:
    """Take a restore point now.

    NAME is a module or assignment. Default: everything that is backed up on a schedule. From another machine,
    connects to the nodes with your SSH login. Exits with 1 if any backup fails.
    """
    from gitmesh.app.backup.run import back_up_here, local_worker, remote_results, routes_for, upload_log
    from gitmesh.app.remote.access import HERE
    from gitmesh.app.remote.ssh import run_remote
    from gitmesh.assess.backups import format_size

    if probe:
        from gitmesh.app.backup.storage_check import answer_probe

        click.echo(b"\n" + answer_probe(sys.stdin.buffer.read()))
        return
    if due and name:
        if problem := upload_log(root, name):
            _log(f"{name}: {problem}")
        return
    if due:
        with local_worker(root, _log) as worker:
            worker.run_due()
        return
    arguments = ["backup run", f"--format={form}", *["--verify"] * verify, *(["--", name] if name else [])]
    results: list[dict[str, Any]] = []
    codes = []
    with report_errors_as(form):
        for route in routes_for(name, on, root, repo, credentials):
            if route.host == HERE:
                results += back_up_here(root, name, command_progress().update, verify=verify)
                continue
            try:
                if form == "json":
                    results += remote_results(route, arguments)
                else:
                    codes.append(run_remote(route, arguments))
            except CommandError as error:  # one unreachable node must not prevent the other backups
                results.append({"name": route.host, "cause": "other", "error": error.message})
    if form == "json":
        click.echo(json.dumps({"v": 1, "results": results}))
    for each in results if form != "json" else ():
        if point := each.get("point"):
            kind = "fallback" if point.get("fallback") else "restore"
            _print([f"{each['name']}: saved {kind} point {point['id']} ({format_size(point['size'])})"])
        else:
            for line in f"error: {each['name']}: {each['error']}".replace("\n", "\n  ").split("\n"):
                _log(line)
    if any(codes) or any("error" in each for each in results):
        sys.exit(1)


@backup.command("list", epilog="Example: gitmesh backup list gitea")
@_name_argument
@repo_option
@credentials_option
@format_option
def list_(name: str | None, repo: Path | None, credentials: Path | None, form: str) -> None:
    """List backups, or the restore points of NAME.

    NAME is a module or assignment, which may have been removed. The list comes from the nodes' signed
    reports, so it needs no access to the nodes or the storage.
    """
    from gitmesh.app.backup.removed import select_listed
    from gitmesh.app.status.mesh_status import collect_status
    from gitmesh.assess.backups import backups_of, data_at_risk
    from gitmesh.cli.output.screen import stdout_screen
    from gitmesh.core.model.backup import BackupReport, BackupStatus
    from gitmesh.core.model.codec import encode
    from gitmesh.report.status.backups import log_lines, point_table, removed_table, set_table

    with report_errors_as(form):
        status = collect_status(repo, credentials)
        report = backups_of(status)
        sets, removed = select_listed(status, name)
    risks = [each for each in data_at_risk(status) if each.assignment in sets]
    if form == "json":
        current = encode(BackupReport(sets, report.uncovered, logs=report.logs), strict=True)
        current["can-lose"] = encode(risks, strict=True)
        click.echo(json.dumps({"v": 1, **current, "removed": encode(removed, strict=True)}))
        return
    screen = stdout_screen()
    sets |= {identity: BackupStatus(points=each.points) for identity, each in removed.items()}
    _print(point_table(sets, screen) if name else set_table(report, status.now, screen))
    if name:
        servers = {*sets, *(each.provider for each in status.uses if each.consumer in sets)}
        _print(log_lines(status, {id_: each for id_, each in status.logs.items() if id_ in servers}))
    else:
        _print(_loss_lines(status))
    if removed:
        _print(["", *removed_table(removed.values(), status.now, screen)])


def _read_window(text: str) -> str:
    """Return the value of `backup.continuous`, which is empty for `off`."""
    if not re.fullmatch(r"off|[1-9][0-9]{0,2}d", text):
        message = "--continuous takes a number of days from 1d to 999d, or `off`"
        raise UsageError(message, "gitmesh backup enable --continuous 7d")
    return "" if text == "off" else text


def _loss_lines(status: MeshStatus) -> list[str]:
    """Return what each application can lose, and the continuous backups, after an empty line."""
    from gitmesh.assess.backups import data_at_risk
    from gitmesh.cli.output.screen import stdout_screen
    from gitmesh.report.status.backups import log_lines, loss_table

    screen = stdout_screen()
    lines = list(loss_table(data_at_risk(status), screen))
    for each in log_lines(status, status.logs):
        lines += screen.wrap(each, indent=2)
    return ["", *lines] if lines else []


def _log(line: str) -> None:
    click.echo(safe(line), err=True)


def _print(lines: Iterable[str]) -> None:
    for line in lines:
        click.echo(safe(line))
