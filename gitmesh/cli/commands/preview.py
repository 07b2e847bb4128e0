"""`gitmesh preview`: open, update or close the disposable instance for a pull request."""

from __future__ import annotations

import re
import time
from pathlib import Path

import click

from gitmesh.app.errors import UsageError
from gitmesh.cli import completers
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.core.model.ids import module_of

_EXAMPLE = "gitmesh preview shop-staging 12 v42"


def _parse_number(text: str) -> int:
    if not re.fullmatch(r"[1-9][0-9]{0,8}", text):
        raise click.BadParameter(f"{text!r} is not a pull request's number. Example: {_EXAMPLE}")
    return int(text)


@click.command(epilog=f"Example: {_EXAMPLE}")
@click.argument("service", required=False, metavar="[NAME[@NODE]]", shell_complete=completers.services)
@click.argument("number", required=False, type=_parse_number)
@click.argument("tag", required=False)
@click.option(
    "--close", is_flag=True, help="Delete the preview and its data. Without NUMBER, all previews of NAME."
)
@click.option("--prune", is_flag=True, help="Close all expired previews.")
@edit_options()
def preview(
    *,
    service: str | None,
    number: int | None,
    tag: str | None,
    close: bool,
    prune: bool,
    repo: Path | None,
    form: str,
) -> None:
    """Run a pull request's image as a disposable service.

    Creates or updates NAME-pr-NUMBER and prints its URL. The preview has the settings of the service NAME,
    which must be outside production, but runs the image TAG with its own empty data, generated secrets and
    host name. It has no backups, and requires sign-in if the mesh has a sign-on provider.

    TAG applies to the image of the first container that publishes a port or, if that has no such tag, to the
    image that is named like the module. To choose another image, pass REPOSITORY:TAG.

    `previews` in mesh.yaml limits their number, memory and lifetime. If the preview is refused, the command
    writes nothing and exits with 3.
    """
    with report_errors_as(form):
        if service and number and tag and not (close or prune):
            _open(repo, service, number, tag, form)
        elif service and close and not (tag or prune):
            _close(repo, service, number, form)
        elif prune and not (service or close):
            _close(repo, None, None, form)
        else:
            raise UsageError("pass NAME NUMBER TAG, or NAME [NUMBER] --close, or only --prune", _EXAMPLE)


def _open(repo: Path | None, service: str, number: int, tag: str, form: str) -> None:
    from gitmesh.app.edits.save_edits import name_change
    from gitmesh.app.services.previews import describe_preview, open_preview
    from gitmesh.app.workspace.behind_main import open_to_edit
    from gitmesh.cli.output.edits import save_and_print
    from gitmesh.cli.output.refusals import exit_refused

    checkout = open_to_edit(repo, fetch=True)
    edit = open_preview(checkout, service, number, tag, int(time.time()))
    after = checkout.with_files(edit.changes)
    resolution, refusals = after.resolve()
    if refusals:
        exit_refused(refusals, after.files, form, "nothing is written")
    described = describe_preview(resolution, edit.about[0])
    action = "Update" if edit.about[0] in checkout.mesh.assignments else "Open"
    name_change(f"{action} the preview {module_of(edit.about[0])} with {tag.partition('@')[0]}")
    save_and_print(edit, form, {"preview": described})
    if form == "text" and described["url"]:
        click.echo(described["url"])


def _close(repo: Path | None, service: str | None, number: int | None, form: str) -> None:
    """Close one or all previews of `service`, or else the expired ones."""
    from gitmesh.app.edits.close_previews import close_previews, previews_of
    from gitmesh.app.edits.save_edits import MeshEdit, name_change
    from gitmesh.app.publish.titles import abbreviate
    from gitmesh.app.services.previews import check_already_closed, expired_previews, find_previews
    from gitmesh.app.workspace.behind_main import open_to_edit
    from gitmesh.cli.output.edits import save_and_print

    checkout = open_to_edit(repo, fetch=True)
    if service is None:
        found = expired_previews(checkout, int(time.time()))
    elif number is None:
        found = previews_of(checkout, module_of(service))
    else:
        found = find_previews(checkout, service, number)
    if service and not found:
        check_already_closed(checkout, service, number)
    if form == "text" and not found:
        click.echo("no such preview is open" if service else "no preview has expired")
    edit = MeshEdit(checkout, {}) if service and not found else close_previews(checkout, found)
    names = abbreviate([each.module for each in found])
    name_change(f"Close the preview{'s' * (len(found) > 1)} {names}" if found else "Clean up closed previews")
    save_and_print(edit, form, {"closed": [each.id for each in found]})
