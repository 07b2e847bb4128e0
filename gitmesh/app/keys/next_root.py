"""The next root of a mesh in the files of a clone: shown, signed, and written where it belongs."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import click
from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.keys.exposure import exposure_to_keys, removed_person_keys
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.clone import (
    check_not_behind,
    look_at_origin,
    roots_in,
    stage_with_rotations,
)
from gitmesh.app.workspace.save_edits import Changes, write
from gitmesh.cli.options import Command, format_option, repo_option
from gitmesh.cli.output.edits import print_staged
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.core.model.refusal import Code
from gitmesh.deploy.blockers import NAME_VAULT, describe_lost_vault
from gitmesh.repo.git.transport import RepoError
from gitmesh.report.wording import day_of
from gitmesh.trust.document_bytes import payload_of
from gitmesh.trust.documents import DeployerRole, Role, Root, VaultRole
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import Signer
from gitmesh.trust.people import NOBODY, People, is_person_key, with_names
from gitmesh.trust.root import LIFETIME, TrustedRoot
from gitmesh.trust.root_risks import readmitted_keys, root_risks
from gitmesh.trust.sops_rules import RULES, sops_rules
from gitmesh.trust.ssh_sign import any_signer
from gitmesh.trust.sshsig import raw_of, verifying_key
from gitmesh.trust.succession import (
    NEXT,
    PendingRoot,
    describe_vault,
    differences,
    propose,
    read_pending_root,
    signers,
    successor_root,
    with_signature,
)

_key_option = click.option(
    "--key",
    "keys",
    multiple=True,
    type=click.Path(path_type=Path, dir_okay=False),
    help="Sign with this root key: an OpenSSH private key or the root.key file from genesis. Repeatable.",
)
_yes_option = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
WARNED = 365 * 86400
"""From so many seconds before a root expires it is said."""


class RootChain(Struct, frozen=True):
    """The roots of a clone, from the first on, the one that waits to be signed, and whose keys they name."""

    chain: tuple[TrustedRoot, ...]
    waits: PendingRoot | None
    people: People = NOBODY

    @property
    def newest(self) -> TrustedRoot | None:
        """The newest root, None before the first."""
        return self.chain[-1] if self.chain else None


def signing_options(command: Command) -> Command:
    """The options of every command that signs a root."""
    return _key_option(_yes_option(repo_option(format_option(command))))


def with_roles(root: Root, /, **roles: Role | DeployerRole | VaultRole) -> Root:
    """`root` with these roles in the place of its own."""
    return replace(root, roles=replace(root.roles, **roles))


def change_root(
    repo: Path | None,
    keys: Sequence[Path],
    yes: bool,
    form: str,
    edit: Callable[[Root], Root],
    *,
    added: Sequence[Path] = (),
    renews: bool = False,
) -> None:
    """Make the root that follows the newest as `edit` says, sign it with `keys`, and write it; and whose
    keys those in the files `added` are."""
    with report_errors_as(form):
        checkout = open_mesh(repo)
        beside = with_names(checkout.files, added)
        change_root_in(checkout, keys, yes, form, edit, beside=beside, renews=renews)


def change_root_in(
    checkout: Checkout,
    keys: Sequence[Path],
    yes: bool,
    form: str,
    edit: Callable[[Root], Root],
    *,
    beside: Changes | None = None,
    left: Sequence[str] = (),
    renews: bool = False,
) -> None:
    """The same in an opened mesh, with what is written `beside` the root. `left` is what a person still has
    to do elsewhere.

    Where a root waits to be signed already, that one is changed: the two are signed at once. Raises
    CommandError.
    """
    chain = load_root_chain(checkout)
    newest, waits = chain.newest, chain.waits
    if newest is None:
        sign = "gitmesh genesis" if waits is None else "gitmesh trust sign --key FILE"
        raise CommandError(f"{checkout.folder} has no trust root yet", sign)
    check_not_behind(checkout, newest.root.version)
    now = int(time.time())
    before = newest.root if waits is None else waits.root
    if waits is None:
        root = edit(successor_root(newest, now))
    elif renews and before.expires > now + WARNED:
        root = before  # it lives for long enough itself
    else:
        root = edit(replace(before, issued=now, expires=now + LIFETIME))
    if root == before or not (renews or differences(before, root)):
        if waits is not None and keys:
            sign_and_write(checkout, chain, waits, keys, yes, form, beside, left)
        else:
            _say_unchanged(checkout, chain, form, beside)
        return
    if renews and _ends_sooner(root, newest.root):
        raise CommandError(
            f"trust root {root.version} would expire on {day_of(root.expires)}, earlier than the current "
            f"one ({day_of(newest.root.expires)}); nothing was written\n"
            f"check this machine's clock, which shows {day_of(now)}",
            "sudo timedatectl set-ntp true",
        )
    try:
        proposed = propose(newest, root)
    except VerificationError as wrong:
        raise UsageError(wrong.detail) from None
    sign_and_write(checkout, chain, proposed, keys, yes, form, beside, left)


def sign_and_write(
    checkout: Checkout,
    chain: RootChain,
    waits: PendingRoot,
    keys: Sequence[Path],
    yes: bool,
    form: str,
    beside: Changes | None = None,
    left: Sequence[str] = (),
) -> None:
    """Show what is signed, sign it, and write it where it belongs, with what stands `beside` it. `left` is
    what a person still has to do elsewhere."""
    _check_vault(checkout, chain, waits)
    files = dict(beside or {})
    chain = replace(chain, people=People.read({**checkout.files, **_there(files)}))
    void = _void(chain, waits)
    if form == "text":
        _show_change(chain, waits)
    signing = [signer_of(each) for each in keys]
    if signing and chain.waits is not None and waits.blob == chain.waits.blob and not files:
        did = {raw_of(verifying_key(each)) for each in signers(chain.newest, waits)}
        if all(raw_of(verifying_key(each.public_text)) in did for each in signing):
            _say_signed(waits, chain.people, form)
            return
    asks = bool(signing) and not yes and form == "text"
    waits = _signed(chain, waits, signing, asks)
    files = checkout.differing({**files, **_beside_root(checkout, waits)})
    left = left or _after_keys(checkout, chain, waits)
    write(checkout, {waits.path: waits.blob, **files})
    if form == "json":
        document = {
            "v": 1,
            "wrote": waits.path,
            "lacks": _lacks_json(waits),
            "void": list(void),
            "left": list(left),
            "changes": _changes_json(chain, waits),
            "beware": _beware(chain, waits),
        }
        click.echo(json.dumps(document))
    else:
        _say_written(waits, chain.people, files, left, unasked=asks and not sys.stdin.isatty())
    if stage_with_rotations(checkout.folder, [waits.path, *files]):
        print_staged(form)


def _signed(chain: RootChain, waits: PendingRoot, signing: Sequence[Signer], asks: bool) -> PendingRoot:
    """With their signatures; `asks`: once a person at a terminal has agreed. Raises CommandError."""
    if asks and sys.stdin.isatty():
        click.confirm(f"sign trust root {waits.root.version} with {len(signing)} key(s)?", abort=True)
    try:
        for each in signing:
            waits = with_signature(chain.newest, waits, each, chain.people)
    except VerificationError:
        raise CommandError(
            f"{chain.people.describe(each.public_text)} is not a root key of this mesh; nothing was written",
            "gitmesh trust show",
        ) from None
    return waits


def _beside_root(checkout: Checkout, waits: PendingRoot) -> Changes:
    """What changes with a root once it is signed by enough."""
    if waits.path == NEXT:
        return {}
    return {RULES: sops_rules(waits.root)} | ({NEXT: None} if NEXT in checkout.files else {})


def with_vault_renamed(
    renamed: Checkout, old: str, new: str, keys: Sequence[Path], yes: bool, form: str
) -> tuple[Changes, list[str]]:
    """The root that calls the vault's node `new`, shown and signed with `keys`, and what to say of it.

    The vault keeps its keys and its epoch, so that what it has sealed counts on. Raises CommandError.
    """
    chain = load_root_chain(renamed)
    newest, waits = chain.newest, chain.waits
    if newest is None:
        return {}, []
    check_not_behind(renamed, newest.root.version)
    root = successor_root(newest, int(time.time())) if waits is None else waits.root
    if root.roles.vault.node not in (old, new):
        return {}, []  # the root that waits takes the vault elsewhere
    root = with_roles(root, vault=replace(root.roles.vault, node=new))
    changes = differences(newest.root, root)
    if not changes:
        return {NEXT: None}, []
    if changes.keys() != {"vault"} or root.roles.vault != replace(newest.root.roles.vault, node=new):
        keys = ()  # anybody may have written the rest of it, which `trust sign` shows
    if waits is None or waits.root != root:
        waits = propose(newest, root)
    _check_vault(renamed, chain, waits)
    if form == "text":
        _show_change(chain, waits)
    asks = bool(keys) and not yes and form == "text"
    waits = _signed(chain, waits, [signer_of(each) for each in keys], asks)
    files = {waits.path: waits.blob, **_beside_root(renamed, waits)}
    notes = [f"trust root {root.version} has the new name of the vault's node; include it in the same commit"]
    if waits.lacks:
        notes.append(
            "deploys are blocked until the trust root has enough signatures: gitmesh trust sign --key FILE"
        )
    return renamed.differing(files), notes


def _after_keys(checkout: Checkout, chain: RootChain, waits: PendingRoot) -> list[str]:
    """What is left to do about the people's keys that the root takes out, whichever command did it."""
    gone = set() if chain.newest is None else removed_person_keys([chain.newest.root, waits.root])
    if not gone:
        return []
    signing = ", ".join(chain.people.describe(key) for key in sorted(gone) if is_person_key(key))
    return [
        *([f"remove access to the git host for {signing}"] if signing else []),
        *exposure_to_keys(checkout, gone),
    ]


