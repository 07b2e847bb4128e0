"""The next root of a mesh in the files of a clone: shown, signed, and written where it belongs."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.keys.exposure import exposure_to_keys, removed_person_keys
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.clone import look_at_origin
from gitmesh.app.workspace.local_git import stage_with_rotations
from gitmesh.app.workspace.save_edits import Changes, write
from gitmesh.app.workspace.trust_roots import check_not_behind, roots_in
from gitmesh.core.model.refusal import Code
from gitmesh.deploy.blockers import NAME_VAULT, describe_lost_vault
from gitmesh.repo.git.transport import RepoError
from gitmesh.report.wording import day_of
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
    differences,
    propose,
    read_pending_root,
    signers,
    successor_root,
    with_signature,
)

EXPIRY_WARNING_SECONDS = 365 * 86400
"""From so many seconds before a root expires it is said."""


class RootChain(Struct, frozen=True):
    """The trust roots of a clone, oldest first, with the pending trust root and the key owners."""

    chain: tuple[TrustedRoot, ...]
    pending: PendingRoot | None
    people: People = NOBODY

    @property
    def newest(self) -> TrustedRoot | None:
        """The newest root, None before the first."""
        return self.chain[-1] if self.chain else None


class RootEdit(Struct, frozen=True):
    """A requested change to the trust root."""

    apply: Callable[[Root], Root]
    files: Changes = {}
    """Other files to write together with the trust root."""
    key_files: Sequence[Path] = ()
    """Public key files whose owners are recorded in trust/."""
    next_steps: Sequence[str] = ()
    """Steps that the operator must take elsewhere."""
    renews: bool = False
    """Whether to write a new version even if only the expiry changes."""


class RootSigning(Struct, frozen=True):
    """The private key files to sign a trust root with, and the callbacks that precede signing."""

    keys: Sequence[Path] = ()
    review: Callable[[RootChain, PendingRoot], None] = lambda chain, pending: None
    """Receives the proposed trust root, even if there are no keys."""
    confirm: Callable[[Root], None] = lambda root: None
    """Runs just before signing, and raises to cancel."""


class RootWritten(Struct, frozen=True):
    """A trust root that was written, fully signed or not. `chain` is the state before the change."""

    chain: RootChain
    pending: PendingRoot
    files: Sequence[str]
    next_steps: Sequence[str]
    staged: bool


class RootUnchanged(Struct, frozen=True):
    """An edit that did not change the trust root. `files` lists the other files that it changed."""

    pending: PendingRoot | None
    files: Sequence[str]
    staged: bool


class RootAlreadySigned(Struct, frozen=True):
    """A pending trust root that every given key had already signed."""

    pending: PendingRoot
    people: People


RootUpdate = RootWritten | RootUnchanged | RootAlreadySigned


def with_roles(root: Root, /, **roles: Role | DeployerRole | VaultRole) -> Root:
    """`root` with these roles in the place of its own."""
    return replace(root, roles=replace(root.roles, **roles))


def change_root(checkout: Checkout, edit: RootEdit, signing: RootSigning) -> RootUpdate:
    """Create the next trust root by applying `edit`, then sign and write it. Raises CommandError.

    If a trust root is already pending, it is edited instead, so that both changes are signed together.
    """
    files = {**with_names(checkout.files, edit.key_files), **edit.files}
    chain = load_root_chain(checkout)
    newest, pending = chain.newest, chain.pending
    if newest is None:
        sign = "gitmesh genesis" if pending is None else "gitmesh trust sign --key FILE"
        raise CommandError(f"{checkout.folder} has no trust root yet", sign)
    check_not_behind(checkout, newest.root.version)
    now = int(time.time())
    before = newest.root if pending is None else pending.root
    if pending is None:
        root = edit.apply(successor_root(newest, now))
    elif edit.renews and before.expires > now + EXPIRY_WARNING_SECONDS:
        root = before  # it lives for long enough itself
    else:
        root = edit.apply(replace(before, issued=now, expires=now + LIFETIME))
    if root == before or not (edit.renews or differences(before, root)):
        if pending is not None and signing.keys:
            return _sign_and_write(checkout, chain, pending, signing, files=files, next_steps=edit.next_steps)
        if changed := checkout.differing(files):
            write(checkout, changed)
        staged = bool(changed) and stage_with_rotations(checkout.folder, changed)
        return RootUnchanged(pending, list(changed), staged)
    if edit.renews and _expires_sooner(root, newest.root):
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
    return _sign_and_write(checkout, chain, proposed, signing, files=files, next_steps=edit.next_steps)


def sign_pending_root(checkout: Checkout, signing: RootSigning) -> RootUpdate:
    """Add signatures to the pending trust root. Raise CommandError if there is none."""
    chain = load_root_chain(checkout)
    if chain.pending is None:
        raise CommandError("this clone has no pending trust root to sign", "git pull && gitmesh trust show")
    return _sign_and_write(checkout, chain, chain.pending, signing, files={}, next_steps=())


def _sign_and_write(
    checkout: Checkout,
    chain: RootChain,
    pending: PendingRoot,
    signing: RootSigning,
    *,
    files: Changes,
    next_steps: Sequence[str],
) -> RootUpdate:
    """Offer the pending trust root for review, sign it, and write it together with `files`."""
    _check_vault_not_revoked(checkout, chain, pending)
    chain = replace(chain, people=People.read({**checkout.files, **_without_removals(files)}))
    signing.review(chain, pending)
    keys = [signer_of(each) for each in signing.keys]
    if keys and chain.pending is not None and pending.blob == chain.pending.blob and not files:
        signed = {raw_of(verifying_key(each)) for each in signers(chain.newest, pending)}
        if all(raw_of(verifying_key(each.public_text)) in signed for each in keys):
            return RootAlreadySigned(pending, chain.people)
    pending = _add_signatures(chain, pending, keys, signing.confirm)
    files = {
        pending.path: pending.blob,
        **checkout.differing({**files, **_files_for_signed_root(checkout, pending)}),
    }
    next_steps = next_steps or _removed_key_steps(checkout, chain, pending)
    write(checkout, files)
    staged = stage_with_rotations(checkout.folder, files)
    return RootWritten(chain, pending, list(_without_removals(files)), next_steps, staged)


def _add_signatures(
    chain: RootChain, pending: PendingRoot, keys: Sequence[Signer], confirm: Callable[[Root], None]
) -> PendingRoot:
    """With their signatures; `asks`: once a person at a terminal has agreed. Raises CommandError."""
    if keys:
        confirm(pending.root)
    try:
        for each in keys:
            pending = with_signature(chain.newest, pending, each, chain.people)
    except VerificationError:
        raise CommandError(
            f"{chain.people.describe(each.public_text)} is not a root key of this mesh; nothing was written",
            "gitmesh trust show",
        ) from None
    return pending


def _files_for_signed_root(checkout: Checkout, pending: PendingRoot) -> Changes:
    """What changes with a root once it is signed by enough."""
    if pending.path == NEXT:
        return {}
    return {RULES: sops_rules(pending.root)} | ({NEXT: None} if NEXT in checkout.files else {})


def with_vault_renamed(
    renamed: Checkout, old: str, new: str, signing: RootSigning
) -> tuple[Changes, list[str]]:
    """The root that calls the vault's node `new`, shown and signed with `keys`, and what to say of it.

    The vault keeps its keys and its epoch, so that what it has sealed counts on. Raises CommandError.
    """
    chain = load_root_chain(renamed)
    newest, pending = chain.newest, chain.pending
    if newest is None:
        return {}, []
    check_not_behind(renamed, newest.root.version)
    root = successor_root(newest, int(time.time())) if pending is None else pending.root
    if root.roles.vault.node not in (old, new):
        return {}, []  # the root that pending takes the vault elsewhere
    root = with_roles(root, vault=replace(root.roles.vault, node=new))
    changes = differences(newest.root, root)
    if not changes:
        return {NEXT: None}, []
    if changes.keys() != {"vault"} or root.roles.vault != replace(newest.root.roles.vault, node=new):
        # Anyone may have written the other changes, so they must be reviewed with `trust sign`.
        signing = replace(signing, keys=())
    if pending is None or pending.root != root:
        pending = propose(newest, root)
    _check_vault_not_revoked(renamed, chain, pending)
    signing.review(chain, pending)
    pending = _add_signatures(chain, pending, [signer_of(each) for each in signing.keys], signing.confirm)
    files = {pending.path: pending.blob, **_files_for_signed_root(renamed, pending)}
    notes = [f"trust root {root.version} has the new name of the vault's node; include it in the same commit"]
    if pending.lacks:
        notes.append(
            "deploys are blocked until the trust root has enough signatures: gitmesh trust sign --key FILE"
        )
    return renamed.differing(files), notes


def _removed_key_steps(checkout: Checkout, chain: RootChain, pending: PendingRoot) -> list[str]:
    """What is left to do about the people's keys that the root takes out, whichever command did it."""
    gone = set() if chain.newest is None else removed_person_keys([chain.newest.root, pending.root])
    if not gone:
        return []
    signing = ", ".join(chain.people.describe(key) for key in sorted(gone) if is_person_key(key))
    return [
        *([f"remove access to the git host for {signing}"] if signing else []),
        *exposure_to_keys(checkout, gone),
    ]


