"""Read nodes' confirmations, each signed by its node and limited to the secrets approved for it.

They report which version is set at a backend and deliver issued values (C5). They also list the versions that
a node has seen, which lets the vault detect an outdated store (S49).
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.rotation import Slot
from gitmesh.trust.counters import NEVER_SEEN, HighWaterMark
from gitmesh.trust.document_bytes import read_signed
from gitmesh.trust.documents import Confirm, SecretKind
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import SealingKey
from gitmesh.trust.seal import OpenedConfirms
from gitmesh.trust.shortcuts import fingerprint
from gitmesh.trust.vault_index import INDEX, INDEX_PARTS, IndexSecret, VaultIndex
from gitmesh.trust.verify import MAX_MAILBOX_DOCUMENT
from gitmesh.trust.witness import is_held
from gitmesh.vault.approved_secrets import ApprovedSecrets
from gitmesh.vault.idle import SeenConfirms
from gitmesh.vault.mailbox import BACKUP, CONFIRMS, REVEAL, SEALED, Mailbox
from gitmesh.vault.state import VaultState

_MAX_VERSION_LEAD = 1000
"""How far a claimed version may exceed the known one. A larger claim is false, and accepting it could exhaust
the version numbers."""


class IssuedValue(Struct, frozen=True):
    """An issued value that an applier sealed to the vault, with its login slot and intended version."""

    node: str
    epoch: int
    sealed: str
    slot: Slot
    version: int


class IncomingConfirms(Struct):
    """The information gathered from the mailbox.

    - `confirmed`: the latest confirmation, and so the version seen, by secret and node.
    - `signed`: the highest version in an index signed by one of this mesh's vaults, by secret.
    - `held`: the values of nodes that reject the vault's value as older, by secret and node.
    - `marks`: the newest confirmations document of each node. `seen` describes its content, by ref.
    - `published`: the files in each node's `sealed` ref, with the index if this vault signed it.
    """

    confirmed: dict[str, dict[str, Confirm]] = field(default_factory=dict)
    signed: dict[str, int] = field(default_factory=dict)
    issued: dict[str, IssuedValue] = field(default_factory=dict)
    held: dict[str, dict[str, Confirm]] = field(default_factory=dict)
    marks: dict[str, HighWaterMark] = field(default_factory=dict)
    seen: dict[str, SeenConfirms] = field(default_factory=dict)
    published: dict[str, tuple[dict[str, bytes], VaultIndex | None]] = field(default_factory=dict)
    remarks: list[str] = field(default_factory=list)

    @property
    def has_history(self) -> bool:
        """Return whether any node has received a secret before."""
        return bool(self.signed or self.confirmed)

    def claimed_version(self, secret: str, node: str) -> int:
        """Return the version of `secret` that `node` claims to have, or 0."""
        confirm = self.confirmed.get(secret, {}).get(node)
        return 0 if confirm is None else confirm.version

    def highest_version(self, secret: str) -> int:
        """Return the highest version of `secret` in any index or confirmation, or 0."""
        claims = (each.version for each in self.confirmed.get(secret, {}).values())
        return max(self.signed.get(secret, 0), *claims, 0)


def fetch_confirms(
    mailbox: Mailbox, approved_secrets: ApprovedSecrets, state: VaultState, key: SealingKey
) -> IncomingConfirms:
    """Fetch and verify confirmations and published indexes. Raise `RepoError` if the mailbox fails."""
    nodes = approved_secrets.readers()
    refs = [f"{kind}{node}" for kind in (CONFIRMS, SEALED) for node in nodes]
    commits = mailbox.fetch([*refs, BACKUP, REVEAL])  # one fetch; the last two refs are used later
    incoming = IncomingConfirms(marks=dict(state.confirms))
    for node in nodes:
        commit = commits.get(f"{SEALED}{node}")
        if commit is not None:
            _record_published(mailbox.files(f"{SEALED}{node}", commit), node, approved_secrets, incoming)
    for node in nodes:
        commit = commits.get(f"{CONFIRMS}{node}")
        if commit is None:
            continue
        try:
            opened = mailbox.open_confirms(commit, nodes[node], approved_secrets.mesh, key)
            mark = HighWaterMark(opened.document.seq, opened.digest, opened.document.epoch)
            incoming.marks[node] = incoming.marks.get(node, NEVER_SEEN).advance(
                mark, f"confirmations from {node}"
            )
        except VerificationError as error:
            hint = {
                VerificationReason.ROLLBACK: (
                    f"; this clears when {node} resends its confirmations, within an hour if its clock is "
                    "correct, plus however far that clock was ahead before"
                ),
                VerificationReason.SIGNATURE: (
                    "; after `node replace`, these confirmations come from the old machine and need no action"
                ),
                VerificationReason.UNSEAL: (
                    "; after the vault is replaced, these confirmations are for the old vault and need no "
                    "action"
                ),
            }.get(error.why, "")
            incoming.remarks.append(f"{node}: {error.message}{hint}")
            continue
        sender = replace(nodes[node], grants={}, answers_from={}, secrets={}, left=None)
        incoming.seen[f"{CONFIRMS}{node}"] = SeenConfirms(sender, mark.seq, fingerprint(opened.confirms))
        _record_confirms(opened, node, approved_secrets, state, incoming)
    return incoming


def _record_published(
    files: dict[str, bytes], node: str, approved_secrets: ApprovedSecrets, incoming: IncomingConfirms
) -> None:
    """Add a node's `sealed` files to `incoming`, with the secret versions in a validly signed index."""
    for signer in approved_secrets.signers:
        index = signed_index(files, signer, approved_secrets.mesh, node)
        if index is None:
            continue
        for secret, entry in index.secrets.items():
            incoming.signed[secret] = max(incoming.signed.get(secret, 0), _highest_in_entry(entry))
        own = signer == approved_secrets.signers[0] and index.epoch == approved_secrets.vault.epoch
        incoming.published[node] = (files, index if own else None)
        return
    incoming.published[node] = (files, None)


