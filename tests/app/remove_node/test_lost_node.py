"""`gitmesh node remove --lost` on folder nodes, with real PostgreSQL and restic. Only SSH is replaced."""

from __future__ import annotations

import json
import shlex
import subprocess
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.remote.ssh import HostDownError
from gitmesh.app.remote.waker import Waker
from gitmesh.app.status.mesh_status import collect_status
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.notices import problems_in
from gitmesh.assess.overview import Overview
from gitmesh.cli.main import cli
from gitmesh.core.model.backup import CREDENTIAL, DAY
from gitmesh.core.model.heartbeat import SILENT_AFTER_SECONDS
from gitmesh.host.adapters.base import BackendDownError, RejectedError
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.pull.backups.mesh_backup import MeshBackup
from gitmesh.vault.local_reveal import UnknownSecretError
from tests.cli.commands.backup_setup import MODULE, backup, declared, deploy, gitmesh
from tests.cli.commands.test_restore_copy import postgres_on, secret, settle, stop_daemons  # noqa: F401 - a fixture
from tests.cli.json_output import validated_json
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.storage_servers import rest_storage
from tests.host.restore.test_database_copy import in_postgres, simulated_environment
from tests.host.servers import free_port
from tests.world import NODES, World, git

pytestmark = [pytest.mark.real, pytest.mark.system, pytest.mark.in_process_git, pytest.mark.rule("G8")]
ADDRESSES = {"delphi": "127.0.0.6", "athens": "127.0.0.7", "sparta": "127.0.0.8"}
WITH_DATABASE = MODULE.replace("requires:", "requires:\n  database: {module: postgres-database}").replace(
    "files: {/key", "files: {/sql: '${database:url}', /key"
)
PREVIEW = "disposable: {of: wiki-staging, expires: '2099-01-01T00:00:00Z'}\n"
PROTECT_MAIN = "#!/bin/sh\n! grep -q refs/heads/main || { echo protected branch; exit 1; }\n"


@dataclass
class LossSite:
    """A mesh whose controller and nodes run whenever a command waits, except for the `lost` node."""

    world: World
    stack: ExitStack
    port: int = field(default_factory=free_port)
    lost: str = ""
    on_wait: object = lambda: None
    waits: int = 0

    def wait(self, *_):
        self.waits += 1
        assert self.waits < 40, gitmesh(self.world, "status").output
        self.on_wait()
        assert not self.world.deploy(self.world.pass_time(20)).refusals
        for node in NODES:
            if node != self.lost:
                self.world.pull(node)

    def run_script(self, step):
        if self.lost in step.place.host or ADDRESSES[self.lost] in step.place.host:
            raise HostDownError("cannot reach it", "timed out", "ssh")
        if "--list-points" in step.script:
            words = [*shlex.split(step.script)[1:], f"--root={self.world.root('delphi')}"]
            return CliRunner().invoke(cli, words, catch_exceptions=False).stdout
        return subprocess.check_output(["sh", "-c", step.script], text=True)

    def start_postgres(self, node, password_of):
        """Start a server, which the simulated container runtime then enters."""
        server = self.stack.enter_context(postgres_on(self.world, password_of, ADDRESSES[node], self.port))
        container = f"{declared(self.world, node).name}.postgres.postgres"
        (self.world.folder / "containers" / container).write_text(in_postgres(server))
        return server

    def enable_backups(self, *excluded):
        storage = self.stack.enter_context(rest_storage(self.world.folder.with_name("storage")))
        backup(self.world, "enable", storage.url, "--wait=0")
        self.world.edit("mesh.yaml", ["backup", "exclude"], list(excluded))
        settle(self.world)

    def connect(self, id_, node):
        """Sign in with the login that the service currently has."""
        password, identity = secret(self.world, f"{id_}.database"), f"{id_.partition('@')[0]}_athens"
        with suppress(RejectedError):
            return PostgresSession(ADDRESSES[node], self.port, f"{identity}_a", password, identity)
        return PostgresSession(ADDRESSES[node], self.port, f"{identity}_b", password, identity)

    def rows(self, id_, node):
        with self.connect(id_, node) as session:
            return [row[0] for row in session.run("SELECT n FROM notes")]

    def file(self, id_):
        module, _, node = id_.partition("@")
        return self.world.root(node) / f"var/lib/mesh/{module}/data/note"

    def remove(self, *options):
        answers = ("--yes", "--rewind-database=notes")
        return gitmesh(self.world, "node", "remove", self.lost, "--to=delphi", "--lost", *answers, *options)

    def plan(self):
        return validated_json("node-remove", self.remove("--dry-run", "--format=json"))["plan"]

    def status(self):
        return json.loads(gitmesh(self.world, "status", "--format=json").stdout)

    def reasons(self):
        return [each["reason"] for each in self.status()["causes"]]

    def states(self):
        nodes = self.status()["nodes"]
        return {id_: each["state"] for node in nodes for id_, each in node["assignments"].items()}


