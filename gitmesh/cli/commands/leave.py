"""`gitmesh leave`: uninstall gitmesh from this node, keeping its data."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from pathlib import Path

import click

from gitmesh.app.errors import CommandError, DeclinedError, UsageError
from gitmesh.app.nodes.install import VENV
from gitmesh.app.nodes.this_machine import needs_root_error
from gitmesh.cli.node_options import require_linux, root_option
from gitmesh.cli.options import format_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import progress_line
from gitmesh.fsops import RootDir
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.operate.uninstall import Footprint, find_footprint, handover_folder, uninstall
from gitmesh.text.safe import safe
from gitmesh.text.wording import join_with_and

_MESH_WIDE_ROLES = {
    "vault": "the vault: no secrets are generated or sealed until another node runs it",
    "git": "the git accounts: git is unchanged, but nodes can no longer be added or revoked there",
}
"""The function that the whole mesh loses with this node, by adapter."""


@click.command(epilog="Example: gitmesh leave --keep-running")
@click.option("--keep-running", is_flag=True, help="Keep the services running as ordinary systemd units.")
@click.option("--keep-tunnel", is_flag=True, hidden=True, help="Keep WireGuard up until the next reboot.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@root_option
@format_option
def leave(keep_running: bool, keep_tunnel: bool, yes: bool, root: Path, form: str) -> None:
    """Uninstall gitmesh from this node.

    Stops the node's services and removes gitmesh's systemd units, its state and the node's keys. Service
    directories are kept. Lists what will be removed and kept, and asks for confirmation first.

    The node remains in the mesh repository. The output ends with the command that revokes it there.
    """
    again = f"gitmesh leave{' --keep-running' * keep_running}"
    with report_errors_as(form):
        require_linux("leave")
        try:
            with RootDir(root) as files:
                footprint = find_footprint(files)
                name = "mesh" if footprint.declaration is None else footprint.declaration.name
                kept_in = handover_folder(name) if keep_running and footprint.units else ""
                if form == "text":
                    click.echo("\n".join(map(safe, _preview_lines(footprint, kept_in))))
                if footprint.is_installed:
                    _confirm(yes, again)
                    warnings: list[str] = []
                    with progress_line() as doing:
                        uninstall(files, footprint, kept_in, doing, warnings.append, keep_tunnel=keep_tunnel)
                    for each in warnings:
                        click.echo(safe(f"warning: {each}"), err=True)
        except KeyboardInterrupt:
            click.echo(f"\nthe uninstall may be incomplete; to finish it, run: sudo {again}", err=True)
            raise
        except PermissionError as error:
            raise needs_root_error(error, again) from None
        except ContainerError as error:
            raise CommandError(str(error), "systemctl --failed") from None
    if form == "json":
        how = "kept-running" if kept_in else "ended"
        click.echo(json.dumps({"v": 1, how: footprint.assignments, "stays": footprint.retained}))
    elif footprint.is_installed:
        click.echo("\n".join(map(safe, _next_step_lines(footprint))))


def _confirm(yes: bool, again: str) -> None:
    """Raise an error with the exit code 2 unless --yes was passed or the operator confirms."""
    if not (yes or sys.stdin.isatty()):
        raise UsageError("nothing was changed", f"sudo {again} --yes")
    if not (yes or click.confirm("Uninstall gitmesh from this machine?", err=True)):
        declined = DeclinedError("nothing was changed")
        declined.exit_code = UsageError.exit_code
        raise declined


def _preview_lines(footprint: Footprint, kept_in: str) -> Iterator[str]:
    """Yield lines listing what is removed and kept. `kept_in` is the folder for --keep-running, or empty."""
    if not footprint.is_installed:
        yield "gitmesh is not installed on this machine"
    if kept_in:
        own = [each for each in footprint.assignments if not each.startswith("gitmesh-controller@")]
        yield f"will restart as services that you manage: {', '.join(own)}"
        yield (
            f"  their files and secrets will be stored in /{kept_in}; logins work until the mesh revokes them"
        )
    elif footprint.assignments:
        yield f"will remove, with their volumes and images: {', '.join(footprint.assignments)}"
    if footprint.is_installed:
        yield "will remove: gitmesh's units and state, and the node's keys and secrets"
    if footprint.declaration is not None and footprint.declaration.wireguard is not None:
        yield f"will {'keep, with its current peers' if kept_in else 'remove'}: the WireGuard interface"
    yield from (f"will keep: {path}  ({what})" for path, what in footprint.retained.items())
    for id_, spec in ({} if footprint.declaration is None else footprint.declaration.assignments).items():
        for each in spec.provides.values():
            if each.adapter in _MESH_WIDE_ROLES:
                yield f"warning: at its last pull, this node managed {_MESH_WIDE_ROLES[each.adapter]}"
            elif each.consumers and not kept_in:
                yield f"warning: {id_} serves {join_with_and(sorted(one.to for one in each.consumers))}"
        if id_.startswith("gitmesh-controller@"):
            yield "warning: at its last pull, this node was the controller, so deployments will stop"


def _next_step_lines(footprint: Footprint) -> Iterator[str]:
    node = "NODE" if footprint.declaration is None else footprint.declaration.node
    folder = VENV if Path(sys.prefix).is_relative_to(VENV) else sys.prefix  # it may have several builds
    yield f"gitmesh is uninstalled, except for the program itself in {folder}"
    yield "to find older data in other locations, run: sudo find / -name .gitmesh -printf '%h\\n'"
    yield (
        f"if {node} is still in the mesh and no other machine replaced it, run in the mesh repository: "
        f"gitmesh what-if {node}; gitmesh node revoke {node} --lost"
    )
