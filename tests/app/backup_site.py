"""A mesh of folder nodes with several services and restore points, which is built once and reset per test.

restic is real, and stores into a folder. PostgreSQL, SSH and the clock are simulated. While a command waits,
the controller deploys and the nodes pull, except for those that are `off`.

| Node | Services |
|---|---|
| delphi | The vault, and the lead of `shop`, which has a database but no backups |
| sparta | `postgres`, and `diary` |
| athens | `notes`, `wiki`, `stage` (a staging instance of `wiki`), its preview, and a replica of `shop` |

Each directory's note reads "NAME old" in the first point, "NAME saved" in the second, and "NAME live" now.
"""

import json
import shutil
import subprocess
import time
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cache

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.remote.ssh import HostDownError
from gitmesh.app.remote.waker import Waker
from gitmesh.app.status.mesh_status import collect_status
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.backups import backups_of
from gitmesh.cli.main import cli
from gitmesh.core.model.backup import DAY
from gitmesh.fsops import RootDir
from gitmesh.host.backup.restic import Repository
from gitmesh.host.backup.state import load_state, save_state
from gitmesh.host.pull.backups.backup_worker import BackupWorker
from gitmesh.host.pull.backups.mesh_backup import MeshBackup
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.vault.local_reveal import value_in_use
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.in_process_git import in_process_git
from tests.real import require
from tests.vault.rotation.rotation_mesh import SPARTA, Servers, use_fake_servers
from tests.world import NODES, World, git

NOTES, WIKI, STAGE, PREVIEW = "notes@athens", "wiki@athens", "stage@athens", "stage-pr-1@athens"
DIARY, SHOP = "diary@sparta", "shop@delphi"
URL, STORAGE_PASSWORD = "rest:http://127.0.0.9:1", "the-storage-password"
_ADDRESSES = {"athens": "127.0.0.11", "sparta": SPARTA, "delphi": "127.0.0.13"}
_DIRECTORY = "{host: directory, owner: '0:0', mode: '0700'}"
_MODULE = """\
module: {name}
requires:
  {requires}
containers:
  app:
    image: docker.io/library/{name}:1.0@sha256:{digest}
    {uses}
"""
_MODULES = {
    "notes": (
        [f"data: {_DIRECTORY}", "key: {module: secret, takes: never}", "token: {module: secret}"],
        ["mounts: {/data: data}", "files: {/key: '${key:value}', /token: '${token:value}'}"],
    ),
    "wiki": (
        [f"data: {_DIRECTORY}", f"uploads: {_DIRECTORY}"],
        ["mounts: {/data: data, /uploads: uploads}", "upgrade: {major: automatic}"],
    ),
    "shop": (["database: {module: postgres-database}"], ["files: {/sql: '${database:url}'}"]),
}
_ASSIGNMENTS = {
    "athens/notes": "{}",
    "athens/wiki": "{}",
    "athens/stage": "{module: wiki, environment: staging}",
    "athens/stage-pr-1": "disposable: {of: stage, expires: '2099-01-01T00:00:00Z'}",
    "sparta/diary": "module: notes",
    "delphi/shop": "replicas: [athens]",
}
_DIRECTORIES = [(NOTES, "data"), (DIARY, "data"), (PREVIEW, "data"), (STAGE, "data")]
_DIRECTORIES += [(WIKI, "data"), (WIKI, "uploads")]


