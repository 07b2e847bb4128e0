"""Archived meshes of earlier releases, each created by that release's `gitmesh demo --keep`.

`python -m tests.years.released REVISION` creates an archive: it runs the demo, writes application data, and
saves PostgreSQL with `pg_dumpall`. The address 127.0.0.12 must be unused.

From 0.3.0, a second archive in `backups/` has the same mesh after its first backup, with the storage. It is
separate so that other tests need no storage server.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from gitmesh.app.demo.postgres import PostgresServer, find_postgres
from gitmesh.core.model.format_versions import V0_3, can_read
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.node.installation import read_installation
from gitmesh.trust.secret import Secret
from tests.host.backup.storage_servers import PASSWORD, USER, rest_storage
from tests.real import PROJECT
from tests.world import NODES, World, git
from tests.years.simulated_containers import Application

HERE = Path(__file__).parent
RELEASES = sorted(each.name.removesuffix(".tar.xz") for each in HERE.glob("*.tar.xz"))
BACKUPS = HERE / "backups"
BACKUP_RELEASES = [each for each in RELEASES if can_read(each, V0_3)]
STORAGE, STORAGE_PORT = "storage", 31900
DUMP = "postgres.sql"
KEPT = "since the first release"
"""The item that gitea stored in every archive."""
CONFIG = "nodes/athens/var/lib/mesh/gitea/config/app.ini"
"""gitea's container would write this file, but the demo starts no containers."""
SUPERUSER = "run/gitmesh/secrets/postgres@sparta/postgres/run/secrets/postgres_password_file"
POSTGRES_ADDRESS = ("127.0.0.12", 31000)
"""The declared address of sparta's PostgreSQL."""
_CANARY = """\
from gitmesh.trust.keys import SealingKey, SigningKey
from gitmesh.vault import store_update
from tests import canary

name = "make" if hasattr(store_update, "make") else "generate_secret"  # renamed after 0.2.0
setattr(store_update, name, canary.marked(getattr(store_update, name)))
for kind in (SigningKey, SealingKey):
    kind.generate = classmethod(lambda cls: cls(canary.seed()))
"""
"""Startup code for the archived revision, which prefixes its secrets with the canary."""
_NON_SQL_LINES = re.compile(r"^(--.*|\\(?!connect ).*|)\n", re.MULTILINE)
"""Comments, empty lines and psql commands."""
_PLACEHOLDER_FILES = tuple(
    f"{node}/var/lib/mesh/postgres/data/pgdata/PG_VERSION" for node in ("sparta", "delphi")
)
"""Stand-ins for cluster data, because the demo's server stores its files elsewhere."""


def unpack(release: str, folder: Path, archives: Path = HERE) -> World:
    """Extract a release's mesh, with its clock set to the end of the demo."""
    with tarfile.open(archives / f"{release}.tar.xz") as archive:
        archive.extraction_filter = lambda member, _: member  # Debian 12's Python lacks `filter=`
        archive.extractall(folder, numeric_owner=True)
        ended = max(each.mtime for each in archive)
    world = World(folder, int(ended) + 60)
    was = read_installation(world.root("athens")).origin
    for file in (world.mesh / ".git/config", *folder.glob("nodes/*/etc/gitmesh/node.yaml")):
        file.write_text(file.read_text().replace(was, world.origin))
    return world


def load_dump(dump: str, password: Secret) -> None:
    """Load `pg_dumpall --inserts` output into sparta's PostgreSQL as the superuser."""
    for part in re.split(r"^\\connect ", f"postgres\n{dump}", flags=re.MULTILINE):
        database, _, statements = part.partition("\n")
        with PostgresSession(*POSTGRES_ADDRESS, "postgres", password, database) as session:
            for statement in statements.split(";\n"):
                if statement.strip() and "CREATE ROLE postgres" not in statement:
                    session.run(statement)


