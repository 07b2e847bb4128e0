"""Run restic 0.14 or later on one repository, with secrets only in private files in memory."""

from __future__ import annotations

import fcntl
import functools
import io
import json
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from enum import StrEnum
from pathlib import Path
from typing import IO, TypeVar
from urllib.parse import quote, urlsplit

from msgspec import Struct
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.snapshot_tags import short_id
from gitmesh.host.backup.restic_process import NO_BUCKET, AbandonedError, ResticOutput, tail_of
from gitmesh.host.backup.snapshot_ids import SnapshotIndex, start_time
from gitmesh.text.program_errors import compile_phrases
from gitmesh.trust.secret import Secret

MEMORY = next(filter(os.path.isdir, ["/dev/shm"]), None)  # noqa: S108 - only passed to tempfile
"""The directory for temporary files that are secret or must be writable on a full disk."""
LONG_SECONDS = 365 * 24 * 3600
"""In effect no time limit: commands that transfer data are abandoned only for lack of progress."""
SHORT_SECONDS = 60
"""The time limit for other commands. restic 0.17 and later would retry for 15 minutes."""
_T = TypeVar("_T")
_INCOMPLETE_SNAPSHOT = 3

ProgressCallback = Callable[[int, int], None]
"""Receives the bytes done and their total, which is 0 if unknown. An exception stops the transfer."""


class BackupCause(StrEnum):
    """Why a backup or its verification failed."""

    UNREACHABLE = "unreachable"
    DENIED = "denied"
    FULL = "full"
    LOCKED = "locked"
    CORRUPT = "corrupt"
    MISSING = "missing"
    DISK_FULL = "disk-full"
    DUMP = "dump"
    TIMEOUT = "timeout"
    INTERRUPTED = "interrupted"
    UNREADABLE = "unreadable"
    PENDING = "pending"
    """Not a failure: the task waits for a secret, a login or a transfer."""
    OTHER = "other"


_PATTERNS = {
    BackupCause.LOCKED: compile_phrases("is already locked"),
    BackupCause.FULL: compile_phrases(
        r"quota (?:is |was |has been )?(?:exceeded|reached|limit)",
        r"(?:exceed\w*|reached|over|insufficient) (?:\w+ ){0,3}quota",
        r"(?:(?<=: )|code )\w*(?:QuotaExceeded|StorageFull)",
        "storage cap exceeded",
        # Many servers report a full disk only as a general failure.
        r"""(?:Save\(|sftp: ).*(?<=[ ("])(?:no space|storage full|50[07]\)|internal error|SSH_FX_FAILURE)""",
    ),
    BackupCause.DISK_FULL: compile_phrases("no space left"),
    BackupCause.DENIED: compile_phrases(
        r"(?<= )\(40[13]\)",
        r"(?:(?<=: )|code )(?:AccessDenied|SignatureDoesNotMatch)",
        "(?:access|permission) denied",
        "access key",
        "(?:request|invalid) signature",
        "signature (?:validation|mismatch|does not match|is invalid)",
        "host key verification",
        "cap exceeded",  # Backblaze's daily limits on downloads and requests
    ),
    BackupCause.UNREACHABLE: compile_phrases(
        "dial tcp", "connect to host", "resolve hostname", "connection (?:refused|reset|lost)", r"x509: \S+"
    ),
    BackupCause.MISSING: compile_phrases(
        "unable to open config file.*(?:does not exist|no such file)", NO_BUCKET
    ),
    BackupCause.CORRUPT: compile_phrases(
        r"verification fail\w+", "invalid data", "contains errors", "not (?:match|exist|found in)"
    ),
}
"""restic's messages, most specific first. Version 0.14 exits with 1 for all of them."""
_FILE_PATH = re.compile(r'(?<![^\s"])/[^:"]*(?=[:"])')
"""A path in an error. Unlike other names, an application's file names may contain whole phrases."""
_SUMMARIES = {
    BackupCause.LOCKED: "the repository is locked",
    BackupCause.FULL: "the storage is full or cannot write",
    BackupCause.DISK_FULL: "the node's disk is full",
    BackupCause.DENIED: "the storage denied access",
    BackupCause.UNREACHABLE: "the storage is unreachable",
    BackupCause.MISSING: "the repository does not exist",
    BackupCause.CORRUPT: "the repository is damaged",
}