@dataclass
class BackupSite:
    world: World
    servers: Servers
    off: set = field(default_factory=set)
    after_pull: object = lambda: None
    waits: int = 0

    def run(self, line):
        login = {"RESTIC_REST_USERNAME": "backup", "RESTIC_REST_PASSWORD": STORAGE_PASSWORD}
        arguments = [*line.split(), f"--repo={self.world.mesh}"]
        return CliRunner().invoke(cli, arguments, env=login, catch_exceptions=False)

    def json(self, line):
        return json.loads(self.run(f"{line} --format=json").stdout)

    def deploy(self, *commands, pull=NODES):
        """Run commands that edit the clone, deploy the result, and let the nodes in `pull` pull."""
        for line in commands:
            result = self.run(line)
            assert result.exit_code == 0, result.output
        self.world.commit_push()
        self.round(*pull)
        git(self.world.mesh, "fetch", "-q")

    def round(self, *nodes):
        assert not self.world.deploy(self.world.pass_time(20)).refusals
        for node in nodes:
            if node not in self.off:
                self.world.pull(node)
                self.after_pull()

    def wait(self, *_):
        self.waits += 1
        assert self.waits < 30, self.run("status").output
        self.world.pass_time(20)
        self.round(*NODES)

    def run_script(self, step):
        host = step.route.host
        if any(node in host or _ADDRESSES[node] in host for node in self.off):
            raise HostDownError("cannot reach it", "timed out", "ssh")
        # The checks of paths and ports find nothing.
        return "".join(f"{line[6:].split()[0]} \n" for line in step.script.splitlines() if 'echo "' in line)

    def main(self):
        return open_mesh(self.world.bare, "main").mesh

    def head(self):
        """Return origin's main, and what the clone has besides."""
        return git(self.world.bare, "rev-parse", "main"), git(self.world.mesh, "status", "-sb")

    def checkout(self):
        return open_mesh(self.world.mesh).fetched()

    def status(self):
        return collect_status(self.world.mesh)

    def points(self, id_):
        return backups_of(self.status()).sets[id_].points

    def secret(self, id_):
        return value_in_use(self.world.root("delphi"), self.world.files("refs/gitmesh/node/delphi"), id_)

    def note(self, id_, directory="data"):
        module, _, node = id_.partition("@")
        return self.world.root(node) / f"var/lib/mesh/{module}/{directory}/note"

    def write_notes(self, text):
        for id_, directory in _DIRECTORIES:
            self.note(id_, directory).write_text(f"{id_.partition('@')[0]} {text}")

    def packs(self, id_):
        return sorted(self.world.folder.glob(f"storage/{id_.replace('@', '_')}-*/data/*/*"))

    def damage_backups(self, id_):
        for pack in self.packs(id_):
            pack.write_bytes(bytes(pack.stat().st_size))

    @contextmanager
    def worker(self, node):
        with RootDir(self.world.root(node)) as root:
            yield BackupWorker(LocalNode.read(self.world.installed(node), root, self.world.now))

    def mark_fallback(self, id_):
        """Let the node report its newest point as one that was taken without a pause."""
        node, identity = id_.partition("@")[2], id_.replace("@", "_")
        with RootDir(self.world.root(node)) as root:
            state = load_state(root, identity)
            *older, newest = state.status.points
            state.status = replace(state.status, points=(*older, replace(newest, fallback=True)))
            save_state(root, identity, state)
        self.deploy(pull=[node])


@contextmanager
def _simulated(site):
    connect, storage = Repository._connection, site.world.folder / "storage"

    def connect_to_folder(repository, log):
        return connect(replace(repository, storage=replace(repository.storage, url=str(storage))), log)

    def wake(waker, node, _script, tag, _every):
        if node in site.off:
            waker.unreachable[node] = "timed out"
        else:
            waker.finished[node] = tag

    with pytest.MonkeyPatch.context() as patch, use_fake_servers(site.servers):
        use_cheap_keys(patch, storage)
        patch.setattr(Repository, "_connection", connect_to_folder)
        patch.setattr(MeshBackup, "due_times", lambda _: {})
        patch.setattr(MeshBackup, "scheduled", False)
        patch.setattr("gitmesh.app.backup.storage_check.probe_storage", lambda _: None)
        patch.setattr("gitmesh.host.pull.backups.backup_status.reconcile_dump_logins", lambda *_: set())
        patch.setattr("time.time", lambda: float(site.world.now))
        for module in ("await_deployment", "poller"):
            patch.setattr(f"gitmesh.app.waiting.{module}.monotonic", lambda: 2 * site.world.now)
        patch.setattr(Waker, "wake", wake)
        patch.setattr(Waker, "wait", site.wait)
        patch.setattr(ShellStep, "run", lambda step: site.run_script(step))
        yield


@cache
def _build(base):
    """Build the site in `base`, and keep a pristine copy beside it."""
    noon = (int(time.time()) // DAY + 1) * DAY + DAY // 2  # so that no nightly backup falls into a test
    world = World.begin(base / "backup-site/world", noon)
    git(world.mesh, "rm", "-rq", "assignments/athens", "assignments/delphi/caddy.yaml")
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    for name, (requires, uses) in _MODULES.items():
        text = _MODULE.format(
            name=name, digest="a" * 64, requires="\n  ".join(requires), uses="\n    ".join(uses)
        )
        world.write(f"modules/{name}/module.yaml", text)
    for name, text in _ASSIGNMENTS.items():
        world.write(f"assignments/{name}.yaml", f"{text}\n")
    site = BackupSite(world, Servers())
    with _simulated(site), in_process_git():
        site.deploy(pull=NODES * 3)
        site.write_notes("old")
        assert site.run(f"backup enable {URL} --continuous=off --wait=0").exit_code == 0
        world.edit("mesh.yaml", ["backup", "exclude"], ["shop"])
        site.deploy()
        site.write_notes("saved")
        world.pass_time(DAY + 3600)
        site.deploy(pull=NODES * 2)
        site.write_notes("live")
        assert len(site.points(NOTES)) == 2 and site.run("status").exit_code == 0
    subprocess.run(["cp", "-a", world.folder, world.folder.with_name("snapshot")], check=True)
    return site


@pytest.fixture
def site(tmp_path_factory):
    require(shutil.which("restic") and shutil.which("rsync"), "this needs restic and rsync")
    built = _build(tmp_path_factory.getbasetemp())
    # Reset in place, because signed documents and restore points contain the folder's path.
    folder = built.world.folder
    shutil.rmtree(folder)
    subprocess.run(["cp", "-a", folder.with_name("snapshot"), folder], check=True)
    fresh = BackupSite(World(folder, built.world.now), built.servers.copied())
    with _simulated(fresh):
        yield fresh
