"""Let a release's own program create the archives that `released.py` describes.

Run `python -m tests.years.create_archives REVISION` as root. The address 127.0.0.12 must be unused.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from gitmesh.app.demo.postgres import find_postgres
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.trust.secret import Secret
from tests.host.backup.logged_server import next_second
from tests.host.backup.storage_servers import PASSWORD, USER, rest_storage
from tests.host.servers import CopiedPostgres
from tests.real import PROJECT
from tests.world import NODES, World, git
from tests.years import released_alerts
from tests.years.released import (
    BACKUPS,
    CALLER,
    CLUSTER,
    CONFIG,
    CONTINUOUS,
    DUMP,
    HERE,
    KEPT,
    LEAD,
    LOGGED_ITEMS,
    POSTGRES_ADDRESS,
    PREVIEW,
    REPLICA,
    SECONDS,
    STAGING,
    STOPPED,
    STORAGE,
    STORAGE_PORT,
    SUPERUSER,
    shop,
    shop_registry,
)
from tests.years.simulated_containers import Application

_ASSIGNMENTS = {
    "athens/gitea": "values: {web.name: git.example.org}\npins: {database: postgres@sparta}\n",
    "delphi/postgres": "",
    "sparta/postgres": "holds: [mesh-store]\nshared: true\n",
}
"""The files that are added to the template's Caddy and vault."""
_SHOP = f"""\
module: shop
requires:
  database: {{module: postgres-database}}
  web: {{module: route, upstream: '${{http:address}}'}}
  key: {{module: secret, takes: never}}
  files: {{host: directory, owner: '0:0', mode: '0750'}}
  http: {{host: port, listens: 8000}}
containers:
  app:
    image: registry.example.org/shop:1.0@sha256:{"0" * 64}
    env:
      APP__DB__HOST: '${{database:host}}:${{database:port}}'
      APP__DB__NAME: '${{database:database}}'
      APP__DB__USER: '${{database:user}}'
      APP__DB__PASSWD__FILE: {{file: '${{database:password}}'}}
      APP__KEY__FILE: {{file: '${{key:value}}'}}
    mounts: {{/app: files}}
    publish: [http]
"""
_FEED = (
    re.sub(r"(?m)^ +(files|mounts): .*\n", "", _SHOP).replace("shop", "feed")
    + "    update: start-first\n    health: {http: {port: http, path: /}}\n"
    + "jobs:\n  tidy: {at: daily, like: app, command: [tidy]}\n"
)
"""A shop without a directory, which can therefore have replicas."""
_FRONT = f"""\
module: front
requires:
  feed: {{module: http-service}}
containers:
  app:
    image: registry.example.org/front:1.0@sha256:{"0" * 64}
    env:
      FEED_URL: '${{feed:url}}'
      DEBUG: False
"""
_CANARY = """\
from gitmesh.trust.keys import SealingKey, SigningKey
from gitmesh.vault import store_update
from tests import canary

store_update.generate_secret = canary.marked(store_update.generate_secret)
for kind in (SigningKey, SealingKey):
    kind.generate = classmethod(lambda cls: cls(canary.seed()))
"""
"""Startup code for the archived revision, which prefixes its secrets with the canary."""
_NON_SQL_LINES = re.compile(r"^(--.*|\\(?!connect ).*|)\n", re.MULTILINE)
"""Comments, empty lines and psql commands."""
_PLACEHOLDER_FILES = tuple(
    f"{node}/var/lib/mesh/postgres/data/pgdata/PG_VERSION" for node in ("sparta", "delphi")
)
"""Stand-ins for cluster data, because the real server stores its files elsewhere."""
_SEGMENTS_PER_BATCH = 16


@dataclass(frozen=True)
class Release:
    """The source of a release in `code`, and the mesh that its program operates."""

    code: Path
    world: World
    python: str = sys.executable

    def run(self, *arguments: str | Path, expect: tuple[int, ...] = (0,)) -> str:
        return self.run_python("-m", "gitmesh", *arguments, expect=expect)

    def run_python(self, *arguments: str | Path, expect: tuple[int, ...] = (0,)) -> str:
        environment = {**os.environ, "PYTHONPATH": str(self.code)}
        environment |= {"RESTIC_REST_USERNAME": USER, "RESTIC_REST_PASSWORD": PASSWORD}
        command = [self.python, "-P", *arguments]
        done = subprocess.run(command, cwd=self.world.mesh, env=environment, capture_output=True, text=True)
        assert done.returncode in expect, (arguments, done.stdout, done.stderr)
        return done.stdout

    def commit(self, subject: str) -> None:
        git(self.world.mesh, "add", "-A")
        git(self.world.mesh, "commit", "-qm", subject)
        git(self.world.mesh, "push", "-qu", "origin", "main")

    def deploy(self, rounds: int = 3) -> None:
        """Deploy main. A new login takes three rounds: through the vault and the server to its consumer."""
        controller = self.world.root("delphi")
        self.run("deploy", "--root", controller, "--cache", controller / "var/lib/gitmesh/controller.git")
        for node in NODES * rounds:
            self.run("pull", "--root", self.world.root(node), expect=(0, os.EX_TEMPFAIL))


