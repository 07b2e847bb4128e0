"""The edge's log of requests, which never leaves its node."""

from __future__ import annotations

from gitmesh.core.model.mesh import Module, Provisioner

REQUEST_LOG = "request-log"
"""The key in mesh.yaml, and the adapter option that the controller derives from it."""
REQUEST_LOG_FOLDER = ".gitmesh.requests"
"""The log's folder, beside Caddy's admin socket. Backups and transfers skip it."""
PROBE_AGENT = "gitmesh-alerts"
"""The User-Agent of the requests with which alerts test each site."""


def can_log_requests(module: Module, provisioner: Provisioner | None) -> bool:
    """Return whether the provider is a Caddy that shares a directory with its node."""
    if provisioner is None or provisioner.adapter != "edge":
        return False
    at = module.requires.get(provisioner.at or "")
    return at is not None and at.contract == "directory"