@pytest.fixture
def site(tmp_path, monkeypatch):
    world = World.begin(tmp_path / "world", int(time.time()))
    monkeypatch.setattr(MeshBackup, "due_times", lambda _: {})
    use_cheap_keys(monkeypatch, tmp_path / "storage")
    environment = simulated_environment(world.folder / "containers", {})
    for name in ("PATH", "CONTAINERS"):
        monkeypatch.setenv(name, environment[name])
    git(world.mesh, "rm", "-rq", "assignments/athens", "assignments/sparta", "assignments/delphi/caddy.yaml")
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    world.write("modules/notes/module.yaml", WITH_DATABASE)
    world.write("modules/wiki/module.yaml", MODULE.replace("notes", "wiki"))
    for node, address in ADDRESSES.items():
        world.edit(f"nodes/{node}.yaml", ["address"], address)
    with ExitStack() as stack:
        site = LossSite(world, stack)
        monkeypatch.setattr("time.time", lambda: float(world.now))
        monkeypatch.setattr(Waker, "wake", lambda self, node, _, tag, __: self.finished.update({node: tag}))
        monkeypatch.setattr("gitmesh.app.waiting.await_deployment.monotonic", lambda: 2 * world.now)
        monkeypatch.setattr(Waker, "wait", site.wait)
        monkeypatch.setattr(ShellStep, "run", lambda step: site.run_script(step))
        yield site


def assign(site, files):
    for name, text in files.items():
        site.world.write(f"assignments/{name}.yaml", text)


def run_notes_on_athens(site, files, *excluded):
    """Run `notes` with its database on sparta, and take a point that has one row and one file."""
    world = site.world
    assign(site, {"sparta/postgres": f"place: {{sql: {site.port}}}\n"})
    deploy(world)
    world.round()
    server = site.start_postgres("sparta", "sparta")
    assign(site, {"athens/notes": "pins: {database: postgres@sparta}\n", **files})
    settle(world)
    with site.connect("notes@athens", "sparta") as session:
        session.run("CREATE TABLE notes AS SELECT 1 AS n")
    for id_ in declared(world, "athens").assignments:
        site.file(id_).write_text("saved")
    site.enable_backups(*excluded)
    site.file("notes@athens").write_text("unsaved")
    return server


