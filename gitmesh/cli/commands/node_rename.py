"""`gitmesh node rename`: rename a node and its assignments (G8)."""

from __future__ import annotations

from pathlib import Path

import click

from gitmesh.app.nodes.rename import node_rename_edit
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.cli import completers
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.trust_options import root_signing, signing_options


@click.command("rename", epilog="Example: gitmesh node rename athens corinth")
@click.argument("old", shell_complete=completers.nodes)
@click.argument("new")
@signing_options
def rename_node(old: str, new: str, keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str) -> None:
    """Rename a node.

    Replaces OLD with NEW throughout the mesh repository. After the rename is deployed, you must run `gitmesh
    enrol NEW --renamed` on the node as the root user.

    The node keeps its keys, and its services keep their identities, ports and data. If you already renamed
    some files by hand, only the remaining changes are written.

    Renaming the vault's node also writes a new trust root. Sign it with --key, or later with `gitmesh trust
    sign`.
    """
    with report_errors_as(form):
        checkout = open_to_edit(repo, fetch=True)
        save_and_print(node_rename_edit(checkout, old, new, root_signing(keys, yes, form)), form)
