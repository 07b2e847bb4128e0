"""`gitmesh plan`: preview a change on each node (G2, G4)."""

from __future__ import annotations

import json
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click
from click.shell_completion import CompletionItem

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.cli.completers import revisions
from gitmesh.cli.options import make_format_option, repo_option, verbose_option
from gitmesh.cli.output.terminal import command_errors, supports_colour
from gitmesh.core.plan.risks import Category

if TYPE_CHECKING:
    from gitmesh.app.checks.plan import UnresolvedCommitError
    from gitmesh.report.plans.risks import ShownRisk


_ANY = "any"
_CATEGORY_NAMES = (*(each.value for each in Category), _ANY)
_HAS_RISKS = 4


def _parse_categories(
    _context: click.Context, _option: click.Parameter, given: tuple[str, ...]
) -> list[Category]:
    names = [name.strip() for each in given for name in each.split(",")]
    for name in names:
        if name not in _CATEGORY_NAMES:
            raise click.BadParameter(f"{name!r} is not one of {', '.join(_CATEGORY_NAMES)}")
    return [each for each in Category if each in names or _ANY in names]


def _complete_categories(
    _context: click.Context, _option: click.Parameter, typed: str
) -> list[CompletionItem]:
    earlier, comma, last = typed.rpartition(",")
    names = (each for each in _CATEGORY_NAMES if each.startswith(last) and each not in earlier.split(","))
    return [CompletionItem(f"{earlier}{comma}{each}") for each in names]


@click.command(epilog="Example: gitmesh plan --fail-on data,security --format markdown")
@click.argument("before", metavar="[BASE", required=False, shell_complete=revisions)
@click.argument("after", metavar="[HEAD]]", required=False, shell_complete=revisions)
@repo_option
@click.option(
    "--base", metavar="REV", shell_complete=revisions, help="The commit to compare against; same as BASE."
)
@click.option("--head", metavar="REV", shell_complete=revisions, help="The commit to preview; same as HEAD.")
@click.option(
    "--fail-on",
    metavar="CATEGORY",
    multiple=True,
    callback=_parse_categories,
    shell_complete=_complete_categories,
    help="Fail on risks to data, security or availability, or on `any`. Repeatable or comma-separated.",
)
@verbose_option
@make_format_option("text", "json", "markdown")
def plan(
    before: str | None,
    after: str | None,
    repo: Path | None,
    base: str | None,
    head: str | None,
    fail_on: list[Category],
    verbose: bool,
    form: str,
) -> None:
    """Preview what a change will do to each service.

    Compares HEAD with BASE, and needs no keys or secrets. HEAD defaults to the working tree. BASE defaults to
    the deployed commit, which is fetched from origin if possible. If there is no deployment, BASE is
    origin/main, or the last commit if the mesh was never pushed.

    The plan lists the risks, and then each changed service with its changed values. --verbose adds each
    node's steps, file contents and a new service's defaults. JSON is always complete.

    Exits with 0 on success, 3 if BASE or HEAD is refused, and 1 if either cannot be read. With --fail-on,
    exits with 4 if there is such a risk, or if a file changes that the plan cannot judge, such as a workflow.
    """
    from msgspec.structs import asdict

    from gitmesh.app.checks.plan import UnresolvedCommitError, plan_revisions
    from gitmesh.cli.output.progress import log_long_run, progress_line
    from gitmesh.repo.git.transport import RepoError
    from gitmesh.report.plans import plan as plan_report
    from gitmesh.report.plans.plan_markdown import as_markdown
    from gitmesh.report.plans.risks import blocking_risks
    from gitmesh.report.refusals import json as refusal_json

    if (before and base) or (after and head):
        raise UsageError(
            "BASE or HEAD was passed both as an argument and as an option", "gitmesh plan BASE HEAD"
        )
    try:
        with command_errors(), progress_line(log_long_run()) as on_progress:
            change = plan_revisions(repo, before or base, after or head, on_progress)
        if fail_on:
            change.require_current_record()
    except (RepoError, CommandError) as error:
        if form != "json":
            raise
        failed = refusal_json.failed_result(error.message, error.command)
        click.echo(refusal_json.dump(plan_report.not_planned(failed, None)))
        sys.exit(1)
    except UnresolvedCommitError as refused:
        click.echo(_render_unresolved(refused, form), nl=False)
        which = refused.checkout.commit or "the working tree"
        click.echo(f"error: {refused.side} ({which}) does not resolve", err=True)
        sys.exit(3)
    old, new, planned = change.base, change.head, change.plan
    record = new.record_note(verbose=verbose)
    blocking = blocking_risks(planned, fail_on)
    match form:
        case "json":
            document = plan_report.as_json(planned, old.commit, new.commit, old.where)
            if fail_on:
                document["blocking"] = [asdict(each) for each in blocking]
            if change.warnings:
                document = refusal_json.with_warnings(document, change.warnings, new.files)
            click.echo(json.dumps(document))
        case "markdown":
            if blocking:
                click.echo(f"**Blocked:** {_describe_blocking(blocking)}.\n")
            click.echo(as_markdown(planned, record, verbose=verbose, warnings=change.warnings), nl=False)
        case _ if supports_colour(sys.stdout):
            click.echo(
                plan_report.as_tree(planned, record, shutil.get_terminal_size().columns, verbose=verbose),
                nl=False,
            )
        case _:
            # A saved plan, such as GitLab's comment, lacks the warnings that go to standard error.
            warnings = () if sys.stdout.isatty() else change.warnings
            click.echo(plan_report.as_text(planned, record, verbose=verbose, warnings=warnings), nl=False)
    if change.warnings and form != "json":
        from gitmesh.cli.output.refusals import print_warnings

        print_warnings(change.warnings, new.files)
    if blocking:
        click.echo(f"error: {_describe_blocking(blocking)}", err=True)
        sys.exit(_HAS_RISKS)


def _describe_blocking(risks: list[ShownRisk]) -> str:
    kinds = dict.fromkeys(each.kind for each in risks)
    return f"this change needs a review, because `--fail-on` matches {', '.join(kinds)}"


def _render_unresolved(refused: UnresolvedCommitError, form: str) -> str:
    from gitmesh.report.plans import plan as plan_report
    from gitmesh.report.refusals import json as refusal_json
    from gitmesh.report.refusals import markdown, terminal

    checkout, refusals = refused.checkout, refused.refusals
    match form:
        case "json":
            document = refusal_json.refused_result(refusals, checkout.files, checkout.commit, checkout.where)
            return refusal_json.dump(plan_report.not_planned(document, refused.side)) + "\n"
        case "markdown":
            is_base = refused.side == "base"
            note = "\nThere is no plan, because the base commit has these refusals.\n" if is_base else ""
            return markdown.render(refusals, checkout.files) + note
        case _:
            return terminal.render(refusals, checkout.files, colour=supports_colour(sys.stdout))
