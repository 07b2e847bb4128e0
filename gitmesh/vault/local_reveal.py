"""Reveal a secret to the root user of the vault's node, who can read the store's key anyway."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from gitmesh.core.model.ids import node_of
from gitmesh.core.model.rotation import reader_version
from gitmesh.trust.secret import Secret
from gitmesh.vault.approved_secrets import store_location
from gitmesh.vault.paths import KEYS
from gitmesh.vault.state import VaultState
from gitmesh.vault.store import Store


class UnknownSecretError(Exception):
    """This node does not have the requested value. `known` lists the available secrets."""

    def __init__(self, why: str, known: tuple[str, ...] = ()) -> None:
        super().__init__(why)
        self.known = known


def value_in_use(root: Path, accepted: Mapping[str, bytes], secret: str, back: int = 0) -> Secret:
    """Return the value that readers of `secret` now receive, or the one from `back` replacements ago.

    `root` is the node's root directory and `accepted` its accepted documents. Raises `UnknownSecretError`,
    `SopsReadError`, `SopsEncryptError` and `OSError`.
    """
    place = store_location(root, accepted)
    if place is None:
        raise UnknownSecretError("no vault runs on this node")
    store = Store(place, root / KEYS / "age", ())
    kept = store.read_state()
    states = (VaultState.from_json(kept) if kept else VaultState()).secrets
    if secret not in states:
        raise UnknownSecretError(f"the vault has no secret `{secret}`", tuple(states))
    value = reader_version(states[secret].rotation_state)
    slots = store.read(node_of(secret)).get(secret, {})
    if value is None or value.slot not in slots:
        raise UnknownSecretError(f"{secret} has no working value yet")
    values = (slots[value.slot].value, *slots[value.slot].replaced)
    if back >= len(values):
        raise UnknownSecretError(
            f"the vault has no value of {secret} that old (earlier values stored: {len(values) - 1})"
        )
    return values[back]
