"""Copy folders with rsync, on one node or from a temporary read-only daemon on another."""

from __future__ import annotations

import fcntl
import os
import re
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from gitmesh import fsops
from gitmesh.core.model.request_log import REQUEST_LOG_FOLDER
from gitmesh.host.data.drivers.base import TransferError
from gitmesh.host.node.programs import last_line, run
from gitmesh.host.runtimes.postgres_upgrade import NO_LIMIT
from gitmesh.trust.secret import Secret

PORTS = range(874, 884)
"""The daemon's ports. They are privileged, so that no user of the source node can pose as the daemon."""
GROUP_PORTS = range(PORTS[0], 974)
"""All transfers of a group serve at once, so they cannot wait for one of `PORTS` to become free."""
NOT_DATA = ("lost+found", ".gitmesh.staging-*", ".gitmesh.replaced-*", REQUEST_LOG_FOLDER)
"""Patterns for the entries at the top of a directory that stay on their disk."""
_OPTIONS = (
    *("--archive", "--hard-links", "--acls", "--xattrs", "--sparse", "--numeric-ids", "--force"),
    *("--modify-window=-1", "--timeout=120", "--info=progress2", "--no-human-readable"),
    *(f"--exclude=/{each}" for each in NOT_DATA),
)
_VANISHED_FILES = 24
_NO_CONNECTION = (10, 35)


class Share(Struct, frozen=True):
    """A `folder` that only `node` may read, from its `address`."""

    folder: Path
    node: str
    address: str


class RsyncOrigin(Struct, frozen=True):
    """The paths or URLs of a folder and of its list of changes, with the daemon's password, if any."""

    data: str
    changes: str
    password: Secret | None = None


def run_to_end(*command: str) -> str:
    """Run a program whose duration depends on the data, and return its output. Raises `TransferError`."""
    done = run(*command, limit=NO_LIMIT)
    if done.returncode:
        raise TransferError(last_line(done.stderr) or f"{command[0]} was interrupted")
    return done.stdout


def track_changes(folder: Path, changes: Path, *, final: bool) -> None:
    """Start tracking writes to `folder`, or if `final`, list the files written since in the folder `changes`.

    rsync misses writes through a memory map, because only the first write to a clean page updates the file's
    times. Flushing makes all pages clean, so every file written later has a newer change time. tmpfs
    has no clean pages, so all its files are listed.
    """
    since = changes / "since"
    if not since.exists():
        fsops.make_directory(changes, 0o700)
        fsops.write(since, str(int(time.time()) - 2).encode())  # file times come from a coarser clock
    if final:
        newer = ("-type", "f", "(", "-newerct", f"@{since.read_text()}", "-o", "-fstype", "tmpfs", ")")
        listed = ("-fprintf", f"{changes}/files", r"./%P\0")
        run_to_end("find", f"{folder}/", *_skip_non_data(folder), *newer, *listed)
        run_to_end("sync", f"{changes}/files", str(changes))
    else:
        run_to_end("sync", "--file-system", str(folder))


def _skip_non_data(folder: Path) -> Iterator[str]:
    """Yield the arguments that make `find` skip `NOT_DATA`. rsync fails if such a file is listed."""
    literal = re.sub(r"[][*?\\]", r"\\\g<0>", str(folder))
    for pattern in NOT_DATA:
        yield from ("-path", f"{literal}/{pattern}", "-prune", "-o")


def copy_folder(origin: RsyncOrigin, into: Path, on_bytes: Callable[[int], None], *, final: bool) -> None:
    """Mirror the origin in `into`. Unless `final`, files may change meanwhile. Raises `TransferError`."""
    # In the bulk round, the second pass catches up with the writes during the first.
    first = ("--ignore-times", "--from0", f"--files-from={origin.changes}") if final else ("--delete",)
    for options in (first, ("--delete",)):
        code, error = _run_client((*options, f"{origin.data}/", f"{into}/"), origin.password, on_bytes)
        if code and (final or code != _VANISHED_FILES):
            raise TransferError(error)


def add_files(origin: RsyncOrigin, into: Path) -> None:
    """Copy the origin's files to `into`, which keeps its other files. Raises `TransferError`."""
    # After a power failure, an earlier copy may have the right size and time without its content.
    arguments = ("--ignore-times", f"{origin.data}/", f"{into}/")
    code, error = _run_client(arguments, origin.password, lambda _: None)
    if code:
        raise TransferError(error)


