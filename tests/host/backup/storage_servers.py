"""Real backup storage for tests: SeaweedFS (S3), rclone (REST) and sshd (SFTP)."""

from __future__ import annotations

import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from pathlib import Path

from gitmesh.fsops import exclusive_lock
from gitmesh.host.backup.restic import BackupStorage
from gitmesh.trust.secret import Secret
from tests.host.servers import free_port
from tests.real import require

ADDRESS = "127.0.0.9"
USER, PASSWORD = "backup", "p@ss/w:rd"
CREDENTIAL = Secret(f"{USER}:{PASSWORD}")
WEED = Path(sys.prefix, "forge/bin/weed")


@contextmanager
def _serve(command: Sequence[object], address: str, port: int, log: Path) -> Iterator[None]:
    require(shutil.which("restic") and shutil.which(str(command[0])), f"restic or {command[0]} is missing")
    with (
        log.open("ab") as output,
        subprocess.Popen(list(map(str, command)), stdout=output, stderr=output) as server,
    ):
        try:
            deadline = time.monotonic() + 180
            while True:
                with socket.socket() as probe:
                    if probe.connect_ex((address, port)) == 0:
                        break
                assert server.poll() is None, log.read_text()
                assert time.monotonic() < deadline, log.read_text()
                time.sleep(0.05)
            yield
        finally:
            server.kill()


def seaweedfs_command(folder: Path, address: str, port: int) -> list[str]:
    """Write SeaweedFS's configuration into `folder`, and return the command that serves S3 at `port`."""
    folder.mkdir(parents=True, exist_ok=True)
    login = {"accessKey": USER, "secretKey": PASSWORD}
    identity = {"name": USER, "credentials": [login], "actions": ["Admin", "Read", "Write", "List"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    others = [f"{each}.port{kind}" for each in ("master", "volume", "filer") for kind in ("", ".grpc")]
    return [
        *(str(WEED), "server", f"-dir={folder}", f"-ip={address}", f"-ip.bind={address}"),
        *("-master.telemetry=false", "-master.volumeSizeLimitMB=1024", "-volume.max=100"),
        *("-s3", "-s3.port.iceberg=0", f"-s3.port={port}", f"-s3.config={folder}/s3.json"),
        *(f"-{each}={free_port()}" for each in (*others, "s3.port.grpc")),
    ]


@contextmanager
def s3_storage(folder: Path, address: str = ADDRESS) -> Iterator[BackupStorage]:
    port = free_port()
    with _serve(seaweedfs_command(folder, address, port), address, port, folder / "log"):
        yield BackupStorage(f"s3:http://{address}:{port}/backups", CREDENTIAL)


@contextmanager
def rest_storage(folder: Path, *options: str, port: int | None = None) -> Iterator[BackupStorage]:
    folder.mkdir(parents=True, exist_ok=True)
    is_fixed, port = port is not None, port or free_port()
    login = (f"--addr={ADDRESS}:{port}", f"--user={USER}", f"--pass={PASSWORD}")
    command = ("rclone", "serve", "restic", "--config=", "--cache-objects=false", *login, *options, folder)
    # The archives name one port, so the workers that open them take turns.
    lock = Path(tempfile.gettempdir(), f"gitmesh-storage-{port}.lock")
    with (
        exclusive_lock(lock) if is_fixed else nullcontext(),
        _serve(command, ADDRESS, port, folder.with_suffix(".log")),
    ):
        yield BackupStorage(f"rest:http://{ADDRESS}:{port}", CREDENTIAL)


@contextmanager
def sftp_storage(folder: Path) -> Iterator[BackupStorage]:
    require(os.geteuid() == 0, "sshd needs root")
    (folder / "data").mkdir(parents=True, exist_ok=True)
    Path("/run/sshd").mkdir(exist_ok=True)
    for name in ("host", "client"):
        subprocess.run(["ssh-keygen", "-qt", "ed25519", "-N", "", "-C", "", "-f", folder / name], check=True)
    port = free_port()
    (folder / "config").write_text(
        f"ListenAddress {ADDRESS}:{port}\nHostKey {folder}/host\nAuthorizedKeysFile {folder}/client.pub\n"
        "StrictModes no\nPidFile none\nPasswordAuthentication no\nSubsystem sftp internal-sftp\n"
    )
    with _serve(("/usr/sbin/sshd", "-De", "-f", folder / "config"), ADDRESS, port, folder / "log"):
        key, host_key = Secret((folder / "client").read_bytes()), (folder / "host.pub").read_text().strip()
        yield BackupStorage(f"sftp://root@{ADDRESS}:{port}/{folder}/data", key, host_key)
