"""Transfer a database between two real servers. Every test runs for PostgreSQL and for MariaDB.

The servers run without containers, so a script stands in for `podman exec`.
"""

from __future__ import annotations

import dataclasses
import itertools
import os
import re
import shutil
import subprocess
from contextlib import contextmanager, suppress
from functools import partial

import pytest
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.data.handover import Enter, next_step
from gitmesh.core.model.backup import DumpSpec, Manifest
from gitmesh.core.model.declaration import ConsumerSpec
from gitmesh.core.model.transfer import Endpoint, Part, Storage, Transfer
from gitmesh.core.model.transfer import TransferPhase as Phase
from gitmesh.host.adapters.base import ResourceGoneError, SessionLimitError
from gitmesh.host.adapters.connection_usage import database_usage
from gitmesh.host.adapters.mariadb_session import MariadbSession
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.backup.dumps import inspect_source
from gitmesh.host.backup.logins import reconcile_dump_logins
from gitmesh.host.backup.point_source import PointSource
from gitmesh.host.backup.points import MANIFEST
from gitmesh.host.data.drivers import database, mariadb, postgres
from gitmesh.host.data.drivers.base import NotYetError, RehearsalError, TransferError
from gitmesh.host.data.drivers.database_source import DatabaseSource
from gitmesh.host.data.drivers.database_target import DatabaseTarget
from gitmesh.host.data.drivers.engines import ENGINES
from gitmesh.host.data.executor import Executor
from gitmesh.host.data.journal import TransferJournal, begin_journal, load_journals
from tests.host.adapter_benches import eventually
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.storage_servers import rest_storage
from tests.host.backup.test_points import KEY, created, take
from tests.host.restore.test_database_copy import SERVERS, as_administrator, consumer, credential, two_servers
from tests.host.sample_declaration import DECLARATION
from tests.real import require

pytestmark = [pytest.mark.real, pytest.mark.rule("G8")]
OLD, NEW, NOW, KILLED = "sparta", "delphi", 1_800_000_000, 9


@pytest.fixture(scope="module", params=SERVERS)
def servers(request):
    who = consumer()
    with two_servers(request.param, who, credential(who)) as pair, pytest.MonkeyPatch.context() as patch:
        for name in ("PATH", "CONTAINERS"):
            patch.setenv(name, pair.environment[name])
        yield request.param, pair


class ProviderChange:
    """A new consumer with one row at the old server, and the transfer to the new server."""

    def __init__(self, servers, root, *, occupied=False, who=None):
        (self.kind, self.pair), self.root, self.who = servers, root, who or consumer()
        self.adapter, self.name, self.login = SERVERS[self.kind][0], self.who.as_, credential(self.who)
        self.adapter.ensure(self.pair.old, self.who, self.login)
        with suppress(ResourceGoneError):
            self.adapter.ensure(self.pair.new, replace(self.who, begins=occupied), self.login)
        self.sql(OLD, "CREATE TABLE notes AS SELECT 1 AS n")
        if occupied:
            self.sql(NEW, "CREATE TABLE notes AS SELECT 4711 AS n")
        part = Part("database", self.endpoint(OLD), self.endpoint(NEW))
        self.transfer = Transfer(id=self.name, as_=self.name, assignment="app@athens", parts=(part,))
        begin_journal(root, TransferJournal(transfer=self.transfer, started=NOW))
        root.make_directory("data")

    def endpoint(self, node):
        return Endpoint(Storage.DATABASE, "athens", self.name, f"store@{node}")

    def database(self, node):
        declared = replace(DECLARATION, name="hellas", assignments=self.pair.specs)
        found = database.database_at(declared, self.endpoint(node), self.who.to)
        return replace(
            found, folder="data", server=replace(found.server, container=f"hellas.store.db.{node}")
        )

    def executor(self):
        return Executor(
            root=self.root,
            node="athens",
            journal=load_journals(self.root)[self.name],
            source=lambda context: DatabaseSource(context, self.database(OLD)),
            target=lambda context: DatabaseTarget(context, self.database(NEW)),
            doing=lambda _: None,
        )

    def run(self, until=Phase.DONE):
        executor = self.executor()
        while executor.journal.progress.phase is not until:
            executor.enter(next_step(self.transfer, "athens", executor.journal.progress, {}, NOW), {}, NOW)
        executor.settle()
        return executor.journal.progress.kept.get("database")

    def sql(self, node, statement):
        backend = self.pair.old if node == OLD else self.pair.new
        return SERVERS[self.kind][-1](backend, self.login.login, self.login.secret, statement)

    def rows(self, node):
        return [row[0] for row in self.sql(node, "SELECT n FROM notes ORDER BY n")]

    def as_admin(self, statement):
        server = self.database(NEW).server
        return (
            mariadb._query(server, statement)
            if self.kind == "mariadb"
            else postgres._query(server, "postgres", statement)
        )

    def databases(self):
        names = self.as_admin(
            "SHOW DATABASES" if self.kind == "mariadb" else "SELECT datname FROM pg_database"
        )
        return {each for each in names if f"{each}_".startswith(f"{self.name}_")}

    def has_replaced_row(self, kept):
        if self.kind == "mariadb":
            return "(4711)" in (self.pair.server.folder / "data" / kept / "dump.BAK").read_text()
        return postgres._query(self.database(NEW).server, kept, "TABLE public.notes") == ["4711"]

    def check_abort_changes_nothing(self):
        executor = self.executor()
        executor.enter(Enter(Phase.ABORTED), {}, NOW)
        executor.settle()
        assert (self.rows(OLD), self.rows(NEW), self.databases()) == ([1], [4711], {self.name})


