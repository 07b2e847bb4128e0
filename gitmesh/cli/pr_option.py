"""The `--sync` and `--pr` options of the commands that edit the mesh repository."""

from __future__ import annotations

from functools import wraps
from typing import Any

import click

from gitmesh.cli.options import Command

implied_sync_option = click.option(
    "--sync", is_flag=True, expose_value=False, help="Has no effect: this command deploys its change anyway."
)


def pr_option(command: Command, enrols: str = "") -> Command:
    """Add --sync and --pr to a command that has --repo and saves its edits with `write_changes`.

    `enrols` is the file of the node that the command enrols, in which `{name}` stands for that parameter.
    """

    @click.option(
        "--sync",
        is_flag=True,
        help="Check, commit, push and wait. If main is protected, open a pull request instead.",
    )
    @click.option("--pr", is_flag=True, help="Commit the change on a branch and open a pull request.")
    @wraps(command)
    def run(sync: bool, pr: bool, **options: Any) -> None:
        from gitmesh.cli.edit_command import EditCommand  # imported late to keep --help fast

        edit = EditCommand(command, options, enrols.format_map(options))
        if (sync or pr) and not options.get("dry_run"):
            edit.run_and_publish(sync=sync, pr=pr)
        else:
            edit.run()

    return run
