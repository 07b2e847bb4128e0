"""Print the progress and result of setting up a node."""

from __future__ import annotations

from pathlib import Path

import click

from gitmesh.app.nodes.access import HERE
from gitmesh.app.nodes.remote_enrol import RemoteEnrolment
from gitmesh.app.nodes.shell_steps import ShellStep
from gitmesh.report.safe import safe


def print_step(step: ShellStep) -> None:
    """Print the step's purpose and script, with a shell prompt that shows where it runs."""
    if step.purpose:
        click.secho(f"\n{safe(step.purpose)}", bold=True)
    prompt = f"{step.place.name}$" if isinstance(step.place, Path) else f"{step.route.host}#"
    for line in step.script.splitlines():
        click.echo(safe(f"{prompt.removeprefix(HERE)} {line}"))


def print_enrolment(enrolment: RemoteEnrolment) -> None:
    node = enrolment.node
    click.echo(f"wrote {enrolment.path} with the node's keys, fingerprint {enrolment.fingerprint}")
    if node.wireguard:
        called = (
            f"other nodes connect to {node.endpoint} over UDP"
            if node.endpoint
            else "it has no endpoint, so it connects to the other nodes"
        )
        click.echo(f"the node's WireGuard address is {node.address}; {called}")
