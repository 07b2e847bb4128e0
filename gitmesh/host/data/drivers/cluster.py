"""The driver that upgrades a PostgreSQL cluster to another major version through a dump.

The new cluster is built in a directory's staging area, first as a rehearsal and again after the service has
stopped. It is then promoted like any other directory.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.paths import is_at_or_below
from gitmesh.fsops import write
from gitmesh.host.data.drivers.base import PartContext, RehearsalError
from gitmesh.host.data.drivers.cluster_servers import (
    DeclaredServer,
    IsolatedServers,
    UpgradeError,
    check_free_space,
    find_server,
    manual_upgrade_error,
    remove_servers,
)
from gitmesh.host.data.drivers.directory import DirectorySource, DirectoryTarget
from gitmesh.host.data.drivers.watch import StoppedError, watch_restore
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.programs import ContainerError, has_systemd, unit_state
from gitmesh.host.runtimes.units import MeshOwner


class ClusterTarget(Struct, frozen=True):
    """An upgrade from `source` into `directory`. `versions` returns the old and the new assignment."""

    context: PartContext
    source: DirectorySource
    directory: DirectoryTarget
    versions: Callable[[], tuple[FilledAssignment, FilledAssignment]]

    @property
    def _id(self) -> str:
        return f"upgrade-{self.context.transfer.id}"

    def observe(self, size: int) -> None:
        self.discard()  # a killed rehearsal still occupies the disk
        self.source.observe()
        self.directory.observe(0)
        servers = self._servers()
        check_free_space(self.context.root, servers.old, servers.new)
        if unit_state(unit := f"{servers.service.container}.service") != "active":
            raise UpgradeError(f"the rehearsal needs the old server; run: systemctl start {unit}")

    def inbox(self) -> Path:
        return self.directory.inbox()

    def stage(self, *, final: bool) -> None:
        self.discard()
        servers, inbox = self._servers(), self.inbox()
        try:
            with watch_restore(inbox, disk_alone=True):
                if final:
                    self._migrate(servers)
                else:
                    self._rehearse(servers)
        except (ContainerError, StoppedError) as error:
            why = f"the disk of {inbox} is nearly full" if isinstance(error, StoppedError) else str(error)
            raise (UpgradeError(why) if final else RehearsalError(f"the rehearsal failed: {why}")) from None
        if final:
            remove_servers(self.context.root, self._id)
            self.directory.stage(final=True)
        else:
            self.discard()

    def promote(self) -> str | None:
        kept, part = self.directory.promote(), self.context.part
        old = part.source.location
        moved_to = kept if kept and part.source == part.target else old
        omitted = (self.context.scratch / "omitted").read_text().splitlines()
        self.context.remark(f"not migrated: {each.replace(old, moved_to, 1)}" for each in omitted)
        return kept

    def discard(self) -> None:
        if has_systemd(self.context.root.path):
            remove_servers(self.context.root, self._id)
        self.directory.discard()

    def _rehearse(self, servers: IsolatedServers) -> None:
        self.context.doing("rehearsing the upgrade while the old server is running")
        servers.start_new()
        servers.rehearse()
        servers.service.checkpoint()

    def _migrate(self, servers: IsolatedServers) -> None:
        # The old image would initialise an empty cluster if its disk had disappeared.
        self.source.observe()
        servers.start_new()
        omitted = [*servers.files_left_behind(), *servers.migrate(self.context.doing)]
        write(self.context.scratch / "omitted", "\n".join(omitted).encode(errors="replace"))

    def _servers(self) -> IsolatedServers:
        root, part, declaration = self.context.root, self.context.part, self.directory.declaration
        if not has_systemd(root.path):
            raise manual_upgrade_error("this node runs no containers")
        before, after = self.versions()
        old, new = find_server(before, part.source.location), find_server(after, part.target.location)
        if not root.exists(f"{old.cluster}/PG_VERSION"):
            raise UpgradeError(f"the data is not in {root.shown(old.cluster)}; mount or restore it")
        staged = _redirected(new, f"/{self.inbox().relative_to(root.path)}")
        return IsolatedServers(root, MeshOwner(declaration.mesh, declaration.name), self._id, old, staged)


def _redirected(server: DeclaredServer, staging: str) -> DeclaredServer:
    """Return `server` with its directory at `staging`. Its other mounts are live, so they are read-only."""

    def staged(path: str) -> str:
        is_inside = is_at_or_below(path, server.location)
        return staging + path.removeprefix(server.location) if is_inside else path

    container = server.filled.containers[server.container]
    mounts = {
        path: replace(each, location=staged(each.location))
        if is_at_or_below(each.location, server.location)
        else replace(each, read_only=True)
        for path, each in container.spec.mounts.items()
    }
    filled = replace(
        server.filled,
        containers={server.container: replace(container, spec=replace(container.spec, mounts=mounts))},
        directories={
            name: replace(each, location=staged(each.location))
            for name, each in server.filled.directories.items()
        },
    )
    return DeclaredServer(filled, server.container, staging, staged(server.cluster))
