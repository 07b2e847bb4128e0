"""`gitmesh trust`: who may sign what in a mesh, shown and changed, in the files of a clone."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path

import click
from msgspec.structs import replace

from gitmesh.cli.commands.trust_people import join, leave
from gitmesh.cli.errors import CommandError, UsageError
from gitmesh.cli.keys.first_keys import make_private
from gitmesh.cli.keys.forced_rotations import (
    manual_steps,
    received_by_old_vault,
    request_rotations,
    stolen_key_advice,
)
from gitmesh.cli.keys.key_file import check_public, read_public_key
from gitmesh.cli.keys.next_root import (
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
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.workspace import completers
from gitmesh.cli.workspace.assignment_draft import known_node
from gitmesh.cli.workspace.checkout import Checkout, open_mesh
from gitmesh.cli.workspace.clone import root_warnings
from gitmesh.cli.workspace.options import format_option, repo_option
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
    """Say who may sign what in a mesh, and change it.

    A change makes the next root. It takes effect when enough root keys, of the root before it and of its own,
    have signed it, and it is merged and deployed. Until it is signed it waits as trust/next.root.json.
    """


trust.add_command(join)
trust.add_command(leave)


@trust.command(epilog="Example: gitmesh trust show --format json")
@repo_option
@format_option
def show(repo: Path | None, form: str) -> None:
    """Show who may sign what, until when, and which root waits to be signed by whom."""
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
            click.echo(f"this mesh has no root yet; next: {following}")
        else:
            show_root(chain.newest.root, chain.people)
            click.echo(f"  first root's sha256: {chain.chain[0].digest}")
        if chain.waits is not None:
            click.echo(f"root {chain.waits.root.version} waits to be signed:")
            show_missing_signatures(chain.waits, chain.people)


@trust.command(
    epilog="Example: gitmesh trust approvers --add alice.pub --add bob.pub --threshold 2 --key root.key"
)
@click.option("--add", "added", multiple=True, type=KEY_FILE, help="The file of a public key.")
@click.option("--remove", "removed", multiple=True, metavar="KEY", help="A key's file, line or fingerprint.")
@click.option("--threshold", type=click.IntRange(1), help="How many of them have to sign.")
@click.option("--merge", is_flag=True, help="Let a merge approve again: the controller's key does.")
@click.option(
    "--roots-stay",
    is_flag=True,
    help="Leave the root's keys as they are, also where one alone can undo this.",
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
    """Let operators approve, k of n, or change who does.

    Where the controller's key approved until now, it no longer does: only the operators that you add, or else
    the people who have a root key. Where more than one has to approve and one root key could undo that, the
    operators' keys take its place, with the same threshold. Nor does a root key that is no person's stay:
    whoever has it could sign twice.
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
                "the controller's key signs without anybody's asking, and is no operator's",
                "gitmesh trust approvers --merge",
            )
        signs = roles.root if roots_stay else _no_one_alone(roles, role)
        return with_roles(root, approver=role, root=signs)

    if merge and (added or removed or threshold or roots_stay):
        raise UsageError("--merge stands alone: then the controller's key approves")
    change_root(repo, keys, yes, form, edit, added=added)


@trust.command(epilog="Example: gitmesh trust roots --add carol.pub --threshold 2 --key root.key")
@click.option("--add", "added", multiple=True, type=KEY_FILE, help="The file of a public key.")
@click.option("--remove", "removed", multiple=True, metavar="KEY", help="A key's file, line or fingerprint.")
@click.option("--threshold", type=click.IntRange(1), help="How many of them have to sign.")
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
    """Change whose keys sign roots, and how many of them have to."""

    def edit(root: Root) -> Root:
        before = root.roles.root
        role = _changed(before.keys, added, removed, threshold or before.threshold, "roots")
        return with_roles(root, root=role)

    change_root(repo, keys, yes, form, edit, added=added)


