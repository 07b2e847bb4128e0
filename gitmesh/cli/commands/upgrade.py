"""`gitmesh upgrade`: install this version on the nodes and in CI, and raise the mesh's format."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from pathlib import Path

import click

from gitmesh.app.errors import CommandError, DeclinedError, UsageError
from gitmesh.cli import completers
from gitmesh.cli.change_options import operation_options
from gitmesh.cli.options import repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import command_progress
from gitmesh.cli.output.prompts import confirm
from gitmesh.text.safe import safe

_EXIT_CODES = {"incomplete": 1, "unhealthy": 1, "awaits-merge": 75, "awaits-approval": 75, "timed-out": 75}


@click.command(epilog="Example: gitmesh upgrade --dry-run")
@click.argument("names", nargs=-1, metavar="[NODE]...", shell_complete=completers.nodes)
@operation_options(
    "the deployment",
    min_wait=1,
    helps={"dry_run": "Only inspect the nodes and print the plan."},
    is_staged=True,
)
@repo_option
def upgrade(names: Sequence[str], dry_run: bool, yes: bool, wait: int, repo: Path | None, form: str) -> None:
    """Upgrade the mesh to this version of gitmesh.

    Installs this version over SSH on one node at a time, ending with the vault and the controller. Services
    keep running. Once every node reports the new version, one commit updates CI and raises the mesh's format.
    If main is protected, the commit becomes a pull request.

    Pass NODE to upgrade only that node and commit nothing. To update container images, use `gitmesh image
    update` instead.

    Run the command again to resume. It changes no node while one is unreachable or blocked, or the mesh
    needs fixes. It exits with 1 in those cases or if the mesh is unhealthy, and with 75 if it is waiting
    for a merge, an approval or a deployment.
    """
    from gitmesh.app.upgrade.plan import plan_upgrade
    from gitmesh.app.upgrade.run import UpgradeOutcome, UpgradeResult, run_upgrade
    from gitmesh.cli.output.node_setup import print_commands
    from gitmesh.cli.output.upgrade import as_json, describe_plan, describe_result

    on_progress = command_progress().update
    with report_errors_as(form):
        plan = plan_upgrade(repo, names, on_progress, dry_run=dry_run)
        click.echo("\n".join(map(safe, describe_plan(plan))), err=form == "json")
        if dry_run:
            result = UpgradeResult(UpgradeOutcome.PLANNED, plan.nodes, plan.checkout.record.formats)
        elif yes or not plan.has_changes or confirm("Upgrade?", UsageError("pass --yes to confirm")):
            try:
                result = run_upgrade(plan, wait, on_progress, print_commands)
            except (CommandError, KeyboardInterrupt):
                click.echo("\nthe upgrade is not finished; run the same command again to continue", err=True)
                raise
        else:
            raise DeclinedError("nothing was upgraded")
    if form == "json":
        click.echo(json.dumps(as_json(plan, result)))
    else:
        click.echo("\n".join(map(safe, describe_result(plan, result))))
    sys.exit(_EXIT_CODES.get(result.outcome, 0))
