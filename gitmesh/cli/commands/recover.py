"""`gitmesh recover`: rebuild a lost mesh from its backups on a fresh machine."""

from __future__ import annotations

import json
import shlex
import sys
import time
from collections.abc import Iterator
from contextlib import nullcontext, redirect_stdout
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from gitmesh import __version__
from gitmesh.app.errors import CommandError, DeclinedError, UsageError
from gitmesh.app.nodes import proxy_setup
from gitmesh.cli.change_options import operation_options
from gitmesh.cli.commands.backup import (
    host_key_option,
    prompt_for_secret,
    s3_lookup_option,
    s3_region_option,
    storage_key_option,
)
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import command_progress
from gitmesh.cli.output.prompts import confirm, is_interactive
from gitmesh.text.safe import safe

if TYPE_CHECKING:
    from gitmesh.app.recover.journal import RecoveryPlan
    from gitmesh.core.model.backup import Point

_KEY_FILE = click.Path(path_type=Path, dir_okay=False)


def _serve_restic(context: click.Context, _: click.Parameter, wanted: bool) -> None:
    """Act as the new machine's end of `BackupReader`."""
    if wanted and not context.resilient_parsing:
        from gitmesh.app.recover.backups import answer_restic_request

        click.echo(answer_restic_request(sys.stdin.buffer.read()))
        context.exit()


@click.command(
    epilog="Example: gitmesh recover s3:https://s3.example.org/hellas root@203.0.113.21 "
    "--key root.key --recovery-key recovery.age"
)
@click.argument("url")
@click.argument("host")
@click.option("--key", "keys", type=_KEY_FILE, multiple=True, required=True, help="A root key. Repeatable.")
@click.option("--recovery-key", type=_KEY_FILE, required=True, help="The recovery key, recovery.age.")
@click.option(
    "--lost",
    metavar="NODE",
    multiple=True,
    help="A lost node, whose services move to HOST, or `origin` for a lost forge or other "
    "external git host. Repeatable.",
)
@storage_key_option
@host_key_option
@s3_region_option
@s3_lookup_option
@click.option("--public", help="The machine's public host name or address. Default: taken from HOST.")
@click.option("--address", help="The machine's address, if the mesh uses your own private network.")
@click.option(
    "--folder", type=click.Path(path_type=Path), help="The folder for the new clone. Default: ./MESH."
)
@click.option(
    "--root-sha256",
    metavar="HEX",
    default="",
    help="The first trust root's digest, if your key never signed a trust root.",
)
@click.option(
    "--allow-fallback/--no-fallback",
    default=None,
    help="Accept or skip restore points that may be inconsistent, or that replace an unreadable continuous "
    "backup. Default: ask.",
)
@click.option(
    "--latest-database",
    "latest",
    metavar="SERVICE",
    multiple=True,
    help="Give this service its latest database, although its files are older. Repeatable.",
)
@click.option(
    "--rewind-database",
    "rewind",
    metavar="SERVICE",
    multiple=True,
    help="Return this service's surviving database to the restore point of its files. Repeatable.",
)
@click.option(
    "--restic", is_flag=True, hidden=True, is_eager=True, expose_value=False, callback=_serve_restic
)
@operation_options(
    "the restored services to run",
    wait=None,
    refuses={
        "--pr": "the recovery itself opens a pull request if main is protected",
        "--dry-run": "the backups are read on HOST, which needs gitmesh installed; "
        "without --yes, the command shows its plan and asks before it restores anything",
    },
    is_staged=True,
)
def recover(
    url: str,
    storage_key: Path | None,
    host_key: str | None,
    s3_region: str | None,
    s3_lookup: str | None,
    allow_fallback: bool | None,
    latest: tuple[str, ...],
    rewind: tuple[str, ...],
    yes: bool,
    wait: int | None,
    form: str,
    **settings: Any,
) -> None:
    """Rebuild a lost mesh from its backups.

    URL is the location passed to `gitmesh backup enable`. HOST is a fresh Debian or Ubuntu machine, at any
    address, whose SSH user is root or has passwordless sudo. It replaces the vault's node. You do not
    need the old clone.

    If only git or the controller is lost, pass the vault's running node as HOST, and name the loss with
    --lost. That node takes over the lost roles and keeps its own data. If the mesh has no backups and git has
    survived, pass the folder of your clone as URL.

    Installs gitmesh, verifies the backup, lists the restore points and asks for confirmation. Then restores
    git and the vault under new keys, restores the applications that lost data, and reconnects other nodes.

    Run the command again to continue after an interruption, a pull request or an approval.
    """
    from gitmesh.app.backup.storage import find_host_key, read_credential, read_storage_url
    from gitmesh.app.recover.plan import RecoverOptions, find_unfinished, prepare_recovery, prepare_takeover
    from gitmesh.app.recover.stages import MeshRecovery
    from gitmesh.app.workspace.checkout import open_mesh
    from gitmesh.cli.output.data_outcomes import database_choice
    from gitmesh.cli.output.fallback_consent import ask_for_fallback
    from gitmesh.cli.output.node_setup import offer_ufw_rules, print_step
    from gitmesh.host.backup.restic import BackupStorage

    def consent(id_: str, point: Point, consistent: Point | None) -> bool:
        if allow_fallback is not None:
            return allow_fallback
        return ask_for_fallback(
            id_, point, consistent, options="pass --allow-fallback or --no-fallback", yes=yes
        )

    def review(folder: Path, plan: RecoveryPlan) -> None:
        click.echo("\n".join(map(safe, _describe(folder, plan))))
        for name in plan.unverified:
            click.echo(f"{name} may still be running: it could not be checked over SSH.", err=True)
        if not (
            yes or confirm("Are the lost machines permanently off?", UsageError("pass --yes to confirm"))
        ):
            raise DeclinedError("nothing was recovered")

    with report_errors_as(form), redirect_stdout(sys.stderr) if form == "json" else nullcontext():
        if is_clone := Path(url, "mesh.yaml").is_file():
            settings["folder"] = Path(url).resolve()
        url = str(settings["folder"]) if is_clone else read_storage_url(url)
        choice = database_choice(latest, rewind, may_ask=not yes)
        options = RecoverOptions(
            url=url, consent=consent, choice=choice, allows_fallback=bool(allow_fallback), **settings
        )
        started = find_unfinished(options)
        if not started and is_clone:
            started = prepare_takeover(options, review)
        if not started:
            credential = read_credential(url, storage_key, prompt_for_secret if is_interactive() else None)
            storage = BackupStorage(
                url,
                credential,
                host_key or find_host_key(url),
                s3_region=s3_region or "",
                s3_lookup=s3_lookup or "",
            )
            started = prepare_recovery(options, storage, print_step, review)
        folder, plan = started
        offer_ufw_rules(plan.host, open_mesh(folder).mesh.nodes[plan.node], yes=yes)
        try:
            MeshRecovery(folder, plan, options, print_step).run(wait, command_progress().update)
        except (CommandError, KeyboardInterrupt):
            click.echo("\nthe recovery is not finished; run the same command again to continue", err=True)
            raise
    steps = list(_next_steps(folder, plan))
    if form == "json":
        points = {each.target: point.id for each in plan.services if (point := each.restored_point)}
        replayed = {
            each.target: {name: each.logs[name].time for name in each.replayed}
            for each in plan.services
            if each.replayed and each.is_restored
        }
        restored = {"points": points, "replayed": replayed}
        click.echo(json.dumps({"v": 1, "folder": str(folder), "node": plan.node, **restored, "next": steps}))
    else:
        result = "has taken over" if plan.is_intact else f"now runs on {plan.public}"
        click.echo("\n  ".join([f"\n{plan.node} {result}. Next:", *map(safe, steps)]))


