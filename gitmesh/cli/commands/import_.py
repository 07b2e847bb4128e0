"""`gitmesh import`: convert a Compose project into a module (docs/how-to/import-compose.md)."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from gitmesh.app.compose_import.arguments import ImportArguments
from gitmesh.app.compose_import.result import NothingImportedError
from gitmesh.app.compose_import.run import import_compose
from gitmesh.app.errors import UsageError
from gitmesh.app.publish.change_plan import plan_change
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.cli import completers
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.output.commit_hints import is_proposing
from gitmesh.cli.output.import_result import print_failure, print_json, print_text
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import command_progress, progress_line
from gitmesh.cli.output.review import print_plan
from gitmesh.composefile.common.ledger import Disposition


@click.group("import", epilog="Example: gitmesh import compose ~/forge/compose.yaml")
def import_() -> None:
    """Create a module from a Docker Compose project."""


@import_.command(epilog="Example: gitmesh import compose ~/forge/compose.yaml --node athens")
@click.argument("files", nargs=-1, required=True, type=click.Path(path_type=Path), metavar="FILE…")
@click.option(
    "--name", help="Module name. Default: the Compose project name, unless it is generic, like `docker`."
)
@click.option("--node", shell_complete=completers.nodes, help="Also assign the module to this node.")
@click.option(
    "--profile", "profiles", multiple=True, help="Also import the services in this Compose profile."
)
@click.option(
    "--plain",
    multiple=True,
    metavar="VARIABLE",
    help="Keep this variable in plain text if it is only suspected to be a secret. Imports remember this.",
)
@edit_options(
    helps={
        "dry_run": "Show the module and the plan, and write nothing.",
        "yes": "Apply changes in the Compose files to an existing module.",
        "verbose": "List every unchanged variable, and show the plan's steps and defaults.",
    }
)
def compose(
    files: tuple[Path, ...],
    name: str | None,
    node: str | None,
    profiles: tuple[str, ...],
    plain: tuple[str, ...],
    dry_run: bool,
    yes: bool,
    verbose: bool,
    repo: Path | None,
    form: str,
) -> None:
    """Convert Docker Compose files into a module.

    Several files are merged in order. If FILE is a directory, its default Compose files are read.

    Every setting is listed with its line number in one of three groups: settings that were imported,
    questions for you, and settings that were left out. Unchanged variables are only counted.
    The exit code is 1 if anything was left out.

    Recognised secrets are neither written nor shown. All other values are written in plain text, so review
    the module before you commit. --sync and --pr push it immediately, and therefore need --yes.

    Importing again shows the changes in the Compose files, and --yes applies them. Your own edits are kept,
    and so are settings that were removed from the Compose files.
    """
    with report_errors_as(form):
        if is_proposing() and not yes:
            raise UsageError(
                "this would push any unrecognised secrets in plain text\n"
                "review the module with --dry-run, then pass --yes"
            )
        try:
            checkout = open_to_edit(repo)
            with progress_line(command_progress().sample) as progress:
                result = import_compose(
                    checkout,
                    ImportArguments(files=files, name=name, node=node, profiles=profiles, plain=plain),
                    dry_run=dry_run,
                    confirmed=yes,
                    progress=progress,
                )
        except NothingImportedError as error:
            print_failure(error, form)
            sys.exit(1)
        if form == "json":
            print_json(result)
        else:
            print_text(result, verbose=verbose)
            if dry_run:
                print_plan(plan_change(result.checkout, result.changes))
    if result.needs_confirmation or result.ledger.with_outcome(Disposition.LEFT):
        sys.exit(1)
