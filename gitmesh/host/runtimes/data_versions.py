"""Checks a container's data against its image before anything is stopped (E6, G8).

No server may start on data that it cannot read, whatever the data's source, or next to data that it would
ignore.
"""

from __future__ import annotations

import re
import socket
import stat
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import pairwise

from gitmesh.core.model.database_images import (
    POSTGRESQL,
    REDIS_APPEND_ONLY_FILES,
    REDIS_SNAPSHOT,
    DatabaseImage,
    database_from_env,
    database_from_image,
    rabbitmq_folder,
    reads_snapshot,
    writes_append_only,
)
from gitmesh.core.model.image_versions import can_read_data, version_in
from gitmesh.core.model.paths import innermost_folder, is_at_or_below
from gitmesh.fsops import PathEscapeError, RootDir
from gitmesh.host.fill.result import FilledAssignment, FilledContainer, FilledDirectory
from gitmesh.host.node.disks import is_same_folder
from gitmesh.host.node.markers import has_marker, holds_anything, marker_in
from gitmesh.host.node.programs import ContainerError

_MAX_VERSION_FILE_BYTES = 1024
_PROGRAM = re.compile(r"(?:^|[;&|\n]|\bexec |\.sh |sh -[a-z]*c )(?=\s*(?:\S*/)?([\w-]+)(?![\w./-]))")
"""A word in command position. It does not match `postgres` in `pg_dump -U postgres`."""
_MAX_SEARCH_DEPTH = 3
"""Enough levels to find `data/18/docker`."""


def check_data_versions(
    root: RootDir, filled: FilledAssignment, container: str, variables: Mapping[str, str]
) -> None:
    """Raise `ContainerError` if the container could not read, or would ignore, its existing data.

    `variables` are the image's environment variables.
    """
    database = database_from_env(variables)
    variables = {**variables, **filled.containers[container].env}
    with suppress(OSError, PathEscapeError):  # directory placement reports unreadable paths
        if database is not None:
            _check_version(root, filled, container, variables, database)
            _check_data_folder(root, filled, container, variables, database)
        _check_redis_snapshot(root, filled, container)
        _check_rabbitmq_name(root, filled, container, variables)


def _check_version(
    root: RootDir,
    filled: FilledAssignment,
    container: str,
    variables: Mapping[str, str],
    database: DatabaseImage,
) -> None:
    """Raise `ContainerError` if the image's server version cannot read the data on disk."""
    folder = _host_data_path(root, filled, container, variables.get(database.folder) or database.usual)
    file = next((each for each in database.files if folder and root.exists(f"{folder}/{each}")), None)
    if folder is None or file is None:
        return
    text = root.read(f"{folder}/{file}", _MAX_VERSION_FILE_BYTES).decode(errors="replace")
    old, new = (version_in(each, database.upgrade) for each in (text, variables[database.version]))
    if old is None or new is None or can_read_data(old, new, database.upgrade):
        return
    problem = (
        f"the data in {root.shown(folder)} is from {database.name} {old}, which version {new} cannot read"
    )
    if database.upgrade.manual:
        raise ContainerError(
            f"{problem}; set the module's image to version {old} first, then upgrade the data "
            "(see `gitmesh help upgrade-database`)"
        )
    raise ContainerError(f"{problem}; set the module's image to version {old} or later")


def _check_data_folder(
    root: RootDir,
    filled: FilledAssignment,
    container: str,
    variables: Mapping[str, str],
    database: DatabaseImage,
) -> None:
    """Raise `ContainerError` if the server would silently start empty while its data is elsewhere."""
    path = _configured_data_path(filled.containers[container], variables, database)
    if path is None:
        return
    folder = _host_data_path(root, filled, container, path)
    if folder is not None and root.exists(f"{folder}/{database.sign}"):
        return
    server = filled.containers[container]
    if folder is None and not (server.entrypoint or server.command or database_from_image(server.spec.image)):
        return  # an image derived from the server's may run any program
    for name, found in _find_data_folders(root, filled, container, database.sign, folder):
        location = f"outside its directories, in {path}" if folder is None else f"in {root.shown(folder)}"
        raise ContainerError(
            f"the server would start empty {location}, ignoring the data in {root.shown(found)}; point "
            f"{database.folder} and its mount at that data again, or stop the server and move the data; "
            f"{_start_empty_hint(filled, name)}"
        )


