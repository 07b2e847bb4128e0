"""The glance: a cheap check that ends a pull early if nothing changed (E1).

An idle pull saves a snapshot of ref commits, file metadata and running containers. The next pull ends if the
snapshot still matches and has not expired. Any difference or error leads to a full pull.

Keep this module's imports light: importing takes most of a full pull's time.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from msgspec import Struct

from gitmesh import __version__
from gitmesh.core.model import codec
from gitmesh.fsops import RootDir
from gitmesh.host.node.disks import full_disks
from gitmesh.host.node.fingerprints import WatchedFiles
from gitmesh.host.node.home import CACHE, HOME, BusyError, apply_lock
from gitmesh.host.node.log_idle import late_uploaders
from gitmesh.host.node.port_probe import PortProbe, ports_unchanged
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.runtime_table import RUNTIMES, detect_runtime, import_entry
from gitmesh.host.node.warning_state import WarningState
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.repo.git.transport import Access, RepoError, fetch

GLANCE_FILE = "run/gitmesh/glance.json"
"""The snapshot file. A reboot clears it and so forces a full pull."""


class Remote(Struct, frozen=True):
    """A remote with its access settings, the requested refs (`asked`) and the commits found."""

    url: str
    ssh: tuple[str, ...]
    credentials: str | None
    asked: tuple[str, ...]
    commits: Mapping[str, str]

    def is_unchanged(self, cache: Path) -> bool:
        """Fetch the refs and return whether their commits are unchanged. Raises `RepoError`."""
        access = Access(self.ssh, None if self.credentials is None else Path(self.credentials))
        return fetch(cache, self.url, self.asked, access=access, newest=True) == self.commits


class Glance(Struct, frozen=True):
    """The snapshot and remarks of an idle pull.

    It is valid from `since` to `until` (Unix times), when a document expires or must be resent.
    """

    node: str
    seq: int
    runs: tuple[str, ...]
    remarks: tuple[str, ...]
    since: int
    until: int
    files: WatchedFiles
    remotes: tuple[Remote, ...]
    fitting: str
    """The detected runtime."""
    runtime: str
    """The runtime in use, which `/etc/gitmesh/node.yaml` can override."""
    snapshot: Any
    """The runtime's `RuntimeSnapshot` as JSON, or None if it runs no containers."""
    release: str
    """The gitmesh version that took the snapshot."""
    neighbours: tuple[PortProbe, ...] = ()
    disks: tuple[str, ...] = ()
    """Folders on the disks that the node writes to."""
    warnings: WarningState | None = None
    peers: tuple[str, ...] | None = None
    """The keys of the WireGuard peers that must be connected, or None without WireGuard."""
    hub: Any = None
    """A hub's `HubSnapshot` as JSON."""
    previews: tuple[str, ...] = ()
    late_logs: tuple[str, ...] = ()
    skips_logins: bool = False
    """Whether the glance omits a server that a full pull would test. It then ends only the timer's pulls."""

    def is_unchanged(self, root: RootDir, now: int) -> bool:
        """Return whether the snapshot still matches. Raises `RepoError`, `ContainerError` and OSError."""
        return (
            self.release == __version__
            and self.since <= now < self.until
            and self.fitting == detect_runtime(root.path)
            and self.files == WatchedFiles.capture(root, self.files.folders, self.files.paths)
            # Before the containers, because a new deploy is the change that somebody waits for.
            and all(each.is_unchanged(root.path / CACHE) for each in self.remotes)
            and (self.snapshot is None or _containers_unchanged(self.runtime, self.snapshot))
            and self.late_logs == late_uploaders(root.path, now)
            and not full_disks(root.path, self.disks)
            and (self.warnings is None or self.warnings.measured(now) == self.warnings)
            and ports_unchanged(self.neighbours)
            and (self.peers is None or _peers_connected(self.peers, now))
        )


def _peers_connected(peers: tuple[str, ...], now: int) -> bool:
    from gitmesh.host.node.wireguard import connected_peers  # lazy: only WireGuard meshes need it

    return connected_peers(now) == peers


def _containers_unchanged(runtime: str, snapshot: Any) -> bool:
    # A damaged snapshot may name an unknown runtime.
    kind = RUNTIMES[runtime].snapshot if runtime in RUNTIMES else None
    return kind is not None and codec.decode(import_entry(kind), snapshot).still()


def glance(path: Path, now: int, *, timed: bool = False) -> PullResult | None:
    """Return an idle result if nothing changed on the node at `path`, or None if a full pull is needed."""
    unclear = suppress(OSError, ValueError, codec.DecodeError, BusyError, RepoError, ContainerError)
    with unclear, apply_lock(path / HOME), RootDir(path) as root:
        saved = codec.decode(Glance, json.loads(root.read(GLANCE_FILE)))
        if (timed or not saved.skips_logins) and saved.is_unchanged(root, now):
            idle = PullResult(
                saved.node, saved.seq, remarks=list(saved.remarks), runs=saved.runs, previews=saved.previews
            )
            idle.warnings = saved.warnings
            if saved.hub is None:
                return idle
            from gitmesh.host.pull.hub_glance import HubSnapshot  # lazy: it loads the cryptography

            # Last, because a server receives its password only while its container is known to run.
            return codec.decode(HubSnapshot, saved.hub).repeat(root, idle, now)
    return None


def save_glance(root: RootDir, snapshot: Glance) -> None:
    """Save the snapshot if it changed. A failed write only causes a full pull next time.

    The file never needs deleting: until it expires, it is correct whenever it matches the machine.
    """
    blob = json.dumps(codec.encode(snapshot), sort_keys=True).encode()
    with suppress(OSError):
        root.update(GLANCE_FILE, blob, 0o600)
