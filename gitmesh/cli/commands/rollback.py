"""`gitmesh rollback`: return a service to its last healthy configuration."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from gitmesh.app.errors import DeclinedError, UsageError
from gitmesh.cli import completers
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.prompts import confirm
from gitmesh.text.safe import safe

if TYPE_CHECKING:
    from gitmesh.app.services.rollback import Rollback
    from gitmesh.app.workspace.checkout import Checkout


@click.command(epilog="Example: gitmesh rollback gitea --sync")
@click.argument("service", metavar="NAME[@NODE]", shell_complete=completers.services)
@click.option(
    "--to",
    metavar="COMMIT",
    shell_complete=completers.deployed_revisions,
    help="Return to the service's configuration at this commit, as listed by `gitmesh history NAME`.",
)
@edit_options()
def rollback(service: str, *, to: str | None, repo: Path | None, form: str) -> None:
    """Return a service to its last healthy configuration.

    Restores the settings and module of the newest earlier entry that `gitmesh history` shows as healthy. If
    there is none, it asks for --to. The plan names each commit that is undone. Changes to other services
    stay. If a shared file affects them, or the data may not suit the earlier image, the command asks first.
    Repeating a successful rollback changes nothing.

    Data, secret values, moves and stops are never rolled back. If the last change cannot be undone, the
    command exits with 3 and says what to do instead. To reset the data too, use `gitmesh restore`.
    """
    from gitmesh.app.checks.plan import UnresolvedCommitError
    from gitmesh.app.edits.save_edits import name_change
    from gitmesh.app.publish.titles import describe_new_images
    from gitmesh.app.services.rollback import plan_rollback
    from gitmesh.app.status.mesh_status import status_if_readable
    from gitmesh.app.workspace.behind_main import open_to_edit
    from gitmesh.cli.output.commit_hints import is_proposing
    from gitmesh.cli.output.edits import save_and_print
    from gitmesh.cli.output.refusals import exit_refused

    with report_errors_as(form):
        try:
            checkout = open_to_edit(repo, fetch=True, only_committed=is_proposing())
            planned = plan_rollback(checkout, service, to, status_if_readable(checkout))
        except UnresolvedCommitError as refused:
            exit_refused(refused.refusals, refused.checkout.files, form, "nothing is rolled back")
        if form == "text":
            _print_plan(planned, checkout)
        for caution in (*planned.notes, *planned.cautions):
            click.echo(safe(f"warning: {caution}"), err=True)
        if planned.cautions and change_options().needs_confirmation():
            unanswered = UsageError("nothing was written; to accept the warnings, pass --yes")
            if not confirm(f"Roll back {planned.service}?", unanswered):
                raise DeclinedError("nothing was written")
        images = describe_new_images(checkout.mesh, checkout.with_files(planned.edit.changes).mesh)
        name_change(
            f"Roll back to {images}" if images else f"Roll back {planned.service} to {planned.commit[:7]}"
        )
        summary = {
            "to": planned.commit,
            "others": planned.others,
            "warnings": planned.cautions,
            "skipped": [{"commit": each.commit, "reason": each.reason} for each in planned.skipped],
            "unconfirmed": [each.commit for each in planned.unconfirmed],
            "undone": [
                {"id": each.id, "author": each.author, "subject": each.subject} for each in planned.undone
            ],
            "kept": [{"commit": each.commit, "event": each.event} for each in planned.kept],
            "served": planned.has_served,
        }
        save_and_print(planned.edit, form, {"rollback": summary})


def _print_plan(planned: Rollback, checkout: Checkout) -> None:
    from gitmesh.app.services.rollback import describe_config
    from gitmesh.cli.output.refusals import print_warnings
    from gitmesh.report.plans.plan import as_review

    change, describe = planned.change, partial(describe_config, checkout, planned.service)
    for each in planned.skipped:
        click.echo(safe(f"skipping {describe(each.commit)}, which failed: {each.reason}"))
    for each in planned.unconfirmed:
        click.echo(safe(f"skipping {describe(each.commit)}, which is not known to have served"))
    verb = "returns to" if checkout.differing(planned.edit.changes) else "already has"
    click.echo(safe(f"{planned.service} {verb} its configuration at {describe(planned.commit)}"))
    for commit in planned.undone:
        click.echo(safe(f"  undoes {commit.id[:7]} ({commit.author}, {commit.subject})"))
    for each in planned.kept:
        click.echo(safe(f"  keeps {each.commit[:7]} ({each.event}, {each.subject})"))
    if planned.undone:
        click.echo("  keeps its data and secrets")
    if not change_options().plans_later:
        click.echo(as_review(change.plan, verbose=change_options().verbose) + "\n")
    if planned.is_serving_previous:
        click.echo("its node has already restored a previous version, and restarts only if that one differs")
    if change.warnings and not change_options().plans_later:
        print_warnings(change.warnings, change.head.files)