def test_cut_off_node_stops_writing_before_its_replacement_starts(site):
    world = site.world
    staging = "module: wiki\nenvironment: staging\n"
    files = {"athens/wiki": "{}\n", "athens/wiki-staging": staging, "athens/wiki-staging-pr-1": PREVIEW}
    run_notes_on_athens(site, files)
    password, session = secret(world, "notes@athens.database"), site.connect("notes@athens", "sparta")
    site.lost, writes = "athens", []

    def write_from_athens():
        """Write through the open connection and a new one, and note whether main has the replacement."""
        is_moved = "assignments/delphi/notes.yaml" in world.files("refs/heads/main")
        login = (ADDRESSES["sparta"], site.port, "notes_athens_a", password, "notes_athens")
        for connect in (lambda: session, lambda: site.stack.enter_context(PostgresSession(*login))):
            with suppress(RejectedError, BackendDownError):
                connect().run("INSERT INTO notes VALUES (2)")
                writes.append(is_moved)
        if site.waits == 2:
            raise KeyboardInterrupt

    plan = site.plan()
    losses = {each["assignment"]: each for each in plan["losses"]}
    assert not plan["conflicts"] and not plan["skipped"]
    assert losses["notes@athens"]["point"] and losses["notes@athens"]["age"] > 0
    assert losses["wiki-staging-pr-1@athens"]["empty"] == ["data"]
    assert any("notes@athens.key" in each for each in plan["credentials"])
    assert any("gitmesh backup enable" in each for each in plan["credentials"])

    site.on_wait = write_from_athens
    interrupted = site.remove()
    assert interrupted.exit_code and "gitmesh node remove athens --to delphi --lost" in interrupted.stderr
    done = site.remove()
    assert done.exit_code == 0, done.output
    assert writes and not any(writes)
    assert site.rows("notes@delphi", "sparta") == [1]
    for name in ("notes", "wiki", "wiki-staging"):
        assert site.file(f"{name}@delphi").read_text() == "saved"
    assert set(site.states().values()) == {"applied"} and site.reasons() == ["backup-exposed"]

    commit = git(world.bare, "rev-parse", "main")
    assert site.remove().exit_code == 0 and git(world.bare, "rev-parse", "main") == commit


def check_status_of_unfinished_removal(site):
    """The lost server's logins are no problems of their own, and cause an alert once they are overdue."""
    command, status = "gitmesh node remove sparta --to delphi --lost", site.status()
    causes = {each["reason"]: each for each in status["causes"]}
    assert not causes.keys() & {"credential-exposed", "rotating"}, status["causes"]
    revoked = causes["node-revoked"]
    assert {"credential-exposed", "rotating"} <= {each["reason"] for each in revoked["follow"]}
    assert [each.partition("  #")[0] for each in revoked["commands"]] == [command]
    assert "node replace" not in json.dumps(status)
    collected = collect_status(site.world.mesh)
    for later, is_alerted in ((0, False), (3600, True)):
        problems = problems_in(Overview.of(replace(collected, now=collected.now + later))).causes
        assert any(command in each for each in problems.values()) is is_alerted, problems
    assert causes["backup-exposed"]["subject"] == CREDENTIAL
    # Its database is on that node.
    restore = gitmesh(site.world, "restore", "notes", "--at=latest", "--format=json")
    assert restore.exit_code == 1 and json.loads(restore.stdout)["error"]["command"] == command


@pytest.mark.parametrize("has_server", [False, pytest.param(True, marks=pytest.mark.soak)])
def test_lost_database_server_is_refilled_through_pull_requests(site, has_server):
    world = site.world
    unsaved = "module: notes\npins: {database: postgres@sparta}\n"
    server = run_notes_on_athens(site, {"athens/draft": unsaved}, "draft")
    server.stop()
    site.lost = "sparta"
    if has_server:
        assign(site, {"delphi/postgres": f"place: {{sql: {site.port}}}\n"})
        deploy(world)
        world.pull("delphi")
    server = site.start_postgres("delphi", "delphi" if has_server else "sparta")
    assert {each["assignment"]: each["missing"] for each in site.plan()["losses"]}["draft@athens"]

    hook = world.bare / "hooks/pre-receive"
    hook.write_text(PROTECT_MAIN)
    hook.chmod(0o755)
    for is_revoked in (False, True):
        assert [site.remove().exit_code for _ in range(2)] == [75, 75]
        if is_revoked:
            site.wait()
            check_status_of_unfinished_removal(site)
        ((branch, commit),) = (each for each in world.refs("refs/heads/").items() if "sparta" in each[0])
        git(world.bare, "update-ref", "refs/heads/main", commit)
        git(world.bare, "update-ref", "-d", branch)

    def follow_rotation():
        """A real container needs no password for its own server."""
        with suppress(UnknownSecretError):
            server._password_file.write_bytes(secret(world, "postgres@delphi.superuser").reveal())

    site.on_wait = follow_rotation
    done = site.remove()

    assert done.exit_code == 1 and "draft@athens" in done.stderr, done.output
    assert site.rows("notes@athens", "delphi") == [1] and site.file("notes@athens").read_text() == "saved"
    states = site.states()
    assert (
        states["notes@athens"] == states["postgres@delphi"] == "applied" and "postgres@sparta" not in states
    )
    assert states["draft@athens"] != "applied"


