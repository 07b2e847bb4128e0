"""`gitmesh plan`: what a change of the mesh repo will do to every node, and why (G2, G4)."""

from __future__ import annotations

import json
import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import click
from msgspec.structs import replace

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.cli.completers import revisions
from gitmesh.cli.options import make_format_option, repo_option
from gitmesh.cli.output.terminal import colourful, command_errors
from gitmesh.core.model.refusal import CANNOT_RUN, Refusal, sort_refusals

if TYPE_CHECKING:
    from gitmesh.app.workspace.checkout import Checkout
    from gitmesh.core.plan.mesh_plan import MeshPlan

_NOT_FETCHED = "; origin could not be fetched, so part of this plan may already be deployed: git fetch"


class _UnresolvedCommitError(Exception):
    """One of the two commits does not resolve."""

    def __init__(self, side: str, checkout: Checkout, refusals: tuple[Refusal, ...]) -> None:
        super().__init__(side)
        self.side, self.checkout, self.refusals = side, checkout, refusals


@click.command(epilog="Example: gitmesh plan origin/main HEAD --format markdown")
@click.argument("before", metavar="[BASE", required=False, shell_complete=revisions)
@click.argument("after", metavar="[HEAD]]", required=False, shell_complete=revisions)
@repo_option
@click.option(
    "--base", metavar="REV", shell_complete=revisions, help="The commit to compare against; same as BASE."
)
@click.option("--head", metavar="REV", shell_complete=revisions, help="The commit to preview; same as HEAD.")
@make_format_option("text", "json", "markdown")
def plan(
    before: str | None, after: str | None, repo: Path | None, base: str | None, head: str | None, form: str
) -> None:
    """Preview what a change will do on each node.

    Compares HEAD with BASE, and needs no keys or secrets. HEAD defaults to the working tree. BASE defaults to
    the deployed commit, which is fetched from origin if possible. If there is no deployment, BASE is
    origin/main, or the last commit if the mesh was never pushed.

    Exits with 0 on success, 3 if BASE or HEAD is refused, and 1 if either cannot be read.
    """
    from gitmesh.cli.output.progress import progress_line
    from gitmesh.repo.git.transport import RepoError
    from gitmesh.report import json as refusal_json
    from gitmesh.report import plan as faces

    if (before and base) or (after and head):
        raise UsageError(
            "BASE or HEAD was passed both as an argument and as an option", "gitmesh plan BASE HEAD"
        )
    try:
        with command_errors(), progress_line() as say:
            old, new, planned, warnings = _planned(repo, before or base, after or head, say)
    except (RepoError, CommandError) as error:
        if form != "json":
            raise
        failed = refusal_json.failed(error.message, error.command)
        click.echo(refusal_json.dump(faces.not_planned(failed, None)))
        sys.exit(1)
    except _UnresolvedCommitError as refused:
        click.echo(_refused(refused, form), nl=False)
        which = refused.checkout.commit or "the working tree"
        click.echo(f"error: {refused.side} ({which}) does not resolve", err=True)
        sys.exit(3)
    match form:
        case "json":
            click.echo(json.dumps(faces.as_json(planned, old.commit, new.commit, old.where)))
        case "markdown":
            click.echo(faces.as_markdown(planned, old.where), nl=False)
        case _ if colourful(sys.stdout):
            click.echo(faces.as_tree(planned, old.where, shutil.get_terminal_size().columns), nl=False)
        case _:
            click.echo(faces.as_text(planned, old.where), nl=False)
    if warnings and form != "json":
        from gitmesh.cli.output.refusals import print_warnings

        print_warnings(warnings, new.files)


def _planned(
    repo: Path | None, base: str | None, head: str | None, say: Callable[[str], None]
) -> tuple[Checkout, Checkout, MeshPlan, tuple[Refusal, ...]]:
    """Both sides, what lies between them, and the warnings that are new. Raises `_UnresolvedCommitError`,
    CommandError and RepoError."""
    from gitmesh.app.workspace.behind_main import merge_with_deployed
    from gitmesh.app.workspace.checkout import open_mesh
    from gitmesh.app.workspace.git_hints import irreversible_refusals, with_history
    from gitmesh.app.workspace.mesh_warnings import mesh_warnings, replayed_handed
    from gitmesh.core.plan.mesh_plan import plan_mesh
    from gitmesh.repo.git.approved_commit import approved_commit, newest_main

    say("reading head")
    new = open_mesh(repo, head, quiet=True)
    if base and (".." in base or base in (f"origin/{new.mesh.branch}", *new.mesh.assignments)):
        message = (
            f"`{base}` is not a commit of the mesh's configuration\n"
            "  omit BASE to compare against the deployed commit"
        )
        raise CommandError(message, "gitmesh plan [BASE [HEAD]]")
    if base is None:
        say("fetching origin")
        new = new if new.refused else new.fetched(_NOT_FETCHED)
    own = new
    if base is None and head is None:
        new = merge_with_deployed(new)
    merged = new is not own
    deployed = None if base else approved_commit(new.folder, new.mesh.branch)
    base = base or deployed or ("origin/main" if head else newest_main(new.folder))
    say("reading base")
    old = replace(open_mesh(repo, base), where=new.where)
    say("resolving base")
    before, refusals = old.resolve()
    # What the nodes run may fail a check that is newer than its deploy. Who mends that needs a plan too.
    counted = old.refused if base == deployed and before.complete else refusals
    if {each.code for each in counted} - CANNOT_RUN:
        raise _UnresolvedCommitError("base", old, refusals)
    # What base is given would stand when head comes: else head could be given the same port anew.
    new = replace(new, record=before.record)
    say("resolving head")
    after, refusals = new.resolve()
    refusals = refusals or irreversible_refusals(new, merged=merged)
    if refusals:
        raise _UnresolvedCommitError("head", new, with_history(new, refusals))
    say("comparing")
    warnings = mesh_warnings(new, after)
    known = (
        {(each.subject, each.message) for each in mesh_warnings(old, before)}
        if warnings and not old.refused
        else set()
    )
    if kept := {path: blob for path, blob in replayed_handed(new).items() if old.files.get(path) == blob}:
        after = new.with_files(kept).resolve()[0]
    news = sort_refusals([each for each in warnings if (each.subject, each.message) not in known])
    return old, new, plan_mesh(before, after), news


def _refused(refused: _UnresolvedCommitError, form: str) -> str:
    from gitmesh.report import json as refusal_json
    from gitmesh.report import markdown, terminal
    from gitmesh.report import plan as faces

    checkout, refusals = refused.checkout, refused.refusals
    match form:
        case "json":
            document = refusal_json.refused(refusals, checkout.files, checkout.commit, checkout.where)
            return refusal_json.dump(faces.not_planned(document, refused.side)) + "\n"
        case "markdown":
            return markdown.render(refusals, checkout.files)
        case _:
            return terminal.render(refusals, checkout.files, colour=colourful(sys.stdout))
