"""Seal a node's confirmations as a single file."""

from collections.abc import Mapping

from gitmesh.trust.documents import Confirm, Confirms
from gitmesh.trust.keys import SigningKey
from gitmesh.trust.seal import CONFIRMS_FILE, confirms_files


def seal_confirms(
    confirms: Mapping[str, Confirm],
    mesh: str,
    issued: int,
    *,
    node: str,
    epoch: int,
    seq: int,
    key: SigningKey,
    vault: bytes,
) -> bytes:
    """Return a node's confirmations, sealed to the vault's raw X25519 key and signed with `key`."""
    empty = Confirms(mesh=mesh, issued=issued, node=node, epoch=epoch, seq=seq, ct="")
    return confirms_files(confirms, empty, key, vault, split=False)[CONFIRMS_FILE]
