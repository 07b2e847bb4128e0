"""`gitmesh genesis`: create a mesh's first keys and trust root."""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path

import click

from gitmesh.app.errors import UsageError
from gitmesh.app.keys.first_keys import (
    TOKEN_FILE,
    GenesisResult,
    first_root_digest,
    read_operator_keys,
    run_genesis,
    run_remote_genesis,
)
from gitmesh.app.keys.node_token import enrol_command
from gitmesh.app.nodes.this_machine import needs_root_error
from gitmesh.app.roles.remote_genesis import generate_remote_keys
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.cli.node_options import root_option
from gitmesh.cli.options import repo_option
from gitmesh.cli.output.prompts import confirm
from gitmesh.trust.people import new_people_files


@click.command(epilog="Example: gitmesh genesis --repo ~/hellas")
@repo_option
@root_option
@click.option(
    "--root-key",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Existing root key: an OpenSSH key, or a key from an earlier genesis. Default: generate a key.",
)
@click.option(
    "--approve",
    type=click.Choice(("merge", "operators")),
    help="How changes are approved: by merging to main (default), or by operator signatures.",
)
@click.option(
    "--operator",
    "operators",
    multiple=True,
    type=click.Path(path_type=Path, dir_okay=False, exists=True),
    metavar="KEY.pub",
    help="OpenSSH public key of an operator who signs approvals and trust roots. Repeat for each operator.",
)
@click.option("--threshold", type=click.IntRange(1), help="Number of operators who must sign. Default: all.")
@click.option(
    "--on",
    "host",
    metavar="[USER@]HOST",
    help="SSH address of the vault node, if it is not this machine. Needs root access.",
)
@click.option(
    "--keys",
    type=click.Path(path_type=Path, file_okay=False),
    help="With --on: local directory in which to create the root key and the recovery key.",
)
@click.option("--show", is_flag=True, help="Only print the SHA-256 digest of the mesh's first trust root.")
def genesis(
    repo: Path | None,
    root: Path,
    root_key: Path | None,
    approve: str | None,
    operators: tuple[Path, ...],
    threshold: int | None,
    host: str | None,
    keys: Path | None,
    show: bool,
) -> None:
    """Create the mesh's first keys and trust root.

    Run this command on the node that will hold the vault. The vault keys and the controller key stay on that
    node. Move the root key and the recovery key off the node and store them safely. If operators approve
    changes, their keys are the root keys and no root key is generated. Existing keys are never overwritten.

    With --on, run the command on your own machine. The root key and the recovery key are then created locally
    and never stored on a server. Only public keys are fetched from the node.
    """
    checkout = open_mesh(repo)
    if show:
        click.echo(first_root_digest(checkout.folder))
        return
    if host is not None or keys is not None:
        if host is None or keys is None or root_key or operators or threshold or approve == "operators":
            raise UsageError(
                "--on and --keys must be used together, without --root-key or operator options\n"
                "add operators afterwards with gitmesh trust join"
            )
        _genesis_on_host(checkout, host, keys)
        return
    by_operators = bool(operators) if approve is None else approve == "operators"
    if by_operators is not bool(operators) or (threshold is not None and not operators):
        raise UsageError(
            "the approval options do not match\n"
            "pass --operator KEY.pub for each operator, or use --approve merge without --operator and "
            "--threshold"
        )
    approvers = read_operator_keys(operators, threshold) if by_operators else None
    public = [] if root_key is None else [root_key, root_key.with_name(f"{root_key.name}.pub")]
    owner_files = new_people_files(checkout.files, [*operators, *filter(Path.is_file, public)])
    try:
        result = run_genesis(
            checkout,
            root,
            root_key,
            int(time.time()),
            operators=approvers,
            owner_files=owner_files,
            confirm_reset=_confirm_new_secrets,
        )
    except PermissionError as error:
        raise needs_root_error(error, "gitmesh genesis") from None
    _print_genesis_result(checkout.folder, root, result, made_root=approvers is None and root_key is None)
    if approvers is None:
        # Alert users who chose `operators` in `gitmesh init` but omitted the options here.
        click.echo(
            "changes are approved by merging to main\n"
            "to require operator signatures, run `gitmesh trust join NAME KEY.pub` for each operator, then "
            "`gitmesh trust approvers`"
        )


