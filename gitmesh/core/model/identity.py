"""Derive a consumer's identity, `${consumer:as}` (B14). See docs/concepts/resolution.md#identity."""

from __future__ import annotations

import hashlib
from functools import lru_cache

from gitmesh.core.model.mesh import Assignment

MAX_IDENTITY_LENGTH = 18
"""With `_a` or `_b` appended, a login still fits the strictest backend's 20 characters."""


@lru_cache(maxsize=1 << 16)
def make_identity(module: str, node: str, word: str | None = None) -> str:
    """Return the default identity of `module@node`. `word` is the requirement's `as`, if any.

    The names are joined with `_`. If the result is too long, or a `-` would make it ambiguous, it becomes its
    first twelve characters, `_` and five hex digits of a digest.
    """
    ids = (module, node) if word is None else (module, node, word)
    readable = "_".join(ids).replace("-", "_")
    plain = len(readable) <= MAX_IDENTITY_LENGTH and not any("-" in part for part in ids)
    return readable if plain else _shorten_with_digest(readable, ids)


def _shorten_with_digest(readable: str, ids: tuple[str, ...]) -> str:
    return f"{readable[:12]}_{hashlib.sha256('@'.join(ids).encode()).hexdigest()[:5]}"


def identity_of(assignment: Assignment, word: str | None) -> str:
    """Return the assignment's identity, with suffix `word`. Its `as` survives moves and adoption."""
    if assignment.as_ is None:
        return make_identity(assignment.module, assignment.node, word)
    readable = assignment.as_ if word is None else f"{assignment.as_}_{word}"
    return (
        readable
        if len(readable) <= MAX_IDENTITY_LENGTH
        else _shorten_with_digest(readable, (assignment.as_, word or ""))
    )


def dns_label(identity: str) -> str:
    """Return the identity with `-` instead of `_`, which DNS labels forbid."""
    return identity.replace("_", "-")


def logins(identity: str) -> tuple[str, str]:
    """Return the consumer's two login names, one per rotation slot."""
    return f"{identity}_a", f"{identity}_b"