@trust.command(epilog="Example: gitmesh trust deployer --set ed25519:… --key root.key")
@click.option("--set", "public", required=True, metavar="KEY", help="The controller's new public key.")
@signing_options
def deployer(public: str, keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str) -> None:
    """Put another controller's key in the place of one that is lost or stolen; `gitmesh trust key` makes it.

    Where a merge approves, the new key approves as well.
    """
    try:
        raw_sign(public)
    except InvalidKeyError as wrong:
        message = f"--set: {wrong.message}; `gitmesh trust key` prints the controller's, or makes it"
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
    """Make a controller's key, or a root's, in the new FILE on the machine where it is used, and print its
    public half. Where FILE is there it makes none, says so, and prints the half of the key that it holds."""
    with report_errors_as(form):
        there = file.exists()
        found = read_key(file, SigningKey) if there else SigningKey.generate()
        if not there:
            make_private(file.absolute().parent)
            write_key(file, found)
        if there and form == "text":
            click.echo(f"{file} is there already: no key was made, and this is the one it holds", err=True)
        document = json.dumps({"v": 1, "key": found.public_text, "made": not there})
        click.echo(document if form == "json" else found.public_text)


@trust.command(epilog="Example: gitmesh trust vault --node sparta --public vault.json --key root.key")
@click.option("--node", required=True, shell_complete=completers.nodes, help="The node that it runs on.")
@click.option(
    "--public",
    "keys_file",
    required=True,
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True, exists=True),
    help="What `gitmesh vault keys --format json` printed there; - for standard input.",
)
@signing_options
def vault(
    node: str, keys_file: Path, keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str
) -> None:
    """Let another vault take the place of one that is lost, stolen or moved: it begins a new epoch.

    New values that were asked for since the old one's node was revoked are asked for once more.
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
@click.option("--add", "added", multiple=True, metavar="RECIPIENT", help="An age recipient, age1….")
@click.option("--remove", "removed", multiple=True, metavar="RECIPIENT", help="One that no longer can read.")
@signing_options
def recovery(
    added: tuple[str, ...],
    removed: tuple[str, ...],
    keys: tuple[Path, ...],
    yes: bool,
    repo: Path | None,
    form: str,
) -> None:
    """Change who can read the vault's store beside the vault.

    Where one is removed, the command that gives all that it could read another value is printed.
    """
    check_public(*added, *removed)
    for each in added:
        if not is_age_recipient(each):
            raise UsageError("--add takes an age recipient, age1…", "age-keygen -y FILE")

    def edit(root: Root) -> Root:
        before = root.recovery.age
        for each in removed:
            if each not in before:
                raise UsageError(f"{each} is no recovery recipient", "gitmesh trust show")
        after = tuple(dict.fromkeys(each for each in (*before, *added) if each not in removed))
        if not after:
            raise UsageError("no recovery key would be left, and a lost vault would be lost for good")
        return replace(root, recovery=replace(root.recovery, age=after))

    with report_errors_as(form):
        checkout = open_mesh(repo)
        left = stolen_key_advice(checkout, removed) if removed else []
        change_root_in(checkout, keys, yes, form, edit, left=left)


@trust.command(epilog="Example: gitmesh trust client 0.2.0 --key root.key")
@click.argument("release")
@signing_options
def client(release: str, keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str) -> None:
    """Let only gitmesh RELEASE or a later one trust the mesh.

    Nodes, vault and controller that are older take nothing new from then on, and say so: upgrade them first.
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
    """Make the next root say the same as this one for another five years."""
    change_root(repo, keys, yes, form, lambda root: root, renews=True)


@trust.command(epilog="Example: gitmesh trust sign --key ~/.ssh/id_ed25519")
@signing_options
def sign(keys: tuple[Path, ...], yes: bool, repo: Path | None, form: str) -> None:
    """Add your signature to the root that waits in trust/next.root.json."""
    with report_errors_as(form):
        if not keys:
            raise UsageError("no --key to sign with", "gitmesh trust sign --key ~/.ssh/id_ed25519")
        checkout = open_mesh(repo)
        chain = load_root_chain(checkout)
        if chain.waits is None:
            raise CommandError("no root waits to be signed in this clone", "git pull && gitmesh trust show")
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
            f"{threshold} of {len(keys)} keys can never sign: let more people join first",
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
        "the new vault has what was handed over as far as the old one took it; what something else comes to "
        f"read, hand over anew once this is deployed: gitmesh hand {which}{of}",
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
        raise UsageError(f"{path}: not what `gitmesh vault keys --format json` prints") from None
    if not is_age_recipient(role.age):
        raise UsageError(f"{path}: `age` is no age recipient")
    return role
