"""The `--pr` option of the commands that edit the mesh repository."""

from __future__ import annotations

import json
from contextlib import nullcontext, redirect_stdout
from functools import wraps
from io import StringIO
from typing import Any

import click

from gitmesh.cli.options import Command
from gitmesh.cli.output.commit_hints import PROPOSING
from gitmesh.cli.output.json_errors import report_errors_as


def pr_option(command: Command, draft: str = "") -> Command:
    """Add --pr to a command that has --repo and saves its edits with `write_changes`.

    `draft` is an uncommitted file that the command completes. `{name}` stands for the parameter `name`.
    """

    @click.option("--pr", is_flag=True, help="Commit the change on a branch and open a pull request.")
    @wraps(command)
    def run(pr: bool, **options: Any) -> None:
        if not pr:
            command(**options)
            return
        click.get_current_context().meta[PROPOSING] = True
        with report_errors_as(options.get("form", "text")):
            _run_and_propose(command, options, draft.format_map(options))

    return run


def _run_and_propose(command: Command, options: dict[str, Any], draft: str) -> None:
    from msgspec import to_builtins

    from gitmesh.app.workspace.checkout import open_mesh
    from gitmesh.app.workspace.pull_requests import prepare_proposal, propose
    from gitmesh.app.workspace.save_edits import recording_writes
    from gitmesh.report.safe import safe

    folder = open_mesh(options["repo"], quiet=True).folder
    prepare_proposal(folder, draft)
    # JSON output is held back, so that the pull request becomes part of the same document.
    is_json, output = options.get("form") == "json", StringIO()
    with recording_writes() as paths:
        try:
            with redirect_stdout(output) if is_json else nullcontext():
                command(**options)
        except BaseException:
            click.echo(output.getvalue(), nl=False)
            if paths:
                click.echo("no pull request was opened; the changes remain uncommitted", err=True)
            raise
    proposal = propose(folder, _commit_title(), paths) if paths else None
    if is_json:
        click.echo(json.dumps({**json.loads(output.getvalue()), "pull_request": to_builtins(proposal)}))
    elif proposal:
        click.echo("\n".join(map(safe, proposal.describe().splitlines())))
    else:
        click.echo("no files changed, so no pull request was opened", err=True)


def _commit_title() -> str:
    """Return the command and the arguments that name its object, such as `Assign gitea athens`."""
    context = click.get_current_context()
    name = context.command_path.removeprefix(context.find_root().command_path).strip()
    given = [
        context.params[each.name or ""] for each in context.command.params if isinstance(each, click.Argument)
    ]
    words = [word for each in given for word in (each if isinstance(each, tuple) else [each])]
    return " ".join((name.capitalize(), *(each for each in words[:2] if isinstance(each, str))))
