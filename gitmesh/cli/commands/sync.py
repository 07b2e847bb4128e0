"""`gitmesh sync`: deploy main now instead of waiting for the timers."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from pathlib import Path

import click

from gitmesh.cli import completers
from gitmesh.cli.change_options import operation_options
from gitmesh.cli.options import repo_option
from gitmesh.cli.output.given_options import META_KEY, ChangeOptions, change_options
from gitmesh.cli.output.json_errors import report_errors_as


@click.command(epilog="Example: gitmesh sync gitea")
@click.argument("names", nargs=-1, metavar="[NAME]...", shell_complete=completers.nodes_and_services)
@click.option(
    "--commit",
    is_flag=True,
    help="First check, commit and push all changed mesh files and unpushed commits. If main is protected, "
    "open a pull request instead and exit with 75.",
)
@operation_options(
    "the outcome",
    min_wait=1,
    helps={
        "sync": "With --commit, deploy without asking whether to open a pull request instead.",
        "pr": "With --commit, open a pull request even if main is not protected.",
        "dry_run": "With --commit, show the plan and change nothing.",
    },
)
@repo_option
def sync(names: Sequence[str], commit: bool, wait: int, repo: Path | None, form: str) -> None:
    """Deploy main now and wait until it is healthy.

    Run it after a push or merge. To publish your edits first, scripts add --commit, and people run `gitmesh
    deploy`, which always shows the plan and asks.

    It starts the controller and the pulls of the affected nodes over SSH, as root or with passwordless sudo.
    Nodes verify the deployment as usual. If SSH cannot reach a node, sync reports it and continues with the
    others. Ctrl-C stops only the wait.

    Pass the NAME of a node, module or assignment to ignore problems elsewhere. Other nodes still apply main
    on their timers. If mesh.yaml sets `ask-to-deploy`, --commit waits only for the services that it changes.

    Exits with 0 if everything is healthy, 3 if main is refused, 75 if the deployment has expired or fails
    verification, and otherwise 1.
    """
    _sync(names, commit, wait, repo, form)


def deploy_edits(*, verbose: bool) -> None:
    """Do what `sync --commit` does in a terminal, but show the plan and ask even without `ask-to-deploy`."""
    from gitmesh.app.publish.publisher import reviewing
    from gitmesh.cli.output.review import review

    options = click.get_current_context().meta[META_KEY] = ChangeOptions(reviews=True, verbose=verbose)
    with reviewing(review):
        _sync((), commit=True, wait=options.wait, repo=None, form=options.form)


def _sync(names: Sequence[str], commit: bool, wait: int, repo: Path | None, form: str) -> None:
    from gitmesh.cli.output.published import publish_and_sync
    from gitmesh.cli.output.sync import sync_with_progress

    with report_errors_as(form):
        if not commit:
            reason = "without --commit, `sync` pushes nothing; to preview main, run `gitmesh plan`"
            change_options().refuse({"--dry-run": reason, "--pr": reason})
        output = (
            publish_and_sync(repo, form, names, wait) if commit else sync_with_progress(repo, names, wait)
        )
    click.echo(json.dumps(output.document) if form == "json" else output.text)
    sys.exit(output.exit_code)
