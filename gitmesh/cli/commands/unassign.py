"""`gitmesh unassign`: a module no longer runs on a node, and its data stays."""

from __future__ import annotations

from pathlib import Path

import click

from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.workspace.assignment_draft import known_assignment
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.request_edits import rename_in_requests
from gitmesh.app.workspace.save_edits import Edit
from gitmesh.cli import completers
from gitmesh.cli.options import format_option, module_alone, repo_option
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.prompts import is_interactive
from gitmesh.core.model.mesh import Mesh


@click.command(epilog="Example: gitmesh unassign gitea athens")
@click.argument("module", callback=module_alone, shell_complete=completers.assigned_modules)
@click.argument("node", shell_complete=completers.assigned_nodes)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@repo_option
@format_option
def unassign(module: str, node: str, yes: bool, repo: Path | None, form: str) -> None:
    """Remove a service from a node, keeping its data.

    The data of MODULE stays on NODE until you delete it with `gitmesh purge`. In a terminal, asks for
    confirmation first. If other services still use this service, lists them and exits with 3.
    """
    with report_errors_as(form):
        checkout = open_to_edit(repo)
        path = f"assignments/{node}/{module}.yaml"
        if path not in checkout.files:
            assignment = known_assignment(checkout, f"{module}@{node}")
            raise CommandError(
                f"{assignment.id} is defined by the spread {assignment.at.file}\n"
                "  edit that file or the node's labels"
            )
        _refuse_consumers(checkout, f"{module}@{node}")
        if is_interactive() and form == "text" and not yes:
            click.confirm(f"Remove {path}?", abort=True)
        changes = {path: None, **rename_in_requests(checkout, {f"{module}@{node}": None})}
        save_and_print(Edit(checkout, changes, [], [f"the data of {module}@{node} stays on {node}"]), form)


def _refuse_consumers(checkout: Checkout, id_: str) -> None:
    """Refuse to take away what answers others, naming them (B21)."""
    consumers = _consumers(checkout, id_)
    if consumers:
        lines = [f"  {each}.{name}    {_way_out(checkout.mesh, each, name)}" for each, name in consumers]
        last = "nothing was written; give these consumers another provider or unassign them first"
        raise RefusedError("\n".join((f"{id_} is still used:", *lines, last)))


def _way_out(mesh: Mesh, consumer: str, name: str) -> str:
    """How a requirement gets another provider. Neither a secret nor one that names a seat can be pinned."""
    requirement = mesh.modules[mesh.assignments[consumer].module].requires.get(name)
    if requirement is not None and requirement.contract == "secret":
        return "needs the vault, which can be moved but not removed (docs/how-to/recover-vault.md)"
    if requirement is not None and requirement.seat is not None:
        return f"give the seat `{requirement.seat}` to another assignment"
    return f"gitmesh pin {consumer} {name} PROVIDER"


def _consumers(checkout: Checkout, id_: str) -> list[tuple[str, str]]:
    """Whose requirements the assignment answers, its own aside (B21)."""
    resolution, _ = checkout.resolve()
    return sorted(key for key, binding in resolution.bindings.items() if binding.by == id_ and key[0] != id_)
