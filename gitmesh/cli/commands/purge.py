"""`gitmesh purge`: which data nobody has any more, and its end (D5)."""

from __future__ import annotations

from pathlib import Path

import click

from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.request_edits import with_entries
from gitmesh.app.workspace.save_edits import Edit
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.prompts import is_interactive
from gitmesh.core.model.frozen_text import is_unrecorded_resource
from gitmesh.core.model.ids import orphan_order
from gitmesh.core.model.record import EMPTY, Orphan, Record
from gitmesh.core.resolve.orphans import describe_orphan, purge_warning
from gitmesh.core.resolve.unassigned_data import is_latest
from gitmesh.repo.git.run import RepoError
from gitmesh.report.safe import safe
from gitmesh.trust.errors import VerificationError


@click.command(epilog="Example: gitmesh purge o3")
@click.argument("orphans", nargs=-1, metavar="[ID]...")
@click.option(
    "--done", is_flag=True, help="Remove the purge requests once `gitmesh status` reports the data as purged."
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@repo_option
@format_option
def purge(orphans: tuple[str, ...], done: bool, yes: bool, repo: Path | None, form: str) -> None:
    """List orphaned data, or delete it permanently.

    Without an ID, lists the directories and databases that no assignment uses.

    With an ID, writes a request to purges.d/. The next deployment deletes the directory and all its contents
    from the node, or the database from its provider.
    """
    with report_errors_as(form):
        checkout = open_to_edit(repo)
        lines = list(checkout.mesh.purges)
        if done and not orphans:
            raise _nameless(lines)
        known, coming, refused = _orphans(checkout)
        if not orphans:
            if form != "text":
                raise UsageError("specify the ID of the data to purge", "gitmesh status --format json")
            _list(checkout.record, known, coming, refused, _unrecorded(checkout))
            if not known:
                click.echo(f"the record is {checkout.where}; to update it, run: git fetch")
            return
        if not done:
            _check(known, orphans, lines, refused)
            new = [each for each in dict.fromkeys(orphans) if each not in lines]
            if new and is_interactive() and form == "text" and not yes:
                listed = "".join(f"\n  {each}: {_describe(known[each], checkout.record)}" for each in new)
                click.confirm(f"Deploying this change permanently deletes:{listed}\nContinue?", abort=True)
            elif form == "text":
                for each in new:
                    if purge_warning(checkout.record, known[each]):
                        click.echo(f"warning: {each}: {_describe(known[each], checkout.record)}", err=True)
        changes = with_entries(checkout, "purges", {(each,): None if done else True for each in orphans})
        save_and_print(Edit(checkout, changes or {"purges.yaml": checkout.files.get("purges.yaml")}), form)


def _nameless(lines: list[str]) -> UsageError:
    """What is missing where `--done` names nothing, with the ids that are to be purged."""
    if not lines:
        return UsageError("there are no purge requests to remove", "gitmesh purge")
    return UsageError(
        f"--done needs an ID that `gitmesh status` reports as purged (requested: {', '.join(lines)})",
        f"gitmesh purge {lines[0]} --done",
    )


def _orphans(checkout: Checkout) -> tuple[dict[str, Orphan], list[Orphan], bool]:
    """By its id what is orphaned, what will be once this is deployed, and whether the mesh is refused.

    What will be has no id before: another commit, deployed first, might give the same one to other data.
    Where the mesh does not resolve, nobody can tell what will be, nor what an assignment takes up again.
    """
    given = {**checkout.record.purging, **checkout.record.orphans}
    resolution, refused = checkout.resolve()
    if refused:
        free = {id_: each for id_, each in given.items() if id_ not in checkout.mesh.purges}
        return {id_: each for id_, each in free.items() if not _assigned(checkout, each)}, [], True
    left = resolution.record.orphans
    known = {id_: each for id_, each in left.items() if id_ in given}
    return known, [each for id_, each in left.items() if id_ not in given], False


def _assigned(checkout: Checkout, orphan: Orphan) -> bool:
    """Whether what had this data is assigned, readable or not."""
    module, _, node = orphan.assignment.partition("@")
    return (
        orphan.assignment in checkout.mesh.assignments
        or f"assignments/{node}/{module}.yaml" in checkout.files
    )


def _check(known: dict[str, Orphan], orphans: tuple[str, ...], lines: list[str], refused: bool) -> None:
    unknown = [each for each in orphans if each not in known and each not in lines]
    if unknown:
        why = ", possibly because the mesh has validation errors" if refused else ""
        command = "gitmesh check" if refused else "git fetch && gitmesh purge"
        if meant := [id_ for id_, each in known.items() if each.assignment in unknown]:
            why, command = f"; that assignment's data is listed as {', '.join(meant)}", "gitmesh purge"
        raise RefusedError(f"no orphan has the ID {', '.join(unknown)}{why}", command)


def _unrecorded(checkout: Checkout) -> list[str]:
    """What nodes report that their servers have and no id stands for, such as what a backup brought back."""
    from gitmesh.app.nodes.mesh_status import fetch_remarks

    try:
        remarks = [] if checkout.record == EMPTY else fetch_remarks(checkout)
    except (CommandError, RepoError, VerificationError) as wrong:
        click.echo(safe(f"warning: cannot check the servers for unrecorded data: {wrong.message}"), err=True)
        return []
    return [safe(each) for each in remarks if is_unrecorded_resource(each)]


def _list(
    record: Record, known: dict[str, Orphan], coming: list[Orphan], refused: bool, unrecorded: list[str]
) -> None:
    for id_, each in sorted(known.items(), key=lambda item: orphan_order(item[0])):
        click.echo(f"{id_}  {_describe(each, record)}")
    for line in unrecorded:
        click.echo(line)
    if not (known or unrecorded):
        click.echo("nothing is known to be orphaned" if refused else "nothing is orphaned")
    if coming:
        click.echo("also orphaned once this change is deployed and fetched:")
    for each in coming:
        click.echo(f"    {_describe(each)}")
    if refused:
        click.echo("the mesh has validation errors, so this list may be incomplete: gitmesh check")


def _describe(orphan: Orphan, record: Record | None = None) -> str:
    """Of two that an unassigned application left of the same data, the `record` tells which is which."""
    latest = None if record is None else is_latest(record, orphan)
    age = {None: "", True: " (the latest copy)", False: " (an older copy)"}[latest]
    if record is not None and (warning := purge_warning(record, orphan)):
        age = f" ({warning})"
    return f"{describe_orphan(orphan)}, was {orphan.assignment}'s {orphan.requirement}{age}"
