"""Run restic 0.14 or later on one repository, with secrets only in private files in memory."""

from __future__ import annotations

import fcntl
import json
import os
import re
import signal
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from enum import StrEnum
from pathlib import Path
from typing import IO
from urllib.parse import quote, urlsplit

from msgspec import Struct

from gitmesh.core.model.mesh import Json
from gitmesh.trust.secret import Secret

MEMORY = next(filter(os.path.isdir, ["/dev/shm"]), None)  # noqa: S108 - only passed to tempfile
"""The directory for temporary files that are secret or must be writable on a full disk."""
LONG_SECONDS = 24 * 3600
"""The time limit for commands that transfer data."""
SHORT_SECONDS = 60
"""The time limit for other commands. restic 0.17 and later would retry for 15 minutes."""
MAX_RETRIES = 8
"""How often restic may retry one request before the command is abandoned."""
_INCOMPLETE_SNAPSHOT = 3
_NO_BUCKET = "The specified bucket does not exist"
"""A permanent error that restic 0.18 retries."""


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
    BackupCause.LOCKED: r"is already locked",
    # Many servers report a full disk only as a general failure.
    BackupCause.FULL: r"quota|(Save\(|sftp: ).*(no space|storage ?full|\(50[07]\)|internal error|FX_FAILURE)",
    BackupCause.DISK_FULL: r"no space left",
    BackupCause.DENIED: r"\(40[13]\)|access ?denied|access key|signature|permission denied|host key verif",
    BackupCause.UNREACHABLE: r"dial tcp|connect to host|resolve hostname|connection (re|lost)|x509:",
    BackupCause.MISSING: rf"unable to open config file.*(does not exist|no such file)|{_NO_BUCKET}",
    BackupCause.CORRUPT: r"verification fail|invalid data|contains errors|not (match|exist|found in)",
}
"""restic's messages, most specific first. Version 0.14 exits with 1 for all of them."""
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


class Saved(Struct, frozen=True):
    """A new snapshot, with the number and total size of its regular files."""

    id: str = ""
    files: int = 0
    size: int = 0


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

    def backup(self, *arguments: str, cwd: Path | None = None, limit: float = LONG_SECONDS) -> Saved:
        """Save a snapshot. The fixed host name lets restic find its parent after a node is renamed."""
        output = self.run("backup", "--json", "--host=gitmesh", *arguments, cwd=cwd, limit=limit)
        summary = json.loads(output.splitlines()[-1])
        files = sum(summary[f"files_{each}"] for each in ("new", "changed", "unmodified"))
        return Saved(summary["snapshot_id"][:8], files, summary["total_bytes_processed"])

    def snapshots(self) -> list[Json]:
        """Return the output of `restic snapshots --json`."""
        return json.loads(self.run("snapshots", "--json", "--no-lock", limit=5 * SHORT_SECONDS)) or []

    def restore(self, snapshot: str, target: Path, *options: str) -> None:
        """Restore into the new directory `target`, bypassing the cache, which would hide damaged storage."""
        self.run("restore", "--no-lock", "--no-cache", f"--target={target}", *options, "--", snapshot)

    def dump(self, snapshot: str, path: str) -> bytes:
        """Return one small file of a snapshot."""
        return self.run("dump", "--no-lock", "--", snapshot, path, limit=5 * SHORT_SECONDS)

    def forget(self, snapshots: Iterable[str]) -> None:
        """Delete snapshots and the data that only they use."""
        if ids := sorted(snapshots):
            self.run("forget", "--prune", "--", *ids)

    def run(self, *arguments: str, cwd: Path | None = None, limit: float = LONG_SECONDS) -> bytes:
        """Run a restic command and return its output. Locks of dead processes are removed."""
        try:
            return self._run_once(arguments, cwd, limit)
        except BackupError as error:
            if error.cause is not BackupCause.LOCKED:
                raise
        self._run_once(("unlock",), None, SHORT_SECONDS)
        return self._run_once(arguments, cwd, limit)

    def _run_once(self, arguments: tuple[str, ...], cwd: Path | None, limit: float) -> bytes:
        cache = self.storage.cache
        caching = ["--no-cache"] if cache is None else [f"--cache-dir={cache}", "--cleanup-cache"]
        inherited = {
            key: each for key, each in os.environ.items() if not key.startswith(("RESTIC_", "AWS_", "MINIO_"))
        }
        with (
            tempfile.NamedTemporaryFile(dir=MEMORY) as errors,
            self._connection(errors.name) as (options, environment),
        ):
            fcntl.fcntl(errors, fcntl.F_SETFL, os.O_APPEND)  # ssh writes to this file too
            try:
                process = subprocess.Popen(
                    ["restic", "--quiet", *caching, *options, *arguments],
                    env={**inherited, **environment},
                    cwd=cwd,
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.PIPE,
                    stderr=errors,
                )
            except FileNotFoundError:
                raise BackupError("restic is not installed; run: apt-get install restic") from None
            output = _finish(process, errors, limit)
            if output is not None and process.returncode == 0:
                return output
            if arguments[0] == "backup" and process.returncode == _INCOMPLETE_SNAPSHOT:
                raise BackupError(f"a file cannot be read: {_tail(errors)[:300]}", BackupCause.UNREADABLE)
            raise self._explain(arguments[0], _tail(errors), timed_out=output is None)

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

    def _explain(self, command: str, output: str, *, timed_out: bool) -> BackupError:
        """Return the error that restic's `output` describes."""
        lines = re.sub(r"://[^/\s]*@", "://", output).strip().splitlines()
        for cause, pattern in _PATTERNS.items():
            if line := next((each for each in reversed(lines) if re.search(pattern, each, re.I)), None):
                return BackupError(f"{_SUMMARIES[cause]}: {line.strip()[:300]}", cause)
        detail = "; ".join(each.strip()[:200] for each in lines[:2]) or "no output"
        if timed_out:
            return BackupError(f"restic {command} timed out: {detail}", BackupCause.TIMEOUT)
        return BackupError(f"restic {command} failed: {detail}")


def _finish(process: subprocess.Popen[bytes], errors: IO[bytes], limit: float) -> bytes | None:
    """Return the process's output, or stop it and return None after `limit` seconds or `MAX_RETRIES`."""
    deadline = time.monotonic() + limit
    with process:
        try:
            while (left := deadline - time.monotonic()) > 0:
                with suppress(subprocess.TimeoutExpired):
                    return process.communicate(timeout=min(left, 1))[0]
                retries = Counter(re.findall(r"^(.*) returned error, retrying", _tail(errors), re.MULTILINE))
                if max(retries.values(), default=0) >= MAX_RETRIES or _NO_BUCKET in _tail(errors):
                    break
            return None
        finally:
            process.send_signal(signal.SIGINT)  # lets restic remove its lock
            with suppress(subprocess.TimeoutExpired):
                process.wait(2)
            process.kill()


def _tail(file: IO[bytes]) -> str:
    start = max(0, os.fstat(file.fileno()).st_size - (1 << 16))
    return os.pread(file.fileno(), 1 << 16, start).decode(errors="replace")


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
    return (
        f"ssh -F none -E {log} -i {key_file} -oIdentitiesOnly=yes -oBatchMode=yes -oHostKeyAlias=storage "
        f"-oUserKnownHostsFile={known_hosts} -oGlobalKnownHostsFile=none -oStrictHostKeyChecking=yes "
        f"-oConnectTimeout=20 -oServerAliveInterval=30 -l {user} -p {port} -s -- {host} sftp"
    )
