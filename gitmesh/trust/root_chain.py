"""Validate a commit's chain of trust roots, including the pending root (S14)."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import InvalidKeyError
from gitmesh.trust.root import TrustedRoot, next_root, open_root, version_of
from gitmesh.trust.succession import NEXT, read_pending_root


def check_chain(files: Mapping[str, bytes], mesh: str) -> list[tuple[str, str]]:
    """Return [(path, problem)] for the first invalid trust root of the mesh id `mesh`, or an empty list."""
    numbers = sorted(number for path in files if (number := version_of(path)))
    current: TrustedRoot | None = None
    for position, number in enumerate(numbers, 1):
        path = f"trust/{number}.root.json"
        if number != position:
            return [(path, f"trust root {position} is missing, so nodes cannot verify trust root {number}")]
        try:
            current = open_root(files[path]) if current is None else next_root(current, files[path])
        except (VerificationError, InvalidKeyError) as wrong:
            return [(path, _message_of(wrong))]
        if current.root.mesh != mesh:
            return [(path, "this trust root belongs to another mesh: it does not match `id` in mesh.yaml")]
        if current.root.version != number:
            return [
                (path, f"the file contains trust root {current.root.version}, which does not match its name")
            ]
    return _waiting(files, mesh, current)


def _waiting(files: Mapping[str, bytes], mesh: str, current: TrustedRoot | None) -> list[tuple[str, str]]:
    """Return [(path, problem)] if the pending root cannot follow `current`, or an empty list."""
    if NEXT not in files:
        return []
    try:
        waits = read_pending_root(current, files[NEXT])
    except (VerificationError, InvalidKeyError) as wrong:
        return [(NEXT, _message_of(wrong))]
    if waits.root.mesh != mesh:
        return [(NEXT, "this trust root belongs to another mesh: it does not match `id` in mesh.yaml")]
    return []


def _message_of(wrong: VerificationError | InvalidKeyError) -> str:
    return wrong.detail if isinstance(wrong, VerificationError) else wrong.message