def _check_vault_not_revoked(checkout: Checkout, chain: RootChain, pending: PendingRoot) -> None:
    """Raise CommandError where the root would make a revoked machine the vault. A node that has a token waits
    for its next machine, whose keys these may be."""
    vault = pending.root.roles.vault
    node = checkout.mesh.nodes.get(vault.node)
    is_new = chain.newest is not None and vault != chain.newest.root.roles.vault
    if is_new and node is not None and node.state == "revoked" and node.enrol is None:
        waited = chain.pending is not None and vault == chain.pending.root.roles.vault
        raise CommandError(
            f"trust root {pending.root.version} would make the revoked node `{vault.node}` the vault; "
            "nothing was written",
            f"gitmesh node {'revoke' if waited else 'replace'} {vault.node}",
        )


def without_vault_on(checkout: Checkout, node: str) -> tuple[Changes, list[str]]:
    """What takes a new vault on `node`, whose machine goes, out of the root that pending; and what to say of
    that. The root's other changes stay. Raises CommandError."""
    if checkout.mesh.next_vault != node:
        return {}, _unpublished_vault_notes(checkout) if checkout.mesh.vault == node else []
    chain = load_root_chain(checkout, keep=False)
    newest, pending = chain.newest, chain.pending
    if newest is None or pending is None or pending.root.roles.vault == newest.root.roles.vault:
        return {}, []
    vault = newest.root.roles.vault
    root = with_roles(pending.root, vault=vault)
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


