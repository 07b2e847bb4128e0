"""`gitmesh trust`: who may sign what in a mesh, shown and changed, in the files of a clone."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path

import click
from msgspec.structs import replace

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.keys.first_keys import make_private
from gitmesh.app.keys.forced_rotations import (
    manual_steps,
    received_by_old_vault,
    request_rotations,
    stolen_key_advice,
)
from gitmesh.app.keys.key_file import check_public, read_public_key
from gitmesh.app.keys.next_root import (
    as_json,
    change_root,
    change_root_in,
    load_root_chain,
    show_missing_signatures,
    show_root,
    sign_and_write,
    signing_options,
    with_roles,
)
from gitmesh.app.workspace.assignment_draft import known_node
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.clone import root_warnings
from gitmesh.cli import completers
from gitmesh.cli.commands.trust_people import join, leave
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.core.model.codec import DecodeError, decode
from gitmesh.trust.documents import Role, Roles, Root, VaultRole
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.fields import Release
from gitmesh.trust.keys import (
    InvalidKeyError,
    SigningKey,
    is_age_recipient,
    raw_seal,
    raw_sign,
    read_key,
    write_key,
)
from gitmesh.trust.people import display_key, is_person_key
from gitmesh.trust.root import check_root

_LONGEST = 64 << 10
"""So much of what a vault said of its keys is read, in characters."""
_NAMED = 5
"""So many handed values are named."""

KEY_FILE = click.Path(path_type=Path, dir_okay=False, exists=True)


@click.group(
    epilog="Example: gitmesh trust approvers --add alice.pub --add bob.pub --threshold 2 --key root.key"
)
def trust() -> None:
    """Manage the mesh's trusted keys and operators.

    Each change creates a new version of the trust root. It must be signed by enough root keys of both the
    previous and the new version, and takes effect once it is merged and deployed. Until it is fully signed,
    it is stored in trust/next.root.json.
    """


trust.add_command(join)
trust.add_command(leave)


@trust.command(epilog="Example: gitmesh trust show --format json")
@repo_option
@format_option
def show(repo: Path | None, form: str) -> None:
    """Show trusted keys, expiry and missing signatures."""
    with report_errors_as(form):
        checkout = open_mesh(repo)
        chain = load_root_chain(checkout, keep=False)
        doubts = root_warnings(checkout, len(chain.chain)) if chain.chain else []
        if form == "json":
            click.echo(json.dumps(as_json(chain, doubts)))
            return
        for each in doubts:
            click.echo(f"warning: {each}")
        if chain.newest is None:
            following = "gitmesh genesis" if chain.waits is None else "gitmesh trust sign --key FILE"
            click.echo(f"this mesh has no trust root yet; next: {following}")
        else:
            show_root(chain.newest.root, chain.people)
            click.echo(f"  first trust root's sha256: {chain.chain[0].digest}")
        if chain.waits is not None:
            click.echo(f"trust root {chain.waits.root.version} is waiting for signatures:")
            show_missing_signatures(chain.waits, chain.people)


@trust.command(
    epilog="Example: gitmesh trust approvers --add alice.pub --add bob.pub --threshold 2 --key root.key"
)
@click.option("--add", "added", multiple=True, type=KEY_FILE, help="Add the public key in this file.")
@click.option(
    "--remove",
    "removed",
    multiple=True,
    metavar="KEY",
    help="Remove a key, given as a file, public key or fingerprint.",
)
@click.option("--threshold", type=click.IntRange(1), help="The number of signatures required.")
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

    def edit(root: Root) -> Root:
        roles = root.roles
        if merge:
            return with_roles(root, approver=Role(roles.deployer.keys, 1))
        # A merge that still approved beside the operators would make their signatures worth nothing.
        kept = roles.approver.keys
        if roles.merges:
            kept = () if added else tuple(each for each in roles.root.keys if is_person_key(each))
        role = _changed(kept, added, removed, threshold or roles.approver.threshold, "approvers")
        if set(role.keys) & set(roles.deployer.keys):
            raise UsageError(
                "the controller key signs automatically, so it cannot be an operator's key",
                "gitmesh trust approvers --merge",
            )
        signs = roles.root if roots_stay else _no_one_alone(roles, role)
        return with_roles(root, approver=role, root=signs)

    if merge and (added or removed or threshold or roots_stay):
        raise UsageError("--merge cannot be combined with --add, --remove, --threshold or --roots-stay")
    change_root(repo, keys, yes, form, edit, added=added)


@trust.command(epilog="Example: gitmesh trust roots --add carol.pub --threshold 2 --key root.key")
@click.option("--add", "added", multiple=True, type=KEY_FILE, help="Add the public key in this file.")
@click.option(
    "--remove",
    "removed",
    multiple=True,
    metavar="KEY",
    help="Remove a key, given as a file, public key or fingerprint.",
)
@click.option("--threshold", type=click.IntRange(1), help="The number of signatures required.")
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

    def edit(root: Root) -> Root:
        before = root.roles.root
        role = _changed(before.keys, added, removed, threshold or before.threshold, "roots")
        return with_roles(root, root=role)

    change_root(repo, keys, yes, form, edit, added=added)


@trust.command(epilog="Example: gitmesh trust deployer --set ed25519:… --key root.key")
@click.option("--set", "public", required=True, metavar="KEY", help="The controller's new public key.")
@signing_options
def deployer(public: str, keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str) -> None:
    """Replace a lost or stolen controller key.

    Generate the new key with `gitmesh trust key`. If the mesh uses approval by merge, the new key also signs
    approvals.
    """
    try:
        raw_sign(public)
    except InvalidKeyError as wrong:
        message = (
            f"--set: {wrong.message}\n"
            "  `gitmesh trust key` prints the controller's public key, and generates the key if needed"
        )
        raise UsageError(message, "sudo gitmesh trust key /etc/gitmesh/controller/deploy.key") from None

    def edit(root: Root) -> Root:
        roles = root.roles
        approver = Role((public,), 1) if roles.merges else roles.approver
        return with_roles(root, deployer=replace(roles.deployer, keys=(public,)), approver=approver)

    change_root(repo, keys, yes, form, edit)


@trust.command("key", epilog="Example: gitmesh trust key /etc/gitmesh/controller/deploy.key")
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@format_option
def make_key(file: Path, form: str) -> None:
    """Generate a controller key or a root key.

    Writes the private key to FILE and prints the public key. Run it on the machine that will use the key. If
    FILE already exists, reports that and prints its public key instead.
    """
    with report_errors_as(form):
        there = file.exists()
        found = read_key(file, SigningKey) if there else SigningKey.generate()
        if not there:
            make_private(file.absolute().parent)
            write_key(file, found)
        if there and form == "text":
            click.echo(f"{file} already exists, so no key was generated; its public key is:", err=True)
        document = json.dumps({"v": 1, "key": found.public_text, "made": not there})
        click.echo(document if form == "json" else found.public_text)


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

    def edit(root: Root) -> Root:
        epoch = root.roles.vault.epoch + 1
        return with_roles(root, vault=_vault_role(keys_file, node, epoch))

    with report_errors_as(form):
        checkout = open_mesh(repo)
        known_node(checkout.mesh, node)
        exposure = received_by_old_vault(checkout)
        left = [*manual_steps(exposure), *_to_hand_anew(checkout)]
        change_root_in(
            checkout, keys, yes, form, edit, beside=request_rotations(checkout, exposure), left=left
        )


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
    check_public(*added, *removed)
    for each in added:
        if not is_age_recipient(each):
            raise UsageError("--add takes an age recipient, age1…", "age-keygen -y FILE")

    def edit(root: Root) -> Root:
        before = root.recovery.age
        for each in removed:
            if each not in before:
                raise UsageError(f"{each} is not a recovery key", "gitmesh trust show")
        after = tuple(dict.fromkeys(each for each in (*before, *added) if each not in removed))
        if not after:
            raise UsageError(
                "cannot remove the last recovery key, because a lost vault could never be recovered"
            )
        return replace(root, recovery=replace(root.recovery, age=after))

    with report_errors_as(form):
        checkout = open_mesh(repo)
        left = stolen_key_advice(checkout, removed) if removed else []
        change_root_in(checkout, keys, yes, form, edit, left=left)


@trust.command(epilog="Example: gitmesh trust client 0.2.0 --key root.key")
@click.argument("release")
@signing_options
def client(release: str, keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str) -> None:
    """Set the minimum gitmesh version for the mesh.

    Upgrade the nodes, vault and controller first. Any that run a version older than RELEASE reject new
    deployments and report the reason.
    """
    try:
        decode(Release, release, "RELEASE", strict=True)
    except DecodeError as wrong:
        raise UsageError(str(wrong)) from None

    def edit(root: Root) -> Root:
        after = replace(root, min_client=release)
        try:
            check_root(after, root.issued)
        except VerificationError as wrong:
            raise UsageError(wrong.detail) from None
        return after

    change_root(repo, keys, yes, form, edit)


@trust.command(epilog="Example: gitmesh trust renew --key root.key")
@signing_options
def renew(keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str) -> None:
    """Renew the trust root for another five years."""
    change_root(repo, keys, yes, form, lambda root: root, renews=True)


@trust.command(epilog="Example: gitmesh trust sign --key ~/.ssh/id_ed25519")
@signing_options
def sign(keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str) -> None:
    """Sign the pending trust root.

    Adds your signature to trust/next.root.json.
    """
    with report_errors_as(form):
        if not keys:
            raise UsageError("--key is required to sign", "gitmesh trust sign --key ~/.ssh/id_ed25519")
        checkout = open_mesh(repo)
        chain = load_root_chain(checkout)
        if chain.waits is None:
            raise CommandError(
                "this clone has no pending trust root to sign", "git pull && gitmesh trust show"
            )
        sign_and_write(checkout, chain, chain.waits, keys, yes, form)


# --- roles ---------------------------------------------------------------------------------------------


def _no_one_alone(roles: Roles, approver: Role) -> Role:
    """Who signs roots once more than one has to approve, so that nobody undoes that alone."""
    root = roles.root
    if approver.threshold > root.threshold == 1:
        return approver
    if approver.threshold == 1 or roles.approver.threshold > 1:
        return root
    theirs = tuple(key for key in root.keys if is_person_key(key))
    return replace(root, keys=theirs) if len(theirs) >= root.threshold else approver


def _changed(
    before: Sequence[str], added: Sequence[Path], removed: Sequence[str], threshold: int, command: str
) -> Role:
    """The role with keys added and removed. Raises UsageError."""
    keys = list(before)
    for each in removed:
        keys.remove(_named(keys, each, command))
    keys += [key for path in added if (key := read_public_key(path)) not in keys]
    if len(keys) < threshold:
        # Fewer who have to sign would be another mesh than was asked for.
        raise UsageError(
            f"the threshold ({threshold}) exceeds the number of keys ({len(keys)})\n"
            "  add more operators first",
            "gitmesh trust join NAME FILE",
        )
    return Role(tuple(keys), threshold)


def _named(keys: Sequence[str], given: str, command: str) -> str:
    """The key of a role that `given` names: by itself, its fingerprint or its file. Raises UsageError."""
    check_public(given)
    line = read_public_key(Path(given)) if Path(given).is_file() else " ".join(given.split()[:2])
    for key in keys:
        if line in (key, display_key(key)):
            return key
    raise UsageError(f"{given}: the {command} have no such key", "gitmesh trust show")


def _to_hand_anew(checkout: Checkout) -> tuple[str, ...]:
    """What the vault before this one alone can open: of it the new one has what was taken until then."""
    names = sorted(checkout.mesh.handed)
    if not names:
        return ()
    which = names[0] if len(names) == 1 else "NAME"
    of = f" ({', '.join(names[:_NAMED])}{' …' * (len(names) > _NAMED)})" if len(names) > 1 else ""
    return (
        "the new vault has only the handed secrets that the old vault imported; if another service needs "
        f"one, supply it again after this is deployed: gitmesh hand {which}{of}",
    )


def _vault_role(path: Path, node: str, epoch: int) -> VaultRole:
    """The role from what `gitmesh vault keys --format json` printed. Raises UsageError."""
    try:
        with click.open_file(str(path), encoding="utf-8") as file:
            value = json.loads(file.read(_LONGEST))
        found = value.get("keys", value)
        role = VaultRole(str(found["sign"]), str(found["seal"]), str(found["age"]), epoch, node)
        raw_sign(role.sign)
        raw_seal(role.seal)
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError, InvalidKeyError):
        raise UsageError(f"{path} is not the output of `gitmesh vault keys --format json`") from None
    if not is_age_recipient(role.age):
        raise UsageError(f"{path}: `age` is not a valid age recipient")
    return role
