"""`gitmesh choose`: set the default provider for a contract."""

from __future__ import annotations

from pathlib import Path

import click

from gitmesh.app.workspace.assignment_edits import choose_default_provider
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.cli import completers
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.pr_option import pr_option


@click.command(epilog="Example: gitmesh choose postgres-database postgres@sparta")
@click.argument("contract", shell_complete=completers.contracts)
@click.argument("provider", shell_complete=completers.contract_providers)
@pr_option
@repo_option
@format_option
def choose(contract: str, provider: str, repo: Path | None, form: str) -> None:
    """Set the mesh-wide default provider for a contract.

    Write PROVIDER as MODULE@NODE. The default applies only if several providers are possible: a pin, or a
    provider on the consumer's own node, takes precedence. The choice is stored in choose.d/.

    With `gitmesh: '0.3.0'` in mesh.yaml, a PostgreSQL or MariaDB database that changes provider is copied
    when the commit is deployed. The service is stopped during the copy, and the old database is kept.
    """
    with report_errors_as(form):
        checkout = open_to_edit(repo)
        save_and_print(choose_default_provider(checkout, contract, provider), form)