class BackupError(Exception):
    """A backup operation failed. The message is one line and contains no secret."""

    def __init__(self, message: str, cause: BackupCause = BackupCause.OTHER) -> None:
        super().__init__(message)
        self.cause = cause


class BackupStorage(Struct, frozen=True):
    """A backup location. `cache` is restic's cache directory; without one, nothing is cached."""

    url: str
    credential: Secret
    host_key: str = ""
    cache: Path | None = None
    s3_region: str = ""
    s3_lookup: str = ""
    bytes_per_second: int = 0
    """The limit in each direction, or 0. Commands with the same `cache` share it."""
    is_urgent: bool = False
    """Whether commands get the larger share of that limit."""
    append_only: bool = False
    progress: ProgressCallback = lambda _done, _total: None


class Saved(Struct, frozen=True):
    """A new snapshot's full ID, and the number and total size of its regular files."""

    id: str = ""
    files: int = 0
    size: int = 0
    unmodified: int = 0


class Repository(Struct, frozen=True):
    """The restic repository `name` below a storage's URL. All methods raise `BackupError`."""

    storage: BackupStorage
    name: str
    password: Secret

    def exists(self) -> bool:
        """Return whether the repository exists. Only a definite answer from the storage counts as no."""
        try:
            self.run("cat", "config", "--no-lock", limit=SHORT_SECONDS)
        except BackupError as error:
            if error.cause is not BackupCause.MISSING:
                raise
            return False
        return True

    def ensure(self) -> None:
        """Create the repository if it does not exist."""
        if not self.exists():
            self.run("init", limit=SHORT_SECONDS)

    def with_progress(self, progress: ProgressCallback) -> Repository:
        return replace(self, storage=replace(self.storage, progress=progress))

    def backup(
        self,
        *arguments: str,
        cwd: Path | None = None,
        limit: float = LONG_SECONDS,
        allow_vanished: bool = False,
        stdin: IO[bytes] | None = None,
        resumes: bool = True,
    ) -> Saved:
        """Save a snapshot. With `allow_vanished`, files may be deleted while restic reads their directory.

        Only one of a repository's concurrent uploads may have `resumes`, which can lock it.
        """

        def upload() -> Saved:
            # The fixed host name lets restic find the parent snapshot after a node is renamed.
            command = ("backup", "--json", "--host=gitmesh", *arguments)
            with self._start(
                command, cwd=cwd, limit=limit, allow_vanished=allow_vanished, stdin=stdin
            ) as output:
                return _follow_backup(output, self.storage.progress)

        with self._resuming() if resumes and limit == LONG_SECONDS else nullcontext():
            saved = self._past_stale_locks(upload)
        return replace(saved, id=self._new_snapshot_id(saved.id))

    def _new_snapshot_id(self, reported: str) -> str:
        """Return the full ID of the snapshot that was just saved. restic 0.14 reports only its short ID."""
        if reported != short_id(reported):
            return reported
        # restic caches each snapshot that it saves. A listing would lengthen every pause and upload.
        cache = self.storage.cache
        cached = list(cache.glob(f"*/snapshots/{reported[:2]}/{reported}*")) if cache else []
        if len(cached) == 1:
            return cached[0].name
        found = SnapshotIndex(self.snapshots()).expand(reported, lambda each: start_time(each) <= time.time())
        if found == reported:
            raise BackupError(f"the storage does not list the new snapshot {reported}", BackupCause.CORRUPT)
        return found

    def snapshots(self) -> list[Json]:
        """Return the output of `restic snapshots --json`."""
        return json.loads(self.run("snapshots", "--json", "--no-lock")) or []

    def restore(self, snapshot: str, target: Path, *options: str, cache: Path | None = None) -> None:
        """Restore into `target`. An empty `cache` exposes damage that the storage's own cache would hide."""
        sparse = ["--sparse"] if restic_version() >= (0, 15) else []
        with ExitStack() as stack:
            # Without any cache, restic makes two requests for each directory.
            cache = cache or self.storage.cache or Path(stack.enter_context(tempfile.TemporaryDirectory()))
            options = (f"--cache-dir={cache}", "--no-cache=false", *sparse, *options)
            self.run("restore", "--no-lock", f"--target={target}", *options, "--", snapshot)

    def dump(self, snapshot: str, path: str) -> bytes:
        """Return one small file of a snapshot."""
        return self.run("dump", "--no-lock", "--", snapshot, path)

    def forget(self, snapshots: Iterable[str]) -> None:
        """Delete snapshots and the data that only they use."""
        if ids := sorted(snapshots):
            self.run("forget", "--prune", "--", *ids)

    def run(self, *arguments: str, cwd: Path | None = None, limit: float = LONG_SECONDS) -> bytes:
        """Run a restic command and return its output."""

        def read() -> bytes:
            with self._start(arguments, cwd=cwd, limit=limit) as output:
                return output.read()

        return self._past_stale_locks(read)

    def stream(self, *arguments: str) -> AbstractContextManager[IO[bytes]]:
        """Open the output of a command that takes no lock. A failure is raised at the end of the output."""
        # It cannot take turns, because its reader may run another command meanwhile.
        return self._start(arguments, takes_turns=False)

    def _past_stale_locks(self, command: Callable[[], _T]) -> _T:
        """Call `command`, and again after removing the locks of dead processes if it finds a lock."""
        try:
            return command()
        except BackupError as error:
            if error.cause is not BackupCause.LOCKED:
                raise
        with self._start(("unlock",), limit=SHORT_SECONDS) as output:
            output.read()
        return command()

    @contextmanager
    def _resuming(self) -> Iterator[None]:
        """Index the data of an interrupted upload, because restic itself does so only every ten minutes."""
        if self.storage.cache is None or self.storage.append_only:
            yield
            return
        unfinished = self.storage.cache / f"{self.name}.unfinished"
        fsops.make_directory(unfinished.parent, 0o700)
        try:
            if unfinished.exists():
                self.run(*(("repair", "index") if restic_version() >= (0, 16) else ("rebuild-index",)))
        except BackupError as error:  # the upload also works without the index
            if error.cause in (BackupCause.UNREACHABLE, BackupCause.TIMEOUT):
                raise
        fsops.write(unfinished, b"")
        try:
            yield
        except BackupError as error:
            if error.cause is BackupCause.UNREADABLE:  # restic saved and indexed the other files
                fsops.remove(unfinished)
            raise
        fsops.remove(unfinished)

    @contextmanager
    def _start(
        self,
        arguments: tuple[str, ...],
        *,
        cwd: Path | None = None,
        limit: float = LONG_SECONDS,
        allow_vanished: bool = False,
        takes_turns: bool = True,
        stdin: IO[bytes] | None = None,
    ) -> Iterator[IO[bytes]]:
        storage, command, started = self.storage, arguments[0], time.time()
        is_backup = command == "backup"
        inherited = {
            key: each for key, each in os.environ.items() if not key.startswith(("RESTIC_", "AWS_", "MINIO_"))
        }

        def report_written(written: int) -> None:
            if command == "restore":
                storage.progress(written, 0)

        def check_exit(code: int) -> None:
            if is_backup and code == _INCOMPLETE_SNAPSHOT:
                problem = _first_read_error(errors, started) if allow_vanished else tail_of(errors)
                if problem is not None:
                    raise BackupError(f"a file cannot be read: {problem[:300]}", BackupCause.UNREADABLE)
            elif code:
                raise self._explain(tail_of(errors), f"restic {command} failed", BackupCause.OTHER)

        with ExitStack() as stack:
            errors = stack.enter_context(tempfile.NamedTemporaryFile(dir=MEMORY))
            fcntl.fcntl(errors, fcntl.F_SETFL, os.O_APPEND)  # ssh writes to this file too
            options, environment = stack.enter_context(self._connection(errors.name))
            if is_backup:
                environment["RESTIC_PROGRESS_FPS"] = "1"
            turns, program = None, [_program()]
            if takes_turns and limit == LONG_SECONDS and storage.bytes_per_second and storage.cache:
                lock = storage.cache / ("upload.lock" if is_backup else "download.lock")
                fsops.make_directory(lock, 0o700)
                turns = os.open(lock, os.O_RDONLY)
                stack.callback(os.close, turns)
                # If this process is killed, nothing would continue a restic that waits for its turn.
                program = ["setpriv", "--pdeathsig=KILL", "--", *program]
            process = subprocess.Popen(
                [*program, "--quiet", *_storage_options(storage), *options, *arguments],
                env={**inherited, **environment},
                cwd=cwd,
                stdin=stdin or subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=errors,
            )
            output = ResticOutput(
                stack.enter_context(process),
                errors,
                limit=limit,
                is_status=is_backup,
                turns=turns,
                is_urgent=storage.is_urgent,
                on_second=report_written,
                on_exit=check_exit,
            )
            try:
                yield stack.enter_context(io.BufferedReader(output, 1 << 16))
            except AbandonedError as error:
                raise self._explain(
                    tail_of(errors), f"restic {command} {error}", BackupCause.TIMEOUT
                ) from None

    @contextmanager
    def _connection(self, log: str) -> Iterator[tuple[list[str], dict[str, str]]]:
        """Yield restic's options and environment variables for reaching the repository."""
        url = f"{self.storage.url.rstrip('/')}/{self.name}"
        credential = self.storage.credential.text().strip()
        user, _, password = credential.partition(":")
        with ExitStack() as stack:

            def file_with(text: str) -> str:
                file = stack.enter_context(
                    tempfile.NamedTemporaryFile(prefix="gitmesh-", dir=MEMORY, buffering=0)
                )
                file.write(f"{text}\n".encode())
                return file.name

            options, environment = [f"--password-file={file_with(self.password.text())}"], {}
            if url.startswith("sftp:"):
                command = _ssh_command(
                    url, file_with(credential), file_with(f"storage {self.storage.host_key}"), log
                )
                options.append(f"--option=sftp.command={command}")
            elif url.startswith("rest:"):  # restic 0.14 reads this login only from the URL
                url = url.replace("://", f"://{quote(user, safe='')}:{quote(password, safe='')}@", 1) + "/"
            elif url.startswith("s3:"):
                # Without a valid file, restic would use other credentials, such as a cloud machine's role.
                if not re.fullmatch(r"[^:`\s]+:[^`\n]+", credential):
                    raise BackupError(
                        "the storage credential must have the form KEY_ID:SECRET", BackupCause.DENIED
                    )
                profile = f"[default]\naws_access_key_id=`{user}`\naws_secret_access_key=`{password}`"
                environment["AWS_SHARED_CREDENTIALS_FILE"] = file_with(profile)
            yield [f"--repository-file={file_with(url)}", *options], environment

    def _explain(self, output: str, summary: str, default: BackupCause) -> BackupError:
        """Return the error that restic's `output` describes, or else `summary` with the cause `default`."""
        lines = re.sub(r"://[^/\s]*@", "://", output).strip().splitlines()
        location = self.storage.url.rstrip("/").removeprefix("sftp:")
        for cause, pattern in _PATTERNS.items():
            for line in reversed(lines):
                if pattern.search(_FILE_PATH.sub("", line.replace(location, "/"))):
                    return BackupError(f"{_SUMMARIES[cause]}: {line.strip()[:300]}", cause)
        detail = "; ".join(each.strip()[:200] for each in lines[:2]) or "no output"
        return BackupError(f"{summary}: {detail}", default)


