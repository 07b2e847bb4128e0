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
    APPEND_ONLY,
    POSTGRESQL,
    SNAPSHOT,
    DatabaseImage,
    image_of,
    rabbitmq_folder,
    reads_snapshot,
    server_in,
    writes_append_only,
)
from gitmesh.core.model.image_versions import can_read_data, version_in
from gitmesh.core.model.paths import innermost, is_at_or_below
from gitmesh.fsops import PathEscapeError, RootDir
from gitmesh.host.fill.result import FilledAssignment, FilledContainer, FilledDirectory, assign_command
from gitmesh.host.node.expectations import has_marker, holds_anything, is_same_folder, marker_in
from gitmesh.host.node.programs import ContainerError

_LONGEST = 1024
_PROGRAM = re.compile(r"(?:^|[;&|\n]|\bexec |\.sh |sh -[a-z]*c )(?=\s*(?:\S*/)?([\w-]+)(?![\w./-]))")
"""A word in command position. It does not match `postgres` in `pg_dump -U postgres`."""
_DEEPEST = 3
"""Enough levels to find `data/18/docker`."""


def check_data_versions(
    root: RootDir, filled: FilledAssignment, container: str, variables: Mapping[str, str]
) -> None:
    """Raise `ContainerError` if the container could not read, or would ignore, its existing data.

    `variables` are the image's environment variables.
    """
    known = image_of(variables)
    variables = {**variables, **filled.containers[container].env}
    with suppress(OSError, PathEscapeError):  # directory placement reports unreadable paths
        if known is not None:
            _check_version(root, filled, container, variables, known)
            _check_folder(root, filled, container, variables, known)
        _check_snapshot(root, filled, container)
        _check_server_name(root, filled, container, variables)


def _check_version(
    root: RootDir,
    filled: FilledAssignment,
    container: str,
    variables: Mapping[str, str],
    known: DatabaseImage,
) -> None:
    """Raise `ContainerError` if the image's server version cannot read the data on disk."""
    folder = _on_node(root, filled, container, variables.get(known.folder) or known.usual)
    file = next((each for each in known.files if folder and root.exists(f"{folder}/{each}")), None)
    if folder is None or file is None:
        return
    text = root.read(f"{folder}/{file}", _LONGEST).decode(errors="replace")
    old, new = (version_in(each, known.upgrade) for each in (text, variables[known.version]))
    if old is None or new is None or can_read_data(old, new, known.upgrade):
        return
    what = f"the data in {root.shown(folder)} is from {known.name} {old}, which version {new} cannot read"
    if known.upgrade.manual:
        raise ContainerError(
            f"{what}; set the module's image to version {old} first, then upgrade the data "
            "(docs/how-to/upgrade-database.md)"
        )
    raise ContainerError(f"{what}; set the module's image to version {old} or later")


def _check_folder(
    root: RootDir,
    filled: FilledAssignment,
    container: str,
    variables: Mapping[str, str],
    known: DatabaseImage,
) -> None:
    """Raise `ContainerError` if the server would silently start empty while its data is elsewhere."""
    path = _looks_in(filled.containers[container], variables, known)
    if path is None:
        return
    folder = _on_node(root, filled, container, path)
    if folder is not None and root.exists(f"{folder}/{known.sign}"):
        return
    server = filled.containers[container]
    if folder is None and not (server.entrypoint or server.command or server_in(server.spec.image)):
        return  # an image derived from the server's may run any program
    for name, found in _data_in_directories(root, filled, container, known.sign, folder):
        there = f"outside its directories, in {path}" if folder is None else f"in {root.shown(folder)}"
        raise ContainerError(
            f"the server would start empty {there}, ignoring the data in {root.shown(found)}; point "
            f"{known.folder} and its mount at that data again, or stop the server and move the data; "
            f"{_anew(filled, name)}"
        )


def _looks_in(server: FilledContainer, variables: Mapping[str, str], known: DatabaseImage) -> str | None:
    """Return the server's data path inside its container.

    Return None if the path is configured in an unsupported way, or if the container only runs a tool from the
    server's image.
    """
    line = " ".join((*server.entrypoint, *server.command))
    words = line.split()
    if words and not words[0].startswith("-") and {*_PROGRAM.findall(line)}.isdisjoint(known.programs):
        return None
    if said := [each.partition("=")[2] for each in words if each.startswith("--datadir=")]:
        return said[-1]
    if (
        any(each.lstrip("-").startswith(known.options[0]) or each.startswith(known.options) for each in words)
        or any(
            re.search(rb"(?m)^[^#\n]*" + known.options[0].encode(), each.blob())
            for each in server.files.values()
        )
        or (server.env_file is not None and known.folder.encode() in server.env_file.blob())
    ):
        return None
    return variables.get(known.folder) or known.usual


def _data_in_directories(
    root: RootDir, filled: FilledAssignment, container: str, sign: str, folder: str | None
) -> Iterator[tuple[str, str]]:
    """Yield (directory name, path) for each folder of the container that contains `sentinel`.

    If the server's data `folder` is known, only its directory is searched, because others may hold backups.
    Otherwise all writable mounts are searched. Paths that only other containers mount are skipped.
    """
    own = [each.location for each in filled.containers[container].spec.mounts.values() if not each.read_only]
    others = [each.location for one in filled.containers.values() for each in one.spec.mounts.values()]
    apart = {
        each for each in others if not any(is_at_or_below(each, at) or is_at_or_below(at, each) for at in own)
    }
    for name, each in filled.directories.items():
        if any(is_at_or_below(at, each.location) for at in ([folder] if folder else own)) and _goes_on(
            root, filled, each
        ):
            for found in _folders_with(root, each.location, sign, _DEEPEST):
                is_seen = folder is not None or any(is_at_or_below(found, at) for at in own)
                if is_seen and not any(is_at_or_below(found, at) for at in apart):
                    yield name, found