def fetch_changes(origin: RsyncOrigin, into: Path) -> RsyncOrigin:
    """Download a remote origin's list of changes, and return the origin with the local list."""
    code, error = _run_client((origin.changes, str(into)), origin.password, lambda _: None)
    if code:
        raise TransferError(error)
    return RsyncOrigin(origin.data, str(into), origin.password)


def _run_client(
    arguments: Sequence[str], password: Secret | None, on_bytes: Callable[[int], None]
) -> tuple[int, str]:
    """Run rsync, and return its exit code and first error. Its output is never held in memory."""
    environment, error = {"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8"}, ""
    remote = () if password is None else ("--contimeout=15", "--password-file=-")
    with subprocess.Popen(
        ["rsync", *_OPTIONS, *remote, *arguments],
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        errors="replace",
    ) as process:
        assert process.stdin is not None and process.stdout is not None
        try:
            with suppress(BrokenPipeError), process.stdin:
                process.stdin.write("" if password is None else f"{password.text()}\n")
            for line in process.stdout:
                if copied := re.match(r" *(\d+) +\d+%", line):
                    on_bytes(int(copied[1]))
                elif line.startswith(("rsync", "@ERROR")):
                    error = error or line.strip()[:300]
        except BaseException:
            process.terminate()
            raise
    if process.returncode in _NO_CONNECTION:
        error += f"; the source node's firewall must admit this node to TCP ports {PORTS[0]}-{PORTS[-1]}"
    return process.returncode, error or "rsync was interrupted"


def start_daemon(
    home: Path,
    address: str,
    ports: Sequence[int],
    shares: Mapping[str, Share],
    passwords: Mapping[str, Secret],
) -> int:
    """Serve `shares` by name on the first free port, and return the port. `home` must be in memory."""
    stop_daemon(home)
    fsops.make_directory(home, 0o700)
    logins = "".join(f"{node}:{each.text()}\n" for node, each in passwords.items())
    fsops.write(home / "secrets", logins.encode(), 0o600)
    # The configuration has no quoting, so paths are passed as environment variables.
    environment = {"PATH": os.environ["PATH"], "HOME": str(home.absolute())}
    lines = ["pid file = %HOME%/pid", "log file = %HOME%/log", "secrets file = %HOME%/secrets"]
    lines += [
        "read only = yes",
        "list = no",
        "numeric ids = yes",
        "munge symlinks = no",
        "reverse lookup = no",
    ]
    lines += ["use chroot = no"] if os.geteuid() else ["use chroot = yes", "uid = 0", "gid = 0"]
    for number, (name, share) in enumerate(shares.items()):
        environment[f"SHARE{number}"] = str(share.folder.absolute())
        lines += [f"[{name}]", f"path = %SHARE{number}%"]
        lines += [f"auth users = {share.node}", f"hosts allow = {share.address}"]
    fsops.write(home / "config", "\n".join((*lines, "")).encode(), 0o600)
    port = _free_port(address, ports)
    options = (f"--config={home.absolute()}/config", f"--address={address}", f"--port={port}")
    null = subprocess.DEVNULL
    subprocess.run(["rsync", "--daemon", *options], env=environment, stdin=null, stdout=null, check=False)
    for _ in range(200):
        with suppress(OSError), socket.create_connection((address, port), timeout=1):
            if daemon_pid(home):
                return port
        time.sleep(0.05)
    raise TransferError(f"the rsync daemon did not start; see {home}/log")


def daemon_pid(home: Path) -> int | None:
    """Return the process ID of the running daemon, which keeps its PID file locked, or None."""
    with suppress(FileNotFoundError, ValueError), (home / "pid").open() as file:
        try:
            fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return int(file.read())
    return None


def stop_daemon(home: Path) -> None:
    """Stop the daemon and its connections, and delete its passwords."""
    if pid := daemon_pid(home):
        with suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGKILL)
    for name in ("pid", "secrets") if home.exists() else ():
        fsops.remove(home / name)


def _free_port(address: str, ports: Sequence[int]) -> int:
    for port in ports:
        with suppress(OSError), socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
            probe.bind((address, port))
            return int(probe.getsockname()[1])
    raise TransferError(f"cannot listen on {address} at any port from {ports[0]} to {ports[-1]}")