def _check_vault(checkout: Checkout, chain: RootChain, waits: PendingRoot) -> None:
    """Raise CommandError where the root would make a revoked machine the vault. A node that has a token waits
    for its next machine, whose keys these may be."""
    vault = waits.root.roles.vault
    node = checkout.mesh.nodes.get(vault.node)
    is_new = chain.newest is not None and vault != chain.newest.root.roles.vault
    if is_new and node is not None and node.state == "revoked" and node.enrol is None:
        waited = chain.waits is not None and vault == chain.waits.root.roles.vault
        raise CommandError(
            f"trust root {waits.root.version} would make the revoked node `{vault.node}` the vault; nothing "
            "was written",
            f"gitmesh node {'revoke' if waited else 'replace'} {vault.node}",
        )


def without_vault_on(checkout: Checkout, node: str) -> tuple[Changes, list[str]]:
    """What takes a new vault on `node`, whose machine goes, out of the root that waits; and what to say of
    that. The root's other changes stay. Raises CommandError."""
    if checkout.mesh.next_vault != node:
        return {}, _if_unpublished(checkout) if checkout.mesh.vault == node else []
    chain = load_root_chain(checkout, keep=False)
    newest, waits = chain.newest, chain.waits
    if newest is None or waits is None or waits.root.roles.vault == newest.root.roles.vault:
        return {}, []
    vault = newest.root.roles.vault
    root = with_roles(waits.root, vault=vault)
    notes = [f"pending trust root {root.version} no longer names that machine as the vault"]
    notes += [
        f"name another vault, or move the vault back: gitmesh move {each.id} {vault.node}"
        for each in checkout.mesh.assignments.values()
        if "mesh-vault" in each.holds and each.node != vault.node
    ]
    if not differences(newest.root, root):
        return {NEXT: None}, notes
    notes.append("the trust root's other changes must be signed again: gitmesh trust sign --key FILE")
    return {NEXT: propose(newest, root).blob}, notes


