"""Propose, sign and write the next version of a mesh's trust root."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.checks.trust_roots import check_root_is_newest, verified_roots
from gitmesh.app.edits.save_edits import Changes, write_changes
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.keys.exposure_warnings import key_removal_warnings
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.git_advice import pull_command
from gitmesh.app.workspace.local_git import stage_with_rotations
from gitmesh.app.workspace.origin import fetch_origin_state
from gitmesh.core.model.refusal import Code
from gitmesh.deploy.blockers import SET_VAULT_COMMAND, describe_lost_vault
from gitmesh.repo.git.transport import RepoError
from gitmesh.text.wording import day_of
from gitmesh.trust.documents import DeployerRole, Role, Root, VaultRole
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import Signer
from gitmesh.trust.people import NOBODY, People, is_person_key, new_people_files, removed_person_keys
from gitmesh.trust.root import LIFETIME, TrustedRoot
from gitmesh.trust.root_risks import readmission_warnings, root_risks
from gitmesh.trust.sops_rules import RULES, sops_rules
from gitmesh.trust.ssh_sign import load_any_signer
from gitmesh.trust.sshsig import raw_of, verifying_key
from gitmesh.trust.succession import (
    PENDING_ROOT_PATH,
    PendingRoot,
    pending_root_signers,
    propose,
    read_pending_root,
    root_differences,
    successor_root,
    with_signature,
)

EXPIRY_WARNING_SECONDS = 365 * 86400
"""How long before a trust root expires gitmesh starts to warn."""


class RootChain(Struct, frozen=True):
    """The trust roots of a clone, oldest first, with the pending trust root and the key owners."""

    chain: tuple[TrustedRoot, ...]
    pending: PendingRoot | None
    people: People = NOBODY

    @property
    def newest(self) -> TrustedRoot | None:
        """Return the newest fully signed trust root, or None if there is none yet."""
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
    """An edit that did not change the trust root. It may have written or removed other files."""

    pending: PendingRoot | None
    written: Sequence[str]
    removed: Sequence[str]
    next_steps: Sequence[str]
    staged: bool


class RootAlreadySigned(Struct, frozen=True):
    """A pending trust root that every given key had already signed."""

    pending: PendingRoot
    people: People
    next_steps: Sequence[str]


RootUpdate = RootWritten | RootUnchanged | RootAlreadySigned


def with_roles(root: Root, /, **roles: Role | DeployerRole | VaultRole) -> Root:
    return replace(root, roles=replace(root.roles, **roles))


def change_root(checkout: Checkout, edit: RootEdit, signing: RootSigning) -> RootUpdate:
    """Create the next trust root by applying `edit`, then sign and write it. Raises CommandError.

    If a trust root is already pending, it is edited instead, so that both changes are signed together.
    """
    files = {**new_people_files(checkout.files, edit.key_files), **edit.files}
    chain = load_root_chain(checkout)
    newest, pending = chain.newest, chain.pending
    if newest is None:
        sign = "gitmesh genesis" if pending is None else "gitmesh trust sign --key FILE"
        raise CommandError(f"{checkout.folder} has no trust root yet", sign)
    check_root_is_newest(checkout, newest.root.version)
    now = int(time.time())
    before = newest.root if pending is None else pending.root
    if pending is None:
        root = edit.apply(successor_root(newest, now))
    elif edit.renews and before.expires > now + EXPIRY_WARNING_SECONDS:
        root = before  # the pending trust root is already valid for long enough
    else:
        root = edit.apply(replace(before, issued=now, expires=now + LIFETIME))
    if root == before or not (edit.renews or root_differences(before, root)):
        if pending is not None and signing.keys:
            return _sign_and_write(checkout, chain, pending, signing, files=files, next_steps=edit.next_steps)
        if changed := checkout.differing(files):
            write_changes(checkout, changed)
        staged = bool(changed) and stage_with_rotations(checkout.folder, changed)
        removed = [path for path, blob in changed.items() if blob is None]
        return RootUnchanged(pending, list(_without_removals(changed)), removed, edit.next_steps, staged)
    if edit.renews and _expires_sooner(root, newest.root):
        raise CommandError(
            f"trust root {root.version} would expire on {day_of(root.expires)}, earlier than the current "
            f"one ({day_of(newest.root.expires)}); nothing was written\n"
            f"check this machine's clock, which shows {day_of(now)}",
            "sudo timedatectl set-ntp true",
        )
    try:
        proposed = propose(newest, root)
    except VerificationError as error:
        raise UsageError(error.detail) from None
    return _sign_and_write(checkout, chain, proposed, signing, files=files, next_steps=edit.next_steps)


def sign_pending_root(checkout: Checkout, signing: RootSigning) -> RootUpdate:
    """Add signatures to the pending trust root. Raise CommandError if there is none."""
    chain = load_root_chain(checkout)
    if chain.pending is None:
        update = f"{pull_command(checkout.folder)} && gitmesh trust show"
        raise CommandError("this clone has no pending trust root to sign", update)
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
    keys = [load_signer(each) for each in signing.keys]
    if keys and chain.pending is not None and pending.blob == chain.pending.blob and not files:
        signed = {raw_of(verifying_key(each)) for each in pending_root_signers(chain.newest, pending)}
        if all(raw_of(verifying_key(each.public_text)) in signed for each in keys):
            return RootAlreadySigned(pending, chain.people, next_steps)
    pending = _add_signatures(chain, pending, keys, signing.confirm)
    files = {
        pending.path: pending.blob,
        **checkout.differing({**files, **_files_for_signed_root(checkout, pending)}),
    }
    next_steps = next_steps or _removed_key_steps(checkout, chain, pending)
    write_changes(checkout, files)
    staged = stage_with_rotations(checkout.folder, files)
    return RootWritten(chain, pending, list(_without_removals(files)), next_steps, staged)


def _add_signatures(
    chain: RootChain, pending: PendingRoot, keys: Sequence[Signer], confirm: Callable[[Root], None]
) -> PendingRoot:
    """Call `confirm`, then sign with `keys`, if any. Raise CommandError if one is not a root key."""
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
    """Return the changes that update `.sops.yaml` and remove the pending file, once fully signed."""
    if pending.path == PENDING_ROOT_PATH:
        return {}
    return {RULES: sops_rules(pending.root)} | (
        {PENDING_ROOT_PATH: None} if PENDING_ROOT_PATH in checkout.files else {}
    )


def draft_vault_rename(
    renamed: Checkout, old: str, new: str, signing: RootSigning
) -> tuple[Changes, list[str]]:
    """Return the changes and notes for a trust root that renames the vault's node. Raises CommandError.

    The vault keeps its keys and epoch, so the secrets that it has sealed stay valid.
    """
    chain = load_root_chain(renamed)
    newest, pending = chain.newest, chain.pending
    if newest is None:
        return {}, []
    check_root_is_newest(renamed, newest.root.version)
    root = successor_root(newest, int(time.time())) if pending is None else pending.root
    if root.roles.vault.node not in (old, new):
        return {}, []  # the pending trust root moves the vault to another node
    root = with_roles(root, vault=replace(root.roles.vault, node=new))
    changes = root_differences(newest.root, root)
    if not changes:
        return {PENDING_ROOT_PATH: None}, []
    if changes.keys() != {"vault"} or root.roles.vault != replace(newest.root.roles.vault, node=new):
        # Anyone may have written the other changes, so they must be reviewed with `trust sign`.
        signing = replace(signing, keys=())
    if pending is None or pending.root != root:
        pending = propose(newest, root)
    _check_vault_not_revoked(renamed, chain, pending)
    signing.review(chain, pending)
    pending = _add_signatures(chain, pending, [load_signer(each) for each in signing.keys], signing.confirm)
    files = {pending.path: pending.blob, **_files_for_signed_root(renamed, pending)}
    notes = [f"trust root {root.version} has the new name of the vault's node; include it in the same commit"]
    if pending.lacks:
        notes.append(
            "deploys are blocked until the trust root has enough signatures: gitmesh trust sign --key FILE"
        )
    return renamed.differing(files), notes


def _removed_key_steps(checkout: Checkout, chain: RootChain, pending: PendingRoot) -> list[str]:
    """Return the manual steps needed for the operator and recovery keys that `pending` removes."""
    removed = set() if chain.newest is None else removed_person_keys([chain.newest.root, pending.root])
    if not removed:
        return []
    signing = ", ".join(chain.people.describe(key) for key in sorted(removed) if is_person_key(key))
    return [
        *([f"remove access to the git host for {signing}"] if signing else []),
        *key_removal_warnings(checkout, removed),
    ]


def _check_vault_not_revoked(checkout: Checkout, chain: RootChain, pending: PendingRoot) -> None:
    """Raise CommandError if `pending` would make a revoked machine the vault.

    A revoked node with a token is allowed, because the keys may belong to its replacement.
    """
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


def cancel_vault_move(checkout: Checkout, node: str) -> tuple[Changes, list[str]]:
    """Return the changes and notes that cancel a pending move of the vault to the departing `node`.

    The pending trust root keeps its other changes. Raises CommandError.
    """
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
    if not root_differences(newest.root, root):
        return {PENDING_ROOT_PATH: None}, notes
    notes.append("the trust root's other changes must be signed again: gitmesh trust sign --key FILE")
    return {PENDING_ROOT_PATH: propose(newest, root).blob}, notes


def _unpublished_vault_notes(checkout: Checkout) -> list[str]:
    """Return a note if the departing vault node is named by a trust root that is not deployed yet.

    That trust root is fully signed, so only a later version can undo it.
    """
    try:
        roots = [each.root for each in verified_roots(checkout, keep=False)]
        if len({each.roles.vault.node for each in roots}) < 2:
            return []  # the vault never moved, and a clone that resets trust must not see old roots
        with fetch_origin_state(checkout.folder) as main:
            head = main.head
    except (CommandError, RepoError, VerificationError):
        return []  # `gitmesh deploy` reports the problem
    if head is None or head.trusted.root.roles.vault.node == roots[-1].roles.vault.node:
        return []
    return [f"deploys are blocked because {describe_lost_vault(roots[-1])}: {SET_VAULT_COMMAND}"]


def _expires_sooner(root: Root, before: Root) -> bool:
    """Return whether `root` expires over a day earlier than `before`, which no time zone error explains."""
    return root.expires < before.expires - 86400


def voided_signers(chain: RootChain, proposed: PendingRoot) -> tuple[str, ...]:
    """Return the keys that must sign again because `proposed` replaces the pending trust root."""
    if chain.newest is None or chain.pending is None or chain.pending.root == proposed.root:
        return ()
    return pending_root_signers(chain.newest, chain.pending)


def _without_removals(files: Changes) -> dict[str, bytes]:
    return {path: blob for path, blob in files.items() if blob is not None}


def load_signer(path: Path) -> Signer:
    """Load a gitmesh or OpenSSH signing key from `path`. Raises UsageError and InvalidKeyError."""
    try:
        return load_any_signer(path)
    except OSError as error:
        raise UsageError(f"{path}: {error.strerror}") from None


def load_root_chain(checkout: Checkout, *, keep: bool = True) -> RootChain:
    """Load and verify the checkout's signed and pending trust roots. Raises CommandError.

    With `keep`, store the first root in the git directory, so that another chain is refused later.
    """
    for each in checkout.refused:
        if each.code is Code.FILE_CONFLICT and each.subject.startswith("trust/"):
            raise CommandError(
                f"{each.subject}: {each.message}; {each.answers[0].text}", each.answers[0].command
            )
    chain = verified_roots(checkout, keep=keep)
    newest = chain[-1] if chain else None
    try:
        blob = checkout.files.get(PENDING_ROOT_PATH)
        people = People.read(checkout.files)
        return RootChain(chain, None if blob is None else read_pending_root(newest, blob, people), people)
    except VerificationError as error:
        raise CommandError(f"trust/: {error.message}", "gitmesh check") from None


def signing_warnings(chain: RootChain, pending: PendingRoot) -> list[str]:
    """Return warnings about the risks that `pending` adds to those of the current trust root."""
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
    warnings += readmission_warnings([each.root for each in chain.chain], root, people)
    known = root_risks(before, people)
    return [*warnings, *(each for each in root_risks(root, people) if each not in known)]
