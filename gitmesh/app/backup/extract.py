"""Read a path of a restore point on the node that has its password, locally or over SSH.

Over SSH, the node writes one JSON line for the `Extraction` and one for each item, followed by its content.
If it fails, the last line of its standard error is an `ExtractFailure`.
"""

from __future__ import annotations

import json
import re
import shlex
import subprocess
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from pathlib import Path
from tarfile import TarError
from tempfile import TemporaryFile
from typing import IO

from msgspec import Struct, ValidationError, convert, to_builtins
from msgspec.structs import replace

from gitmesh.app.backup.removed import find_removed
from gitmesh.app.backup.run import select_sets
from gitmesh.app.backup.select_point import LATEST, PointQuestion, select_point
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.names import matching_ids, only_match
from gitmesh.app.remote import access
from gitmesh.app.remote.orphan_access import find_orphan, route_to_orphan, wrong_command_error
from gitmesh.app.remote.ssh import check_login, gitmesh_words, root_command
from gitmesh.app.status.mesh_status import collect_status
from gitmesh.assess.backups import backups_of
from gitmesh.core.model.backup import Point
from gitmesh.core.model.ids import node_of
from gitmesh.fsops import RootDir
from gitmesh.host.backup.folder_reader import FolderReader
from gitmesh.host.backup.point_reader import PointReader
from gitmesh.host.backup.restic import BackupError
from gitmesh.host.backup.saved_items import Contents, PathMissingError, SavedItem, read_chunks
from gitmesh.host.data.drivers.base import TransferError
from gitmesh.host.fill.redact import without_secrets
from gitmesh.host.node.home import BACKUP_CACHE
from gitmesh.host.node.installation import read_installation
from gitmesh.host.node.isolation import confine_network
from gitmesh.host.pull.backups.application_backup import ApplicationBackup
from gitmesh.host.pull.backups.backup_worker import BackupWorker
from gitmesh.host.pull.backups.removed_backup import RemovedBackup
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.text.wording import in_utc

_MAX_LINE = 1 << 16


class ExtractRequest(Struct, frozen=True):
    """The `path` to read from the point that `at` selects. A listing has items but no content."""

    name: str
    path: str
    at: str | None
    is_listing: bool
    skip: int = 0
    """The number of items that an interrupted run has already written."""
    folder: str | None = None
    """An orphaned directory to read instead of a point. `name` is then its requirement's ID."""


class Extraction(Struct, frozen=True):
    """The selected point, unless an orphan is read, the path, and the bytes of content that follow."""

    assignment: str
    point: Point | None
    path: str
    size: int


class ExtractFailure(Struct, frozen=True):
    message: str
    command: str | None
    is_usage: bool


def open_extraction(
    request: ExtractRequest,
    on: str | None,
    root: Path,
    repo: Path | None,
    credentials: Path | None,
    *,
    ask_point: PointQuestion,
) -> AbstractContextManager[tuple[Extraction, Contents]]:
    """Start reading on the application's node, or the vault's if it was removed. Raises `CommandError`."""
    route, points = access.Route(on or access.HERE), tuple[Point, ...]()
    if orphan := find_orphan(request.name, repo, credentials):
        if orphan.kind != "directory":
            raise wrong_command_error(request.name, orphan)
        if request.at is not None:
            raise UsageError("an orphan has no restore points, so omit --at")
        request = replace(request, name=f"{orphan.assignment}.{orphan.requirement}", folder=orphan.where)
        route = route_to_orphan(orphan, on, root, repo)
    elif on is None and root == Path("/") and not access.is_node_without_clone(root, repo):
        status = collect_status(repo, credentials)
        if removed := find_removed(status, request.name):
            name, node, points = removed.identity, removed.node, removed.points
        else:
            name = _select_name(request.name, [each for each in backups_of(status).sets if node_of(each)])
            node, points = node_of(name), backups_of(status).sets[name].points
        request, route = replace(request, name=name), access.route_to(node, repo)
    if request.at is None and not (orphan or request.is_listing):
        request = replace(request, at=ask_point(request.name, points))
    return _read_here(request, root) if route.host == access.HERE else _read_over_ssh(request, route)


def send_extraction(request: ExtractRequest, root: Path, output: IO[bytes], errors: IO[bytes]) -> bool:
    """Answer a request that arrived over SSH, and return whether it succeeded."""
    try:
        with _read_here(request, root) as (extraction, contents):
            output.write(b"\n" + _line(extraction))
            output.flush()
            output.writelines(each if isinstance(each, bytes) else _line(each) for each in contents)
    except CommandError as error:
        errors.write(_line(ExtractFailure(error.message, error.command, isinstance(error, UsageError))))
        return False
    return True


def _line(message: Struct) -> bytes:
    # Unlike msgspec, json can encode file names that are not UTF-8.
    return json.dumps(to_builtins(message)).encode() + b"\n"


def _select_name(name: str, known: list[str]) -> str:
    return only_match(name, select_sets(name, known))


def _read_here(request: ExtractRequest, root: Path) -> AbstractContextManager[tuple[Extraction, Contents]]:
    if request.folder is None:
        return _read_point(request, root)
    return _read_orphan(request, root / request.folder.lstrip("/"))


