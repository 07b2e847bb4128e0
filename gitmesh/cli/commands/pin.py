"""`gitmesh pin`: which provider answers one requirement of one assignment."""

from __future__ import annotations

from pathlib import Path

import click

from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.assignment_draft import (
    AssignmentDraft,
    check_pin,
    known_requirement,
    open_assignment,
    spread_notes,
)
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.save_edits import Edit
from gitmesh.cli import completers
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.json_errors import report_errors_as


@click.command(epilog="Example: gitmesh pin gitea@athens database postgres@sparta")
@click.argument("assignment", shell_complete=completers.assignments)
@click.argument("requirement", shell_complete=completers.pinnable)
@click.argument("provider", required=False, shell_complete=completers.providers)
@click.option("--unset", is_flag=True, help="Remove the pin.")
@click.option(
    "--also",
    multiple=True,
    metavar="ASSIGNMENT.REQUIREMENT",
    help="Pin another requirement to the same provider. Can be repeated.",
)
@repo_option
@format_option
def pin(
    assignment: str,
    requirement: str,
    provider: str | None,
    unset: bool,
    also: tuple[str, ...],
    repo: Path | None,
    form: str,
) -> None:
    """Pin a service's requirement to a provider.

    Write ASSIGNMENT and PROVIDER as module@node. Pass --unset instead of PROVIDER to remove the pin. With
    --also, either all the pins are written or none is.
    """
    with report_errors_as(form):
        if unset is (provider is not None):
            raise UsageError("pass exactly one of PROVIDER and --unset")
        checkout = open_to_edit(repo)
        drafts: dict[str, AssignmentDraft] = {}
        notes = []
        for id_, name in [(assignment, requirement), *map(_id_and_name, also)]:
            opened, module = open_assignment(checkout, id_)
            draft = drafts.setdefault(id_, opened)
            if provider is None:
                if not draft.says("pins", name):
                    known_requirement(module, name)
                draft.drop(["pins", name])
                continue
            check_pin(checkout.mesh, module, name, provider)
            draft.put(["pins", name], provider)
            if checkout.record.of(id_).providers.get(name, provider) != provider:
                draft.drop_spent(id_, name)
                had = checkout.record.of(id_).resources.get(name)
                contract = had and checkout.mesh.contracts.get(had.contract)
                if contract and contract.keeps_content:
                    notes.append(
                        f"the data of {id_}.{name} is not moved automatically; for details, run: gitmesh plan"
                    )
        notes += [note for id_, draft in drafts.items() for note in spread_notes(draft, id_)]
        changes = {draft.path: draft.blob for draft in drafts.values()}
        save_and_print(Edit(checkout, changes, list(drafts), notes), form)


def _id_and_name(text: str) -> tuple[str, str]:
    id_, dot, name = text.partition(".")
    if not (id_ and dot and name):
        raise UsageError("--also takes ASSIGNMENT.REQUIREMENT, such as gitea@athens.database")
    return id_, name
