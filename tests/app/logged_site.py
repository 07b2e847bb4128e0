"""Folder nodes with continuous backups of a real PostgreSQL server. Only SSH and the containers are replaced.

`shop` has only a database, and `wiki` has a file too. Both have row 1 in their restore points, and row 2 only
in the log. The file reads "saved" in the point, and "live" now.
"""

import re
import shlex
import shutil
import time
from contextlib import ExitStack, suppress

import pytest
from click.testing import CliRunner

from gitmesh import __version__
from gitmesh.app.demo.postgres import find_postgres
from gitmesh.app.errors import CommandError
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.remote.ssh import HostDownError
from gitmesh.app.remote.waker import Waker
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.main import cli
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.pull.backups.mesh_backup import MeshBackup
from gitmesh.host.pull.transfers import drivers
from gitmesh.trust.secret import Secret
from gitmesh.vault.local_reveal import UnknownSecretError
from tests.cli.commands.backup_setup import backup, gitmesh
from tests.cli.commands.database_site import postgres_on, secret
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.logged_server import next_second
from tests.host.backup.replay_containers import replay_containers
from tests.host.backup.storage_servers import rest_storage
from tests.host.restore.simulated_containers import in_postgres, simulated_environment
from tests.host.servers import free_port
from tests.real import require
from tests.world import World, git
from tests.years.operated_mesh import stop_transfer_daemons

ADDRESSES = {"delphi": "127.0.0.6", "athens": "127.0.0.7", "sparta": "127.0.0.8"}
REMOVE = "gitmesh node remove sparta --to delphi --lost --yes"
_MODULE = """\
module: {name}
requires:
  database: {{module: postgres-database}}
  {more}
containers:
  app:
    image: docker.io/library/{name}:1.0@sha256:{digest}
    files: {{/sql: '${{database:url}}'}}
"""
_REQUIREMENTS = {"shop": "", "wiki": "data: {host: directory, owner: '0:0', mode: '0700'}"}


