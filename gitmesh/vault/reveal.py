"""Seal each secret requested in `reveals.yaml` once, to the key that the approval specifies.

The key must also be an approver or recovery key in the trust root, so approving a deploy cannot grant read
access that the root does not.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field

from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import SigningKey
from gitmesh.trust.reveals import read_revealed, reveal_recipients, seal_revealed
from gitmesh.vault.approved_secrets import ApprovedSecrets
from gitmesh.vault.mailbox import REVEAL, Mailbox
from gitmesh.vault.store import StoredValue


class RevealUpdate(Struct):
    """The reveal ref's `published` and new `files`, and the key that each secret was `revealed` to."""

    published: Mapping[str, bytes] = field(default_factory=dict)
    files: dict[str, bytes] = field(default_factory=dict)
    revealed: dict[str, str] = field(default_factory=dict)
    actions: list[str] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)


def prepare_reveals(
    mailbox: Mailbox,
    approved_secrets: ApprovedSecrets,
    values: Mapping[str, StoredValue],
    *,
    before: Mapping[str, str],
    sign: SigningKey,
    now: int,
) -> RevealUpdate:
    """Seal the approved reveals that are not yet recorded in `before`. Raises `RepoError`.

    The caller publishes the files and then stores `revealed`.
    """
    found = RevealUpdate(published=_fetch_published_reveals(mailbox))
    allowed = reveal_recipients(approved_secrets.head.trusted.root)
    for secret, approved in sorted(approved_secrets.secrets.items()):
        if approved.reveal is None:
            continue
        to, name = approved.reveal, f"{secret}.json"
        existing = found.published.get(name)
        if existing is not None and _is_own_reveal(existing, secret, to, approved_secrets, sign):
            found.files[name] = existing
        elif before.get(secret) == to:
            pass  # reveal only once: whoever deleted the file has the value or must request it again
        elif to not in allowed:
            found.remarks.append(
                f"{secret}: not revealed to {to[:40]}…, because that key is not in the trust root"
            )
            continue
        elif secret not in values:
            found.remarks.append(f"{secret}: will be revealed when it has a value")
            continue
        else:
            value, epoch = values[secret], approved_secrets.vault.epoch
            found.files[name] = seal_revealed(
                value.value,
                approved_secrets.mesh,
                now,
                epoch=epoch,
                secret=secret,
                version=value.version,
                to=to,
                vault=sign,
            )
            found.actions.append(f"the vault revealed {secret} to {to[:40]}…")
        found.revealed[secret] = to
        found.remarks.append(f"{secret}: revealed; after reading it, run: gitmesh reveal {secret} --done")
    return found


def _fetch_published_reveals(mailbox: Mailbox) -> Mapping[str, bytes]:
    commit = mailbox.fetch([REVEAL]).get(REVEAL)
    return {} if commit is None else mailbox.files(REVEAL, commit)


def _is_own_reveal(
    blob: bytes, secret: str, to: str, approved_secrets: ApprovedSecrets, sign: SigningKey
) -> bool:
    """Return whether this vault signed `blob`, in its current epoch, as a reveal of `secret` to `to`."""
    try:
        document = read_revealed(blob, approved_secrets.mesh, sign.public)
    except VerificationError:
        return False
    return (document.secret, document.to, document.epoch) == (secret, to, approved_secrets.vault.epoch)