def create_archives(revision: str) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="gitmesh-released-") as name:
        folder = Path(name)
        folder.chmod(0o755)
        code, hellas = folder / "code", folder / "hellas"
        git(folder, "clone", "-q", "--no-checkout", str(PROJECT), "code")
        git(code, "checkout", "-q", revision)
        (code / "sitecustomize.py").write_text(_CANARY)
        (version,) = re.findall(r'__version__ = "(.+)"', (code / "gitmesh/__init__.py").read_text())
        release = Release(code, World(hellas))

        _create_mesh(release)
        binaries, password = find_postgres(), hellas / "nodes/sparta" / SUPERUSER
        assert binaries is not None, "no PostgreSQL is installed here (Debian: postgresql)"
        arguments = (binaries, hellas / CLUSTER, password, *POSTGRES_ADDRESS)
        with CopiedPostgres(folder / "model", *arguments, log=folder / "log"):  # its segments have only 1 MiB
            _add_shop(release)
            _add_feed_and_alerts(release)
            _add_caller(release)
            _populate(release)
            release.run_python(released_alerts.__file__, hellas)
            dump_databases(hellas)
            yield pack(hellas, HERE / f"{version}.tar.xz")
            _back_up(release)
            dump_databases(hellas)
            yield pack(hellas, BACKUPS / f"{version}.tar.xz")
            _back_up_continuously(release)
        yield pack(hellas, CONTINUOUS / f"{version}.tar.xz", without=DUMP)


def _create_mesh(release: Release) -> None:
    """Enrol the template's nodes, and deploy until sparta has the password for its server."""
    world, template = release.world, release.code / "mesh-repo-template"
    shutil.copytree(template, world.mesh, ignore=shutil.ignore_patterns("assignments"))
    for name in ("delphi/caddy", "delphi/gitmesh-vault"):
        world.write(f"assignments/{name}.yaml", (template / f"assignments/{name}.yaml").read_text())
    for name, text in _ASSIGNMENTS.items():
        world.write(f"assignments/{name}.yaml", text)
    world.write("modules/shop/module.yaml", _SHOP)
    world.write("modules/feed/module.yaml", _FEED)
    world.edit("mesh.yaml", ["isolation"], "report")
    for key in ("origin", "mailbox"):
        world.edit("mesh.yaml", [key], world.origin)
    git(world.folder, "init", "-q", "--bare", "-b", "main", world.bare.name)
    git(world.mesh, "init", "-q", "-b", "main")
    git(world.mesh, "remote", "add", "origin", world.origin)
    git(world.mesh, "config", "user.name", "gitmesh")
    git(world.mesh, "config", "user.email", "gitmesh@example.org")

    release.run("genesis", "--root", world.root("delphi"))
    options = ("--origin", world.origin, "--root-sha256", release.run("genesis", "--show").strip())
    for node in NODES:
        release.run("enrol", node, "--root", world.root(node), "--repo", world.mesh, *options)
    release.commit("Run gitea on athens")
    release.deploy(rounds=2)


def _add_shop(release: Release) -> None:
    """Deploy the shop, its staging instance and a preview."""
    add = ("add", "shop@athens", "--yes", "--wait=0")  # it pushes, and then fails as nothing is deployed yet
    release.run(*add, "--pin=database=postgres@sparta", expect=(1,))
    release.run(*add, "--instance=shop-staging", "--environment=staging", expect=(1,))
    with shop_registry(release.code.with_name("registry")):
        release.run("preview", "shop-staging", "7", "pr-7")
    release.commit("Open a preview")
    release.deploy()


def _add_feed_and_alerts(release: Release) -> None:
    """Deploy the feed with a replica, and the alerts job with a webhook."""
    webhook, options = release.code.with_name("webhook.txt"), ("--yes", "--wait=0")
    webhook.write_text(released_alerts.WEBHOOK)
    release.run("add", LEAD, "--replicas=sparta", "--pin=database=postgres@sparta", *options, expect=(1,))
    release.run("add", "alerts@athens", f"--secret=webhook={webhook}", *options, expect=(0, 1))
    for _ in ("lead", "replica"):
        release.deploy()


def _add_caller(release: Release) -> None:
    """Deploy a service that calls the feed, and whose variables have capitalised booleans."""
    assignment = f"pins: {{feed: {LEAD}}}\nvalues: {{env.CACHE: True}}\n"
    release.world.write("modules/front/module.yaml", _FRONT)
    release.world.write(f"assignments/{node_of(CALLER)}/front.yaml", assignment)
    release.commit("Call the feed")
    release.deploy(rounds=2)


