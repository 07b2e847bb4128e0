"""Verify a restore point within a download budget, and load its dumps into throwaway servers."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

from msgspec import Struct

from gitmesh import fsops
from gitmesh.core.data.copy_commands import DatabaseServer
from gitmesh.core.model.backup import Point, SavedBucket, SavedDump
from gitmesh.core.model.transfer import Endpoint, Part, Storage, Transfer
from gitmesh.host.backup.batches import measure
from gitmesh.host.backup.dumps import helper_container, remove_helper_containers, spare_bytes
from gitmesh.host.backup.points import OpenedPoint, fetch_point, open_point, restored_path
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository, literal_pattern
from gitmesh.host.data.drivers.backup_file import dumped_database, open_backup
from gitmesh.host.data.drivers.base import TransferError
from gitmesh.host.data.drivers.database import Database, Restored
from gitmesh.host.data.drivers.database_target import DatabaseTarget
from gitmesh.host.data.drivers.postgres_load import TRUST_SUFFIX, Psql
from gitmesh.host.data.executor import run_local
from gitmesh.host.node.disks import has_free_space
from gitmesh.host.node.programs import last_line, podman, run

_CONTAINER = "gitmesh-verify"
_MAX_SUBSETS = 256
_START_SECONDS = 300
_LOADED_SIZE_FACTOR = 3
"""The space that a loaded database needs with its indexes and log, relative to its dump."""
_SERVERS = {
    "postgres": 'initdb --no-sync --auth=trust --username=postgres "$0/data" && '
    'exec postgres -D "$0/data" -k "$0" -h "" -F -c log_min_messages=fatal -c "shared_preload_libraries=$1"',
    "mariadb": 'set -- --no-defaults --user=root "--datadir=$0/data" "--tmpdir=$0"; '
    'mariadb-install-db "$@" --force --skip-test-db --auth-root-authentication-method=normal && '
    'exec mariadbd "$@" --skip-networking --socket=/run/mysqld/mysqld.sock',
}
"""Scripts that start an empty server in the directory `$0`."""


class PointVerification(Struct, frozen=True):
    """Whether the whole point was restored, and the `cursor` for the next verification."""

    restored: bool
    cursor: int
    need_trust: tuple[str, ...] = ()
    """The databases whose dumps only a superuser can load."""


def verify_point(
    repository: Repository,
    point: Point,
    scratch: Path,
    fetch_image: Callable[[str], None] | None,
    *,
    budget: int,
    cursor: int = 0,
    others: Sequence[Repository] = (),
) -> PointVerification:
    """Restore `point` if it fits half of `budget` bytes, and spend the rest on the next subset of all data.

    `others` are the other generations' repositories. Dumps do not count against the budget. They are loaded
    only on nodes with containers, which pass `fetch_image`. Raises `BackupError`, `ContainerError` and
    `OSError`.
    """
    opened = open_point(repository, point.id, point.time)
    manifest = opened.manifest
    recorded = {each.name: each.size for each in manifest.parts}
    dump_sizes = {}
    for name in manifest.databases:
        dump_sizes[name] = recorded.get(name) or measure(repository, opened.sources(name)).size
    cost, files = point.size - sum(dump_sizes.values()), manifest.file_count
    # Allow each file a partly used block and a directory of its own.
    has_room = spare_bytes(scratch) > point.size + files * 8192 and has_free_space(scratch, 0, 2 * files)
    restored = has_room and cost <= budget // 2
    cursor = check_subset([repository, *others], budget - cost if restored else budget, cursor)

    fetched = _check_files(repository, opened, scratch) if restored else {}
    need_trust = []
    for name, dump in manifest.databases.items():
        copies = _LOADED_SIZE_FACTOR if name in fetched else _LOADED_SIZE_FACTOR + 1
        if fetch_image is None or spare_bytes(scratch) < copies * dump_sizes[name]:
            restored = False
            continue
        if name not in fetched:
            repository.restore(opened.id, scratch / "point", f"--include={literal_pattern(dump.path)}")
        file = restored_path(scratch / "point", dump.path)
        fetch_image(dump.image)
        if _check_dump(dump, file, scratch / f"server-{name}"):
            need_trust.append(dump.name)
        fsops.remove(file)
    return PointVerification(restored, cursor, tuple(need_trust))


def trust_note(database: str) -> str:
    return (
        f"the database {database} has objects that only a superuser can load; a restore needs "
        "--trust-dump; for a move or an upgrade, "
        f"run CREATE ROLE {database}{TRUST_SUFFIX} on the server (see `gitmesh help backup-restore`)"
    )


def check_subset(repositories: Sequence[Repository], budget: int, cursor: int) -> int:
    """Read the same share of each repository, about `budget` bytes in all, and return the next cursor."""
    stored = 0
    try:
        for each in repositories:
            stored += json.loads(each.run("stats", "--no-lock", "--json", "--mode=raw-data"))["total_size"]
        number, parts, cursor = next_subset(cursor, stored, budget)
        for each in repositories:
            # This also reads all metadata without the node's cache, which therefore hides no damage.
            each.run("check", "--no-lock", f"--read-data-subset={number}/{parts}")
    except BackupError as error:
        raise BackupError(f"{each.name}: {error}", error.cause) from None
    return cursor


def next_subset(cursor: int, size: int, budget: int) -> tuple[int, int, int]:
    """Return N and T for `restic check --read-data-subset=N/T`, and the following cursor.

    restic selects packs by the first byte of their ID modulo T. The cursor runs through those bytes with
    their bits reversed. If T is a power of two, a subset is then one range, so changing T skips nothing.
    """
    parts = 1
    while parts < _MAX_SUBSETS and size > parts * budget:
        parts *= 2
    width = _MAX_SUBSETS // parts
    start = cursor - cursor % width
    remainder = int(f"{start:08b}"[::-1], 2)
    return remainder + 1, parts, (start + width) % _MAX_SUBSETS


def _check_files(repository: Repository, point: OpenedPoint, scratch: Path) -> Mapping[str, Path]:
    """Restore a point, check its directories and buckets, free their space, and return the dumps."""
    fetched = fetch_point(repository, point, scratch)
    with fsops.RootDir(scratch) as root:
        root.remove_tree("files")
        for bucket in fetched.manifest.buckets.values():
            folder = scratch / ("bucket" if bucket.snapshot else "point")
            if bucket.snapshot:
                repository.restore(bucket.snapshot, folder)
            _check_bucket(bucket, restored_path(folder, bucket.path))
            root.remove_tree("bucket")
    return fetched.dumps


def _check_dump(dump: SavedDump, file: Path, folder: Path) -> bool:
    """Raise `BackupError` unless the dump loads, and return whether that took a superuser."""
    try:
        server = _start_server(dump, folder)
        try:
            tables, needs_trust = _load_dump(dump, file, server, folder), False
        except TransferError:
            if dump.engine != "postgres":
                raise
            # This server has no other data, and a dump with a superuser's objects is not damaged.
            Psql(server).query("postgres", f'CREATE ROLE "{dump.name}{TRUST_SUFFIX}"')
            tables, needs_trust = _load_dump(dump, file, server, folder), True
    except TransferError as error:
        # Later lines may quote rows, which must not enter a report.
        why = str(error).partition("\n")[0]
        raise BackupError(f"the dump of {dump.name} does not load: {why}", BackupCause.DUMP) from None
    finally:
        remove_helper_containers(folder.parent)
    if tables < dump.tables:
        raise BackupError(f"{dump.name} has only {tables} of {dump.tables} tables", BackupCause.DUMP)
    with fsops.RootDir(folder.parent) as root:
        root.remove_tree(folder.name)
    return needs_trust


def _check_bucket(bucket: SavedBucket, file: Path) -> None:
    from gitmesh.host.data.drivers.bucket_archive import check_archive  # load the client only if needed

    try:
        found = check_archive(file)
    except TransferError as error:
        raise BackupError(f"{bucket.name}: {error}", BackupCause.DUMP) from None
    if found != bucket.objects:
        raise BackupError(f"{bucket.name} has {found} of {bucket.objects} objects", BackupCause.DUMP)


def _load_dump(dump: SavedDump, file: Path, server: DatabaseServer, folder: Path) -> int:
    """Load a dump with the code that a real restore uses, and return its number of tables."""
    with file.open("rb") as stream:
        name = dumped_database(open_backup(stream, lambda _: None)[0]) or dump.name
    database = Database(
        to=dump.name,
        name=name,
        identity=dump.name,
        provider="",
        server=server,
        neighbours=frozenset(),
        folder=None,
    )
    part = Part("dump", Endpoint(Storage.FILE, "", ""), Endpoint(Storage.DATABASE, "", dump.name))
    transfer = Transfer(id="verify", as_=dump.name, assignment="", parts=(part,))
    results: list[Restored] = []
    # The scratch space serves as the root, so the node's own journal and locks are not involved.
    with file.open("rb") as stream, fsops.RootDir(folder.parent) as root:
        target = partial(
            DatabaseTarget, database=database, source=None, file=stream, on_restored=results.append
        )
        run_local(root, transfer, target, 0, lambda _: None)
    return results[0].tables


def _start_server(dump: SavedDump, folder: Path) -> DatabaseServer:
    """Start a server without a network, and create the accounts that own the dump's objects."""
    if dump.engine == "postgres":
        role = f'CREATE ROLE "{dump.name}"'
        login, user, create = "postgres", "postgres", ("psql", "-Upostgres", "-c", role)
    else:
        grant = f"GRANT ALL ON *.* TO `{dump.name}_a` IDENTIFIED BY 'a', `{dump.name}_b` IDENTIFIED BY 'b'"
        login, user, create = "root", "0", ("mariadb", "-uroot", "-e", grant)
    fsops.make_directory(folder, 0o777)  # for the image's user; the parent is private
    options = (
        "--detach",
        f"--name={_CONTAINER}",
        "--network=none",
        f"--user={user}",
        "--log-driver=k8s-file",
    )
    sockets = (f"--env=PGHOST={folder}", f"--volume={folder}:/run/mysqld", "--shm-size=256m")
    _, *command = helper_container(dump.image, folder, *options, *sockets)
    podman(*command, "-c", _SERVERS[dump.engine], str(folder), dump.preload)
    deadline = time.monotonic() + _START_SECONDS
    while run("podman", "exec", _CONTAINER, *create).returncode:
        if time.monotonic() > deadline or "true" not in podman("inspect", "-f{{.State.Running}}", _CONTAINER):
            log = run("podman", "logs", "--tail=5", _CONTAINER)
            raise BackupError(f"the test server did not start: {last_line(log.stdout + log.stderr)}")
        time.sleep(1)
    return DatabaseServer(dump.engine, "", _CONTAINER, login, "")
