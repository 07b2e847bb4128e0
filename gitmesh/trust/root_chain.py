"""Validate a commit's chain of trust roots, including the pending root (S14)."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import InvalidKeyError
from gitmesh.trust.root import TrustedRoot, next_root, open_root, root_version_of
from gitmesh.trust.succession import PENDING_ROOT_PATH, read_pending_root


def check_chain(files: Mapping[str, bytes], mesh: str) -> list[tuple[str, str]]:
    """Return [(path, problem)] for the first invalid trust root of the mesh id `mesh`, or an empty list."""
    numbers = sorted(number for path in files if (number := root_version_of(path)))
    current: TrustedRoot | None = None
    for position, number in enumerate(numbers, 1):
        path = f"trust/{number}.root.json"
        if number != position:
            return [(path, f"trust root {position} is missing, so nodes cannot verify trust root {number}")]
        try:
            current = open_root(files[path]) if current is None else next_root(current, files[path])
        except (VerificationError, InvalidKeyError) as error:
            return [(path, _message_of(error))]
        if current.root.mesh != mesh:
            return [(path, "this trust root belongs to another mesh: it does not match `id` in mesh.yaml")]
        if current.root.version != number:
            return [
                (path, f"the file contains trust root {current.root.version}, which does not match its name")
            ]
    return _check_pending_root(files, mesh, current)


def _check_pending_root(
    files: Mapping[str, bytes], mesh: str, current: TrustedRoot | None
) -> list[tuple[str, str]]:
    """Return [(path, problem)] if the pending root cannot follow `current`, or an empty list."""
    if PENDING_ROOT_PATH not in files:
        return []
    try:
        pending = read_pending_root(current, files[PENDING_ROOT_PATH])
    except (VerificationError, InvalidKeyError) as error:
        return [(PENDING_ROOT_PATH, _message_of(error))]
    if pending.root.mesh != mesh:
        return [
            (
                PENDING_ROOT_PATH,
                "this trust root belongs to another mesh: it does not match `id` in mesh.yaml",
            )
        ]
    return []


def _message_of(error: VerificationError | InvalidKeyError) -> str:
    return error.detail if isinstance(error, VerificationError) else error.message
