"""Keep changes merged or signed before a revocation from giving secrets to the revoked party (G14)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress

from gitmesh.core.model.mesh import REVOKED_STATES, Json
from gitmesh.deploy.remote_state import RemoteState
from gitmesh.repo.git.history import files_at
from gitmesh.repo.git.log import commits
from gitmesh.repo.yaml import document
from gitmesh.trust.anchor import root_chain
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.documents import Root, SliceSecret, VaultRole
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.succession import PENDING_ROOT_PATH, read_pending_root


def unpublished_vault(state: RemoteState) -> VaultRole | None:
    """Return the vault of main's newest trust root if it differs from the deployed vault, or None."""
    vault = state.trusted.root.roles.vault
    return None if state.head is None or vault == state.head.trusted.root.roles.vault else vault


def is_new_vault_revoked(state: RemoteState) -> bool:
    """Return whether the unpublished vault's machine was revoked after a trust root named it.

    This reads main's history, because the node may have a new machine by now. An enrolment token represents
    the next machine: if the node already had a token or the vault stays on the node, the root may name that
    machine's keys.
    """
    vault, head = unpublished_vault(state), state.head
    if vault is None or head is None:
        return False
    named = next(each.root.version for each in root_chain(state.roots) if each.root.roles.vault == vault)
    if named == 1:
        return False  # the mesh is being recreated on an existing machine
    versions = list(_node_file_versions(state, head.approval.source.commit, named, vault.node))
    revoked = [each for each in versions if each.get("state") in REVOKED_STATES]
    moves = vault.node != head.trusted.root.roles.vault.node
    return any("enrol" not in each or (moves and versions[-1] not in revoked) for each in revoked)


def _node_file_versions(
    state: RemoteState, after: str, version: int, node: str
) -> Iterator[Mapping[str, Json]]:
    """Yield the node's settings in the commits since `after` that have trust root `version`, newest first."""
    root, path = f"trust/{version}.root.json", f"nodes/{node}.yaml"
    since = [each.id for each in commits(state.cache, after, state.commit)] or [state.commit]
    blobs = list(files_at(state.cache, [f"{commit}:{each}" for commit in since for each in (root, path)]))
    for its_root, blob in dict.fromkeys(zip(blobs[::2], blobs[1::2], strict=True)):
        if its_root is not None and isinstance(settings := document.read(path, blob or b"")[0], dict):
            yield settings


def describe_revoked_recipient(
    remote_state: RemoteState, state: RemoteState, before: Mapping[str, bytes], files: Mapping[str, bytes]
) -> str:
    """Describe a party revoked on main that `files` would give more secrets than `before`, or return "".

    `remote_state` is the current main, and `state` is the earlier commit that `files` were built from.
    """
    vault = unpublished_vault(state)
    for name in _nodes_revoked_since(remote_state, state):
        if (vault is not None and vault.node == name) or _secret_generations(
            files, name
        ) - _secret_generations(before, name):
            return f"{name}, which has since been revoked or replaced on main"
    node = state.trusted.root.roles.vault.node
    shown_to = {key for _, key in _reveal_requests(files, node) - _reveal_requests(before, node)}
    if not all(
        shown_to <= {*root.roles.approver.keys, *root.recovery.age}
        for root in _latest_roots(remote_state, state)
    ):
        return "a key that has since been removed from the trust root on main"
    return ""


def _nodes_revoked_since(remote_state: RemoteState, state: RemoteState) -> Iterator[str]:
    """Yield the nodes that were trusted in `state` but are revoked or replaced in `remote_state`."""
    for name, before in sorted(state.mesh.nodes.items()):
        after = remote_state.mesh.nodes.get(name)
        if after is None or before.keys is None or before.state == "revoked":
            continue
        if after.state == "revoked" or (after.keys is not None and after.keys.sign != before.keys.sign):
            yield name


def _secret_generations(files: Mapping[str, bytes], node: str) -> set[tuple[str, int]]:
    """Return (secret id, generation) for each secret in the node's slice."""
    return {(id_, each.generation) for id_, each in _unverified_secrets(files, node).items()}


def _unverified_secrets(files: Mapping[str, bytes], node: str) -> Mapping[str, SliceSecret]:
    """Return the secrets in the node's slice, or none if it is missing or malformed."""
    try:
        return read_slice(files.get(f"nodes/{node}/slice.json", b""), files, f"nodes/{node}/").secrets
    except VerificationError:
        return {}


def _reveal_requests(files: Mapping[str, bytes], vault: str) -> set[tuple[str, str]]:
    """Return (secret id, recipient key without comment) for each reveal in the vault node's slice."""
    secrets = _unverified_secrets(files, vault)
    return {(id_, " ".join(each.reveal.split()[:2])) for id_, each in secrets.items() if each.reveal}


def _latest_roots(remote_state: RemoteState, state: RemoteState) -> Iterator[Root]:
    """Yield main's newest trust root, and any root that has become pending since `state`."""
    yield remote_state.trusted.root
    blob = remote_state.tree.files.get(PENDING_ROOT_PATH)
    if blob is not None and blob != state.tree.files.get(PENDING_ROOT_PATH):
        with suppress(VerificationError):
            yield read_pending_root(remote_state.trusted, blob).root