def _if_unpublished(checkout: Checkout) -> list[str]:
    """What to say where the vault's machine goes before nodes go by the root that names it. That root is
    signed by enough, so that only the next one undoes it."""
    try:
        roots = [each.root for each in roots_in(checkout, keep=False)]
        if len({each.roles.vault.node for each in roots}) < 2:
            return []  # it never moved; and a clone that begins anew must not see origin's old roots
        with look_at_origin(checkout.folder) as main:
            head = main.head
    except (CommandError, RepoError, VerificationError):
        return []  # the deploy says it
    if head is None or head.trusted.root.roles.vault.node == roots[-1].roles.vault.node:
        return []
    return [f"deploys are blocked because {describe_lost_vault(roots[-1])}: {NAME_VAULT}"]


def _say_written(
    waits: PendingRoot, people: People, files: Changes, left: Sequence[str], *, unasked: bool
) -> None:
    if unasked:
        # Scripts sign so, and the signature stays in the clone until it is pushed.
        click.echo(
            "signed without confirmation because there is no terminal; review the changes before you commit"
        )
    click.echo(f"wrote {' and '.join([waits.path, *_there(files)])}")
    if waits.lacks:
        show_missing_signatures(waits, people)
        click.echo("next: commit the trust root, then have each signer run: gitmesh trust sign --key FILE")
    else:
        click.echo("the trust root has enough signatures\nnext: commit and deploy it")
    for step in left:
        click.echo(f"left to do: {step}")


