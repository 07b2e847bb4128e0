"""`gitmesh check`: validate the mesh."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from gitmesh.app.checks.git_hints import with_revert_fixes
from gitmesh.app.errors import UsageError
from gitmesh.cli.options import make_format_option, repo_option, verbose_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.terminal import supports_colour
from gitmesh.core.model.refusal import Refusal
from gitmesh.text.wording import pluralize

if TYPE_CHECKING:
    from gitmesh.app.workspace.checkout import Checkout
    from gitmesh.core.resolve.resolver import Resolution


@click.command(epilog="Example: gitmesh check --revision HEAD --format json")
@repo_option
@click.option("--revision", metavar="REV", help="Commit, branch or tag to check. Default: the working tree.")
@click.option(
    "--staged",
    is_flag=True,
    help="Check the staged files, for use in a pre-commit hook. Also refuses a clear plaintext credential "
    "that is not committed yet.",
)
@click.option("--reject-credentials", is_flag=True, hidden=True, help="Implied by --staged. Hooks pass it.")
@verbose_option
@make_format_option(
    "text",
    "json",
    "github",
    "sarif",
    "markdown",
    help_="Output format; never inferred from the environment. The github format writes up to ten "
    "workflow annotations and a job summary. The json format includes fixes that a script can "
    "apply.",
)
def check(
    repo: Path | None, revision: str | None, staged: bool, reject_credentials: bool, verbose: bool, form: str
) -> None:
    """Validate the mesh and report every problem.

    No keys or secrets are needed. Allocated ports, providers and identities are kept: they are read from
    origin's deploy branch, which is fetched first. With --revision or --staged, or if origin is unreachable,
    the last fetched state is used.

    Warnings go to standard error, or under `warnings` in JSON. They do not change the exit code.

    Exit codes: 0 resolved; 3 refused; 1 the repository could not be read.
    """
    from gitmesh.app.checks.check import check_checkout, open_to_check
    from gitmesh.app.checks.plaintext_passwords import plaintext_password_warnings

    if staged and revision is not None:
        raise UsageError("--staged and --revision cannot be used together", "gitmesh check --staged")
    if reject_credentials and not staged:
        raise UsageError("--reject-credentials needs --staged", "gitmesh check --staged")
    with report_errors_as(form):
        checkout = open_to_check(repo, revision, staged=staged)
    checked = check_checkout(checkout)
    refusals = checked.refusals
    # Only programs get the fix that reverts a file: a person could lose work by pasting it.
    if refusals and form == "json" and not checkout.on_branch:
        refusals = with_revert_fixes(checkout, refusals)
    if form in ("sarif", "markdown"):
        warnings = plaintext_password_warnings(checkout.mesh)
    else:
        warnings = checked.warnings(working_tree=revision is None and not staged)
    if staged:
        from gitmesh.app.checks.new_exposures import staged_credential_refusals

        exposed = staged_credential_refusals(checkout.folder)
        refusals += exposed
        warnings = tuple(each for each in warnings if each not in exposed)
    if refusals:
        click.echo(_render_refused(checkout, refusals, warnings, form, verbose), nl=False)
    else:
        click.echo(_render_resolved(checkout, checked.resolution, warnings, form, verbose), nl=False)
    if warnings and form != "json":
        from gitmesh.cli.output.refusals import print_warnings

        print_warnings(warnings, checkout.files, verbose=verbose)
    if refusals:
        sys.exit(3)


def _render_refused(
    checkout: Checkout, refusals: tuple[Refusal, ...], warnings: tuple[Refusal, ...], form: str, verbose: bool
) -> str:
    from gitmesh.cli.output.job_summary import append_job_summary
    from gitmesh.report.refusals import github, sarif, terminal
    from gitmesh.report.refusals import json as as_json

    match form:
        case "json":
            result = as_json.refused_result(refusals, checkout.files, checkout.commit, checkout.where)
            return as_json.dump(as_json.with_warnings(result, warnings, checkout.files)) + "\n"
        case "github":
            append_job_summary(_markdown_comment(checkout, refusals, verbose))
            return github.render(refusals, checkout.files)
        case "sarif":
            return sarif.render(refusals, checkout.files)
        case "markdown":
            return _markdown_comment(checkout, refusals, verbose)
        case _:
            text = terminal.render(
                refusals, checkout.files, colour=supports_colour(sys.stdout), verbose=verbose
            )
            return text + _record_line(checkout, verbose)


def _markdown_comment(checkout: Checkout, refusals: tuple[Refusal, ...], verbose: bool) -> str:
    from gitmesh.report.refusals import markdown

    note = checkout.record_note(verbose=verbose)
    return markdown.render(refusals, checkout.files) + (f"\nRecord: {markdown.code(note)}\n" if note else "")


def _render_resolved(
    checkout: Checkout, resolution: Resolution, warnings: tuple[Refusal, ...], form: str, verbose: bool
) -> str:
    counts = {
        "assignments": len(resolution.mesh.assignments),
        "nodes": len(resolution.mesh.nodes),
        "requirements": len(resolution.bindings),
        "secrets": len(resolution.secrets),
    }
    if form == "json":
        from gitmesh.report.refusals import (
            json as as_json,  # imported late because text output does not need it
        )

        result = as_json.resolved_result(counts, checkout.where, checkout.commit)
        return as_json.dump(as_json.with_warnings(result, warnings, checkout.files)) + "\n"
    if form == "sarif":
        from gitmesh.report.refusals import sarif

        return sarif.render((), checkout.files)
    nouns = ("service", "node", "requirement", "secret")
    line = "{} on {}, {}, {}".format(*map(pluralize, counts.values(), nouns))
    return f"resolved: {line}\n{_record_line(checkout, verbose)}"


def _record_line(checkout: Checkout, verbose: bool) -> str:
    note = checkout.record_note(verbose=verbose)
    return f"record: {note}\n" if note else ""
