"""Find the nodes whose secrets a vault run can skip.

A node is settled if a run changed and reported nothing about the secrets that it owns. It stays settled while
all inputs of those secrets are the same, including their sealed copies in the mailbox.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from gitmesh import __version__
from gitmesh.core.model.ids import node_of
from gitmesh.trust.documents import sealed_name
from gitmesh.trust.shortcuts import fingerprint
from gitmesh.vault.approved_secrets import ApprovedSecrets
from gitmesh.vault.incoming import IncomingConfirms
from gitmesh.vault.state import VaultState
from gitmesh.vault.store import Store


class SettledNode(Struct, frozen=True):
    """A fingerprint of a node's `inputs`, and the times between which none of its secrets is due."""

    inputs: str
    since: int
    until: int


def skippable_secrets(approved: ApprovedSecrets) -> dict[str, list[str]]:
    """Return the secrets by owning node, for the nodes that can be updated independently of all others.

    The hash of a provider's shared secret belongs to the consumer, and one run must read both values.
    """
    found: dict[str, list[str]] = {}
    for secret, spec in sorted(approved.secrets.items()):
        found.setdefault(node_of(spec.assignment), []).append(secret)
    hashes = ({node_of(each.assignment), node_of(each.of)} for each in approved.secrets.values() if each.of)
    coupled = {node for nodes in hashes if len(nodes) > 1 for node in nodes}
    return {node: secrets for node, secrets in found.items() if node not in coupled}


def node_inputs(
    owned: Mapping[str, list[str]],
    approved: ApprovedSecrets,
    store: Store,
    state: VaultState,
    incoming: IncomingConfirms,
) -> dict[str, str]:
    """Return, for each node, a fingerprint of all that `StoreUpdate` and `Sealer` read for its secrets."""
    shared = (__version__, approved.head.trusted.digest, state.recovered)
    readers = {
        node: (each.seal, each.epoch, state.sealed_to(node, each.seal))
        for node, each in approved.readers().items()
    }
    tables = (state.secrets, state.left, state.taken, incoming.signed, incoming.issued)

    def delivery(secret: str, node: str) -> object:
        files, index = incoming.published.get(node, ({}, None))
        values = files.get(sealed_name(secret, "a")), files.get(sealed_name(secret, "b"))
        return readers.get(node), index and index.secrets.get(secret), values

    def inputs(secret: str) -> object:
        spec, known = approved.secrets[secret], state.secrets.get(secret)
        return (
            (secret, spec, approved.record.assignments.get(spec.assignment)),
            (incoming.confirmed.get(secret), incoming.held.get(secret)),
            known and state.keys.get(known.identity or ""),
            [each.get(secret) for each in tables],
            [delivery(secret, each.node) for each in spec.recipients or ()],
        )

    return {
        node: fingerprint(shared, store.ciphertext(node), *map(inputs, secrets))
        for node, secrets in owned.items()
    }