def _configured_data_path(
    server: FilledContainer, variables: Mapping[str, str], database: DatabaseImage
) -> str | None:
    """Return the server's data path inside its container.

    Return None if the path is configured in an unsupported way, or if the container only runs a tool from the
    server's image.
    """
    line = " ".join((*server.entrypoint, *server.command))
    words = line.split()
    if words and not words[0].startswith("-") and {*_PROGRAM.findall(line)}.isdisjoint(database.programs):
        return None
    if datadirs := [each.partition("=")[2] for each in words if each.startswith("--datadir=")]:
        return datadirs[-1]
    if (
        any(
            each.lstrip("-").startswith(database.options[0]) or each.startswith(database.options)
            for each in words
        )
        or any(
            re.search(rb"(?m)^[^#\n]*" + database.options[0].encode(), each.blob())
            for each in server.files.values()
        )
        or (server.env_file is not None and database.folder.encode() in server.env_file.blob())
    ):
        return None
    return variables.get(database.folder) or database.usual


def _find_data_folders(
    root: RootDir, filled: FilledAssignment, container: str, sentinel: str, folder: str | None
) -> Iterator[tuple[str, str]]:
    """Yield (directory name, path) for each folder of the container that contains `sentinel`.

    If the server's data `folder` is known, only its directory is searched, because others may hold backups.
    Otherwise all writable mounts are searched. Paths that only other containers mount are skipped.
    """
    own = [each.location for each in filled.containers[container].spec.mounts.values() if not each.read_only]
    others = [each.location for one in filled.containers.values() for each in one.spec.mounts.values()]
    excluded = {
        each for each in others if not any(is_at_or_below(each, at) or is_at_or_below(at, each) for at in own)
    }
    for name, each in filled.directories.items():
        if any(
            is_at_or_below(at, each.location) for at in ([folder] if folder else own)
        ) and _keeps_existing_data(root, filled, each):
            for found in _folders_containing(root, each.location, sentinel, _MAX_SEARCH_DEPTH):
                is_seen = folder is not None or any(is_at_or_below(found, at) for at in own)
                if is_seen and not any(is_at_or_below(found, at) for at in excluded):
                    yield name, found


def _keeps_existing_data(root: RootDir, filled: FilledAssignment, directory: FilledDirectory) -> bool:
    """Return whether a directory is meant to keep using the data at its location.

    It is not if `fresh` resets it now, or if its data is elsewhere or nested one level too deep. Directory
    placement reports those cases with a fix.
    """
    at, now_at = directory.location, _current_location(root, filled, directory.location)
    if now_at is None or not is_same_folder(root, now_at, at):
        return False
    own, found = directory.marker, marker_in(root, at)
    if own is None:
        return True
    if found is None:
        return not any(has_marker(root, f"{at}/{name}", own) for name in root.entries(at))
    return found.begun >= own.begun


def _folders_containing(root: RootDir, path: str, sentinel: str, depth: int) -> Iterator[str]:
    """Yield the outermost folders, up to `depth` levels below `path`, with an entry named `sentinel`."""
    with suppress(OSError, PathEscapeError):  # such as lost+found
        info = root.stat(path)
        if info is None or not stat.S_ISDIR(info.st_mode):
            return
        if root.exists(f"{path}/{sentinel}"):
            yield path
        elif depth:
            for name in sorted(root.entries(path)):
                yield from _folders_containing(root, f"{path}/{name}", sentinel, depth - 1)


def cluster_versions(root: RootDir, location: str) -> set[str]:
    """Return the major versions of the readable PostgreSQL clusters in a directory."""
    found = set()
    for folder in _folders_containing(root, location, POSTGRESQL.sign, _MAX_SEARCH_DEPTH):
        with suppress(OSError, PathEscapeError):
            text = root.read(f"{folder}/{POSTGRESQL.sign}", _MAX_VERSION_FILE_BYTES).decode(errors="replace")
            found.add(version_in(text, POSTGRESQL.upgrade))
    return set(filter(None, found))