def _ends_sooner(root: Root, before: Root) -> bool:
    """Whether it does by more than a day, which no wrong time zone explains."""
    return root.expires < before.expires - 86400


def _say_signed(waits: PendingRoot, people: People, form: str) -> None:
    """Each of these keys has signed it before."""
    if form == "json":
        click.echo(json.dumps({"v": 1, "wrote": None, "lacks": _lacks_json(waits), "void": [], "left": []}))
        return
    click.echo(
        f"trust root {waits.root.version} is already signed with the given key(s); nothing was written"
    )
    show_missing_signatures(waits, people)


def _void(chain: RootChain, proposed: PendingRoot) -> tuple[str, ...]:
    """Whose signatures are void, since the root that waited is another now."""
    if chain.newest is None or chain.waits is None or chain.waits.root == proposed.root:
        return ()
    return signers(chain.newest, chain.waits)


def _there(files: Changes) -> dict[str, bytes]:
    return {path: blob for path, blob in files.items() if blob is not None}


def signer_of(path: Path) -> Signer:
    """Who signs with the key in `path`: a machine's, or a person's. Raises UsageError, `InvalidKeyError`."""
    try:
        return any_signer(path)
    except OSError as wrong:
        raise UsageError(f"{path}: {wrong.strerror}") from None


def load_root_chain(checkout: Checkout, *, keep: bool = True) -> RootChain:
    """What stands in a clone; `keep`: remember its first root. Raises CommandError where it is not whole."""
    for each in checkout.refused:
        if each.code is Code.FILE_CONFLICT and each.subject.startswith("trust/"):
            raise CommandError(
                f"{each.subject}: {each.message}; {each.answers[0].text}", each.answers[0].command
            )
    chain = roots_in(checkout, keep=keep)
    newest = chain[-1] if chain else None
    try:
        blob = checkout.files.get(NEXT)
        people = People.read(checkout.files)
        return RootChain(chain, None if blob is None else read_pending_root(newest, blob, people), people)
    except VerificationError as wrong:
        raise CommandError(f"trust/: {wrong.message}", "gitmesh check") from None


def _say_unchanged(checkout: Checkout, chain: RootChain, form: str, beside: Changes | None) -> None:
    """The root stays what it is; what stands beside it is written where it is new."""
    new = checkout.differing(beside or {})
    if new:
        write(checkout, new)
        if stage_with_rotations(checkout.folder, new):
            print_staged(form)
    if form == "json":
        click.echo(json.dumps({"v": 1, "wrote": next(iter(new), None), "lacks": []}))
        return
    waits = chain.waits
    which = "the trust root" if waits is None else f"pending trust root {waits.root.version}"
    wrote = f"wrote {' and '.join(new)}" if new else "nothing was written"
    click.echo(f"{which} is already up to date; {wrote}")
    if waits is not None:
        click.echo("next: gitmesh trust sign --key FILE")


# --- what is shown -------------------------------------------------------------------------------------


