"""Options of the commands that sign a trust root."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path

import click

from gitmesh.app.keys.next_root import RootSigning
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.options import Command
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.trust_root import print_root_change
from gitmesh.trust.documents import Root

_key_option = click.option(
    "--key",
    "keys",
    multiple=True,
    type=click.Path(path_type=Path, dir_okay=False),
    help="Sign with this root key: an OpenSSH private key or the root.key file from genesis. Repeatable.",
)


def signing_options(command: Command) -> Command:
    """Add --key and the options of an editing command."""
    return _key_option(edit_options()(command))


def root_signing(keys: Sequence[Path], yes: bool, form: str) -> RootSigning:
    """Return how to sign with these options. With text output, show the change and ask in a terminal."""
    if form != "text":
        return RootSigning(keys)

    def confirm(root: Root) -> None:
        if not (yes or change_options().dry_run) and sys.stdin.isatty():
            click.confirm(f"sign trust root {root.version} with {len(keys)} key(s)?", abort=True)

    return RootSigning(keys, print_root_change, confirm)