def _describe(folder: Path, plan: RecoveryPlan) -> Iterator[str]:
    from gitmesh.app.edits.data_outcomes import data_outcomes
    from gitmesh.cli.output.data_outcomes import describe_alternative, describe_outcomes
    from gitmesh.text.wording import in_utc

    yield ""
    if plan.taken:
        yield f"Verified the mesh's backup of {in_utc(plan.taken)}. Its clone will be {folder}."
    if plan.gone:
        yield f"{plan.public} replaces {', '.join(plan.gone)}, whose old keys stop working."
    if plan.is_intact:
        yield f"{plan.node} keeps its vault, and runs the controller with a new key."
    if plan.hosts_git:
        yield "It will host git and the controller. The repository returns to the time of the backup."
    if plan.upgrades:
        yield f"The mesh and its surviving nodes are upgraded to gitmesh {__version__}."
    for each in plan.services:
        actions = {
            f"moves to {plan.node}": each.target != each.id and not each.is_redundant,
            f"is replaced by the copy on {plan.node}": each.target != each.id and each.is_redundant,
            "uses a fallback point": each.restored_point and each.restored_point.fallback,
            f"starts empty ({', '.join(each.fresh)})": each.fresh,
            f"has NO BACKUP of {', '.join(each.missing)}": each.missing,
            "needs another machine": each.stranded,
            f"is NOT RESTORED ({each.refused})": each.refused,
        }
        yield f"  {each.id} {' and '.join(text for text, applies in actions.items() if applies)}".rstrip()
        yield from (f"    {line}" for line in describe_outcomes(data_outcomes(each, int(time.time()))))
        if each.has_later_database:
            yield f"    {describe_alternative(each.id)}"
        otherwise = plan.if_arrived.get(each.id, each)
        if otherwise is None or {*each.parts} - {*otherwise.parts}:
            yield "    data that was moving to a surviving node is kept instead if it has arrived"
    yield from (f"  {line}" for each in plan.returned for line in each.describe())
    yield from (f"  {line}" for line in plan.old_copies)
    if plan.survivors:
        yield f"These nodes are kept: {', '.join(plan.survivors)}. If one is gone too, pass --lost NODE."


def _next_steps(folder: Path, plan: RecoveryPlan) -> Iterator[str]:
    from gitmesh.app.edits.data_outcomes import advance_steps
    from gitmesh.app.edits.lost_moves import later_commands
    from gitmesh.app.workspace.checkout import open_mesh

    if plan.gone:
        yield f"point the DNS records of the lost machines to {plan.public}"
    if plan.gone and plan.proxy_port:
        yield f"make your proxy forward to port {plan.proxy_port} of Caddy's node: see {proxy_setup.GUIDE}"
    yield f"cd {shlex.quote(str(folder))} && gitmesh status"
    yield from advance_steps(plan.services)
    for node in plan.lost:
        yield f"gitmesh node revoke {node} --lost --sync  # status fails until its secrets rotate"
    if plan.gone and plan.taken:
        yield (
            f"gitmesh backup enable {shlex.quote(plan.url)} --storage-key FILE  "
            "# with a new credential, if a lost machine may have been stolen"
        )
    for each in plan.services:
        module, _, node = each.target.partition("@")
        if each.stranded:
            yield f"gitmesh node replace {node} --on root@HOST  # then push, and restore {each.id}"
        if each.refused:
            yield f"{later_commands(each, open_mesh(folder).record)}  # after fixing this: {each.refused}"
        for name in each.missing:
            yield f"gitmesh assign {module} {node} --fresh {name}  # unless you have your own copy"
