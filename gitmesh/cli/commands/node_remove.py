"""`gitmesh node remove`: replace or retire a server."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from contextlib import nullcontext, redirect_stdout
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from msgspec import to_builtins

from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.cli import completers
from gitmesh.cli.options import format_option, repo_option, wait_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.node_setup import print_step
from gitmesh.cli.output.prompts import confirm
from gitmesh.cli.pr_option import implied_sync_option
from gitmesh.cli.trust_options import root_signing
from gitmesh.report.safe import safe

if TYPE_CHECKING:
    from gitmesh.app.remove_node.plan import RemovalPreview

_KEY_FILE = click.Path(path_type=Path, exists=True, dir_okay=False)
_EXIT_WAITING = 75


@click.command(
    "remove",
    epilog="Example: gitmesh node remove delphi --to corinth --key root.key --recovery-key recovery.age",
)
@click.argument("old", shell_complete=completers.nodes)
@click.option("--to", metavar="NODE", shell_complete=completers.nodes, help="The node that takes over.")
@click.option("--dry-run", is_flag=True, help="List the data, interruptions, DNS changes and conflicts.")
@click.option(
    "--key",
    "keys",
    type=_KEY_FILE,
    multiple=True,
    help="A root key, if the controller or vault moves. Repeatable.",
)
@click.option("--recovery-key", type=_KEY_FILE, help="The recovery key, if the vault moves.")
@click.option(
    "--dns-changed", is_flag=True, help="Confirm that clients no longer use the old node's address."
)
@click.option("--cancel", is_flag=True, help="Keep the old node, and return its services to it.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation. This does not confirm DNS.")
@implied_sync_option
@wait_option("each stage", default=120)
@repo_option
@format_option
def remove_node(
    old: str,
    dry_run: bool,
    keys: tuple[Path, ...],
    cancel: bool,
    yes: bool,
    wait: int,
    repo: Path | None,
    form: str,
    **settings: Any,
) -> None:
    """Move everything off a node, and retire it.

    Copies the data of OLD's services while they run, and restarts them on the new node. Then moves git, the
    controller and the vault, rotates secrets and uninstalls OLD, which keeps its data.
    An empty node needs no --to.

    Exits with 75 if it needs a merge, an approval or a DNS change. Services keep running. Run the
    command again to continue, also after an interruption.
    """
    from gitmesh.app.publish.commit_check import CommitRefusedError
    from gitmesh.app.remove_node.commits import OperatorNeededError, RemovalState
    from gitmesh.app.remove_node.run import NodeRemoval
    from gitmesh.app.remove_node.waits import RemovalWaits
    from gitmesh.app.workspace.checkout import open_settings
    from gitmesh.app.workspace.operator_clone import OperatorClone
    from gitmesh.cli.output.refusals import exit_refused
    from gitmesh.host.node.memory import protect_process_memory

    def review(preview: RemovalPreview) -> None:
        if preview.conflicts:
            raise RefusedError("\n".join([f"{old} cannot be removed yet:", *preview.conflicts]))
        click.echo("\n".join(map(safe, _describe(old, preview))))
        if not (yes or confirm(f"Remove {old}?", UsageError("pass --yes to confirm"))):
            raise CommandError("nothing was changed")

    protect_process_memory()
    state, preview, waiting = RemovalState.REMOVED, None, None
    with report_errors_as(form):
        if dry_run and cancel:
            raise UsageError("--dry-run and --cancel cannot be combined")
        folder = open_settings(repo).folder.resolve()
        removal = NodeRemoval(
            clone=OperatorClone(folder),
            old=old,
            signing=root_signing(keys, yes, form),
            waits=RemovalWaits(folder, wait, lambda why: click.echo(safe(f"waiting: {why}"))),
            review=review,
            on_step=print_step,
            **settings,
        )
        try:
            with redirect_stdout(sys.stderr) if form == "json" else nullcontext():
                if dry_run:
                    state, preview = RemovalState.PLANNED, removal.preview()
                elif cancel:
                    state = RemovalState.CANCELLED
                    removal.cancel()
                else:
                    removal.run()
        except OperatorNeededError as needed:
            state, waiting = needed.state, needed
        except CommitRefusedError as error:
            exit_refused(error.checked.refusals, error.checked.checkout.files, form, "nothing was pushed")
        except BaseException:
            for note in removal.notes:  # the next run does not repeat those of a completed stage
                click.echo(safe(note), err=True)
            raise

    steps = [*removal.notes, *([*waiting.steps, "then run this command again"] if waiting else [])]
    if form == "json":
        url = waiting.pull_request if waiting else None
        document = {"v": 1, "result": state, "plan": to_builtins(preview), "pull_request": url, "next": steps}
        click.echo(json.dumps(document))
    elif preview:
        click.echo("\n".join(map(safe, _describe(old, preview))))
    else:
        heading = f"{old} stays in the mesh." if cancel else f"{old} is retired."
        click.echo("\n  ".join([f"\n{'To continue:' if waiting else heading}", *map(safe, steps)]))
    if waiting:
        sys.exit(_EXIT_WAITING)
    if preview and preview.conflicts:
        sys.exit(RefusedError.exit_code)


def _describe(old: str, preview: RemovalPreview) -> Iterator[str]:
    sections = {
        "Public changes": preview.public,
        "Services and roles that move": [*preview.services, *preview.roles],
        "Data": [f"{each.name}: {each.size / 10**6:,.1f} MB in {each.source}" for each in preview.data],
        "Not copied": preview.left_behind,
        "Interruptions": preview.interruptions,
        "Warnings": preview.warnings,
        "Conflicts": preview.conflicts,
    }
    yield f"{old} will be retired, and its data stays on its disk."
    for heading, lines in sections.items():
        if lines:
            yield from ("", f"{heading}:", *(f"  {line}" for line in lines))