def signed_index(files: Mapping[str, bytes], signer: bytes, mesh: str, node: str) -> VaultIndex | None:
    """Return the index in `files` if the raw key `signer` signed it for `node`, otherwise None."""
    try:
        index, _ = read_signed(
            VaultIndex,
            files.get(INDEX, b""),
            mesh,
            keys=[signer],
            limit=MAX_MAILBOX_DOCUMENT,
            layout=INDEX_PARTS,
            files=files,
        )
    except VerificationError:
        return None
    return index if index.node == node else None


def _highest_in_entry(entry: IndexSecret) -> int:
    return entry.version if entry.next is None else max(entry.version, entry.next.version)


def _record_confirms(
    opened: OpenedConfirms,
    node: str,
    approved_secrets: ApprovedSecrets,
    state: VaultState,
    incoming: IncomingConfirms,
) -> None:
    """Add a node's confirmations to `incoming`, ignoring unapproved secrets and implausible versions."""
    for secret, confirm in sorted(opened.confirms.items()):
        if secret not in approved_secrets.secrets or not approved_secrets.roles(secret, node):
            if confirm.issued is not None and not is_held(confirm):
                incoming.remarks.append(
                    f"{node} delivered a value for {secret}, which it is not allowed to issue"
                )
            continue
        if confirm.applied or confirm.authenticated or confirm.wrong is not None:
            before = state.secrets.get(secret)
            known = max(0 if before is None else before.version, incoming.signed.get(secret, 0))
            if confirm.version > known + _MAX_VERSION_LEAD:
                incoming.remarks.append(
                    f"{node} confirmed version {confirm.version} of {secret}, which the vault never issued"
                )
                continue
            incoming.confirmed.setdefault(secret, {})[node] = confirm
        if is_held(confirm):
            incoming.held.setdefault(secret, {})[node] = confirm
        elif confirm.issued is not None:
            _record_issued(
                opened.document.epoch,
                secret,
                confirm,
                node=node,
                approved_secrets=approved_secrets,
                incoming=incoming,
            )


def _record_issued(
    epoch: int,
    secret: str,
    confirm: Confirm,
    *,
    node: str,
    approved_secrets: ApprovedSecrets,
    incoming: IncomingConfirms,
) -> None:
    """Add an issued value to `incoming` if `node` may issue it, otherwise add a remark."""
    if approved_secrets.secrets[secret].kind is SecretKind.ISSUED and node in approved_secrets.appliers(
        secret
    ):
        assert confirm.issued is not None
        incoming.issued[secret] = IssuedValue(
            node, epoch, confirm.issued, "b" if confirm.slot == "b" else "a", confirm.version
        )
    else:
        incoming.remarks.append(f"{node} delivered a value for {secret}, which it is not allowed to issue")