def _goes_on(root: RootDir, filled: FilledAssignment, directory: FilledDirectory) -> bool:
    """Return whether a directory is meant to keep using the data at its location.

    It is not if `fresh` resets it now, or if its data is elsewhere or nested one level too deep. Directory
    placement reports those cases with a fix.
    """
    at, now_at = directory.location, _now_at(root, filled, directory.location)
    if now_at is None or not is_same_folder(root, now_at, at):
        return False
    own, there = directory.marker, marker_in(root, at)
    if own is None:
        return True
    if there is None:
        return not any(has_marker(root, f"{at}/{name}", own) for name in root.entries(at))
    return there.begun >= own.begun


def _folders_with(root: RootDir, path: str, sign: str, depth: int) -> Iterator[str]:
    with suppress(OSError, PathEscapeError):  # such as lost+found
        there = root.stat(path)
        if there is None or not stat.S_ISDIR(there.st_mode):
            return
        if root.exists(f"{path}/{sign}"):
            yield path
        elif depth:
            for name in sorted(root.entries(path)):
                yield from _folders_with(root, f"{path}/{name}", sign, depth - 1)


def cluster_versions(root: RootDir, location: str) -> set[str]:
    """Return the major versions of the readable PostgreSQL clusters in a directory."""
    found = set()
    for folder in _folders_with(root, location, POSTGRESQL.sign, _DEEPEST):
        with suppress(OSError, PathEscapeError):
            text = root.read(f"{folder}/{POSTGRESQL.sign}", _LONGEST).decode(errors="replace")
            found.add(version_in(text, POSTGRESQL.upgrade))
    return set(filter(None, found))


def _anew(filled: FilledAssignment, name: str) -> str:
    say = (
        f", or run: {assign_command(filled.id, f'--fresh {name}')}" if filled.directories[name].fresh else ""
    )
    return f"to start empty, move that data out of the directory{say}"


def _check_snapshot(root: RootDir, filled: FilledAssignment, container: str) -> None:
    """Raise `ContainerError` if Redis, lacking its append-only file, would overwrite a snapshot."""
    command = filled.containers[container].command
    first = (job.container.command for job in filled.jobs.values() if job.spec.schedule == "init")
    if not writes_append_only(command) or any(map(reads_snapshot, first)):
        return
    folder = _on_node(root, filled, container, dict(pairwise(command)).get("--dir", "/data"))
    if folder is None or not root.exists(f"{folder}/{SNAPSHOT}"):
        return
    if not any(root.exists(f"{folder}/{each}") for each in APPEND_ONLY):
        raise ContainerError(
            f"the server would ignore the snapshot {root.shown(folder)}/{SNAPSHOT} and overwrite it; "
            "configure the module to load the snapshot first (docs/how-to/adopt-databases.md)"
        )


def _check_server_name(
    root: RootDir, filled: FilledAssignment, container: str, variables: Mapping[str, str]
) -> None:
    """Raise `ContainerError` if RabbitMQ would start empty because its data has another node name."""
    server = filled.containers[container]
    is_alone = server.spec.in_host_network
    hostname = socket.gethostname() if is_alone else server.hostname or container
    base, _, name = (rabbitmq_folder(server.spec.image, variables, hostname) or "").rpartition("/")
    program = " ".join((*server.entrypoint, *server.command))
    if not name or (program and "rabbitmq-server" not in program):
        return
    if server.env_file is not None and b"RABBITMQ_NODENAME" in server.env_file.blob():
        return
    folder = _on_node(root, filled, container, base)
    found = list(_data_in_directories(root, filled, container, "msg_stores", folder))
    # Ignore the domain, because a setting decides whether the name includes it.
    there = () if folder is None else root.entries(folder)
    own = (each for each in there if each.partition(".")[0] == name.partition(".")[0])
    if found and not any(root.exists(f"{folder}/{each}/msg_stores") for each in own):
        above, _, old = found[0][1].rpartition("/")
        raise ContainerError(
            f"the server would start empty as {name}, ignoring the data of {old} in {root.shown(above)}; "
            "restore that name and folder in the module with `hostname` (not with `network: host`) or "
            f"RABBITMQ_NODENAME; {_anew(filled, found[0][0])}"
        )


def _on_node(root: RootDir, filled: FilledAssignment, container: str, path: str) -> str | None:
    """Return the host path that currently holds the data for a container path.

    Return None if the path is not mounted or awaits a manual upgrade, which `host.apply.placement` handles.
    """
    place = mounted_at(filled.containers[container], path)
    return None if place is None else _now_at(root, filled, place)


def _now_at(root: RootDir, filled: FilledAssignment, place: str) -> str | None:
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
            return _put(place, each.location, origin.location)
    return place


def mounted_at(container: FilledContainer, path: str) -> str | None:
    """Return the host path of a container path, or None if no host directory is mounted there."""
    mounts = container.spec.mounts
    above = innermost(path, mounts)
    if above is None or mounts[above].kind not in ("directory", "access"):
        return None
    return _put(path, above, mounts[above].location)


def _put(path: str, folder: str, other: str) -> str:
    """Replace the prefix `folder` of `path` with `new_folder`."""
    return other.rstrip("/") + path[len(folder.rstrip("/")) :]
