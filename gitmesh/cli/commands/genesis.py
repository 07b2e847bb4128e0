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
    operator_keys,
    root_digest,
    run_genesis,
    run_genesis_from_afar,
)
from gitmesh.app.keys.node_token import enrol_line
from gitmesh.app.nodes.remote_genesis import generate_remote_keys
from gitmesh.app.nodes.this_machine import needs_root_error
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.cli.node_options import root_option
from gitmesh.cli.options import repo_option
from gitmesh.cli.output.prompts import confirm
from gitmesh.trust.people import with_names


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
        click.echo(root_digest(checkout.folder))
        return
    if host is not None or keys is not None:
        if host is None or keys is None or root_key or operators or threshold or approve == "operators":
            raise UsageError(
                "--on and --keys must be used together, without --root-key or operator options\n"
                "add operators afterwards with gitmesh trust join"
            )
        _from_afar(checkout, host, keys)
        return
    by_operators = bool(operators) if approve is None else approve == "operators"
    if by_operators is not bool(operators) or (threshold is not None and not operators):
        raise UsageError(
            "the approval options do not match\n"
            "pass --operator KEY.pub for each operator, or use --approve merge without --operator and "
            "--threshold"
        )
    who = operator_keys(operators, threshold) if by_operators else None
    public = [] if root_key is None else [root_key, root_key.with_name(f"{root_key.name}.pub")]
    named = with_names(checkout.files, [*operators, *filter(Path.is_file, public)])
    try:
        begun = run_genesis(
            checkout,
            root,
            root_key,
            int(time.time()),
            operators=who,
            named=named,
            confirm_reset=_confirm_new_secrets,
        )
    except PermissionError as wrong:
        raise needs_root_error(wrong, "gitmesh genesis") from None
    _tell_begun(checkout.folder, root, begun, made_root=who is None and root_key is None)
    if who is None:
        # Alert users who chose `operators` in `gitmesh init` but omitted the options here.
        click.echo(
            "changes are approved by merging to main\n"
            "to require operator signatures, run `gitmesh trust join NAME KEY.pub` for each operator, then "
            "`gitmesh trust approvers`"
        )


def _from_afar(checkout: Checkout, host: str, keys: Path) -> None:
    """Run genesis with the vault on `host` and the offline keys in `keys`, and print the result."""
    genesis = run_genesis_from_afar(
        checkout, keys, int(time.time()), lambda node: generate_remote_keys(host, node)
    )
    click.echo(f"the vault keys and the controller key are on {genesis.node}; created on this machine:")
    _list_files(genesis)
    click.echo(f"Keep a second copy of {keys} elsewhere.\nnext: gitmesh node add {genesis.node} --on {host}")


def _list_files(begun: GenesisResult) -> None:
    for path, what in begun.files.items():
        click.echo(f"  {path}  {what}{' (already existed)' if path in begun.kept else ''}")


def _tell_begun(folder: Path, root: Path, begun: GenesisResult, made_root: bool) -> None:
    click.echo(f"created on node {begun.node}:")
    _list_files(begun)
    click.echo(f"sha256 of the first trust root, needed to enrol each node:\n  {begun.sha256}")
    away = "the root key and the recovery key" if made_root else "the recovery key"
    click.echo(f"Move {away} off this machine now. Then commit the new files in the mesh repository.")
    also = " and the trust root can no longer be changed" if made_root else ""
    click.echo(f"WARNING: if you lose this machine and have no copy elsewhere, every secret is lost{also}.")
    if begun.without_store:
        click.echo(
            "WARNING: the vault's store is not on this machine, so every secret will be regenerated, "
            "including keys that encrypt data. To keep the secrets, do one of these before you push:\n"
            "  if the vault runs on another machine, run genesis there instead\n"
            "  or, with the old recovery key and a fresh clone: sudo gitmesh vault recover --key FILE "
            "--repo CLONE"
        )
    if begun.lacks:
        click.echo(
            f"Signatures missing from the trust root: {begun.lacks}\n"
            "next: gitmesh trust sign --key ~/.ssh/id_ed25519"
        )
    if str(root / TOKEN_FILE) in begun.files:
        here = () if root == Path("/") else ("--root", str(root))
        token = (*here, "--token-file", str(root / TOKEN_FILE))
        click.echo(
            "next, here: "
            f"{enrol_line(open_mesh(folder), begun.node, begun.sha256, token)}\n"
            f"then, in a clone: gitmesh node accept {begun.node}"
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
        "If the store and the recovery key are both lost, answer yes and supply the old values: "
        "docs/how-to/reset-trust.md",
    ]
    click.echo("\n".join(lines), err=True)
    message = (
        "cannot ask for confirmation without a terminal; nothing was written\n"
        "run the command in a terminal (ssh -t), or pipe `y` to it"
    )
    unanswered = UsageError(message, "echo y | sudo gitmesh genesis")
    return confirm("Reset trust without the existing secrets?", unanswered)
