"""Verify a restore point by restoring it into scratch space and loading its dumps into throwaway servers."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from gitmesh import fsops
from gitmesh.core.data.copy_commands import DatabaseServer
from gitmesh.core.model.backup import Point, SavedBucket, SavedDump
from gitmesh.core.model.transfer import Endpoint, Part, Storage, Transfer
from gitmesh.host.backup.dumps import helper_container, remove_helper_containers, spare_bytes
from gitmesh.host.backup.points import MANIFEST, fetch_point, parse_manifest, restored_path
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository
from gitmesh.host.data.drivers.base import TransferError
from gitmesh.host.data.drivers.database import Database, Restored
from gitmesh.host.data.drivers.database_target import DatabaseTarget
from gitmesh.host.data.executor import run_local
from gitmesh.host.node.disks import has_free_space
from gitmesh.host.node.programs import last_line, podman, run

_CONTAINER = "gitmesh-verify"
_START_SECONDS = 300
_LOADED_SIZE_FACTOR = 3
"""The space that a loaded database needs with its indexes and log, relative to its dump."""
_SERVERS = {
    "postgres": 'initdb --no-sync --auth=trust --username=postgres "$0/data" && '
    'exec postgres -D "$0/data" -k "$0" -h "" -F -c log_min_messages=fatal -c "shared_preload_libraries=$1"',
    "mariadb": 'set -- --no-defaults --user=root "--datadir=$0/data" "--tmpdir=$0"; '
    'mariadb-install-db "$@" --force --auth-root-authentication-method=normal && '
    'exec mariadbd "$@" --skip-networking --socket=/run/mysqld/mysqld.sock',
}
"""Scripts that start an empty server in the directory `$0`."""


def verify_point(
    repository: Repository, point: Point, scratch: Path, fetch_image: Callable[[str], None] | None
) -> bool:
    """Verify `point`, and return whether it was fully restored. Without room, its data is only read.

    Dumps are loaded only on nodes with containers, which pass `fetch_image`. Raises `BackupError`,
    `ContainerError` and `OSError`.
    """
    files = parse_manifest(repository.dump(point.id, f"/{MANIFEST}")).file_count
    # Allow each file a partly used block and a directory of its own.
    has_room = spare_bytes(scratch) > point.size + files * 8192 and has_free_space(scratch, 0, 2 * files)
    repository.run("check", "--no-lock", *([] if has_room else ["--read-data"]))
    if not has_room:
        return False
    fetched = fetch_point(repository, point.id, scratch)
    for bucket in fetched.manifest.buckets.values():
        _check_bucket(bucket, restored_path(scratch / "point", bucket.path))
    for name, file in fetched.dumps.items():
        if fetch_image is None or spare_bytes(scratch) < _LOADED_SIZE_FACTOR * file.stat().st_size:
            return False
        dump = fetched.manifest.databases[name]
        fetch_image(dump.image)
        try:
            tables = _load_dump(dump, file, scratch / f"server-{name}")
        except TransferError as error:
            # Later lines may quote rows, which must not enter a report.
            why = str(error).partition("\n")[0]
            raise BackupError(f"the dump of {dump.name} does not load: {why}", BackupCause.DUMP) from None
        finally:
            remove_helper_containers(scratch)
        if tables < dump.tables:
            raise BackupError(f"{dump.name} has only {tables} of {dump.tables} tables", BackupCause.DUMP)
    return True


def _check_bucket(bucket: SavedBucket, file: Path) -> None:
    from gitmesh.host.data.drivers.bucket_archive import check_archive  # load the client only if needed

    try:
        found = check_archive(file)
    except TransferError as error:
        raise BackupError(f"{bucket.name}: {error}", BackupCause.DUMP) from None
    if found != bucket.objects:
        raise BackupError(f"{bucket.name} has {found} of {bucket.objects} objects", BackupCause.DUMP)


def _load_dump(dump: SavedDump, file: Path, folder: Path) -> int:
    """Load a dump with the code that a real restore uses, and return its number of tables."""
    server = _start_server(dump, folder)
    database = Database(
        to=dump.name, name=dump.name, provider="", server=server, neighbours=frozenset(), folder=None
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
        login, user, create = (
            "postgres",
            "postgres",
            ("psql", "-Upostgres", "-c", f'CREATE ROLE "{dump.name}"'),
        )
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
