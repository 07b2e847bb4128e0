"""`gitmesh choose`: set the default provider for a contract."""

from __future__ import annotations

from pathlib import Path

import click

from gitmesh.app.edits.assignment_edits import choose_default_provider
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.cli import completers
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.json_errors import report_errors_as


@click.command(epilog="Example: gitmesh choose postgres-database postgres@sparta")
@click.argument("contract", shell_complete=completers.contracts)
@click.argument("provider", shell_complete=completers.contract_providers)
@click.option(
    "--label",
    metavar="LABEL",
    shell_complete=completers.labels,
    help="Choose only for consumers on nodes with this label.",
)
@edit_options()
def choose(contract: str, provider: str, label: str | None, repo: Path | None, form: str) -> None:
    """Set the default provider for a contract.

    Write PROVIDER as NAME[@NODE]. A pin, or a provider on the consumer's own node, takes precedence, and the
    command lists such services. A label's choice overrides the mesh-wide choice. Choices are stored in
    choose.d/.

    Changing a database's provider moves its data; see `gitmesh help move-service`. If the contract has
    choices by label, confirm each move with `gitmesh pin`.
    """
    with report_errors_as(form):
        checkout = open_to_edit(repo)
        save_and_print(choose_default_provider(checkout, contract, provider, label), form)
