"""Find the secrets and provider answers that have not reached a node yet (B11).

This reads the mailbox refs of the vault and the providers, so it also works if the node has not reported.
"""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.dependencies import Dependency, unmet_dependencies
from gitmesh.core.model.rotation import reader_version
from gitmesh.trust.document_bytes import read_signed
from gitmesh.trust.documents import Answers, Slice, sealed_name
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import raw_signing_key
from gitmesh.trust.vault_index import INDEX, INDEX_PARTS, VaultIndex, rotation_state_of
from gitmesh.trust.verify import Head, accept_answers


def find_missing_inputs(
    declaration: Declaration,
    slice_: Slice,
    head: Head,
    sealed: Mapping[str, bytes],
    answers: Mapping[str, bytes],
) -> tuple[tuple[Dependency, ...], tuple[str, ...]]:
    """Return the node's unmet dependencies, and a message for each input that fails verification.

    `sealed` holds the files of the node's `sealed` ref, and `answers` the document from each providing node.
    """
    errors: list[str] = []
    secrets: set[str] = set()
    try:
        secrets = _delivered_secrets(declaration, slice_, head, sealed)
    except VerificationError as refused:
        errors.append(f"vault: {refused.message}")
    fields: dict[str, Mapping[str, object]] = {}
    for node in sorted(answers):
        try:
            document = _verify_answers(slice_, head, node, answers[node])
        except VerificationError as refused:
            errors.append(f"{node}: {refused.message}")
            continue
        expected = {to: spec for to, spec in declaration.answers.items() if spec.node == node}
        accepted, refusals = accept_answers(document, expected)
        fields |= accepted
        errors += [f"{node}: {each.message}" for each in refusals]
    return unmet_dependencies(declaration, secrets, fields), tuple(errors)


def _delivered_secrets(
    declaration: Declaration, slice_: Slice, head: Head, sealed: Mapping[str, bytes]
) -> set[str]:
    """Return the IDs of the secrets that the node's services can read now. Raises `VerificationError`."""
    index = read_vault_index(slice_, head, sealed)
    arrived = set()
    for secret, entry in ({} if index is None else index.secrets).items():
        state, spec = rotation_state_of(secret, entry), declaration.secrets.get(secret)
        value = reader_version(state)
        elsewhere = value == state.current and spec is not None and entry.by not in (None, spec.by)
        if value is not None and not elsewhere and sealed_name(secret, value.slot) in sealed:
            arrived.add(secret)
    return arrived


def read_vault_index(slice_: Slice, head: Head, sealed: Mapping[str, bytes]) -> VaultIndex | None:
    """Return the vault index in a node's sealed files, or None if absent. Raises `VerificationError`."""
    if INDEX not in sealed:
        return None
    root = head.trusted.root
    vault = root.roles.vault
    index, _ = read_signed(
        VaultIndex,
        sealed[INDEX],
        root.mesh,
        keys=[raw_signing_key(vault.sign)],
        layout=INDEX_PARTS,
        files=sealed,
    )
    if (index.node, index.epoch) != (slice_.node, vault.epoch):
        raise VerificationError(VerificationReason.NOT_IN_MESH, "the index belongs to another node or epoch")
    return index


def _verify_answers(slice_: Slice, head: Head, node: str, blob: bytes) -> Answers:
    """Verify and return the answers that the providing `node` sent to the slice's node."""
    source = slice_.answers_from[node]
    document, _ = read_signed(Answers, blob, head.trusted.root.mesh, keys=[raw_signing_key(source.sign)])
    if (document.node, document.for_, document.epoch) != (node, slice_.node, source.epoch):
        raise VerificationError(
            VerificationReason.EPOCH, "the provider's answers belong to another node or epoch"
        )
    return document