class LoggedSite:
    """The `nodes` pull whenever a command waits. The clock is real, but runs `ahead` after the first wait."""

    def __init__(self, folder, stack, patch):
        self.folder, self.stack, self.patch = folder, stack, patch
        self.port, self.ahead, self.waits, self.nodes = free_port(), 0, 0, []
        self.server = self.server_id = None

    def begin(self, applications, server, spare=()):
        """Run the applications and their server on these nodes. The vault is on delphi."""
        self.nodes = list(dict.fromkeys(("delphi", server, applications, *spare)))
        world = self.world = World.begin(self.folder / "world", int(time.time()) - 120, enrolled=self.nodes)
        self._applications = applications
        self._replace_machines()
        git(
            world.mesh,
            "rm",
            "-rq",
            "assignments/athens",
            "assignments/sparta",
            "assignments/delphi/caddy.yaml",
        )
        world.edit("mesh.yaml", ["gitmesh"], __version__)
        for node, address in ADDRESSES.items():
            world.edit(f"nodes/{node}.yaml", ["address"], address)
            if node not in self.nodes:
                (world.mesh / f"nodes/{node}.yaml").unlink()
        self.assign_server(server)
        self.start_server(server)
        for name, more in _REQUIREMENTS.items():
            world.write(f"modules/{name}/module.yaml", _MODULE.format(name=name, more=more, digest="a" * 64))
            world.write(f"assignments/{applications}/{name}.yaml", f"pins: {{database: postgres@{server}}}\n")
        self.settle()

        self.write("CREATE TABLE orders AS SELECT 1 AS id", "saved")
        self.storage = self.stack.enter_context(rest_storage(self.folder / "storage"))
        backup(world, "enable", self.storage.url, "--wait=0")
        world.edit("mesh.yaml", ["backup", "continuous"], "7d")
        self.settle()
        next_second()
        self.write("INSERT INTO orders VALUES (2)", "live")
        next_second()
        self.round()

    def _replace_machines(self):
        patch, real_time = self.patch, time.time
        use_cheap_keys(patch, self.folder / "storage")
        environment = simulated_environment(self.world.folder / "containers", {})
        for name in ("PATH", "CONTAINERS"):
            patch.setenv(name, environment[name])
        self.replays = self.stack.enter_context(replay_containers(patch, find_postgres()))
        patch.setattr(drivers, "await_image", lambda *_: None)
        patch.setattr(time, "time", lambda: real_time() + self.ahead)
        for module in ("await_deployment", "poller"):
            patch.setattr(f"gitmesh.app.waiting.{module}.monotonic", lambda: 2 * self.ahead)
        patch.setattr("gitmesh.app.remote.access._direct_host", lambda node, _: node.name)
        patch.setattr("gitmesh.app.backup.storage_check._node_routes", lambda _: ())
        patch.setattr(Waker, "wake", lambda waker, node, _, tag, __: waker.finished.update({node: tag}))
        patch.setattr(Waker, "wait", lambda *_: self._wait())
        patch.setattr(ShellStep, "run", lambda step: self._run_script(step))

    def assign_server(self, node):
        self.world.write(f"assignments/{node}/postgres.yaml", f"place: {{sql: {self.port}}}\n")
        self.world.commit_push()
        self.round(["delphi"])

    def start_server(self, node, password_of=None):
        """Start an empty server, which the simulated container runtime then enters."""
        started = postgres_on(self.world, password_of or node, ADDRESSES[node], self.port)
        self.server, self.server_id = self.stack.enter_context(started), f"postgres@{node}"
        name = f"{open_mesh(self.world.mesh).mesh.name}.postgres.postgres"
        (self.world.folder / "containers" / name).write_text(in_postgres(self.server))
        with self.server.log.with_name("data").joinpath("pg_hba.conf").open("a") as rules:
            rules.write("host replication all all scram-sha-256\n")
        self._sql("postgres", "SELECT pg_reload_conf()")

    def move_server(self, node, *pulls):
        """Deploy the server's move, which gets as far as the nodes' `pulls` take it."""
        assert self.run(f"gitmesh move postgres {node}").exit_code == 0
        self.world.commit_push()
        self.round(["delphi"])
        self.pull(*pulls)

    def pull(self, *nodes):
        """Let the nodes pull without a run of the controller, which would record their receipts."""
        for each in nodes:
            self.world.pull(each, max(self.world.now, int(time.time())))

    def lose(self, node):
        self.nodes.remove(node)
        stop_transfer_daemons(self.world.root(node))
        shutil.rmtree(self.world.root(node))

    def damage_log(self):
        for pack in self.folder.glob("storage/postgres_*-log-1-*/data/*/*"):
            pack.write_bytes(bytes(pack.stat().st_size))

    def run_dump_commands(self, error, count):
        commands = re.findall(r"(?m)gitmesh restore \S+ --at [0-9a-f]{8} .*$", error)
        assert len(commands) == count, error
        for each in commands:
            restored = self.run(f"{each} --yes")
            assert restored.exit_code == 0, restored.output

    def note(self, node):
        return self.world.root(node) / "var/lib/mesh/wiki/data/note"

    def orders(self):
        return {name: self.rows_of(name) for name in _REQUIREMENTS}

    def rows_of(self, name):
        return [
            id_ for (id_,) in self._sql(f"{name}_{self._applications}", "SELECT id FROM orders ORDER BY id")
        ]

    def run(self, line):
        """Run a command as printed."""
        return gitmesh(self.world, *shlex.split(line, comments=True)[1:])

    def round(self, nodes=None):
        """Deploy and pull, and return the nodes' conditions."""
        world, conditions = self.world, []
        world.now = max(world.now + 1, int(time.time()))
        assert not world.deploy().refusals
        for node in nodes or self.nodes:
            conditions += world.pull(node, max(world.now, int(time.time()))).conditions
            if (
                self.server and "delphi" in self.nodes
            ):  # a real container needs no password for its own server
                with suppress(UnknownSecretError):
                    password = secret(world, f"{self.server_id}.superuser")
                    self.server._password_file.write_bytes(password.reveal())
        return conditions

    def settle(self):
        self.world.commit_push()
        for number in range(12):
            if not (conditions := self.round()) and number:
                git(self.world.mesh, "fetch", "-q")
                return
        raise AssertionError(conditions)

    def write(self, statement, text):
        for name in _REQUIREMENTS:
            database = f"{name}_{self._applications}"
            self._sql(database, f"SET ROLE {database}", statement)
        self.note(self._applications).write_text(text)

    def _sql(self, database, *statements):
        login = ("postgres", Secret(self.server._password_file.read_bytes()), database)
        with PostgresSession(self.server.address, self.port, *login) as session:
            return [session.run(each) for each in statements][-1]

    def _wait(self):
        self.waits += 1
        assert self.waits < 30, gitmesh(self.world, "status").output
        self.ahead += 20
        self.round()

    def _run_script(self, step):
        """Run the lines that concern gitmesh itself, on the vault's node or its new machine."""
        host, output, root = step.route.host, "", self.world.root("delphi")
        if host in ADDRESSES and host not in self.nodes:
            raise HostDownError(f"cannot reach {host}", "timed out", "ssh")
        script = step.script.replace(" /etc/", f" {root}/etc/").replace("/run/gitmesh-", f"{self.folder}/")
        for line in script.splitlines():
            if line.startswith("gitmesh vault recover"):
                self.round()  # the push of the new keys has started the controller
            if line.startswith("gitmesh "):
                output += self.on_vault(shlex.split(line), step.stdin())
            elif line.startswith("systemctl start") and "delphi" not in self.nodes:
                self.nodes.insert(0, "delphi")
                self.round()
            elif 'echo "' in line:  # the checks of paths and ports find nothing
                output += f"{line[6:].split()[0]} \n"
        return output

    def on_vault(self, words, stdin):
        root = [] if words[1] in ("trust", "recover") else [f"--root={self.world.root('delphi')}"]
        result = CliRunner().invoke(cli, [*words[1:], *root], stdin)
        if result.exit_code:
            raise CommandError(f"{shlex.join(words)}: {result.output}") from result.exception
        return result.stdout


def lose_server(site, *, is_merged=False):
    site.patch.setattr(MeshBackup, "due_times", lambda _: {})
    site.begin(applications="athens", server="sparta")
    site.lose("sparta")
    site.server.stop()
    if is_merged:
        site.assign_server("delphi")
    site.start_server("delphi", "delphi" if is_merged else "sparta")


@pytest.fixture
def site(tmp_path, monkeypatch):
    require(find_postgres() and shutil.which("restic"), "this needs PostgreSQL and restic")
    with ExitStack() as stack:
        yield LoggedSite(tmp_path, stack, monkeypatch)
