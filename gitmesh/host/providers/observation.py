"""Observe a server in bulk, so that a node with many consumers tests only those that changed."""

from __future__ import annotations

import zlib
from collections.abc import Mapping

from gitmesh.host.adapters.base import (
    Backend,
    BackendDownError,
    BackendTimeoutError,
    ObservingAdapter,
    RejectedError,
)
from gitmesh.trust.shortcuts import fingerprint

CHECKED_CONSUMERS = "run/gitmesh/consumers.json"
MANY_CONSUMERS = 50
"""A node with at most this many consumers tests each of them in every full pull."""
RECHECK_SECONDS = 6 * 3600
"""How often an unchanged consumer is tested. Observations miss database contents and certificates."""
DOWN = "down"
"""The state of a server that does not accept connections."""


def recheck_period(consumer: str, now: int) -> int:
    """Return a number that changes when a test is due, at a different time for each consumer."""
    return (now + zlib.crc32(consumer.encode())) // RECHECK_SECONDS


def observe(adapter: ObservingAdapter, backend: Backend) -> Mapping[str, str]:
    """Return the server's resource fingerprints, or none if it fails."""
    try:
        return adapter.observe(backend)
    except (BackendDownError, BackendTimeoutError, RejectedError):
        return {}


def server_state(adapter: ObservingAdapter, backend: Backend) -> str | None:
    """Return a fingerprint of the whole server, `DOWN`, or None if it fails in another way."""
    try:
        return fingerprint(adapter.inventory(backend), adapter.observe(backend))
    except (BackendDownError, BackendTimeoutError, RejectedError) as error:
        return DOWN if type(error) is BackendDownError else None
