"""Compose a checkout's deployment without publishing it, to compare it with another."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.core.resolve.resolver import resolve
from gitmesh.deploy.resolve_commit import compose_or_refuse


def deploy_files(checkout: Checkout | None) -> Mapping[str, bytes]:
    """Return the files that deploying the checkout would publish, or none if it is refused."""
    if checkout is None or checkout.resolve()[1]:
        return {}
    return compose_or_refuse(checkout.resolve()[0], checkout.files)[0]


def deployed_files(checkout: Checkout) -> Mapping[str, bytes]:
    """Like `deploy_files` for a commit that was deployed, which may fail the checks of a newer release."""
    resolution = None if checkout.refused else resolve(checkout.mesh, checkout.record, validate=False)
    return compose_or_refuse(resolution, checkout.files)[0] if resolution and resolution.complete else {}


def deploys_alike(folder: Path, one: str, other: str) -> bool | None:
    """Return whether two commits would publish the same files, or None if either is refused."""
    first = open_mesh(folder, one, quiet=True)
    old, new = deploy_files(first), deploy_files(open_mesh(folder, other, like=first, quiet=True))
    return old == new if old and new else None
