"""Remembers when deployments closed paths, because a client such as the edge learns of that a little later.

Like the kernel's record of connections, the file does not survive a reboot, so its times are monotonic.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import DecodeError, Struct, field, json

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.isolation import BlockedConnection
from gitmesh.fsops import RootDir
from gitmesh.host.runtimes.guard.isolation_rules import REMEMBERED_SECONDS

PATHS = "run/gitmesh/guard-paths.json"
CLOSING_SECONDS = 600
"""How long a client may keep trying. A route follows its service within a few pulls."""
_EVERY_SERVICE = "*"


class KnownPaths(Struct, frozen=True):
    """The `open` paths, and the time at which each of the others was `closed`."""

    open: frozenset[str] = frozenset()
    closed: Mapping[str, float] = field(default_factory=dict)

    def was_closing(self, connection: BlockedConnection, attempted: float) -> bool:
        """Return whether the connection's last attempt came soon after its path was closed."""
        for source in (connection.assignment, _EVERY_SERVICE):
            closed = self.closed.get(_path(source, connection.node, connection.protocol, connection.port))
            if closed is not None and attempted <= closed + CLOSING_SECONDS:
                return True
        return False


def load_paths(root: RootDir) -> KnownPaths:
    try:
        return json.decode(root.read_if_there(PATHS) or b"{}", type=KnownPaths)
    except DecodeError:  # the next pull replaces the file
        return KnownPaths()


def record_paths(root: RootDir, declaration: Declaration, now: float) -> None:
    """Record the paths that the loaded rules open, and those that they have just closed. Raises OSError."""
    opened: set[str] = set()
    for id_, spec in declaration.assignments.items():
        opened.update(_path(id_, each.node, each.protocol, each.port) for each in spec.destinations)
    for node, exposure in declaration.exposure.items():
        opened.update(_path(_EVERY_SERVICE, node, each.protocol, each.port) for each in exposure.ports)
    before = load_paths(root)
    if opened != before.open:
        oldest = now - REMEMBERED_SECONDS - CLOSING_SECONDS
        closed = {**before.closed, **dict.fromkeys(before.open, now)}
        recent = {path: at for path, at in closed.items() if path not in opened and at > oldest}
        root.write(PATHS, json.encode(KnownPaths(frozenset(opened), recent)))


def _path(source: str, node: str | None, protocol: str, port: int) -> str:
    return f"{source} {node or ''}:{port}/{protocol}"
