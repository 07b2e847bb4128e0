"""`gitmesh explain`: explain a refusal, status reason or requirement."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import click

from gitmesh import explain as pages
from gitmesh.app.errors import RefusedError, UsageError, did_you_mean
from gitmesh.cli.completers import explain_topics
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.terminal import supports_colour
from gitmesh.core.model.ids import assignment_of, module_of
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.wording import closest_match
from gitmesh.report.explain import page


@click.command(epilog="Example: gitmesh explain gitea@athens.database.password")
@click.argument(
    "code", metavar="[CODE|NAME[@NODE][.REQUIREMENT[.FIELD]]]", required=False, shell_complete=explain_topics
)
@repo_option
@format_option
def explain(code: str | None, repo: Path | None, form: str) -> None:
    """Explain a refusal, status reason or requirement.

    With a CODE, prints its meaning and how to fix the problem. The page is formatted in a terminal and plain
    Markdown in a pipe. Without an argument, lists all refusal codes.

    With a service's NAME, shows the provider of each requirement, the rule that selected it, the other
    candidates and the recorded values. Secrets are never shown. Logins and values that come from a backend
    are also hidden; the output names the party that supplies them.
    """
    with report_errors_as(form):
        if code is None:
            _print_codes(form)
        elif _names_service(code.strip(), repo):
            _explain_assignment(code.strip(), repo, form)
        else:
            _explain_code(code, form)


def _names_service(subject: str, repo: Path | None) -> bool:
    """Return whether `subject` is closer to a service's name than to a code. An exact code always wins."""
    codes = [*(each.value for each in Code), *pages.reasons()]
    if subject in codes:
        return False
    if "@" in subject:
        return True
    from gitmesh.app.workspace.arguments import known_services

    modules = {module_of(id_) for id_ in known_services(repo)}
    return closest_match(assignment_of(subject).lower(), [*codes, *modules]) in modules


def _explain_assignment(subject: str, repo: Path | None, form: str) -> None:
    # Imported late because explaining a code needs no YAML parser.
    from gitmesh.app.checks.explain import explain_subject
    from gitmesh.app.workspace.checkout import open_mesh
    from gitmesh.report.explain import explanations
    from gitmesh.report.refusals.json import refused_result

    checkout = open_mesh(repo)
    found, refusals = explain_subject(checkout, subject)
    if found is None:  # `open_mesh` has reported the unreadable files
        if form == "json":
            click.echo(json.dumps(refused_result(refusals, checkout.files, checkout.commit, checkout.where)))
        sys.exit(RefusedError.exit_code)
    if form == "json":
        click.echo(json.dumps(explanations.as_json(found, refusals, checkout.where)))
    else:
        click.echo(explanations.as_text(found, refusals, checkout.record_note()), nl=False)


def _explain_code(code: str, form: str) -> None:
    """Print the help page of a refusal code or status reason. Raise UsageError if it is unknown."""
    code = code.strip().removeprefix("refused[").removesuffix("]").lower().replace("_", "-")
    known = [each.value for each in Code]
    if "." in code.strip("."):
        raise UsageError(f"`{code}` is neither a code nor a service", f"gitmesh explain NAME.{code}")
    if code not in known and code not in pages.reasons():
        known += pages.reasons()
        words = [each for each in known if code and code in each.split("-")]
        hint = did_you_mean(code, known) or (
            f"; similar codes: {', '.join(f'`{each}`' for each in words)}" if words else ""
        )
        raise UsageError(f"unknown code `{code}`{hint}", "gitmesh explain")
    text = pages.page(code) if code in known else pages.reasons()[code]
    if form == "json":
        click.echo(
            json.dumps({"v": 1, **(_code_json(code) if code in known else {"code": code}), "page": text})
        )
    elif supports_colour(sys.stdout):
        page.show(text, sys.stdout)
    else:
        click.echo(text, nl=False)


def _print_codes(form: str) -> None:
    if form == "json":
        click.echo(json.dumps({"v": 1, "codes": [_code_json(each.value) for each in Code]}))
        return
    from gitmesh.cli.output.screen import stdout_screen

    _, *lines = stdout_screen().table(("CODE", "SUMMARY"), [(each, pages.summary(each)) for each in Code])
    click.echo("\n".join(lines))


def _code_json(code: str) -> dict[str, str]:
    return {"code": code, "rule": pages.rule(code), "summary": pages.summary(code)}
