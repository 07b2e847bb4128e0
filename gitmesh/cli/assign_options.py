"""The options and prompts that `assign` and `add` share."""

from __future__ import annotations

from collections.abc import Mapping

import click

from gitmesh.app.errors import UsageError
from gitmesh.cli import completers
from gitmesh.cli.options import Command
from gitmesh.cli.output.terminal import print_error

_OPTIONS = (
    ("--pin", "pins", "REQUIREMENT=PROVIDER", "Choose the provider for a requirement."),
    ("--set", "values", "KEY=VALUE", "Set a configuration value, with the keys of `gitmesh set`."),
    ("--place", "places", "REQUIREMENT=PATH|NUMBER", "Set the host path or port number of a requirement."),
    ("--use", "uses", "REQUIREMENT", "Enable an optional requirement."),
    ("--without", "without", "REQUIREMENT", "Disable an optional requirement, even if it has a provider."),
    ("--hold", "seats", "SEAT", "Give the service a seat (a mesh-wide role)."),
    ("--grant", "grants", "GRANT", "Grant a privilege, such as host networking."),
)


def assign_options(command: Command) -> Command:
    """Add the options that `assign` and `add` share, named after the fields of `AssignOptions`."""
    command = click.option(
        "--replicas",
        metavar="NODES",
        multiple=True,
        callback=lambda _context, _option, lists: ",".join(lists) if lists else None,
        shell_complete=completers.nodes,
        help="Run more copies on exactly these nodes, as in athens,sparta. Pass '' for none.",
    )(command)
    command = click.option(
        "--shared/--no-shared", default=None, help="Let services in every environment use this provider."
    )(command)
    command = click.option(
        "--environment",
        metavar="ENVIRONMENT",
        shell_complete=completers.environments,
        help="Run the service in this environment, such as staging. Default: production.",
    )(command)
    command = click.option(
        "--auto-use/--no-auto-use",
        default=None,
        help="Use sign-on, mail and metrics whenever the mesh has a provider (the default for `add`).",
    )(command)
    for option, name, metavar, help_ in reversed(_OPTIONS):
        command = click.option(option, name, multiple=True, metavar=metavar, help=help_)(command)
    return command


class TerminalPrompter:
    """An `AssignPrompter` that asks in the terminal."""

    def choose_provider(self, requirement: str, candidates: Mapping[str, str]) -> str:
        click.echo(f"Which provider should satisfy `{requirement}`?")
        for number, label in enumerate(candidates.values(), 1):
            click.echo(f"  {number}  {label}")
        chosen = click.prompt("Number", type=click.IntRange(1, len(candidates)))
        return list(candidates)[chosen - 1]

    def ask_value(self, key: str, description: str, rejected: UsageError | None) -> str:
        if rejected:
            print_error(rejected)
        elif description:
            click.echo(description)
        return str(click.prompt(f"Value of `{key}` (leave empty to skip)", default="", show_default=False))
