"""Request a secret through git, and fetch and decrypt the vault's response."""

from __future__ import annotations

from pathlib import Path

from gitmesh import fsops
from gitmesh.app.checks.trust_roots import newest_verified_root
from gitmesh.app.edits.request_edits import request_changes
from gitmesh.app.edits.save_edits import MeshEdit
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.keys.recipients import check_key_not_removed, load_current_roots
from gitmesh.app.names import matching_ids, only_match, select_id
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.input_text import decode_input
from gitmesh.app.workspace.local_git import mailbox_url
from gitmesh.app.workspace.origin import fetch_files, operator_access
from gitmesh.trust import canonical
from gitmesh.trust.documents import Root
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import AgeKey, InvalidKeyError, raw_signing_key
from gitmesh.trust.people import People
from gitmesh.trust.reveals import RevealedValue, open_revealed, read_revealed, reveal_recipients
from gitmesh.trust.secret import Secret
from gitmesh.vault.mailbox import REVEAL


def request_reveal(checkout: Checkout, name: str, to: str | None) -> MeshEdit:
    """Return the edit that asks the vault to reveal the secret `name` to a key. Raises CommandError."""
    resolution, refused = checkout.resolve()
    name = select_id(name, resolution.secrets, "secret", refused=refused)
    roots = load_current_roots(checkout)
    key = _choose_recipient(roots.chain[-1].root, roots.people, to)
    check_key_not_removed(roots, key)
    notes = (
        f"once this is deployed and the vault has run: gitmesh reveal {name} --open --key FILE",
        f"after reading the secret: gitmesh reveal {name} --done",
    )
    return MeshEdit(checkout, request_changes(checkout, "reveals", {(name,): key}), [name], notes)


def cancel_reveal(checkout: Checkout, name: str) -> MeshEdit:
    """Return the edit that removes a reveal request. Raise UsageError if there is none."""
    name = select_id(name, checkout.mesh.reveals, "request to reveal")
    return MeshEdit(checkout, request_changes(checkout, "reveals", {(name,): None}), [name])


def _choose_recipient(root: Root, people: People, to: str | None) -> str:
    """Return the trusted key given as text or a file in `to`, or the only candidate. Raises UsageError."""
    candidates = reveal_recipients(root)
    choices = ", ".join(map(people.describe_full, candidates))
    if to is None and len(candidates) == 1:
        return candidates[0]
    if to is None:
        raise UsageError(f"no recipient was specified\n  pass --to with one of {choices}")
    text = decode_input(Path(to).read_bytes(), Path(to)) if Path(to).is_file() else to
    if to.startswith("AGE-SECRET-KEY-"):
        raise UsageError("--to was given a private key\n  pass the key's file name or its public key")
    line = _public_key_in(text)
    if line in candidates:
        return line
    if line.startswith("sk-ssh-"):
        raise UsageError(
            f"a hardware security key can sign but cannot decrypt\n  pass --to with one of {choices}"
        )
    raise UsageError(
        f"{to}: the trust root has no such key\n  pass --to with one of {choices}", "gitmesh trust show"
    )


def _public_key_in(text: str) -> str:
    """Return the public key in `text`. Accepts a private age key, because a recovery key has no .pub file."""
    try:
        return AgeKey.from_file(text).public_text
    except InvalidKeyError:
        return " ".join(text.split()[:2])


def fetch_revealed(
    checkout: Checkout, name: str, mailbox: str | None, credentials: Path | None
) -> RevealedValue:
    """Fetch a revealed secret and verify that the current vault signed it. Raises CommandError, RepoError."""
    if requested := matching_ids(name, checkout.mesh.reveals):
        name = only_match(name, requested)
    root = newest_verified_root(checkout).root
    url = mailbox or mailbox_url(checkout.folder, checkout.mesh.origin, checkout.mesh.mailbox)
    access = operator_access(checkout.folder, credentials)
    if not url:
        raise UsageError("mesh.yaml defines no mailbox, and --mailbox was not passed")
    blob = (fetch_files(url, REVEAL, access) or {}).get(f"{name}.json")
    if blob is None:
        raise CommandError(
            f"the vault has not revealed `{name}`\n  check that the request is approved and deployed, and "
            "that the vault's node has pulled since then",
            "gitmesh status",
        )
    try:
        document = read_revealed(blob, root.mesh, raw_signing_key(root.roles.vault.sign))
    except VerificationError as error:
        raise CommandError(
            f"the mailbox entry for `{name}` cannot be verified as coming from the vault: {error.message}"
        ) from None
    if document.secret != name:
        raise CommandError(f"the mailbox entry for `{name}` belongs to another secret")
    return document


def save_revealed(document: RevealedValue, save: Path) -> None:
    """Write the still encrypted value to the file `save`, in a form that `age -d` can decrypt."""
    fsops.write(save.absolute(), canonical.from_base64(document.ct), 0o600)


def decrypt_revealed(document: RevealedValue, key_file: Path) -> Secret:
    """Decrypt a revealed value with the private key in `key_file`. Raises CommandError."""
    try:
        return open_revealed(document, key_file)
    except InvalidKeyError as error:
        fix = error.fix or f"gitmesh reveal {document.secret} --open --save {document.secret}.age"
        raise CommandError(error.message, fix) from None
    except FileNotFoundError:
        raise UsageError(f"{key_file} does not exist") from None
    except VerificationError as error:
        raise CommandError(f"{error.message}; the secret was revealed to {document.to}") from None
