"""`gitmesh trust`: show and change the mesh's trust root."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from pathlib import Path

import click

from gitmesh import __version__
from gitmesh.app.checks.trust_roots import root_warnings
from gitmesh.app.edits.save_edits import next_step
from gitmesh.app.errors import UsageError
from gitmesh.app.keys.first_keys import ensure_signing_key
from gitmesh.app.keys.next_root import RootEdit, RootWritten, change_root, load_root_chain, sign_pending_root
from gitmesh.app.keys.operator_edits import add_operator, plan_join, remove_operator
from gitmesh.app.keys.role_edits import (
    approve_by_merge,
    check_recovery_keys,
    edit_approvers,
    edit_recovery_keys,
    edit_root_keys,
    replace_controller_key,
    replace_vault,
    require_release,
)
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.input_text import decode_input
from gitmesh.cli import completers
from gitmesh.cli.options import Command, format_option, repo_option
from gitmesh.cli.output.commit_hints import print_commit_hint
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.trust_root import (
    print_missing_signatures,
    print_root,
    print_root_update,
    root_chain_json,
)
from gitmesh.cli.trust_options import root_signing, signing_options
from gitmesh.trust.people import display_key, people_file

_MAX_VAULT_KEYS_BYTES = 64 << 10


def _role_options(command: Command) -> Command:
    """Add the options that change a role's keys and threshold."""
    key_file = click.Path(path_type=Path, dir_okay=False, exists=True)
    add = click.option(
        "--add", "added", multiple=True, type=key_file, help="Add the public key in this file."
    )
    remove = click.option(
        "--remove",
        "removed",
        multiple=True,
        metavar="KEY",
        help="Remove a key, given as a file, public key or fingerprint.",
    )
    threshold = click.option("--threshold", type=click.IntRange(1), help="The number of signatures required.")
    return add(remove(threshold(command)))


def _sign_and_print(
    checkout: Checkout, edit: RootEdit | None, keys: Sequence[Path], yes: bool, form: str
) -> None:
    """Apply and sign `edit`, or sign the pending trust root if it is None, and print the result."""
    signing = root_signing(keys, yes, form)
    update = sign_pending_root(checkout, signing) if edit is None else change_root(checkout, edit, signing)
    unconfirmed = form == "text" and bool(keys) and not yes and not sys.stdin.isatty()
    print_root_update(update, form, unconfirmed=unconfirmed)
    if form == "text" and isinstance(update, RootWritten):
        print_commit_hint(
            next_step(open_mesh(checkout.folder, quiet=True), [(path, "added") for path in update.files])
        )


@click.group(
    epilog="Example: gitmesh trust approvers --add alice.pub --add bob.pub --threshold 2 --key root.key"
)
def trust() -> None:
    """Manage the mesh's trusted keys and operators.

    Each change creates a new version of the trust root. It must be signed by enough root keys of both the
    previous and the new version, and takes effect once it is merged and deployed. Until it is fully signed,
    it is stored in trust/next.root.json.
    """


@trust.command(epilog="Example: gitmesh trust join carol carol.pub --key ~/.ssh/id_ed25519")
@click.argument("name")
@click.argument("given", metavar="KEY...", nargs=-1, required=True)
@signing_options
def join(
    name: str, given: tuple[str, ...], keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str
) -> None:
    """Add an operator or replace an operator's keys.

    An SSH public KEY, given as a file or as text, lets NAME sign trust roots, and also approvals if the mesh
    requires operator approval. An age recipient (age1…) lets NAME decrypt the vault's store for recovery.

    New keys replace NAME's previous keys of the same kind. Ownership is recorded in trust/NAME.pub.

    If KEY is already in the trust root without an owner, records NAME as its owner and replaces no key. In
    that case, KEY can be a fingerprint.
    """
    with report_errors_as(form):
        if not people_file(name):
            raise UsageError(f"{name}: a name may contain only a-z, 0-9 and `-`")
        checkout = open_mesh(repo)
        change = plan_join(checkout, name, given)
        if change.other_names and form == "text":
            others = ", ".join(change.other_names)
            click.echo(
                f"{name} is a new operator. To replace an existing operator's key, use their name: {others}"
            )
        if change.replaced and form == "text":
            click.echo(f"this replaces {name}'s key {', '.join(map(display_key, change.replaced))}")
        _sign_and_print(checkout, add_operator(checkout, change), keys, yes, form)


