"""Archived meshes that an old release left in a particular state. `create_scenarios.py` writes them.

They run no Caddy, and only `UNFINISHED` has a database server.
"""

from __future__ import annotations

import hashlib
from pathlib import Path

from gitmesh.core.model.ids import module_of, node_of
from tests.world import World
from tests.years.released import HERE, shop, unpack
from tests.years.released_mesh import ReleasedMesh
from tests.years.simulated_containers import Addresses

SCENARIOS = HERE / "scenario_archives"

UNFINISHED = "0.2.0-unfinished"
"""A manual move waits for its copy. A rotation and a purge wait for athens, which has not pulled them."""
ROTATING, MOVING, MOVED, PURGED = "shop@athens", "wiki@athens", "wiki@delphi", "blog@athens"
"""Each has a database and a directory, and stored its own ID. `MOVING` is becoming `MOVED`."""

ROLLOUT = "0.2.0-rollout"
"""sparta waits for a change of two modules. athens is the canary of `web`, and delphi that of `api`."""

HOST_JOB = "0.2.0-host-job"
"""Every commit has a host job without a grant. `NOTES` was added and removed after `HOST_BACKUP`."""
HOST_BACKUP = "backup.git"
"""A copy of the origin after the first deployment."""

WITHDRAWN_PURGE = "0.1.0-withdrawn-purge"
"""The purge of `NOTES` is deployed, but athens has not pulled it. Main has an undeployed revert."""
NOTES = "notes@athens"
"""Its directory has the file `KEY_DIGEST`, with the digest of its key."""
KEY_DIGEST = "key.sha256"


def without_database(name: str, folder: Path, archives: Path = SCENARIOS) -> ReleasedMesh:
    """Extract an archived mesh, and start no server."""
    house = ReleasedMesh(unpack(name, folder, archives), Addresses(), folder)
    house.fetch()
    return house


def data_directory(world: World, id_: str) -> Path:
    """Return the default location of a service's directory, whether or not the service is assigned."""
    return world.root(node_of(id_)) / "var/lib/mesh" / module_of(id_) / "files"


def key_digest(world: World, id_: str) -> str:
    """Return the digest of the key that the service's container receives."""
    return hashlib.sha256(shop(world, id_).secrets()["APP__KEY__FILE"].reveal()).hexdigest()
