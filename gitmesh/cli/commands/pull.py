"""`gitmesh pull`: fetch and apply this node's declaration (see `host.pull.pipeline`)."""

from __future__ import annotations

import json
import sys
import time
from pathlib import Path
from typing import NoReturn

import click

from gitmesh.app.errors import CommandError
from gitmesh.app.nodes.this_machine import pull_once, repin_root_hint, work_on_transfer
from gitmesh.cli.node_options import require_linux, root_option
from gitmesh.cli.options import make_format_option, verbose_option
from gitmesh.cli.output import journal
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import Progress
from gitmesh.cli.output.pull_output import FORMS, STALE, print_pull, save_metrics
from gitmesh.text.safe import safe
from gitmesh.trust.errors import VerificationError


@click.command(epilog="Example: gitmesh pull --format json")
@root_option
@click.option(
    "--retry",
    is_flag=True,
    help="Retry failed changes, downloads and data transfers, and test every consumer.",
)
@click.option(
    "--take-over",
    "ending",
    multiple=True,
    metavar="CONTAINER",
    help="Stop this Docker or Podman container when a mesh service replaces it.",
)
@click.option(
    "--upgrade",
    "upgraded",
    metavar="NAME",
    help="Stop this PostgreSQL module or assignment and upgrade its data to the new major version.",
)
@click.option("--transfer", hidden=True, help="Run the worker of this data transfer, as its service does.")
@click.option("--check-images", is_flag=True, hidden=True, help="Run the image check, as its service does.")
@verbose_option
@make_format_option(*FORMS)
def pull(
    root: Path,
    retry: bool,
    ending: tuple[str, ...],
    upgraded: str | None,
    transfer: str | None,
    check_images: bool,
    verbose: bool,
    form: str,
) -> None:
    """Fetch and apply this node's approved declaration.

    If the deployment fails verification, it is not applied, existing services keep running and the exit code
    is 75. If another pull is running on this node, waits for it to finish.

    The systemd service uses `--format journal`, which logs every failure, repeats ongoing problems once an
    hour, and otherwise logs only changes.
    """
    from gitmesh.repo.git.transport import RepoError

    require_linux("pull")
    if transfer is not None:
        work_on_transfer(root, transfer, lambda line: click.echo(safe(line)))
        return
    now = int(time.time())
    if check_images:
        from gitmesh.app.images import check

        check.check_images(root, now)
        return
    progress = Progress(journal.journal_line(journal.NOTICE, "") if form == "journal" else "").sample
    try:
        result = pull_once(root, retry, ending, timed=form == "journal", progress=progress)
    except (VerificationError, RepoError) as error:
        _exit_failed(root, NothingAcceptedError(str(error), repin_root_hint(root, error)), form, now)
    except CommandError as error:
        _exit_failed(root, error, form, now)
    if upgraded is not None:
        with report_errors_as(form):
            _upgrade(root, upgraded, form)
        return
    sys.exit(print_pull(root, result, form, now, verbose=verbose))


def _upgrade(root: Path, name: str, form: str) -> None:
    """Upgrade a service's PostgreSQL data and print the next step. Raises `CommandError`."""
    from gitmesh.app.services.inspect import upgrade_service_data

    id_, next_command = upgrade_service_data(root, name, lambda step: click.echo(safe(step), err=True))
    if form == "json":
        click.echo(json.dumps({"v": 1, "assignment": id_, "next": next_command or None}))
    elif next_command:
        click.echo(
            f"the data of {id_} is upgraded; to start the service, run this in the mesh repository and "
            f"deploy the change:\n  {next_command}"
        )
    else:
        click.echo(f"the data of {id_} is upgraded; the service starts within the next few pulls")


class NothingAcceptedError(CommandError):
    """The pull failed, and the node has no accepted deployment to fall back on."""

    exit_code = STALE
    word = "refused"

    def __init__(self, why: str, command: str | None = None) -> None:
        super().__init__(f"{why}; this node has never accepted a deployment, so it runs no services", command)
        self.why = why


def _exit_failed(root: Path, failure: CommandError, form: str, now: int) -> NoReturn:
    """Record and report a pull that could not start, then exit with the failure's code."""
    save_metrics(root, None, failure.exit_code, now)
    if form == "journal":
        attempt = f" (try: {failure.command})" if failure.command else ""
        journal.write_journal(
            root,
            (),
            [(journal.ERROR, f"{failure.word}: {failure.message}{attempt}")],
            now,
            failure.exit_code == 1,
        )
    elif form == "json" and isinstance(failure, NothingAcceptedError):
        why = failure.why
        document = {"v": 1, "changed": False, "summary": f"refused: {why}", "deploy": 0, "stale": why}
        click.echo(json.dumps(document))
    else:
        with report_errors_as(form):
            raise failure
    sys.exit(failure.exit_code)
