"""Print the progress and result of setting up a node."""

from __future__ import annotations

import click

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.nodes.remote_enrol import RemoteEnrolment
from gitmesh.app.nodes.ufw import has_ufw, ufw_step
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.cli.options import SHOWS_COMMANDS
from gitmesh.cli.output.progress import command_progress
from gitmesh.cli.output.prompts import is_interactive
from gitmesh.core.model.mesh import Node
from gitmesh.core.model.wireguard import port_of
from gitmesh.text.safe import safe


def print_step(step: ShellStep) -> None:
    """Report a step that is about to run as a stage. With --verbose, also print its commands."""
    if step.purpose:
        command_progress().stage(step.purpose)
    print_commands(step)


def print_commands(step: ShellStep) -> None:
    if click.get_current_context().meta.get(SHOWS_COMMANDS):
        for line in step.transcript():
            click.echo(safe(line), err=True)


def preview_step(step: ShellStep) -> None:
    """Print the step's purpose and commands, for a dry run or before asking for consent."""
    if step.purpose:
        click.secho(f"\n{safe(step.purpose)}", bold=True)
    for line in step.transcript():
        click.echo(safe(line))


def offer_firewall_step(step: ShellStep, *, yes: bool) -> None:
    """Print the step, and run it if the operator agrees. A failure does not stop the node's setup."""
    preview_step(step)
    if yes or (is_interactive() and click.confirm("Add these firewall rules?", default=True)):
        try:
            step.run()
        except CommandError as error:
            warn(error.message)
        else:
            return
    warn("the firewall may block this node's services until you run the commands above on it")


def offer_ufw_rules(host: str, node: Node, *, yes: bool) -> None:
    """Offer the rules that `node` needs, if ufw is enabled on its machine `host`."""
    if has_ufw(host):
        offer_firewall_step(ufw_step(host, port_of(node.endpoint) if node.wireguard else None), yes=yes)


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