@trust.command(epilog="Example: gitmesh trust leave carol --key ~/.ssh/id_ed25519")
@click.argument("name")
@click.option(
    "--threshold",
    type=click.IntRange(1),
    help="The number of signatures required from the remaining operators.",
)
@signing_options
def leave(
    name: str, threshold: int | None, keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str
) -> None:
    """Remove an operator's keys from the trust root.

    NAME can no longer approve deployments, sign trust roots or decrypt the vault's store. Approvals that fall
    below the threshold without NAME must be signed again.

    Requests new values in rotations.d/ for every secret ever revealed to NAME, and lists anything that you
    must change yourself.
    """
    with report_errors_as(form):
        checkout = open_mesh(repo)
        _sign_and_print(checkout, remove_operator(checkout, name, threshold), keys, yes, form)


@trust.command(epilog="Example: gitmesh trust show --format json")
@repo_option
@format_option
def show(repo: Path | None, form: str) -> None:
    """Show trusted keys, expiry and missing signatures."""
    with report_errors_as(form):
        checkout = open_mesh(repo)
        chain = load_root_chain(checkout, keep=False)
        warnings = root_warnings(checkout, len(chain.chain)) if chain.chain else []
        if form == "json":
            click.echo(json.dumps(root_chain_json(chain, warnings)))
            return
        for each in warnings:
            click.echo(f"warning: {each}")
        if chain.newest is None:
            following = "gitmesh genesis" if chain.pending is None else "gitmesh trust sign --key FILE"
            click.echo(f"this mesh has no trust root yet; next: {following}")
        else:
            print_root(chain.newest.root, chain.people)
            click.echo(f"  first trust root's sha256: {chain.chain[0].digest}")
        if chain.pending is not None:
            click.echo(f"trust root {chain.pending.root.version} is waiting for signatures:")
            print_missing_signatures(chain.pending, chain.people)


@trust.command(
    epilog="Example: gitmesh trust approvers --add alice.pub --add bob.pub --threshold 2 --key root.key"
)
@_role_options
@click.option("--merge", is_flag=True, help="Return to approval by merge, signed with the controller key.")
@click.option(
    "--roots-stay",
    is_flag=True,
    help="Keep the current root keys, even if one of them alone could undo this change.",
)
@signing_options
def approvers(
    added: tuple[Path, ...],
    removed: tuple[str, ...],
    threshold: int | None,
    merge: bool,
    roots_stay: bool,
    keys: tuple[Path, ...],
    yes: bool,
    repo: Path | None,
    form: str,
) -> None:
    """Change who must approve deployments.

    If the controller key approved deployments until now, the operators that you add replace it. If you add
    none, the people who have a root key become the approvers.

    If several approvals are required but a single root key could undo that, the approvers' keys replace the
    root keys, with the same threshold. Root keys that belong to no person are also removed, because their
    holder could sign twice.
    """
    if merge and (added or removed or threshold or roots_stay):
        raise UsageError("--merge cannot be combined with --add, --remove, --threshold or --roots-stay")
    edit = approve_by_merge() if merge else edit_approvers(added, removed, threshold, roots_stay)
    with report_errors_as(form):
        _sign_and_print(open_mesh(repo), edit, keys, yes, form)


@trust.command(epilog="Example: gitmesh trust roots --add carol.pub --threshold 2 --key root.key")
@_role_options
@signing_options
def roots(
    added: tuple[Path, ...],
    removed: tuple[str, ...],
    threshold: int | None,
    keys: tuple[Path, ...],
    yes: bool,
    repo: Path | None,
    form: str,
) -> None:
    """Change the root keys or their signature threshold."""
    with report_errors_as(form):
        _sign_and_print(open_mesh(repo), edit_root_keys(added, removed, threshold), keys, yes, form)