def show_root(root: Root, people: People) -> None:
    """Who may sign what."""
    roles = root.roles
    click.echo(f"trust root {root.version}, valid until {day_of(root.expires)}")
    if root.expires < time.time() + WARNED:
        when = "has expired" if root.expires <= time.time() else "expires soon"
        click.echo(f"  the trust root {when}: gitmesh trust renew --key FILE")
    who = "the controller key approves every merge" if roles.merges else "operators approve"
    for name, role in (("root", roles.root), ("approver", roles.approver)):
        suffix = f" ({who})" if name == "approver" else ""
        click.echo(f"  {name}: {role.threshold} of {len(role.keys)}{suffix}")
        _show_keys(role.keys, people)
    click.echo(f"  deployer: {', '.join(roles.deployer.keys)}")
    click.echo(f"  vault: {describe_vault(roles.vault)}")
    click.echo(f"  recovery: {', '.join(map(people.describe, root.recovery.age))}")
    click.echo(f"  gitmesh: {root.min_client} or later")
    _show_weighed(root_risks(root, people))


def _show_change(chain: RootChain, waits: PendingRoot) -> None:
    people = chain.people
    if chain.newest is None:
        show_root(waits.root, people)
        return
    before = chain.newest.root
    click.echo(f"changes in trust root {waits.root.version}, valid until {day_of(waits.root.expires)}:")
    changes = differences(before, waits.root, people)
    for name, (was, will_be) in changes.items():
        click.echo(f"  {name}\n    was      {was}\n    will be  {will_be}")
    if not changes:
        click.echo("  no changes to keys or settings")
    _show_weighed(_beware(chain, waits))
    if void := _void(chain, waits):
        click.echo("the pending trust root changed, so these keys must sign again:")
        _show_keys(void, people)


def _beware(chain: RootChain, waits: PendingRoot) -> list[str]:
    """What whoever signs should know of the root, and could not know of the one before."""
    root, people = waits.root, chain.people
    if chain.newest is None:
        return list(root_risks(root, people))
    before, warnings = chain.newest.root, []
    if _ends_sooner(root, before):
        cause = f"it was created on a machine whose clock showed {day_of(root.issued)}"
        warnings.append(
            f"this trust root expires earlier than trust root {before.version} ({day_of(before.expires)}): "
            f"{cause}"
        )
    warnings += readmitted_keys([each.root for each in chain.chain], root, people)
    known = root_risks(before, people)
    return [*warnings, *(each for each in root_risks(root, people) if each not in known)]


def _changes_json(chain: RootChain, waits: PendingRoot) -> dict[str, dict[str, str]]:
    """What a person is shown before signing: a program can't be asked, and has to be able to show it."""
    if chain.newest is None:
        return {}
    changes = differences(chain.newest.root, waits.root, chain.people)
    return {name: {"was": was, "will-be": will_be} for name, (was, will_be) in changes.items()}


def _show_weighed(sentences: Sequence[str]) -> None:
    for each in sentences:
        click.echo(f"  warning: {each}")


def show_missing_signatures(waits: PendingRoot, people: People) -> None:
    """Whose signatures it lacks."""
    for lack in waits.lacks:
        click.echo(f"  needs {lack.count} more signature(s) from these keys of trust root {lack.version}:")
        _show_keys(lack.keys, people)


def _show_keys(keys: Sequence[str], people: People) -> None:
    for key in keys:
        click.echo(f"    {people.describe(key)}")


def as_json(chain: RootChain, doubts: Sequence[str]) -> dict[str, object]:
    """The same for programs, with the `doubts` whether nodes go by that root."""
    newest, waits = chain.newest, chain.waits
    following = None if waits is None else {"version": waits.root.version, "lacks": _lacks_json(waits)}
    return {
        "v": 1,
        "first_sha256": chain.chain[0].digest if chain.chain else None,
        "root": None if newest is None else payload_of(newest.root),
        "next": following,
        "people": {name: list(keys) for name, keys in chain.people.keys.items()},
        "beware": [] if newest is None else [*doubts, *root_risks(newest.root, chain.people)],
    }


def _lacks_json(waits: PendingRoot) -> list[dict[str, object]]:
    return [{"root": each.version, "signatures": each.count, "keys": list(each.keys)} for each in waits.lacks]