def run_wikis_on_athens(site, *names, stopped=()):
    assign(site, {f"athens/{name}": "{}\n" if name == "wiki" else "module: wiki\n" for name in names})
    settle(site.world)
    for name in names:
        site.file(f"{name}@athens").write_text("saved")
    site.enable_backups()
    for name in stopped:
        site.world.edit(f"assignments/athens/{name}.yaml", ["stopped"], True)
        settle(site.world)
    site.lost = "athens"


@pytest.mark.soak
def test_other_applications_are_restored_if_one_cannot_be(site):
    world = site.world
    world.write("modules/agent/module.yaml", MODULE.replace("notes", "agent"))
    world.write("spreads/agent.yaml", "module: agent\nevery: true\n")
    assign(site, {"delphi/twin": "module: wiki\n"})
    run_wikis_on_athens(site, "wiki", "broken", "twin")
    (repository,) = world.folder.with_name("storage").glob("broken_athens-*")
    for snapshot in (repository / "snapshots").iterdir():
        snapshot.unlink()
    assert gitmesh(world, "node", "revoke", "athens").exit_code == 0
    deploy(world)

    done = site.remove()
    assert done.exit_code == 1 and "broken@delphi" in done.stderr, done.output
    assert site.file("wiki@delphi").read_text() == "saved"
    assert [id_ for id_ in site.states() if id_.endswith("@athens")] == ["twin@athens"]

    site.remove("--to=sparta")
    assert site.file("twin@sparta").read_text() == "saved"


@pytest.mark.soak
def test_stopped_service_stays_stopped(site):
    """The command is also interrupted in each of its waits."""
    world = site.world
    run_wikis_on_athens(site, "wiki", "idle", stopped=["idle"])
    before = {each["assignment"]: each for each in site.plan()["losses"]}
    assert not any(each["unchanged"] for each in before.values())
    world.pass_time(DAY)  # until the next point
    growth = {
        each["assignment"]: each["age"] - before[each["assignment"]]["age"] for each in site.plan()["losses"]
    }
    assert growth == {"idle@athens": 0, "wiki@athens": DAY}
    settle(world)
    plan = site.plan()
    assert not plan["skipped"]
    losses = {each["assignment"]: (each["unchanged"], each["age"] > 0) for each in plan["losses"]}
    assert losses == {"idle@athens": (True, False), "wiki@athens": (False, True)}
    start = git(world.bare, "rev-parse", "main")

    def interrupt():
        if site.waits % 2:
            raise KeyboardInterrupt

    site.on_wait = interrupt
    for _ in range(20):
        if "gitmesh node remove athens --to delphi --lost" not in (done := site.remove()).stderr:
            break
    assert done.exit_code == 0 and site.waits > 4, done.output
    assert len(git(world.bare, "rev-list", f"{start}..main").split()) == 2
    assert site.file("wiki@delphi").read_text() == site.file("idle@delphi").read_text() == "saved"
    assert site.states()["idle@delphi"] == "stopped"

    site.on_wait = lambda: None
    restored = gitmesh(world, "restore", "idle", "--at=latest", "--yes", "--wait=5", "--format=json")
    assert validated_json("shown", restored)["result"] == site.states()["idle@delphi"] == "stopped"