@trust.command(epilog="Example: gitmesh trust deployer --set ed25519:… --key root.key")
@click.option("--set", "public", required=True, metavar="KEY", help="The controller's new public key.")
@signing_options
def deployer(public: str, keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str) -> None:
    """Replace a lost or stolen controller key.

    Generate the new key with `gitmesh trust key`. If the mesh uses approval by merge, the new key also signs
    approvals.
    """
    edit = replace_controller_key(public)
    with report_errors_as(form):
        _sign_and_print(open_mesh(repo), edit, keys, yes, form)


@trust.command("key", epilog="Example: gitmesh trust key /etc/gitmesh/controller/deploy.key")
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@format_option
def make_key(file: Path, form: str) -> None:
    """Generate a controller key or a root key.

    Writes the private key to FILE and prints the public key. Run it on the machine that will use the key. If
    FILE already exists, reports that and prints its public key instead.
    """
    with report_errors_as(form):
        public, is_new = ensure_signing_key(file)
        if not is_new and form == "text":
            click.echo(f"{file} already exists, so no key was generated; its public key is:", err=True)
        document = json.dumps({"v": 1, "key": public, "made": is_new})
        click.echo(document if form == "json" else public)


@trust.command(epilog="Example: gitmesh trust vault --node sparta --public vault.json --key root.key")
@click.option(
    "--node", required=True, shell_complete=completers.nodes, help="The node that runs the new vault."
)
@click.option(
    "--public",
    "keys_file",
    required=True,
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True, exists=True),
    help="A file with that node's `gitmesh vault keys --format json` output, or - for standard input.",
)
@signing_options
def vault(
    node: str, keys_file: Path, keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str
) -> None:
    """Replace the keys of a lost, stolen or moved vault.

    The new vault starts a new epoch. Rotations requested since the old vault's node was revoked are requested
    again.
    """

    def read_keys() -> str:
        with click.open_file(str(keys_file), "rb") as file:
            return decode_input(file.read(_MAX_VAULT_KEYS_BYTES), keys_file)

    with report_errors_as(form):
        checkout = open_mesh(repo)
        _sign_and_print(checkout, replace_vault(checkout, node, keys_file, read_keys), keys, yes, form)


@trust.command(epilog="Example: gitmesh trust recovery --add age1… --remove age1… --key root.key")
@click.option("--add", "added", multiple=True, metavar="RECIPIENT", help="Add an age recipient (age1…).")
@click.option("--remove", "removed", multiple=True, metavar="RECIPIENT", help="Remove an age recipient.")
@signing_options
def recovery(
    added: tuple[str, ...],
    removed: tuple[str, ...],
    keys: tuple[Path, ...],
    yes: bool,
    repo: Path | None,
    form: str,
) -> None:
    """Add or remove recovery keys.

    Recovery keys can decrypt the vault's store. If you remove one, the output includes the command that
    rotates every secret that the key could read.
    """
    check_recovery_keys(added, removed)
    with report_errors_as(form):
        checkout = open_mesh(repo)
        _sign_and_print(checkout, edit_recovery_keys(checkout, added, removed), keys, yes, form)


@trust.command(epilog=f"Example: gitmesh trust client {__version__} --key root.key")
@click.argument("release")
@signing_options
def client(release: str, keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str) -> None:
    """Set the minimum gitmesh version for the mesh.

    Upgrade the nodes, vault and controller first. Any that run a version older than RELEASE reject new
    deployments and report the reason.
    """
    edit = require_release(release)
    with report_errors_as(form):
        _sign_and_print(open_mesh(repo), edit, keys, yes, form)


@trust.command(epilog="Example: gitmesh trust renew --key root.key")
@signing_options
def renew(keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str) -> None:
    """Renew the trust root for another five years."""
    with report_errors_as(form):
        _sign_and_print(open_mesh(repo), RootEdit(lambda root: root, renews=True), keys, yes, form)


@trust.command(epilog="Example: gitmesh trust sign --key ~/.ssh/id_ed25519")
@signing_options
def sign(keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str) -> None:
    """Sign the pending trust root.

    Adds your signature to trust/next.root.json.
    """
    with report_errors_as(form):
        if not keys:
            raise UsageError("--key is required to sign", "gitmesh trust sign --key ~/.ssh/id_ed25519")
        _sign_and_print(open_mesh(repo), None, keys, yes, form)