def _unpublished_vault_notes(checkout: Checkout) -> list[str]:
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


def _expires_sooner(root: Root, before: Root) -> bool:
    """Whether it does by more than a day, which no wrong time zone explains."""
    return root.expires < before.expires - 86400


def voided_signers(chain: RootChain, proposed: PendingRoot) -> tuple[str, ...]:
    """Whose signatures are void, since the root that waited is another now."""
    if chain.newest is None or chain.pending is None or chain.pending.root == proposed.root:
        return ()
    return signers(chain.newest, chain.pending)


def _without_removals(files: Changes) -> dict[str, bytes]:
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


def signing_warnings(chain: RootChain, pending: PendingRoot) -> list[str]:
    """What whoever signs should know of the root, and could not know of the one before."""
    root, people = pending.root, chain.people
    if chain.newest is None:
        return list(root_risks(root, people))
    before, warnings = chain.newest.root, []
    if _expires_sooner(root, before):
        cause = f"it was created on a machine whose clock showed {day_of(root.issued)}"
        warnings.append(
            f"this trust root expires earlier than trust root {before.version} ({day_of(before.expires)}): "
            f"{cause}"
        )
    warnings += readmitted_keys([each.root for each in chain.chain], root, people)
    known = root_risks(before, people)
    return [*warnings, *(each for each in root_risks(root, people) if each not in known)]
