"""Suggest the bundled modules for a contract or seat that no module of the mesh covers.

`core` reads no files, so these tables repeat the modules that `gitmesh add` lists. A test compares them.
"""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.refusal import Fix

BUNDLED_PROVIDERS: Mapping[str, tuple[str, ...]] = {
    "amqp-vhost": ("rabbitmq",),
    "analytics-site": ("umami",),
    "bucket": ("seaweedfs",),
    "edge-certificate": ("lego",),
    "forge-api": ("gitea",),
    "forward-auth": ("sso", "sso-external"),
    "mariadb-database": ("mariadb",),
    "oidc": ("sso", "sso-external"),
    "postgres-database": ("postgres", "postgres-external"),
    "prometheus-api": ("prometheus",),
    "redis": ("redis",),
    "route": ("caddy",),
    "scrape": ("prometheus",),
    "scrape-password": ("prometheus",),
    "scrape-token": ("prometheus",),
    "smtp": ("postfix",),
}
"""The bundled modules that provide each contract."""
BUNDLED_HOLDERS: Mapping[str, tuple[str, ...]] = {
    "mesh-broker": ("rabbitmq",),
    "mesh-edge": ("caddy",),
    "mesh-store": ("postgres", "postgres-external"),
}
"""The bundled modules that can hold each seat."""


def add_provider_fixes(mesh: Mesh, contract: str) -> tuple[Fix, ...]:
    """Return the fixes for a contract that no module of the mesh provides (B3)."""
    fixes = tuple(
        Fix(f"add the bundled `{name}`, which provides `{contract}`", f"gitmesh add {name}")
        for name in _addable_modules(mesh, BUNDLED_PROVIDERS.get(contract, ()))
    )
    return fixes or (Fix(f"no module of this mesh provides `{contract}`; add one that does"),)


def add_holder_fixes(mesh: Mesh, seat: str) -> tuple[Fix, ...]:
    """Return the fixes for a seat that no module of the mesh can hold (B2)."""
    fixes = tuple(
        Fix(f"add the bundled `{name}`, which can hold the seat", f"gitmesh add {name} --hold {seat}")
        for name in _addable_modules(mesh, BUNDLED_HOLDERS.get(seat, ()))
    )
    return fixes or (Fix(f"no module of this mesh declares `{seat}` in its `seats`; add one that does"),)


def _addable_modules(mesh: Mesh, bundled: tuple[str, ...]) -> list[str]:
    """Leave out the names that the mesh uses, because `gitmesh add` would take the mesh's own module."""
    return [name for name in bundled if name not in mesh.modules]