@pytest.mark.soak
def test_removed_service_returns_on_the_successor(site):
    world = site.world
    run_wikis_on_athens(site, "wiki", "gone")
    site.file("gone@athens").write_text("last")
    git(world.mesh, "rm", "-q", "assignments/athens/gone.yaml")
    settle(world)
    assert open_mesh(world.mesh).record.orphans
    left = site.plan()["left_behind"]
    assert any(each.endswith("gitmesh restore gone_athens --at latest") for each in left), left

    assert site.remove().exit_code == 0
    assert not open_mesh(world.mesh).fetched().record.orphans
    restored = gitmesh(world, "restore", "gone_athens", "--at=latest", "--yes", "--wait=5")
    assert restored.exit_code == 0, restored.output
    assert site.file("gone@delphi").read_text() == "last"


@pytest.mark.soak
def test_removed_service_returns_without_the_login_of_its_lost_node(site):
    world = site.world
    run_notes_on_athens(site, {"athens/wiki": "{}\n"})
    login = (ADDRESSES["sparta"], site.port, "notes_athens_a", secret(world, "notes@athens.database"))
    git(world.mesh, "rm", "-q", "assignments/athens/notes.yaml")
    settle(world)
    site.lost = "athens"
    assert site.remove().exit_code == 0

    restored = gitmesh(world, "restore", "notes", "--at=latest", "--yes", "--wait=10")
    assert restored.exit_code == 0, restored.output
    assert "notes@delphi.key" in restored.output  # it cannot rotate
    for _ in range(4):
        site.wait()
    assert site.rows("notes@delphi", "sparta") == [1] and site.reasons() == ["backup-exposed"]
    with pytest.raises(RejectedError):
        PostgresSession(*login, "notes_athens")


def test_status_and_restore_lead_to_the_points_after_a_manual_move(site):
    world = site.world
    run_wikis_on_athens(site, "wiki")
    command = "gitmesh node remove athens --to NODE --lost"
    assert command not in gitmesh(world, "restore", "wiki", "--at=latest").output
    world.pass_time(SILENT_AFTER_SECONDS + 1)
    site.wait()
    assert (
        command in gitmesh(world, "restore", "wiki", "--at=latest").output
    )  # before it asks for confirmation

    assert gitmesh(world, "node", "revoke", "athens").exit_code == 0
    moved = gitmesh(world, "move", "wiki", "delphi").output
    assert "gitmesh restore wiki@delphi" in moved and "--moved" not in moved
    deploy(world)
    causes = []
    site.on_wait = lambda: causes.extend(site.status()["causes"])
    requested = gitmesh(world, "restore", "wiki", "--at=latest", "--yes", "--wait=1")
    assert requested.exit_code == 0, requested.output
    assert site.file("wiki@delphi").read_text() == "saved"

    missing = next(each for each in causes if each["reason"] == "data-missing")
    assert missing["commands"][0].startswith("gitmesh restore wiki@delphi")
    assert missing["text"].index("gitmesh restore") < min(missing["text"].index("--moved"), 200)


def test_restore_without_points_fails_at_once_if_the_node_has_reported(site):
    world = site.world
    run_wikis_on_athens(site, "wiki")
    (repository,) = world.folder.with_name("storage").glob("wiki_athens-*")
    for snapshot in (repository / "snapshots").iterdir():
        snapshot.unlink()
    for command in (["node", "revoke", "athens"], ["move", "wiki", "delphi"]):
        assert gitmesh(world, *command).exit_code == 0
    deploy(world)
    site.wait()
    assert gitmesh(world, "restore", "wiki", "--at=latest", "--yes").exit_code == 1 and site.waits == 1
