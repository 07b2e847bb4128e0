"""`gitmesh node remove`: replace or retire a server."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from contextlib import nullcontext, redirect_stdout
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from msgspec import to_builtins
from msgspec.structs import replace

from gitmesh.app.errors import DeclinedError, RefusedError, UsageError
from gitmesh.cli import completers
from gitmesh.cli.change_options import operation_options
from gitmesh.cli.node_options import hidden_root_option
from gitmesh.cli.options import repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.node_setup import print_step
from gitmesh.cli.output.progress import command_progress
from gitmesh.cli.output.prompts import confirm
from gitmesh.cli.trust_options import root_signing
from gitmesh.text.safe import safe

if TYPE_CHECKING:
    from gitmesh.app.remove_node.plan import DataLoss, RemovalPreview
    from gitmesh.core.model.backup import Point

_KEY_FILE = click.Path(path_type=Path, exists=True, dir_okay=False)
_EXIT_WAITING = 75


@click.command(
    "remove",
    epilog="Example: gitmesh node remove delphi --to corinth --key root.key --recovery-key recovery.age",
)
@click.argument("old", shell_complete=completers.nodes)
@click.option("--to", metavar="NODE", shell_complete=completers.nodes, help="The node that takes over.")
@click.option("--lost", is_flag=True, help="OLD is dead: revoke it, and restore its services from backups.")
@click.option(
    "--allow-fallback/--no-fallback",
    default=None,
    help="With --lost, accept or skip restore points that may be inconsistent, or that replace an "
    "unreadable continuous backup. Default: ask.",
)
@click.option(
    "--latest-database",
    "latest",
    metavar="SERVICE",
    multiple=True,
    help="With --lost, give this service its latest database, although its files are older. Repeatable.",
)
@click.option(
    "--rewind-database",
    "rewind",
    metavar="SERVICE",
    multiple=True,
    help="With --lost, return this service's surviving database to its files' restore point. Repeatable.",
)
@click.option(
    "--key",
    "keys",
    type=_KEY_FILE,
    multiple=True,
    help="A root key, if the controller or vault moves. Repeatable.",
)
@click.option("--recovery-key", type=_KEY_FILE, help="The recovery key, if the vault moves.")
@click.option(
    "--dns-changed", is_flag=True, help="Confirm that clients no longer use the old node's address."
)
@click.option("--cancel", is_flag=True, help="Keep the old node, and return its services to it.")
@operation_options(
    "each stage",
    wait=120,
    helps={
        "dry_run": "List the data, interruptions, DNS changes and conflicts.",
        "yes": "Do not ask for confirmation. This does not confirm DNS.",
    },
    is_staged=True,
)
@click.option("--last-log", type=(str, int), hidden=True)  # the vault's end of --lost, for the server OLD
@click.option("--list-points", type=(str, int), hidden=True)  # the same for the application OLD
@hidden_root_option
@repo_option
def remove_node(
    old: str,
    to: str | None,
    lost: bool,
    allow_fallback: bool | None,
    latest: tuple[str, ...],
    rewind: tuple[str, ...],
    dry_run: bool,
    keys: tuple[Path, ...],
    cancel: bool,
    yes: bool,
    wait: int,
    last_log: tuple[str, int] | None,
    list_points: tuple[str, int] | None,
    root: Path,
    repo: Path | None,
    form: str,
    **settings: Any,
) -> None:
    """Move everything off a node, and retire it.

    Copies the data of OLD's services while they run, and restarts them on the new node. Then moves git, the
    controller and the vault, rotates secrets and uninstalls OLD, which keeps its data.
    An empty node needs no --to.

    With --lost, shows how much data each application loses. Then revokes OLD, ends its logins, rotates its
    secrets, and restores its services on the new node. For a node with roles, use `gitmesh recover`.

    Exits with 75 if it needs a merge, an approval or a DNS change. Services keep running. Run the
    command again to continue, also after an interruption.
    """
    from gitmesh.app.edits.lost_logs import LostLogQuery
    from gitmesh.app.publish.commit_check import CommitRefusedError
    from gitmesh.app.remove_node.commits import OperatorNeededError, RemovalState
    from gitmesh.app.remove_node.lost_run import LOST_NODE_GUIDE, LostNodeRemoval
    from gitmesh.app.remove_node.run import NodeRemoval
    from gitmesh.app.remove_node.vault_backups import answer_log_query, answer_points_query
    from gitmesh.app.remove_node.waits import RemovalWaits
    from gitmesh.app.workspace.checkout import open_settings
    from gitmesh.app.workspace.operator_clone import OperatorClone
    from gitmesh.cli.output.data_outcomes import database_choice
    from gitmesh.cli.output.fallback_consent import ask_for_fallback
    from gitmesh.cli.output.refusals import exit_refused
    from gitmesh.host.node.memory import protect_process_memory

    def review(preview: RemovalPreview) -> None:
        if preview.conflicts:
            raise RefusedError("\n".join([f"{old} cannot be removed yet:", *preview.conflicts]))
        click.echo("\n".join(map(safe, _describe(old, preview, lost))))
        if not (yes or confirm(f"Remove {old}?", UsageError("pass --yes to confirm"))):
            raise DeclinedError("nothing was changed")

    def consent(id_: str, point: Point, consistent: Point | None) -> bool:
        if allow_fallback is not None or dry_run:
            return allow_fallback is not False
        options = "pass --allow-fallback or --no-fallback"
        return ask_for_fallback(id_, point, consistent, options=options, yes=yes)

    protect_process_memory()
    if last_log:
        click.echo(answer_log_query(root, LostLogQuery(old, *last_log)))
        return
    if list_points:
        click.echo(answer_points_query(root, old, *list_points))
        return
    state, preview, waiting = RemovalState.REMOVED, None, None
    with report_errors_as(form):
        if dry_run and cancel:
            raise UsageError("--dry-run and --cancel cannot be combined")
        if lost and cancel:
            raise UsageError("--lost and --cancel cannot be combined, because a revocation is permanent")
        if (allow_fallback is not None or latest or rewind) and not lost:
            raise UsageError(
                "--allow-fallback, --no-fallback, --latest-database and --rewind-database need --lost"
            )
        folder = open_settings(repo).folder.resolve()
        waits = RemovalWaits(folder, wait, command_progress().update)
        if lost:
            waits = replace(waits, guide=LOST_NODE_GUIDE)
        shared: dict[str, Any] = {"clone": OperatorClone(folder), "old": old, "to": to, "waits": waits}
        shared |= {"review": review, "on_step": print_step}
        removal = (
            LostNodeRemoval(
                consent=consent,
                choice=database_choice(latest, rewind, may_ask=not yes),
                allows_fallback=bool(allow_fallback),
                **shared,
            )
            if lost
            else NodeRemoval(signing=root_signing(keys, yes, form), **shared, **settings)
        )
        try:
            with redirect_stdout(sys.stderr) if form == "json" else nullcontext():
                if dry_run:
                    state, preview = RemovalState.PLANNED, removal.preview()
                elif cancel and isinstance(removal, NodeRemoval):
                    state = RemovalState.CANCELLED
                    removal.cancel()
                else:
                    removal.run()
        except OperatorNeededError as needed:
            state, waiting = needed.state, needed
        except CommitRefusedError as error:
            exit_refused(error.checked.refusals, error.checked.checkout.files, form, "nothing is pushed")
        except BaseException as error:
            for note in removal.notes:  # the next run does not repeat those of a completed stage
                click.echo(safe(note), err=True)
            if isinstance(error, KeyboardInterrupt) and not dry_run:
                click.echo("\n".join(_after_interruption(old, to, lost=lost, cancel=cancel)), err=True)
            raise

    steps = [*removal.notes, *([*waiting.steps, "then run this command again"] if waiting else [])]
    if form == "json":
        url = waiting.pull_request if waiting else None
        document = {"v": 1, "result": state, "plan": to_builtins(preview), "pull_request": url, "next": steps}
        click.echo(json.dumps(document))
    elif preview:
        click.echo("\n".join(map(safe, _describe(old, preview, lost))))
    else:
        result = "revoked, and the mesh works without it" if lost else "retired"
        heading = f"{old} stays in the mesh." if cancel else f"{old} is {result}."
        click.echo("\n  ".join([f"\n{'To continue:' if waiting else heading}", *map(safe, steps)]))
    if waiting:
        sys.exit(_EXIT_WAITING)
    if preview and preview.conflicts:
        sys.exit(RefusedError.exit_code)


def _after_interruption(old: str, to: str | None, *, lost: bool, cancel: bool) -> Iterator[str]:
    options = ["--cancel"] if cancel else [f"--to {to}"] * bool(to) + ["--lost"] * lost
    yield "\nthe nodes continue with what is already pushed, and may stop and restart services"
    yield f"  to continue: {' '.join(['gitmesh node remove', old, *options])}  # with your other options"
    if not (lost or cancel):
        yield f"  to cancel:   gitmesh node remove {old} --cancel"


def _describe_loss(loss: DataLoss) -> Iterator[str]:
    from gitmesh.assess.status import format_age
    from gitmesh.cli.output.data_outcomes import describe_alternative, describe_outcomes
    from gitmesh.text.wording import in_utc

    writes = f"at most {format_age(loss.age, round_up=True)} of writes"
    if loss.unchanged:
        writes = "no writes, because it was stopped"
    is_lossless = loss.unchanged and not any(each.empties_unlogged for each in loss.data)
    details = [] if is_lossless else list(describe_outcomes(loss.data))
    if loss.has_later_database:
        details.append(describe_alternative(loss.assignment))
    missing = f"has NO BACKUP of {', '.join(loss.missing)}, and waits for your own copy or --fresh"
    if loss.unlisted:
        missing = f"may have a backup of {', '.join(loss.missing)}, and waits for `gitmesh restore`"
    effects = {
        f"returns to {in_utc(loss.time)}, and loses {writes}": loss.time and not details,
        "uses a fallback point": loss.fallback,
        f"starts empty ({', '.join(loss.empty)})": loss.empty,
        missing: loss.missing,
        f"loses any jobs that wait in its own Redis ({', '.join(loss.queues)})": loss.queues,
    }
    yield f"{loss.assignment} {'; '.join(text for text, applies in effects.items() if applies)}".rstrip()
    yield from (f"  {line}" for line in details)


def _describe(old: str, preview: RemovalPreview, lost: bool) -> Iterator[str]:
    sections = {
        "Public changes": preview.public,
        "Services and roles that move": [*preview.services, *preview.roles],
        "Data": [f"{each.name}: {each.size / 10**6:,.1f} MB in {each.source}" for each in preview.data],
        "Lost data": [line for each in preview.losses for line in _describe_loss(each)],
        "Not restored" if lost else "Not copied": preview.left_behind,
        "Services that stay down": preview.skipped,
        "Credentials that gitmesh cannot rotate": preview.credentials,
        "Interruptions": preview.interruptions,
        "Warnings": preview.warnings,
        "Conflicts": preview.conflicts,
    }
    if lost:
        yield f"{old} will be revoked permanently, and its secrets will be rotated."
    else:
        yield f"{old} will be retired, and its data stays on its disk."
    for heading, lines in sections.items():
        if lines:
            yield from ("", f"{heading}:", *(f"  {line}" for line in lines))