@pytest.fixture
def root(tmp_path):
    with fsops.RootDir(tmp_path) as opened:
        yield opened


def filter_dumps(root, monkeypatch, command):
    for program in ("pg_dump", "mariadb-dump"):
        script = f'#!/bin/sh\nPATH=${{PATH#*:}}\n{program} "$@" | {command}\n'
        root.write(f"bin/{program}", script.encode(), 0o755)
    monkeypatch.setenv("PATH", root.shown("bin"), prepend=":")


@pytest.mark.system(except_for=["postgres"])
def test_writes_after_the_rehearsal_arrive_and_the_login_works(servers, root):
    change = ProviderChange(servers, root)
    change.run(until=Phase.READY)
    assert not change.databases()
    change.sql(OLD, "INSERT INTO notes VALUES (2)")
    assert change.run() is None
    change.adapter.confirm(change.pair.new, change.who, change.login)
    change.sql(NEW, "INSERT INTO notes VALUES (3)")
    assert (change.rows(OLD), change.rows(NEW)) == ([1, 2], [1, 2, 3])


@pytest.mark.system
@pytest.mark.parametrize(("declared", "expected"), [(0, 1), (5, 5)])
def test_service_at_its_manual_limit_moves_with_it(servers, root, declared, expected):
    change = ProviderChange(servers, root)
    old, new, login = change.pair.old, change.pair.new, change.login
    how = "CONNECTION LIMIT" if change.kind == "postgres" else "WITH MAX_USER_CONNECTIONS"
    session = PostgresSession if change.kind == "postgres" else MariadbSession
    arriving = replace(change.who, begins=False, connections=declared)
    with suppress(ResourceGoneError):
        change.adapter.ensure(new, arriving, login)
    usage = partial(database_usage, "", change.kind, consumers=[ConsumerSpec("", change.name, "athens", "")])
    eventually(lambda: not usage(old).consumers[0].connections)
    as_administrator(old, f"ALTER USER {login.login} {how} 1")
    with session(old.address, old.port, login.login, login.secret, change.name):
        with pytest.raises(SessionLimitError):
            change.rows(OLD)
        change.run()
    change.adapter.ensure(new, replace(arriving, applied_connections=declared), login)
    assert change.rows(NEW) == [1]
    assert usage(new).consumers[0].limit == expected


class OpenedPoint(PointSource, frozen=True):
    """A point whose repository is given in place of the node's bundle."""

    @contextmanager
    def _opened(self):
        yield self.bundle, self._open_point(self.bundle)


@pytest.mark.system
@pytest.mark.parametrize(
    ("saves_limits", "occupied", "manual", "expected"),
    [(True, False, 7, 7), (True, True, 7, 0), (False, False, 7, 0), (True, False, 2**31 - 1, 0)],
    ids=["new-server", "same-server", "older-point", "absurd"],
)
def test_restore_point_brings_the_manual_limit_to_a_new_server(
    servers, root, monkeypatch, saves_limits, occupied, manual, expected
):
    change = ProviderChange(servers, root, occupied=occupied)
    old, name = change.pair.old, change.name
    how = "CONNECTION LIMIT" if change.kind == "postgres" else "WITH MAX_USER_CONNECTIONS"
    as_administrator(old, f"ALTER USER {change.login.login} {how} {manual}")
    reconcile_dump_logins(change.kind, old, {name: KEY})
    where = {"provider": "store@sparta", "address": old.address, "port": old.port}
    spec = DumpSpec(engine=change.kind, image="", name=name, password="", **where)
    use_cheap_keys(monkeypatch, root.path / "storage")
    if not saves_limits:  # as before 0.5.0
        monkeypatch.setattr("gitmesh.host.backup.dumps._highest_limit", lambda *_: 0)
    with rest_storage(root.path / "storage") as storage:
        repository = created(replace(storage, cache=root.path / "cache"))
        point = take(
            repository,
            root.path / "data",
            manifest=Manifest(assignment="app@athens", commit="c"),
            databases={"database": (spec, KEY)},
        )
        assert (b"connection-limit" in repository.dump(point.id, MANIFEST)) == saves_limits
        part = Part("database", Endpoint(Storage.POINT, "athens", point.id), change.endpoint(NEW))
        context = change.executor().context(part)
        target = DatabaseTarget(context, change.database(NEW))
        OpenedPoint(context, repository).export(target.inbox(), final=True)
    target.stage(final=True)
    target.promote()
    change.adapter.ensure(change.pair.new, replace(change.who, begins=False), change.login)
    assert change.rows(NEW) == [1]
    assert ENGINES[change.kind].login_limit(change.database(NEW)) == expected


