"""Reveal a secret to the root user of the vault's node, who can read the store's key anyway."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from gitmesh.core.model.backup import PASSWORD_PREFIX, is_borrowed_password
from gitmesh.core.model.ids import assignment_of, node_of
from gitmesh.core.model.rotation import reader_version
from gitmesh.trust.secret import Secret
from gitmesh.vault.approved_secrets import store_location
from gitmesh.vault.paths import KEYS
from gitmesh.vault.state import VaultState
from gitmesh.vault.store import ORPHANED, Store


class UnknownSecretError(Exception):
    """This node does not have the requested value. `known` lists the available secrets."""

    def __init__(self, why: str, known: tuple[str, ...] = ()) -> None:
        super().__init__(why)
        self.known = known


class KeptPasswords(Struct, frozen=True):
    """A removed application's backup `passwords` by generation and, if it has any, its last `assignment`."""

    assignment: str | None
    passwords: Mapping[int, Secret]


def value_in_use(root: Path, accepted: Mapping[str, bytes], secret: str, back: int = 0) -> Secret:
    """Return the value that readers of `secret` now receive, or the one from `back` replacements ago.

    `root` is the node's root directory and `accepted` its accepted documents. Raises `UnknownSecretError`,
    `SopsReadError`, `SopsEncryptError` and `OSError`.
    """
    store, state = _open_store(root, accepted)
    # A removed application's secrets keep their last ID, until another application uses that ID.
    states = {each.was[-1]: each for each in state.orphans.values() if each.was} | dict(state.secrets)
    if secret not in states:
        raise UnknownSecretError(f"the vault has no secret `{secret}`", tuple(state.secrets))
    value = reader_version(states[secret].rotation_state)
    if secret in state.secrets:
        slots = store.read(node_of(secret)).get(secret, {})
    else:
        slots = store.read(ORPHANED).get(str(states[secret].identity), {})
    if value is None or value.slot not in slots:
        raise UnknownSecretError(f"{secret} has no working value yet")
    values = (slots[value.slot].value, *slots[value.slot].replaced)
    if back >= len(values):
        raise UnknownSecretError(
            f"the vault has no value of {secret} that old (earlier values stored: {len(values) - 1})"
        )
    return values[back]


def known_id(root: Path, accepted: Mapping[str, bytes], identity: str) -> str | None:
    """Return the secret's ID in the vault, which follows a move only once it has pulled that deployment."""
    _, state = _open_store(root, accepted)
    return next((id_ for id_, each in state.secrets.items() if str(each.identity) == identity), None)


def kept_passwords(root: Path, accepted: Mapping[str, bytes], identity: str) -> KeptPasswords:
    """Return the backup passwords of the removed application `identity`. Raises like `value_in_use`."""
    store, state = _open_store(root, accepted)
    prefix = f"{identity}.{PASSWORD_PREFIX}"
    in_use = {id_: each for id_, each in state.secrets.items() if str(each.identity).startswith(prefix)}
    if not state.secrets or not all(map(is_borrowed_password, in_use)):
        raise UnknownSecretError("the vault has not run since the removal")
    stored, states = store.read(ORPHANED), dict(state.orphans)
    for id_, borrowed in in_use.items():
        if slots := store.read(node_of(id_)).get(id_):
            stored[str(borrowed.identity)], states[str(borrowed.identity)] = slots, borrowed
    assignment, passwords = None, {}
    for name, slots in stored.items():
        if name.startswith(prefix) and name in states and (former_ids := states[name].was):
            assignment = assignment_of(former_ids[-1])
            passwords[int(name.removeprefix(prefix))] = max(
                slots.values(), key=lambda each: each.version
            ).value
    return KeptPasswords(assignment, passwords)


def _open_store(root: Path, accepted: Mapping[str, bytes]) -> tuple[Store, VaultState]:
    place = store_location(root, accepted)
    if place is None:
        raise UnknownSecretError("no vault runs on this node")
    store = Store(place, root / KEYS / "age", ())
    kept = store.read_state()
    return store, VaultState.from_json(kept) if kept else VaultState()