@contextmanager
def _read_orphan(request: ExtractRequest, folder: Path) -> Iterator[tuple[Extraction, Contents]]:
    assignment, _, requirement = request.name.partition(".")
    try:
        reader = FolderReader(folder, requirement)
        path = reader.normalise(request.path)
        size, contents = (
            (0, reader.list_folder(path)) if request.is_listing else reader.read(path, request.skip)
        )
        yield Extraction(assignment, None, path, size), contents
    except PathMissingError:
        raise UsageError(
            f"`{request.path}` is not a file or folder in the orphan\n"
            f"a path starts with `{requirement}` and has no wildcards; to list a folder, omit --to"
        ) from None
    except (OSError, EOFError) as error:
        raise CommandError(f"cannot read the orphan {folder}: {str(error) or 'a file has shrunk'}") from None


@contextmanager
def _read_point(request: ExtractRequest, root: Path) -> Iterator[tuple[Extraction, Contents]]:
    with access.node_errors("restore"), confine_network(root), RootDir(root) as files:
        job = _select_job(request.name, LocalNode.read(read_installation(root), files, int(time.time())))
        files.make_directory(BACKUP_CACHE, 0o700)
        # Another node may have added points since the last listing.
        if job.state.status.awaits_final or not job.state.status.points:
            try:
                job.refresh()
            except BackupError as error:
                why = without_secrets(str(error), job.bundle)
                raise CommandError(f"cannot list the restore points of {job.name}: {why}") from None
        if not job.state.status.points:
            raise CommandError(f"{job.name} has no restore point", "gitmesh backup list")
        point = select_point(job.name, job.state.status.points, LATEST if request.at is None else request.at)
        try:
            with closing(PointReader(job.repository(point.generation), point, root / BACKUP_CACHE)) as reader:
                path = reader.normalise(request.path)
                size, contents = (
                    (0, reader.list_folder(path)) if request.is_listing else reader.read(path, request.skip)
                )
                yield Extraction(job.state.status.removed or job.name, point, path, size), contents
        except PathMissingError as error:
            listing = ["gitmesh", "restore", job.name, "--at", point.id, "--extract", error.nearest or "/"]
            raise UsageError(
                f"`{request.path}` is not a file or folder in the restore point of {in_utc(point.time)}\n"
                "a path starts with a requirement and has no wildcards\n"
                "if the file was already deleted, pass an earlier --at",
                f"{shlex.join(listing)}  # lists that folder",
            ) from None
        except (BackupError, TransferError, TarError, EOFError) as error:
            why = without_secrets(str(error), job.bundle) or "a file is truncated"
            raise CommandError(f"cannot read the restore point {point.id}: {why}") from None


def _select_job(name: str, node: LocalNode) -> ApplicationBackup | RemovedBackup:
    kinds = (ApplicationBackup, RemovedBackup)
    jobs = {each.name: each for each in BackupWorker(node).jobs() if isinstance(each, kinds)}
    removed = [id_ for id_, job in jobs.items() if matching_ids(name, [job.state.status.removed or id_])]
    if removed and not matching_ids(name, jobs):
        return jobs[only_match(name, removed)]
    return jobs[_select_name(name, list(jobs))]


@contextmanager
def _read_over_ssh(request: ExtractRequest, route: access.Route) -> Iterator[tuple[Extraction, Contents]]:
    options = [f"--extract={request.path}", f"--send={'list' if request.is_listing else 'content'}"]
    options.append(f"--skip={request.skip}")
    if request.at not in (None, LATEST):  # a node's default, for which earlier releases have no name
        options.append(f"--at={request.at}")
    if request.folder is not None:
        options.append(f"--folder={request.folder}")
    command = root_command(route, gitmesh_words(["restore", *options, "--", request.name]), ())
    with TemporaryFile() as errors:
        with access.missing_ssh_errors():
            process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=errors
            )

        def receive(stream: IO[bytes]) -> Contents:
            while line := stream.readline(_MAX_LINE):
                if not line.endswith(b"\n"):
                    raise EOFError
                yield (item := convert(json.loads(line), SavedItem))
                yield from read_chunks(stream, 0 if request.is_listing else item.size)
            if process.wait():
                raise EOFError

        with process:
            assert process.stdout is not None
            try:
                yield _receive_header(process.stdout, request), receive(process.stdout)
            except EOFError:
                process.stdout.close()
                code = process.wait()
                errors.seek(0)
                raise _remote_error(route, code, errors.read()) from None
            except (json.JSONDecodeError, UnicodeDecodeError, ValidationError):
                raise CommandError(f"{route.host} sent invalid data") from None
            finally:
                process.kill()


def _receive_header(stream: IO[bytes], request: ExtractRequest) -> Extraction:
    """Return the first message, skipping any output of the login's scripts. Raises `EOFError`."""
    while line := stream.readline(_MAX_LINE):
        if line.startswith(b'{"assignment"'):
            extraction = convert(json.loads(line), Extraction)
            # A node must not choose a name such as `.profile` in the operator's folder.
            is_requirement = re.fullmatch(r"[a-z0-9-]*(\.sql)?", extraction.path)
            if not is_requirement and Path(extraction.path).name != Path(request.path).name:
                raise ValidationError
            return extraction
    raise EOFError


def _remote_error(route: access.Route, code: int, stderr: bytes) -> CommandError:
    check_login(route, code, stderr)
    last_line = stderr.decode(errors="replace").strip().rpartition("\n")[2]
    try:
        failure = convert(json.loads(last_line), ExtractFailure)
    except (ValueError, ValidationError):
        return CommandError(f"gitmesh exited with {code} on {route.host}: {last_line}")
    return (UsageError if failure.is_usage else CommandError)(failure.message, failure.command)