@pytest.mark.system
def test_database_takes_the_name_that_its_new_provider_serves(servers, root):
    kind, pair = servers
    who, specs, backends = consumer(), dict(pair.specs), {}
    for node, backend in ((OLD, pair.old), (NEW, pair.new)):
        names, spec = {who.as_: f"{node}_{who.as_}"}, specs[f"store@{node}"]
        provides = {contract: replace(each, names=names) for contract, each in spec.provides.items()}
        specs[f"store@{node}"], backends[node] = (
            replace(spec, provides=provides),
            replace(backend, names=names),
        )
    renamed = dataclasses.replace(pair, specs=specs, old=backends[OLD], new=backends[NEW])
    change = ProviderChange((kind, renamed), root, occupied=True, who=who)
    kept = change.run()
    assert change.rows(NEW) == [1] and change.has_replaced_row(kept)
    assert kept.startswith(f"{NEW}_{who.as_}_until_")
    change.adapter.confirm(backends[NEW], who, change.login)

    reconcile_dump_logins(kind, backends[NEW], {who.as_: KEY})
    where = {"provider": "", "address": pair.new.address, "port": pair.new.port}
    spec = DumpSpec(engine=kind, image="", name=who.as_, resource=f"{NEW}_{who.as_}", password="", **where)
    assert inspect_source(spec, KEY).tables == 1


def test_database_at_the_target_is_kept_until_purged(servers, root):
    change = ProviderChange(servers, root, occupied=True)
    change.run(until=Phase.COMMITTED)
    assert change.rows(NEW) == [4711]
    kept = change.run()
    assert change.has_replaced_row(kept)
    change.adapter.purge(change.pair.new, replace(change.who, as_=kept))
    assert (change.rows(NEW), change.databases()) == ([1], {change.name})


@pytest.mark.system
def test_nothing_starts_without_the_login_or_the_source(servers, root):
    change = ProviderChange(servers, root)
    for backend, error in ((change.pair.new, NotYetError), (change.pair.old, TransferError)):
        change.adapter.purge(backend, change.who)
        with pytest.raises(error):
            change.run(until=Phase.READY)


@pytest.mark.parametrize(("after", "exit_code"), [(Phase.OFFERED, 1), (Phase.READY, 0)])
def test_dump_that_dies_halfway_changes_nothing(servers, root, monkeypatch, after, exit_code):
    """An interrupted `podman exec` exits with 0."""
    change = ProviderChange(servers, root, occupied=True)
    change.run(until=after)
    filter_dumps(root, monkeypatch, f"sed '/data for/Iq'; exit {exit_code}")
    with pytest.raises(TransferError) as failure:
        change.run()
    assert isinstance(failure.value, RehearsalError) == (after is Phase.OFFERED)
    change.check_abort_changes_nothing()


def test_failed_load_reports_no_row_data(servers, root, monkeypatch):
    change = ProviderChange(servers, root)
    change.sql(OLD, "CREATE TABLE people (name varchar(20) PRIMARY KEY)")
    change.sql(OLD, "INSERT INTO people VALUES ('private1'), ('private2')")
    filter_dumps(root, monkeypatch, "sed 's/private2/private1/; s/UNIQUE_CHECKS=0/UNIQUE_CHECKS=1/'")
    with pytest.raises(RehearsalError, match=r"Duplicate entry|unique index") as failure:
        change.run()
    assert "private1" not in str(failure.value)