def create_archives(revision: str) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="gitmesh-released-") as name:
        folder = Path(name)
        folder.chmod(0o755)
        code, site, hellas = folder / "code", folder / "site", folder / "hellas"
        git(folder, "clone", "-q", "--no-checkout", str(PROJECT), "code")
        git(code, "checkout", "-q", revision)
        site.mkdir()
        (site / "sitecustomize.py").write_text(_CANARY)
        environment = {**os.environ, "PYTHONPATH": f"{code}:{site}"}
        environment |= {"RESTIC_REST_USERNAME": USER, "RESTIC_REST_PASSWORD": PASSWORD}

        def gitmesh(*arguments: str | Path) -> None:
            command = [sys.executable, "-P", "-m", "gitmesh", *arguments]
            subprocess.run(command, cwd=folder, env=environment, check=True)

        (version,) = re.findall(r'__version__ = "(.+)"', (code / "gitmesh/__init__.py").read_text())
        gitmesh("demo", "--keep", hellas)
        binaries, password = find_postgres(), hellas / "nodes/sparta" / SUPERUSER
        assert binaries is not None, "no PostgreSQL is installed here (Debian: postgresql)"
        with PostgresServer(binaries, hellas / "postgres", password, *POSTGRES_ADDRESS, log=folder / "log"):
            _populate(hellas, gitmesh)
            yield _pack(hellas, HERE / f"{version}.tar.xz")
            if can_read(version, V0_3):
                _back_up(World(hellas), gitmesh)
                yield _pack(hellas, BACKUPS / f"{version}.tar.xz")


def _populate(hellas: Path, gitmesh: Callable[..., None]) -> None:
    """Write gitea's data, and let the release's own `gitmesh` mark its directories."""
    Application(hellas / "nodes/athens", "gitea@athens").keep(KEPT)
    (hellas / CONFIG).touch()
    gitmesh("pull", "--retry", "--root", hellas / "nodes/athens")  # --retry forces a full pull
    for path in _PLACEHOLDER_FILES:
        (hellas / "nodes" / path).parent.mkdir(exist_ok=True)
        (hellas / "nodes" / path).write_text("17\n")


def _back_up(world: World, gitmesh: Callable[..., None]) -> None:
    """Let the release back up gitea and the mesh."""
    git(world.mesh, "config", "user.name", "gitmesh")
    git(world.mesh, "config", "user.email", "gitmesh@example.org")
    controller = world.root("delphi")
    with rest_storage(world.folder / STORAGE, port=STORAGE_PORT) as storage:
        gitmesh("backup", "enable", storage.url, "--wait=0", "--repo", world.mesh)
        cache = controller / "var/lib/gitmesh/controller.git"
        gitmesh("deploy", "--root", controller, "--cache", cache)
        for node in NODES * 3:  # the dump login goes from the vault to the server, and then to gitea's node
            gitmesh("pull", "--root", world.root(node))
        gitmesh("backup", "run", "mesh", "--root", controller)
    for node in NODES:  # a restore must need only the storage
        shutil.rmtree(world.root(node) / "var/cache/gitmesh")


def _pack(hellas: Path, archive: Path) -> Path:
    """Archive the mesh with packed git repositories, and with a dump instead of the server's files."""
    address, port = POSTGRES_ADDRESS
    command = ["pg_dumpall", "--inserts", "-h", address, "-p", str(port), "-U", "postgres"]
    environment = {**os.environ, "PGPASSWORD": (hellas / "nodes/sparta" / SUPERUSER).read_text()}
    dumped = subprocess.run(command, env=environment, check=True, capture_output=True, text=True).stdout
    (hellas / DUMP).write_text(_NON_SQL_LINES.sub("", dumped))
    for objects in sorted(hellas.rglob("objects")):
        git(objects.parent, "repack", "-adq")
        git(objects.parent, "prune-packed", "-q")
        for samples in objects.parent.glob("hooks/*.sample"):
            samples.unlink()
    archive.parent.mkdir(exist_ok=True)
    with tarfile.open(archive, "w:xz", preset=9) as packed:
        for each in sorted(hellas.iterdir()):
            if each.name != "postgres" and each.suffix != ".log":
                packed.add(each, each.name)
    return archive


if __name__ == "__main__":
    assert len(sys.argv) == 2, "python -m tests.years.released REVISION"
    print(*create_archives(sys.argv[1]), sep="\n")