def _populate(release: Release) -> None:
    """Write the applications' data, let the release mark their directories, and stop the shop."""
    world, athens = release.world, release.world.root("athens")
    Application(athens, "gitea@athens").keep(KEPT)
    (world.folder / CONFIG).touch()
    for each in (STAGING, PREVIEW, STOPPED, LEAD, REPLICA):
        shop(world, each).keep(each)
    release.run("pull", "--retry", "--root", athens)  # --retry forces a full pull
    for path in _PLACEHOLDER_FILES:
        (world.folder / "nodes" / path).parent.mkdir(exist_ok=True)
        (world.folder / "nodes" / path).write_text("17\n")
    release.run("stop", STOPPED)
    release.commit("Stop the shop")
    release.deploy(rounds=2)


def _back_up(release: Release) -> None:
    """Let the release back up the applications and the mesh."""
    world = release.world
    with rest_storage(world.folder / STORAGE, port=STORAGE_PORT) as storage:
        release.run("backup", "enable", storage.url, "--wait=0")
        release.deploy()
        release.run("backup", "run", "mesh", "--root", world.root("delphi"))
    for node in NODES:  # a restore must need only the storage
        shutil.rmtree(world.root(node) / "var/cache/gitmesh")


def _back_up_continuously(release: Release) -> None:
    """Let the release save a base, and a log whose last snapshot also refers to an earlier batch."""
    world, seconds = release.world, {}
    password = Secret((world.root("sparta") / SUPERUSER).read_bytes())
    with (
        rest_storage(world.folder / STORAGE, port=STORAGE_PORT),
        PostgresSession(*POSTGRES_ADDRESS, "postgres", password, "postgres") as session,
    ):
        _keep_only_the_feed(release)
        assert len(session.run("SELECT datname FROM pg_database WHERE datname LIKE '%athens'")) == 1
        with (world.folder / CLUSTER / "pg_hba.conf").open("a") as rules:
            rules.write("host replication all all scram-sha-256\n")
        session.run("SELECT pg_reload_conf()")
        release.run("backup", "enable", "--continuous=7d", "--yes", "--wait=0")
        release.deploy()
        for item in LOGGED_ITEMS:
            next_second()
            shop(world, LEAD).keep(item)
            seconds[item] = next_second()
            if item == LOGGED_ITEMS[0]:
                for _ in range(_SEGMENTS_PER_BATCH + 1):  # a switch needs a record since the last one
                    session.run("SELECT pg_create_restore_point('filler'), pg_switch_wal()")
                release.run("pull", "--retry", "--root", world.root("sparta"))
        release.run("pull", "--retry", "--root", world.root("sparta"))
    (world.folder / SECONDS).write_text(json.dumps(seconds))
    for cache in world.folder.glob("nodes/*/var/cache/gitmesh/*"):
        if cache.name != "log":  # the uploader's progress names snapshots too
            shutil.rmtree(cache)


def _keep_only_the_feed(release: Release) -> None:
    """Purge the other applications, because even an empty database adds a megabyte to an encrypted base."""
    world = release.world
    for id_ in ("gitea@athens", STOPPED, STAGING, PREVIEW):
        (world.mesh / f"assignments/athens/{module_of(id_)}.yaml").unlink()
    release.commit("Remove gitea and the shop")
    release.deploy(rounds=2)
    release.run("purge", *json.loads(world.deployed()["record.json"])["orphans"], "--yes")
    release.commit("Purge their data")
    release.deploy(rounds=2)


def dump_databases(hellas: Path) -> None:
    address, port = POSTGRES_ADDRESS
    command = ["pg_dumpall", "--inserts", "-h", address, "-p", str(port), "-U", "postgres"]
    environment = {**os.environ, "PGPASSWORD": (hellas / "nodes/sparta" / SUPERUSER).read_text()}
    dumped = subprocess.run(command, env=environment, check=True, capture_output=True, text=True).stdout
    (hellas / DUMP).write_text(_NON_SQL_LINES.sub("", dumped))


def pack(hellas: Path, archive: Path, without: str = CLUSTER) -> Path:
    """Archive the mesh with packed git repositories, and with either the server's files or its dump."""
    for objects in sorted(hellas.rglob("objects")):
        git(objects.parent, "repack", "-adq")
        git(objects.parent, "prune-packed", "-q")
        for samples in objects.parent.glob("hooks/*.sample"):
            samples.unlink()
    archive.parent.mkdir(exist_ok=True)
    with tarfile.open(archive, "w:xz", preset=9) as packed:
        for each in sorted(hellas.iterdir()):
            if each.name != without and each.suffix != ".log":
                packed.add(each, each.name)
    return archive


if __name__ == "__main__":
    assert len(sys.argv) == 2, "python -m tests.years.create_archives REVISION"
    print(*create_archives(sys.argv[1]), sep="\n")