def restic_version() -> tuple[int, int]:
    """Return the major and minor version of the installed restic. Raises `BackupError`."""
    return _version_of(_program())


@functools.cache
def _version_of(program: str) -> tuple[int, int]:
    shown = subprocess.run([program, "version"], capture_output=True, text=True, check=False).stdout
    found = re.search(r"(\d+)\.(\d+)", shown)
    return (int(found[1]), int(found[2])) if found else (0, 14)


def _program() -> str:
    if program := shutil.which("restic"):
        return program
    raise BackupError("restic is not installed; run: apt-get install restic")


def _storage_options(storage: BackupStorage) -> list[str]:
    options = ["--no-cache"] if storage.cache is None else [f"--cache-dir={storage.cache}", "--cleanup-cache"]
    if storage.bytes_per_second:
        kibibytes = max(1, storage.bytes_per_second // 1024)
        options += [f"--limit-upload={kibibytes}", f"--limit-download={kibibytes}"]
    if storage.s3_region:
        options.append(f"--option=s3.region={storage.s3_region}")
    if storage.s3_lookup:
        options.append(f"--option=s3.bucket-lookup={storage.s3_lookup}")
    return options


def _messages(lines: Iterable[bytes]) -> Iterator[Json]:
    """Yield the JSON objects among restic's output lines."""
    for line in lines:
        if line.startswith(b"{") and line.endswith(b"}\n"):  # a killed restic may leave half a line
            yield json.loads(line)


def _follow_backup(output: IO[bytes], progress: ProgressCallback) -> Saved:
    summary = None
    for message in _messages(output):
        if message["message_type"] == "status":
            progress(message.get("bytes_done", 0), message.get("total_bytes", 0))
        elif message["message_type"] == "summary":
            summary = message
    if summary is None:
        raise BackupError("restic backup ended without a snapshot", BackupCause.INTERRUPTED)
    files = sum(summary[f"files_{each}"] for each in ("new", "changed", "unmodified"))
    return Saved(summary["snapshot_id"], files, summary["total_bytes_processed"], summary["files_unmodified"])


def _first_read_error(errors: IO[bytes], started: float) -> str | None:
    """Describe the first file that a backup could not read for a reason other than its deletion."""
    errors.seek(0)
    for message in _messages(errors):
        if message["message_type"] != "error" or message["during"] == "scan":
            continue
        path, reason = message["item"], message["error"].get("message", "")  # restic 0.14 gives no reason
        if reason.endswith("no such file or directory"):
            continue
        with suppress(FileNotFoundError, NotADirectoryError):
            is_recreated = os.lstat(path).st_ctime >= started
            if reason or not is_recreated:
                return str(reason or path)
    return None


def storage_host(url: str) -> str:
    return urlsplit("//" + url.partition(":")[2].split("://")[-1].lstrip("/")).hostname or ""


def literal_pattern(path: str) -> str:
    """Return the --include or --exclude pattern that matches only `path`."""
    return re.sub(r"[\\*?\[]", r"\\\g<0>", path)


def sftp_address(url: str) -> tuple[str, str, int]:
    """Return the user, host and port of `sftp:USER@HOST:PATH` or `sftp://USER@HOST:PORT/PATH`."""
    parts = urlsplit(url if url.startswith("sftp://") else "//" + url.split(":")[1])
    return parts.username or "", parts.hostname or "", parts.port or 22


def _ssh_command(url: str, key_file: str, known_hosts: str, log: str) -> str:
    """Return an ssh command that uses only the given key and known hosts.

    ssh writes its errors to `log`, because restic may exit before it has relayed them.
    """
    user, host, port = sftp_address(url)
    return f"ssh -E {log} {ssh_options(key_file, known_hosts)} -l {user} -p {port} -s -- {host} sftp"


def ssh_options(key_file: str, known_hosts: str) -> str:
    """Return the options for ssh or sftp. `known_hosts` lists the server under the name `storage`."""
    return (
        f"-F none -i {key_file} -oIdentitiesOnly=yes -oBatchMode=yes -oHostKeyAlias=storage "
        f"-oUserKnownHostsFile={known_hosts} -oGlobalKnownHostsFile=none -oStrictHostKeyChecking=yes "
        "-oConnectTimeout=20 -oServerAliveInterval=30"
    )
