"""Avoid encrypting secrets to keys that are being removed but are still in the trust root (G14)."""

from __future__ import annotations

from gitmesh.app.checks.trust_roots import check_root_is_newest, newest_verified_root
from gitmesh.app.errors import RefusedError
from gitmesh.app.keys.next_root import RootChain, load_root_chain
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.local_git import versions_since
from gitmesh.core.model.mesh import REVOKED_STATES
from gitmesh.deploy.blockers import SET_VAULT_COMMAND
from gitmesh.repo.yaml import document
from gitmesh.trust.people import personal_keys


def load_current_roots(checkout: Checkout) -> RootChain:
    """Return the checkout's trust roots. Raise CommandError if it has none or is behind origin."""
    chain = load_root_chain(checkout)
    newest = chain.newest or newest_verified_root(checkout)  # raises, explaining why there is no root
    check_root_is_newest(checkout, newest.root.version)
    return chain


def handed_recipients(checkout: Checkout, chain: RootChain) -> tuple[tuple[str, ...], list[str]]:
    """Return the age recipients for a handed secret, vault first, and notes about excluded keys.

    Raises RefusedError if the vault is revoked or being replaced.
    """
    root = chain.chain[-1].root
    # A pending trust root can only exclude keys. The keys that it adds are not trusted until it is signed.
    following = root if chain.pending is None else chain.pending.root
    vault = root.roles.vault
    if following.roles.vault.age != vault.age:
        raise RefusedError(
            f"pending trust root {following.version} names a new vault, which could not decrypt a value "
            "supplied before that trust root is signed",
            "gitmesh trust sign --key FILE",
        )
    check_vault_trusted(checkout, chain, "anyone with that machine could decrypt the value")
    stay = [key for key in root.recovery.age if key in following.recovery.age]
    notes = [
        f"not encrypted to {chain.people.describe(key)}, which trust root {following.version} removes"
        for key in root.recovery.age
        if key not in stay
    ]
    return (vault.age, *stay), notes


def check_vault_trusted(checkout: Checkout, chain: RootChain, consequence: str, renamed: str = "") -> None:
    """Raise RefusedError if the vault's machine is revoked and no signed or pending root replaces it.

    `consequence` completes the message. `renamed` is the node's new name, which its file may already have.
    """
    if chain.newest is None:
        return
    vault = chain.newest.root.roles.vault
    replaced = chain.pending is not None and chain.pending.root.roles.vault.age != vault.age
    if not replaced and _is_vault_revoked(checkout, chain, renamed):
        raise RefusedError(
            f"the trust root still names the revoked or replaced machine {vault.node} as the vault, and "
            f"{consequence}\n"
            "name a new vault first",
            SET_VAULT_COMMAND,
        )


def _is_vault_revoked(checkout: Checkout, chain: RootChain, renamed: str) -> bool:
    """Return whether the machine with the vault's keys was revoked, even if another now has its name."""
    vault = chain.chain[-1].root.roles.vault
    node = checkout.mesh.nodes.get(vault.node) or checkout.mesh.nodes.get(renamed)
    if node is None or node.keys is None:
        return False
    named = next(each.root.version for each in chain.chain if each.root.roles.vault == vault)
    path, blobs = f"nodes/{node.name}.yaml", list[bytes]()
    for name in dict.fromkeys((vault.node, node.name)):
        blobs += versions_since(checkout.folder, f"trust/{named}.root.json", f"nodes/{name}.yaml")
    blobs.append(checkout.files.get(path, b""))
    versions = [each for blob in blobs if isinstance(each := document.read(path, blob)[0], dict)]
    # A trust root written while the node had a token lists the replacement machine's keys.
    while versions and versions[0].get("state") == "revoked" and "enrol" in versions[0]:
        del versions[0]
    revoked = [each.get("keys") for each in versions if each.get("state") in REVOKED_STATES]
    if node.state == "revoked":
        return bool(revoked)
    return any(isinstance(each, dict) and each.get("sign") != node.keys.sign for each in revoked)


def check_key_not_removed(chain: RootChain, key: str) -> None:
    """Raise RefusedError if a trust root is pending and lacks the operator or recovery key `key`."""
    if chain.pending is not None and key not in personal_keys(chain.pending.root):
        raise RefusedError(
            f"cannot reveal secrets to {chain.people.describe(key)} because pending trust root "
            f"{chain.pending.root.version} removes that key",
            "gitmesh trust show",
        )
