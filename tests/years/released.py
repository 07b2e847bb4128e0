"""Archived meshes of earlier releases, each created by that release's own program.

Each mesh runs gitea with some data, and PostgreSQL is saved with `pg_dumpall`. From 0.4.0, it also has a
stopped shop with staging and a preview. From 0.5.0, it has a replicated feed, and an alerts job that has
reported the loss of sparta. From 0.7.0, it has `isolation: report` and a caller of the feed.
`create_archives.py` adds a release.

From 0.3.0, a second archive in `backups/` has the same mesh after its first backup, with the storage. It is
separate so that other tests need no storage server.

From 0.6.0, a third archive in `continuous/` has that mesh with continuous backups, and with the feed as its
only database. It has the server's own files, which only the same major version of PostgreSQL can read.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from gitmesh.core.model.format_versions import can_read
from gitmesh.core.model.ids import node_of
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.node.installation import read_installation
from gitmesh.trust.secret import Secret
from tests.images.local_registry import confine_skopeo, serving
from tests.real import require
from tests.world import World
from tests.years.simulated_containers import Application

HERE = Path(__file__).parent
RELEASES = sorted(each.name.removesuffix(".tar.xz") for each in HERE.glob("*.tar.xz"))
BACKUPS = HERE / "backups"
BACKUP_RELEASES = [each for each in RELEASES if can_read(each, "0.3.0")]
STAGING_RELEASES = [each for each in RELEASES if can_read(each, "0.4.0")]
STAGING, PREVIEW, STOPPED = "shop-staging@athens", "shop-staging-pr-7@athens", "shop@athens"
"""The services of the module `shop`. Each stored its own ID as an item."""
REPLICA_RELEASES = [each for each in RELEASES if can_read(each, "0.5.0")]
LEAD, REPLICA = "feed@athens", "feed@sparta"
"""The copies of the module `feed`. Each stored its own ID in their database."""
CALLER_RELEASES = [each for each in RELEASES if can_read(each, "0.7.0")]
CALLER = "front@delphi"
"""It calls the feed. Its variables `DEBUG: False` and `env.CACHE: True` were deployed in lower case."""
CONTINUOUS = HERE / "continuous"
CONTINUOUS_RELEASES = [each for each in RELEASES if (CONTINUOUS / f"{each}.tar.xz").exists()]
LOGGED_ITEMS = ("in an earlier batch", "in the last batch", "one second later")
"""The items that the feed stored after the base, in this order. Only the log has them."""
SECONDS = "seconds.json"
"""The file with the second at whose end each of `LOGGED_ITEMS` was the newest item."""
CLUSTER = "postgres"
STORAGE, STORAGE_PORT = "storage", 31900
DUMP = "postgres.sql"
KEPT = "since the first release"
"""The item that gitea stored in every archive."""
CONFIG = "nodes/athens/var/lib/mesh/gitea/config/app.ini"
"""gitea's container would write this file, but no containers run."""
SUPERUSER = "run/gitmesh/secrets/postgres@sparta/postgres/run/secrets/postgres_password_file"
POSTGRES_ADDRESS = ("127.0.0.12", 31000)
"""The declared address of sparta's PostgreSQL."""


def unpack(release: str, folder: Path, archives: Path = HERE) -> World:
    """Extract a release's mesh, with its clock set to just after its last change."""
    with tarfile.open(archives / f"{release}.tar.xz") as archive:
        archive.extraction_filter = lambda member, _: member  # Debian 12's Python lacks `filter=`
        archive.extractall(folder, numeric_owner=True)
        ended = max(each.mtime for each in archive)
    world = World(folder, int(ended) + 60)
    was = read_installation(world.root("athens")).origin
    for file in (world.mesh / ".git/config", *folder.glob("nodes/*/etc/gitmesh/node.yaml")):
        file.write_text(file.read_text().replace(was, world.origin))
    return world


def shop(world: World, id_: str) -> Application:
    """Return a service of the shop or a copy of the feed, which have the same settings."""
    return Application(world.root(node_of(id_)), id_, "app", "APP__DB__", "APP__KEY__FILE", "/app")


@contextmanager
def shop_registry(folder: Path) -> Iterator[None]:
    """Serve the shop's tag `pr-7` from a local registry."""
    folder.mkdir()
    with serving(folder) as registry:
        registry.push("shop:pr-7")
        mirror = f'prefix = "registry.example.org"\nlocation = "{registry.address}"\ninsecure = true\n'
        confine_skopeo(folder, f"[[registry]]\n{mirror}")
        yield


def move_cluster(archived: Path, data: Path, binaries: Path) -> None:
    """Make the archived files the data directory of a server that runs `binaries`."""
    major = (archived / "PG_VERSION").read_text().strip()
    installed = subprocess.run([binaries / "postgres", "--version"], capture_output=True, text=True).stdout
    require(f") {major}." in installed, f"this archive needs PostgreSQL {major}, but here is {installed}")
    shutil.move(archived, data)
    if os.geteuid() == 0:  # the user's number differs between machines
        subprocess.run(["chown", "-R", "postgres:", data], check=True)


def load_dump(dump: str, password: Secret) -> None:
    """Load `pg_dumpall --inserts` output into sparta's PostgreSQL as the superuser."""
    for part in re.split(r"^\\connect ", f"postgres\n{dump}", flags=re.MULTILINE):
        database, _, statements = part.partition("\n")
        with PostgresSession(*POSTGRES_ADDRESS, "postgres", password, database) as session:
            for statement in statements.split(";\n"):
                if statement.strip() and "CREATE ROLE postgres" not in statement:
                    session.run(statement)
