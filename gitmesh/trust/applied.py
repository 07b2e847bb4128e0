"""Compare the documents that a node reports as applied with those of a deploy."""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache

from gitmesh.core.model.network import NETWORK_PATH
from gitmesh.trust import canonical
from gitmesh.trust.documents import ApplyReport

_cached_digest = lru_cache(maxsize=2)(canonical.digest)
"""Hashes the network once, instead of once for each node."""


def network_digest(files: Mapping[str, bytes]) -> str | None:
    """Return the digest of a deploy's network, or None in the formats before 0.3.0."""
    return _cached_digest(files[NETWORK_PATH]) if NETWORK_PATH in files else None


def is_applied(applied: ApplyReport, declaration_sha256: str, files: Mapping[str, bytes]) -> bool:
    """Return whether a node runs this declaration and, if it reports a network, the one in `files`."""
    return applied.sha256 == declaration_sha256 and applied.network in (None, network_digest(files))
