"""`gitmesh purge`: list or delete orphaned data (D5)."""

from __future__ import annotations

from pathlib import Path

import click

from gitmesh.app.errors import UsageError
from gitmesh.app.services.purge import (
    OrphanedData,
    check_orphan_ids,
    fetch_unrecorded_data,
    find_backups_to_purge,
    find_orphans,
    find_unsaved,
    purge_edit,
)
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.cli import completers
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.core.data.orphans import describe_orphan, purge_warning, read_command
from gitmesh.core.data.unassigned import is_latest
from gitmesh.core.model.ids import orphan_order
from gitmesh.core.model.record import EMPTY, Orphan, Record
from gitmesh.text.safe import safe


@click.command(epilog="Example: gitmesh purge o3")
@click.argument("orphans", nargs=-1, metavar="[ID]...")
@click.option(
    "--backups",
    multiple=True,
    metavar="NAME",
    shell_complete=completers.modules,
    help="Delete all backups of this removed application.",
)
@click.option(
    "--done", is_flag=True, help="Remove the purge requests once `gitmesh status` reports the data as purged."
)
@edit_options()
def purge(
    orphans: tuple[str, ...], backups: tuple[str, ...], done: bool, repo: Path | None, form: str
) -> None:
    """List orphaned data, or delete it permanently.

    Without an ID, lists the directories and databases that no assignment uses.

    With an ID, writes a request to purges.d/. The next deployment deletes the directory and all its contents
    from the node, or the database from its provider. Backups are kept until you purge them with --backups.
    """
    with report_errors_as(form):
        checkout = open_to_edit(repo, fetch=not done).as_published()
        requested = list(checkout.mesh.purges)
        if done and not orphans:
            raise _missing_id_error(requested)
        if backups and orphans:
            raise UsageError("--backups cannot be used with an ID\npurge data and backups separately")
        if backups:
            _purge_backups(checkout, backups, form)
            return
        found = find_orphans(checkout)
        known = found.known
        if not orphans:
            if form != "text":
                raise UsageError("specify the ID of the data to purge", "gitmesh status --format json")
            _print_orphans(
                checkout.record, found, fetch_unrecorded_data(checkout), find_unsaved(checkout, known)
            )
            if checkout.record == EMPTY:
                click.echo(f"the record is {checkout.where}")
            return
        if not done:
            check_orphan_ids(checkout, found, orphans)
            new = [each for each in dict.fromkeys(orphans) if each not in requested]
            unsaved = find_unsaved(checkout, new)
            lines = {each: _orphan_line(known[each], checkout.record, unsaved.get(each)) for each in new}
            if new and _must_confirm():
                listed = "".join(f"\n  {each}: {line}" for each, line in lines.items())
                click.confirm(f"Deploying this change permanently deletes:{listed}\nContinue?", abort=True)
            else:
                for each, line in lines.items():
                    if each in unsaved or (form == "text" and purge_warning(checkout.record, known[each])):
                        click.echo(f"warning: {each}: {line}", err=True)
        save_and_print(purge_edit(checkout, orphans, done=done), form)


def _must_confirm() -> bool:
    return change_options().needs_confirmation() and change_options().can_ask


def _purge_backups(checkout: Checkout, names: tuple[str, ...], form: str) -> None:
    described = find_backups_to_purge(checkout, names)
    listed = "".join(f"\n  {id_}: {safe(text)}" for id_, text in described.items())
    click.echo(f"Deploying this change permanently deletes:{listed}", err=True)
    if _must_confirm():
        click.confirm("Continue?", abort=True)
    save_and_print(purge_edit(checkout, described, done=False), form)


def _missing_id_error(requested: list[str]) -> UsageError:
    """Return the error for `--done` without an ID, listing the `requested` IDs."""
    if not requested:
        return UsageError("there are no purge requests to remove", "gitmesh purge")
    return UsageError(
        f"--done needs an ID that `gitmesh status` reports as purged (requested: {', '.join(requested)})",
        f"gitmesh purge {requested[0]} --done",
    )


def _print_orphans(
    record: Record, found: OrphanedData, unrecorded: list[str], unsaved: dict[str, str]
) -> None:
    for id_, each in sorted(found.known.items(), key=lambda item: orphan_order(item[0])):
        click.echo(f"{id_}  {_orphan_line(each, record, unsaved.get(id_))}")
        is_reachable = each.kind == "directory" or each.where in record.assignments
        if is_reachable and (command := read_command(id_, each)):
            click.echo(f"    to read it: {command}")
    for line in unrecorded:
        click.echo(line)
    if not (found.known or unrecorded):
        click.echo("nothing is known to be orphaned" if found.refused else "nothing is orphaned")
    for id_ in sorted({each.spec.assignment for each in record.transfers.values()}):
        click.echo(f"the old data of {id_} is listed after its transfer and the next deployment")
    if found.upcoming:
        click.echo("also orphaned once this change is deployed:")
    for each in found.upcoming:
        click.echo(f"    {_orphan_line(each)}")
    if found.refused:
        click.echo("the mesh has validation errors, so this list may be incomplete: gitmesh check")


def _orphan_line(orphan: Orphan, record: Record | None = None, unsaved: str | None = None) -> str:
    """Describe an orphan. With `record`, add a purge warning or whether it is the latest copy."""
    latest = None if record is None else is_latest(record, orphan)
    age = {None: "", True: " (the latest copy)", False: " (an older copy)"}[latest]
    if record is not None and (warning := purge_warning(record, orphan)):
        age = f" ({warning})"
    if unsaved:
        age += f" ({unsaved})"
    return f"{describe_orphan(orphan)}, was {orphan.assignment}'s {orphan.requirement}{age}"