def _start_empty_hint(filled: FilledAssignment, name: str) -> str:
    return f"to start empty, move that data out of the directory, or run: {filled.directories[name].fresh}"


def _check_redis_snapshot(root: RootDir, filled: FilledAssignment, container: str) -> None:
    """Raise `ContainerError` if Redis, lacking its append-only file, would overwrite a snapshot."""
    command = filled.containers[container].command
    first = (job.container.command for job in filled.jobs.values() if job.spec.schedule == "init")
    if not writes_append_only(command) or any(map(reads_snapshot, first)):
        return
    folder = _host_data_path(root, filled, container, dict(pairwise(command)).get("--dir", "/data"))
    if folder is None or not root.exists(f"{folder}/{REDIS_SNAPSHOT}"):
        return
    if not any(root.exists(f"{folder}/{each}") for each in REDIS_APPEND_ONLY_FILES):
        raise ContainerError(
            f"the server would ignore the snapshot {root.shown(folder)}/{REDIS_SNAPSHOT} and overwrite it; "
            "configure the module to load the snapshot first (see `gitmesh help adopt-containers`)"
        )


def _check_rabbitmq_name(
    root: RootDir, filled: FilledAssignment, container: str, variables: Mapping[str, str]
) -> None:
    """Raise `ContainerError` if RabbitMQ would start empty because its data has another node name."""
    server = filled.containers[container]
    in_host_network = server.spec.in_host_network
    hostname = socket.gethostname() if in_host_network else server.hostname or container
    base, _, name = (rabbitmq_folder(server.spec.image, variables, hostname) or "").rpartition("/")
    program = " ".join((*server.entrypoint, *server.command))
    if not name or (program and "rabbitmq-server" not in program):
        return
    if server.env_file is not None and b"RABBITMQ_NODENAME" in server.env_file.blob():
        return
    folder = _host_data_path(root, filled, container, base)
    found = list(_find_data_folders(root, filled, container, "msg_stores", folder))
    # Ignore the domain, because a setting decides whether the name includes it.
    entries = () if folder is None else root.entries(folder)
    own = (each for each in entries if each.partition(".")[0] == name.partition(".")[0])
    if found and not any(root.exists(f"{folder}/{each}/msg_stores") for each in own):
        above, _, old = found[0][1].rpartition("/")
        raise ContainerError(
            f"the server would start empty as {name}, ignoring the data of {old} in {root.shown(above)}; "
            "restore that name and folder in the module with `hostname` (not with `network: host`) or "
            f"RABBITMQ_NODENAME; {_start_empty_hint(filled, found[0][0])}"
        )


def _host_data_path(root: RootDir, filled: FilledAssignment, container: str, path: str) -> str | None:
    """Return the host path that currently holds the data for a container path.

    Return None if the path is not mounted or awaits a manual upgrade, which `host.apply.placement` handles.
    """
    place = host_path_of(filled.containers[container], path)
    return None if place is None else _current_location(root, filled, place)


def _current_location(root: RootDir, filled: FilledAssignment, place: str) -> str | None:
    """Return `place`, its old path during a move on this node, or None if it awaits an upgrade."""
    for each in filled.directories.values():
        origin = each.moving
        if (
            origin is None
            or not is_at_or_below(place, each.location)
            or not filled.id.endswith(f"@{origin.node}")
        ):
            continue
        if each.earlier is not None:
            return None
        if holds_anything(root, origin.location, each.subs):
            return _rebase_path(place, each.location, origin.location)
    return place


def host_path_of(container: FilledContainer, path: str) -> str | None:
    """Return the host path of a container path, or None if no host directory is mounted there."""
    mounts = container.spec.mounts
    above = innermost_folder(path, mounts)
    if above is None or mounts[above].kind not in ("directory", "access"):
        return None
    return _rebase_path(path, above, mounts[above].location)


def _rebase_path(path: str, folder: str, new_folder: str) -> str:
    """Replace the prefix `folder` of `path` with `new_folder`."""
    return new_folder.rstrip("/") + path[len(folder.rstrip("/")) :]
