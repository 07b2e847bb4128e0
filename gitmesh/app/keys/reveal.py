"""Request a secret through git, and fetch and decrypt the vault's response."""

from __future__ import annotations

from pathlib import Path

from gitmesh import fsops
from gitmesh.app.errors import CommandError, UsageError, did_you_mean, unknown_name_error
from gitmesh.app.keys.leavers import check_stays, current_roots
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.clone import access_from, fetch_files
from gitmesh.app.workspace.request_edits import with_entries
from gitmesh.app.workspace.save_edits import Edit
from gitmesh.app.workspace.trust_roots import root_of
from gitmesh.trust import canonical
from gitmesh.trust.documents import Root
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import AgeKey, InvalidKeyError, raw_sign
from gitmesh.trust.people import People
from gitmesh.trust.reveals import RevealedValue, may_read, open_revealed, read_revealed
from gitmesh.trust.secret import Secret
from gitmesh.vault.mailbox import REVEAL


def request_reveal(checkout: Checkout, name: str, to: str | None) -> Edit:
    """Return the edit that asks the vault to reveal the secret `name` to a key. Raises CommandError."""
    resolution, refused = checkout.resolve()
    secrets = resolution.secrets
    if name not in secrets:
        raise unknown_name_error("secret", name, secrets, refused)
    roots = current_roots(checkout)
    key = _choose_recipient(roots.chain[-1].root, roots.people, to)
    check_stays(roots, key)
    notes = (
        f"once this is deployed and the vault has run: gitmesh reveal {name} --open --key FILE",
        f"after reading the secret: gitmesh reveal {name} --done",
    )
    return Edit(checkout, with_entries(checkout, "reveals", {(name,): key}), [name], notes)


def cancel_reveal(checkout: Checkout, name: str) -> Edit:
    """Return the edit that removes a reveal request. Raise UsageError if there is none."""
    reveals = checkout.mesh.reveals
    if name not in reveals:
        raise UsageError(f"there is no request to reveal `{name}`{did_you_mean(name, sorted(reveals))}")
    return Edit(checkout, with_entries(checkout, "reveals", {(name,): None}), [name])


def _choose_recipient(root: Root, people: People, to: str | None) -> str:
    """Return the trusted key given as text or a file in `to`, or the only candidate. Raises UsageError."""
    able = may_read(root)
    these = ", ".join(map(people.whole, able))
    if to is None and len(able) == 1:
        return able[0]
    if to is None:
        raise UsageError(f"no recipient was specified\n  pass --to with one of {these}")
    try:
        text = Path(to).read_text("utf-8") if Path(to).is_file() else to
    except UnicodeDecodeError:
        raise UsageError(f"{to} is not a public key") from None
    if to.startswith("AGE-SECRET-KEY-"):
        raise UsageError("--to was given a private key\n  pass the key's file name or its public key")
    line = _public_key_in(text)
    if line in able:
        return line
    if line.startswith("sk-ssh-"):
        raise UsageError(
            f"a hardware security key can sign but cannot decrypt\n  pass --to with one of {these}"
        )
    raise UsageError(
        f"{to}: the trust root has no such key\n  pass --to with one of {these}", "gitmesh trust show"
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
    root = root_of(checkout).root
    url, access = mailbox or checkout.mesh.mailbox, access_from(checkout.folder, credentials)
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
        document = read_revealed(blob, root.mesh, raw_sign(root.roles.vault.sign))
    except VerificationError as wrong:
        raise CommandError(
            f"the mailbox entry for `{name}` cannot be verified as coming from the vault: {wrong.message}"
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
    except InvalidKeyError as wrong:
        fix = wrong.fix or f"gitmesh reveal {document.secret} --open --save {document.secret}.age"
        raise CommandError(wrong.message, fix) from None
    except FileNotFoundError:
        raise UsageError(f"{key_file} does not exist") from None
    except VerificationError as wrong:
        raise CommandError(f"{wrong.message}; the secret was revealed to {document.to}") from None
