"""Why a main that resolves is not approved yet: somebody who is put out would get its secrets (G14), or the
vault that it needs is not named."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import chain

from gitmesh.core.seats import awaits_root
from gitmesh.deploy.standing import Standing
from gitmesh.repo.history import removed
from gitmesh.trust.documents import Root, Slice, State, read_slice, shard_of
from gitmesh.trust.refused import Refused
from gitmesh.trust.succession import NEXT, pending
from gitmesh.trust.verify import open_slice

_SLICES = "nodes/*/slice.json"
_REVOKED = b'"revoked"'


@dataclass(frozen=True, slots=True)
class Awaited:
    """What main waits for, in words, with the command that goes on. `refused`: main itself has to change."""

    message: str
    command: str = "gitmesh trust sign --key FILE"
    refused: bool = False


def awaited_by(there: Standing) -> Awaited | None:
    """What has to happen before this commit of main, which resolves, can be approved."""
    unsigned = awaits_root(there.mesh) or _rotates_too_early(there)
    return Awaited(unsigned) if unsigned else _lets_back_in(there)


def _rotates_too_early(there: Standing) -> str:
    """That new values would be stored for a key which the root that waits takes out; else empty."""
    if NEXT not in there.tree.files:
        return ""
    try:
        following = pending(there.trusted, there.tree.files[NEXT]).root
    except Refused:
        return ""  # it was signed or replaced since this commit
    root = there.trusted.root
    if _readers(root) <= _readers(following):
        return ""
    vault = _slice(there, root.roles.vault.node)
    stood = {} if vault is None else {id_: each.generation for id_, each in vault.secrets.items()}
    if all(generation <= stood.get(id_, 0) for id_, generation in there.mesh.rotations.items()):
        return ""
    return (
        f"it asks for new secrets, which the key that root {following.version} takes out could read "
        "until that root is signed"
    )


def _readers(root: Root) -> set[str]:
    """The keys that open the vault's store."""
    return {root.roles.vault.age, *root.recovery.age}


def _lets_back_in(there: Standing) -> Awaited | None:
    """That a node has keys again which were revoked or replaced, as after a revert."""
    arriving = {
        name: node.keys
        for name, node in sorted(there.mesh.nodes.items())
        if node.keys is not None and node.state != "revoked" and not _counts(there, name, node.keys.sign)
    }
    revoked = list(_revoked(there)) if arriving else []
    for name, keys in arriving.items():
        ended = [each.epoch for each in revoked if each.sign == keys.sign and each.epoch >= keys.epoch]
        if (stood := _slice(there, name)) and stood.epoch > keys.epoch:
            ended.append(stood.epoch)
        if ended:
            return Awaited(
                f"nodes/{name}.yaml brings back keys that were revoked or replaced, and whoever has them "
                "would get its secrets: take that change back, or, if nobody else ever had that machine "
                f"and it has not renewed its keys since, write `epoch: {max(ended) + 1}` in its `keys`",
                f"git log -p nodes/{name}.yaml",
                refused=True,
            )
    return None


def _counts(there: Standing, node: str, key: str) -> bool:
    """Whether `key` plainly stands as that of `node`: to open every slice of a large mesh takes seconds."""
    blob = there.seen.files.get(f"nodes/{node}/slice.json", b"")
    return key.encode() in blob and _REVOKED not in blob


def _revoked(there: Standing) -> Iterator[Slice]:
    """The slices of nodes that are revoked, or were when they left the mesh. They are not verified: one that
    is forged lets nobody in."""
    if there.seen.commit is None:
        return
    standing = (blob for path, blob in there.seen.files.items() if fnmatchcase(path, _SLICES))
    for blob in chain(standing, removed(there.cache, there.seen.commit, _SLICES)):
        with suppress(Refused):
            if _REVOKED in blob and (found := read_slice(blob)).state is State.REVOKED:
                yield found


def _slice(there: Standing, node: str) -> Slice | None:
    """The slice of `node` that stands, if any."""
    if there.head is None:
        return None
    approval, files = there.head.approval, there.seen.files
    shard = files.get(f"shards/{shard_of(node, len(approval.shards))}.json")
    try:
        return open_slice(approval, node, shard, files.get(f"nodes/{node}/slice.json"))
    except Refused:
        return None