def _genesis_on_host(checkout: Checkout, host: str, keys: Path) -> None:
    """Run genesis with the vault on `host` and the offline keys in `keys`, and print the result."""
    genesis = run_remote_genesis(
        checkout, keys, int(time.time()), lambda node: generate_remote_keys(host, node)
    )
    click.echo(f"the vault keys and the controller key are on {genesis.node}; created on this machine:")
    _print_created_files(genesis)
    click.echo(f"Keep a second copy of {keys} elsewhere.\nnext: gitmesh node add {genesis.node} --on {host}")


def _print_created_files(result: GenesisResult) -> None:
    for path, what in result.files.items():
        click.echo(f"  {path}  {what}{' (already existed)' if path in result.reused else ''}")


def _print_genesis_result(folder: Path, root: Path, result: GenesisResult, made_root: bool) -> None:
    """Print the new files, warnings and next steps. `made_root` means that a root key was generated."""
    click.echo(f"created on node {result.node}:")
    _print_created_files(result)
    click.echo(f"sha256 of the first trust root, needed to enrol each node:\n  {result.sha256}")
    away = "the root key and the recovery key" if made_root else "the recovery key"
    click.echo(f"Move {away} off this machine now. Then commit the new files in the mesh repository.")
    also = " and the trust root can no longer be changed" if made_root else ""
    click.echo(f"WARNING: if you lose this machine and have no copy elsewhere, every secret is lost{also}.")
    if result.without_store:
        click.echo(
            "WARNING: the vault's store is not on this machine, so every secret will be regenerated, "
            "including keys that encrypt data. To keep the secrets, do one of these before you push:\n"
            "  if the vault runs on another machine, run genesis there instead\n"
            "  or, with the old recovery key and a fresh clone: sudo gitmesh vault recover --key FILE "
            "--repo CLONE"
        )
    if result.missing_signatures:
        click.echo(
            f"Signatures missing from the trust root: {result.missing_signatures}\n"
            "next: gitmesh trust sign --key ~/.ssh/id_ed25519"
        )
    if str(root / TOKEN_FILE) in result.files:
        here = () if root == Path("/") else ("--root", str(root))
        token = (*here, "--token-file", str(root / TOKEN_FILE))
        click.echo(
            "next, here: "
            f"{enrol_command(open_mesh(folder), result.node, result.sha256, token)}\n"
            f"then, in a clone: gitmesh node accept {result.node}"
        )


def _confirm_new_secrets(bound: Sequence[str]) -> bool:
    """Ask whether to discard a deployed mesh's secrets, listing those that are `bound` to data.

    The answer may be piped. Raises UsageError if there is no input.
    """
    lines = [
        "The vault's store is not on this machine. A new vault regenerates every secret and overwrites the "
        "old vault's backup.",
        *([f"Existing data or servers still need the old values of: {', '.join(bound)}"] if bound else []),
        "To keep the existing secrets, answer no, then:",
        "  if the vault runs on another machine, run genesis there",
        "  or, with the recovery key and a fresh clone: sudo gitmesh vault recover --key FILE --repo CLONE",
        "If the store and the recovery key are both lost, answer yes and supply the old values; see "
        "`gitmesh help lost-keys`",
    ]
    click.echo("\n".join(lines), err=True)
    message = (
        "cannot ask for confirmation without a terminal; nothing was written\n"
        "run the command in a terminal (ssh -t), or pipe `y` to it"
    )
    unanswered = UsageError(message, "echo y | sudo gitmesh genesis")
    return confirm("Reset trust without the existing secrets?", unanswered)