@contextmanager
def small_disk(path):
    require(os.geteuid() == 0, "mounting a disk needs root")
    path.mkdir(parents=True, exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=12m", "tmpfs", path], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


def add_bulk(change):
    rows = "seq_1_to_20000" if change.kind == "mariadb" else "generate_series(1, 20000)"
    change.sql(OLD, f"CREATE TABLE bulk AS SELECT repeat('x', 1000) AS filler FROM {rows}")


@pytest.mark.system
def test_full_disk_under_the_dump_changes_nothing(servers, root):
    change = ProviderChange(servers, root, occupied=True)
    add_bulk(change)
    with (
        small_disk(root.path / f"var/lib/gitmesh/transfers/{change.name}/parts"),
        pytest.raises(RehearsalError, match=r"full|No space"),
    ):
        change.run()
    change.check_abort_changes_nothing()


@pytest.mark.system
def test_full_disk_under_the_target_changes_nothing(servers, root):
    change = ProviderChange(servers, root, occupied=True)
    change.run(until=Phase.READY)
    add_bulk(change)
    disk = root.path / "data" if change.kind == "mariadb" else change.pair.folder / "disk"
    with small_disk(disk):
        if change.kind == "postgres":
            change.pair.folder.chmod(0o755)
            shutil.chown(disk, "postgres")
            change.as_admin(f"CREATE TABLESPACE small LOCATION '{disk}'")
            change.as_admin("ALTER DATABASE template0 SET TABLESPACE small")
        with pytest.raises(TransferError, match=r"fill the disk|No space"):
            change.run()
        change.check_abort_changes_nothing()
        if change.kind == "postgres":
            change.as_admin("ALTER DATABASE template0 SET TABLESPACE pg_default; DROP TABLESPACE small")


@pytest.mark.system
def test_lost_staging_is_loaded_again(servers, root):
    change = ProviderChange(servers, root, occupied=True)
    change.run(until=Phase.COMMITTED)
    change.executor().discard()
    with pytest.raises(database.StagingLostError):
        change.run()
    assert change.has_replaced_row(change.run()) and change.rows(NEW) == [1]


@pytest.mark.system
def test_floats_are_never_rounded(servers, root):
    change = ProviderChange(servers, root)
    change.sql(OLD, "CREATE TABLE prices (price float4)")
    change.sql(OLD, "INSERT INTO prices VALUES (0.1), (NULL)")
    change.run(until=Phase.READY)
    change.sql(OLD, "INSERT INTO prices VALUES (1234567.875)")
    if change.kind == "mariadb":
        with pytest.raises(TransferError, match=r"prices\.price"):
            change.run()
        change.sql(OLD, "ALTER TABLE prices MODIFY price double")
    change.run()
    assert change.sql(NEW, "SELECT 1 FROM prices WHERE price = 1234567.875")


def is_killed_at(change, step, until):
    """Run the transfer in a child that dies after its `step`th durable write or changing SQL script."""
    if child := os.fork():
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        assert code in (0, KILLED)
        return code == KILLED
    steps, run_in_container = itertools.count(), database.run_in_container

    def count(is_durable):
        if is_durable and next(steps) == step:
            os._exit(KILLED)

    def counted(server, *words, feed=()):
        script = b"".join(feed)
        output = run_in_container(server, *words, feed=[script])
        count(re.search(rb"(?m)^(CREATE|DROP|ALTER) ", script) or "mariadb-dump" in words)
        return output

    try:
        database.run_in_container = mariadb.run_in_container = counted
        fsops.fault = lambda operation, _: count(operation == "fsyncdir")
        change.run(until)
        os._exit(0)
    finally:
        os._exit(1)


@pytest.mark.soak
def test_staging_resumes_after_a_kill_at_each_durable_step(servers, root):
    """These phases restart from their beginning, so one transfer takes all the kills."""
    change, kills = ProviderChange(servers, root, occupied=True), 0
    for phase in (Phase.OFFERED, Phase.READY, Phase.STOPPED, Phase.RELEASED, Phase.STAGED, Phase.COMMITTED):
        step = 0
        while is_killed_at(change, step, phase):
            assert change.rows(NEW) == [4711]
            step += 1
        kills += step
    check_completes(change)
    print(f"{change.kind}: {kills} kills while staging")
    assert kills > 15


@pytest.mark.soak
def test_promotion_resumes_after_a_kill_at_each_durable_step(servers, root):
    for step in itertools.count():
        change = ProviderChange(servers, root, occupied=True)
        change.executor().record(phase=Phase.RELEASED)
        change.run(until=Phase.COMMITTED)
        if not is_killed_at(change, step, Phase.DONE):
            break
        check_completes(change)
    print(f"{change.kind}: {step} kills while promoting")
    assert step > 4


def check_completes(change):
    kept = change.run()
    assert change.rows(OLD) == change.rows(NEW) == [1]
    assert change.has_replaced_row(kept) and change.databases() == {change.name, kept}
