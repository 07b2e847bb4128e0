"""The two files through which a pull and the uploader of a server's log communicate.

The uploader opens no declaration and never waits for a pull. The repository is authoritative: if the progress
is lost or outdated, the uploader continues from the newest snapshot.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import AbstractContextManager

from msgspec import Struct, field

from gitmesh.core.model import codec
from gitmesh.core.model.backup import BackupSettings, BackupSpec
from gitmesh.core.model.wal import LogSnapshot, LogSpan, log_identity
from gitmesh.fsops import RootDir, exclusive_lock
from gitmesh.host.adapters.base import Backend
from gitmesh.host.backup.job import node_storage
from gitmesh.host.backup.restic import Repository
from gitmesh.host.backup.wal.store import log_repository
from gitmesh.host.node.home import BACKUP_CACHE
from gitmesh.host.node.installation import read_own_key
from gitmesh.host.node.log_idle import IDLE_FILE, LOG_PROGRESS, LOG_TARGETS, TARGET_FILE
from gitmesh.trust.keys import InvalidKeyError, SealingKey
from gitmesh.trust.secret import Secret

_WAIT_FILE = "waiting"


class LogTarget(Struct, frozen=True, kw_only=True):
    """A server and its repository, as of the last pull. Its file is sealed to the node's key."""

    identity: str
    generation: int
    settings: BackupSettings
    address: str
    port: int
    login: str
    secrets: Mapping[str, str]
    """The values of `admin`, `credential` and `password`."""
    image: str = ""
    container: str = ""
    """Empty on a node without containers, whose server has the host's paths."""
    mounts: Mapping[str, str] = field(default_factory=dict)
    """The host directory at each path in the container."""
    arrivals: Mapping[str, int] = field(default_factory=dict)
    """The databases of `LogStatus.lacks`, each with the recorded end of its transfer, or 0."""
    is_ending: bool = False
    """Whether the next upload is the last, because the server is gone or no longer covered."""

    def __repr__(self) -> str:
        return f"<log of {self.identity}>"

    def unsaved_arrivals(self, last: LogSnapshot | None) -> dict[str, int]:
        """Return the `arrivals` that need a later snapshot than `last`."""
        saved = last.time if last else 0
        return {name: ended for name, ended in self.arrivals.items() if not 0 < ended <= saved}

    @property
    def backend(self) -> Backend:
        return Backend(self.address, self.port, self.login, Secret(self.secrets["admin"]))

    def repository(self, root: RootDir) -> Repository:
        """Raises `BackupError`."""
        spec = BackupSpec(settings=self.settings, credential="")
        storage = node_storage(root, spec, Secret(self.secrets["credential"]))
        return log_repository(storage, self.identity, self.generation, Secret(self.secrets["password"]))


class LogProgress(Struct, kw_only=True):
    """What the uploader knows about the repository at `location`. Times are 0 for never."""

    location: str = ""
    last: LogSnapshot | None = None
    """The snapshot that the server's log continues, or None if a base is needed."""
    sequence: int = 0
    spans: tuple[LogSpan, ...] = ()
    listed_for: str = ""
    """The run of the server during which `last` is known to be the newest snapshot. Empty after a failure."""
    cluster: str = ""
    """The data directory on the host."""
    checked: int = 0
    unsaved_since: int = 0
    cause: str = ""
    error: str = ""
    gap: str = ""
    """Why the log could not be continued."""
    broken: int = 0
    broken_by: str = ""
    """When and why the log of an unchanged server last had a gap. A new base keeps both."""
    uncovered: str = ""
    is_stopped: bool = False
    unlogged: tuple[str, ...] = ()
    unlogged_checked: int = 0


def target_folder(identity: str) -> str:
    return f"{LOG_TARGETS}/{log_identity(identity)}"


def uploaded_servers(root: RootDir) -> list[str]:
    """Return the identities that have a target's folder."""
    return [each.removesuffix(log_identity("")) for each in root.entries(LOG_TARGETS)]


def progress_folder(identity: str) -> str:
    return f"{LOG_PROGRESS}/{identity}"


def load_target(root: RootDir, identity: str) -> LogTarget | None:
    try:
        sealed = root.read(f"{target_folder(identity)}/{TARGET_FILE}")
        stored = json.loads(_node_key(root).open(sealed))
        stored.pop("may-split", None)  # from 0.7.0, whose target serves until the next pull
        return codec.decode(LogTarget, stored)
    except (FileNotFoundError, ValueError, codec.DecodeError, InvalidKeyError):
        return None


def save_target(root: RootDir, target: LogTarget) -> None:
    folder = target_folder(target.identity)
    if load_target(root, target.identity) != target:
        root.make_directory(folder, 0o700)
        sealed = _node_key(root).seal(json.dumps(codec.encode(target)).encode())
        root.write(f"{folder}/{TARGET_FILE}", sealed, 0o600)


def _node_key(root: RootDir) -> SealingKey:
    return read_own_key(root.path, "keys/seal", SealingKey)


def load_progress(root: RootDir, target: LogTarget) -> LogProgress:
    """Return the progress in the target's repository, which is empty after a new URL or generation."""
    location = f"{target.settings.url} {target.generation}"
    try:
        text = root.read(f"{progress_folder(target.identity)}/progress.json")
        progress = codec.decode(LogProgress, json.loads(text))
    except (FileNotFoundError, ValueError, codec.DecodeError):
        return LogProgress(location=location)
    return progress if progress.location == location else LogProgress(location=location)


def save_progress(root: RootDir, identity: str, progress: LogProgress) -> None:
    text = json.dumps(codec.encode(progress)).encode()
    root.update(f"{progress_folder(identity)}/progress.json", text, 0o600)


def modified(root: RootDir, identity: str, name: str) -> int:
    """Return when a file in the target's folder was last written, or 0."""
    found = root.stat(f"{target_folder(identity)}/{name}")
    return int(found.st_mtime) if found else 0


def last_check(root: RootDir, identity: str, progress: LogProgress) -> int:
    """Return when the uploader last looked at the server."""
    return max(progress.checked, modified(root, identity, IDLE_FILE))


def waiting_since(root: RootDir, identity: str) -> int:
    """Return since when a server has waited for a base without any progress, or 0."""
    return int(root.read_if_there(f"{target_folder(identity)}/{_WAIT_FILE}") or 0)


def restart_wait(root: RootDir, identity: str, now: int) -> None:
    root.make_directory(target_folder(identity), 0o700)
    root.write(f"{target_folder(identity)}/{_WAIT_FILE}", b"%d" % now, 0o600)


def end_wait(root: RootDir, identity: str) -> None:
    root.remove(f"{target_folder(identity)}/{_WAIT_FILE}")


def upload_lock(root: RootDir, identity: str) -> AbstractContextManager[None]:
    """Hold the lock that guards a server's slot, its progress and the order of its log snapshots."""
    for each in (BACKUP_CACHE, progress_folder(identity)):
        root.make_directory(each, 0o700)
    return exclusive_lock(root.path / progress_folder(identity))
