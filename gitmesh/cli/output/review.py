"""Show the plan of a change, and ask whether to deploy or propose it. The planner is imported late."""

from __future__ import annotations

import json
import sys
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from msgspec.structs import replace

from gitmesh.app.edits.save_edits import DryRunError, file_actions, recording_writes
from gitmesh.app.errors import CommandError, DeclinedError, expected_errors
from gitmesh.app.log import if_interrupted, interruption_effect
from gitmesh.app.workspace.checkout import open_settings
from gitmesh.app.workspace.mesh_forge import reviewed_forge
from gitmesh.cli.options import Command
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.refusals import refusals_text
from gitmesh.text.safe import safe
from gitmesh.text.wording import join_with_and, pluralize

if TYPE_CHECKING:
    from gitmesh.app.publish.base import Base
    from gitmesh.app.publish.change_plan import ChangePlan
    from gitmesh.app.publish.publisher import MeshChange

_ANSWERS = {"y": "deploy", "yes": "deploy", "p": "propose", "pr": "propose", "n": "neither", "no": "neither"}
_LISTED_FILES = 5


def enable_review(repo: Path | None) -> None:
    """Let the running command ask about its plan, if it has a terminal and the mesh has opted in."""
    options = change_options()
    is_answered = options.yes or options.dry_run or (options.sync is False and not options.pr)
    if options.can_ask and not is_answered:
        with suppress(CommandError, OSError), expected_errors():  # the command reports these, if they matter
            options.reviews = open_settings(repo).mesh.ask_to_deploy


def run_operation(
    command: Command, arguments: dict[str, Any], refused: Mapping[str, str], *, is_staged: bool
) -> None:
    """Run a command that publishes its own change."""
    from gitmesh.app.publish.publisher import reviewing

    options = change_options()
    with report_errors_as(options.form):
        options.refuse(refused)
    enable_review(arguments.get("repo"))
    has_generic_dry_run = options.dry_run and not is_staged
    with reviewing(_apply_pr if is_staged else review), dry_run() if has_generic_dry_run else nullcontext():
        command(**arguments)


def review(base: Base, change: MeshChange) -> MeshChange:
    """Return the change as the operator wants it published. Raises DeclinedError and CommitRefusedError."""
    options = change_options()
    if not options.reviews:
        return _apply_pr(base, change)
    from gitmesh.app.publish.change_plan import plan_change
    from gitmesh.app.publish.commit_check import CommitRefusedError
    from gitmesh.app.publish.edit_scope import uncommitted_mesh_files
    from gitmesh.app.publish.publisher import as_edit

    before, changes = as_edit(base, change)
    planned = plan_change(before, changes)
    if planned.checked.refusals and change.must_resolve:
        raise CommitRefusedError(planned.checked)
    print_plan(planned)
    _print_files("to push", {*change.files, *base.clone.changed_paths("origin/main...HEAD")})
    _print_files(
        "other changes, which stay uncommitted", uncommitted_mesh_files(base.clone) - {*change.files}
    )
    _ask(planned, change.subject or "this change", base)
    return replace(_apply_pr(base, change), is_reviewed=True)


def _apply_pr(_: Base, change: MeshChange) -> MeshChange:
    return replace(change, pull_request=change.pull_request or change_options().pr)


def _ask(planned: ChangePlan, name: str, base: Base) -> None:
    """Ask what the options leave open, and record in them if the answer is a pull request."""
    options = change_options()
    if options.pr or (options.sync and not (options.has_concern or planned.may_lose_data)):
        return
    if_interrupted(interruption_effect() or "this change was not deployed")
    # A long plan pushes its risks off the screen.
    counts = {"risk": len(planned.plan.risks) if planned.plan else 0, "new warning": len(planned.warnings)}
    concerns = " and ".join(pluralize(count, word) for word, count in counts.items() if count)
    subject = f"{name}, with {concerns}" if concerns else name
    if base.branch != "main":
        answer = "propose" if click.confirm(f"Open a pull request for {subject}?") else "neither"
    else:
        choices = "[y]es, [p]ull request, [N]o" if reviewed_forge(base.clone.folder) else "[y/N]"
        question = f"Deploy {subject}? {choices}"
        answer = click.prompt(question, default="n", show_default=False, value_proc=_parse_answer)
    if answer == "neither":
        raise DeclinedError("the change was not published or deployed")
    options.pr = answer == "propose"


def _parse_answer(text: str) -> str:
    if (answer := _ANSWERS.get(text.strip().lower())) is None:
        raise click.UsageError("answer with one of the letters in brackets")
    return answer


def _print_files(title: str, paths: set[str]) -> None:
    if paths:
        click.echo(safe(f"{title}: {join_with_and(sorted(paths), _LISTED_FILES)}"))


def print_plan(planned: ChangePlan) -> None:
    """Print a change's refusals, or else its new warnings, risks and changes."""
    from gitmesh.report.plans.plan import as_review

    after, refusals = planned.checked.checkout, planned.checked.refusals
    if refusals:
        click.echo(f"\nstill to fix:\n\n{refusals_text(refusals, after.files)}")
    elif planned.plan is None:
        click.echo("there is no plan, because the mesh was refused before this change")
    else:
        verbose = change_options().verbose
        click.echo(f"\n{as_review(planned.plan, after.record_note(), planned.warnings, verbose=verbose)}\n")


@contextmanager
def dry_run(pending: Collection[str] = ()) -> Iterator[None]:
    """Stop the block before its first change, and print the plan instead. Exit with 3 if it is refused.

    The plan includes the uncommitted edits of the `pending` files, which the command would push.
    """
    try:
        with recording_writes(is_dry_run=True):
            yield
    except DryRunError as stopped:
        with report_errors_as(change_options().form):
            _print_dry_run(_with_pending(stopped, pending) if pending else stopped)


def _with_pending(edit: DryRunError, paths: Collection[str]) -> DryRunError:
    from gitmesh.app.workspace.behind_main import without_uncommitted

    edits = {path: edit.checkout.files.get(path) for path in paths}
    return DryRunError(without_uncommitted(edit.checkout), {**edits, **edit.changes}, edit.notes)


def _print_dry_run(edit: DryRunError) -> None:
    from gitmesh.app.publish.change_plan import plan_change
    from gitmesh.report.plans.plan import as_json
    from gitmesh.report.plans.plan_markdown import as_markdown
    from gitmesh.report.refusals.json import with_warnings
    from gitmesh.report.results.edit_result import edit_result_json

    planned = plan_change(edit.checkout, edit.changes)
    after, refusals, plan = planned.checked.checkout, planned.checked.refusals, planned.plan
    actions, form = file_actions(edit.checkout, edit.checkout.differing(edit.changes)), change_options().form
    if form == "json":
        result = edit_result_json(actions, refusals, after.files, edit.notes)
        steps = plan and with_warnings(as_json(plan, None, None, after.where), planned.warnings, after.files)
        click.echo(json.dumps({**result, "dry_run": True, "plan": steps}))
    elif form == "markdown" and plan:
        click.echo(as_markdown(plan, after.record_note(), warnings=planned.warnings), nl=False)
    else:
        for path, action in actions:
            click.echo(safe(f"would {'remove' if action == 'removed' else 'write'} {path}"))
        for note in edit.notes if actions else ():
            click.echo(f"  {note}")
        print_plan(planned)
        click.echo("dry run: nothing was changed")
    if refusals:
        sys.exit(3)
