"""Find and run the PostgreSQL servers of a major upgrade (G8).

Both servers run as declared, but without a network. The old server takes its service's container name, which
podman keeps unique. That prevents two servers on the same files, which PostgreSQL cannot detect across
containers.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Mapping

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.database_images import POSTGRESQL
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.fsops import RootDir
from gitmesh.host.data.copy_hints import UPGRADE_PAGE
from gitmesh.host.data.drivers.base import TransferError
from gitmesh.host.data.drivers.cluster_dump import copy_cluster
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.markers import MARKER
from gitmesh.host.node.programs import podman, run
from gitmesh.host.runtimes.base import FILES, SECRETS, container_files, hosts_path, text_file
from gitmesh.host.runtimes.data_versions import host_path_of
from gitmesh.host.runtimes.ownership import ownership_from_images
from gitmesh.host.runtimes.podman.images import image_environment
from gitmesh.host.runtimes.postgres_upgrade import (
    NO_LIMIT,
    OLD_SOCKETS,
    SOCKETS,
    ClusterServer,
    check_dump,
    compare_clusters,
    settings_left_behind,
)
from gitmesh.host.runtimes.run_options import build_run_options
from gitmesh.host.runtimes.units import MeshOwner, volume_name

_OMITTED_OPTIONS = ("network", "network-alias", "publish", "pid", "health-", "no-healthcheck", "stop-")
"""Prefixes of the container options that the temporary servers omit."""
_DEFAULT_WAL_BYTES = 1 << 30
"""Bytes of write-ahead log that a server keeps by default."""


class UpgradeError(TransferError):
    """The upgrade is not possible or has failed. The old data is unchanged."""


class DeclaredServer(Struct, frozen=True):
    """A PostgreSQL server's `container`, and its `cluster` folder within the directory at `location`."""

    filled: FilledAssignment
    container: str
    location: str
    cluster: str


def manual_upgrade_error(why: str) -> UpgradeError:
    return UpgradeError(f"{why}, so the data must be upgraded manually (see {UPGRADE_PAGE})")


def find_server(filled: FilledAssignment, location: str) -> DeclaredServer:
    """Return the one PostgreSQL server whose cluster is in `location`, or raise `UpgradeError`."""
    found = []
    for name, each in filled.containers.items():
        writes = (one.location for one in each.spec.mounts.values() if not one.read_only)
        if any(is_at_or_below(one, location) for one in writes):
            variables = image_environment(each.spec.image) | dict(each.env)
            folder = variables.get(POSTGRESQL.folder) or POSTGRESQL.usual
            if POSTGRESQL.version in variables:
                found.append(DeclaredServer(filled, name, location, host_path_of(each, folder) or ""))
                if not is_at_or_below(found[-1].cluster, location):
                    raise UpgradeError(
                        f"{name} would store its data in {folder}, outside {location}; mount the directory "
                        "at that path in the module, or set PGDATA"
                    )
    if len(found) != 1:
        raise manual_upgrade_error(
            "the assignment has several servers"
            if found
            else "the image is not based on the PostgreSQL image"
        )
    return found[0]


def check_free_space(root: RootDir, old: DeclaredServer, new: DeclaredServer) -> None:
    """Raise `UpgradeError` unless the new disk can hold the old data and a write-ahead log."""
    used = run("du", "--summarize", "--block-size=1", root.shown(f"{old.cluster}/base")).stdout.split()
    size, place = int(used[0]) if used else 0, root.path / new.location.lstrip("/")
    needed = size + min(size, _DEFAULT_WAL_BYTES)
    free = shutil.disk_usage(next(each for each in (place, *place.parents) if each.exists())).free
    if free < needed:
        raise UpgradeError(
            f"{place} has {free >> 20} MiB free, but the upgrade needs about {needed >> 20} MiB; free some "
            "space or choose another place"
        )


def _make_directories(root: RootDir, old: DeclaredServer, new: DeclaredServer) -> None:
    """Create the upgrade's target directory, and other new directories that await no moved data."""
    previous = {each.location for each in old.filled.directories.values()}
    for each in new.filled.directories.values():
        if each.location == new.location or not (each.location in previous or each.moving):
            for location in (each.location, *(f"{each.location}/{sub}" for sub in each.subs)):
                if each.owner is None or each.mode is None:
                    owner, mode = ownership_from_images(new.filled, location)
                else:
                    owner, mode = each.owner, each.mode
                root.make_directory(location, mode, owner)


def _paths_outside_cluster(root: RootDir, old: DeclaredServer) -> list[str]:
    """Return the paths in the old directory that are outside the cluster."""
    names = set() if old.cluster == old.location else set(root.entries(old.location)) - {"lost+found"}
    paths = (f"{old.location}/{each}" for each in sorted(names) if not each.startswith(MARKER))
    return [root.shown(each) for each in paths if not is_at_or_below(old.cluster, each)]


class IsolatedServers(Struct, frozen=True):
    """The temporary containers of the upgrade `id`, which also names the folders with their files."""

    root: RootDir
    owner: MeshOwner
    id: str
    old: DeclaredServer
    new: DeclaredServer

    @property
    def service(self) -> ClusterServer:
        """Return the old server as systemd runs it."""
        return ClusterServer(
            self.root, self.owner.unit(self.old.filled.id, self.old.container), self.old.cluster
        )

    @property
    def target(self) -> ClusterServer:
        return ClusterServer(self.root, f"{self.service.container}.upgrade", self.new.cluster)

    def start_new(self) -> None:
        """Initialise and start the new server."""
        _make_directories(self.root, self.old, self.new)
        self._start(self.new, self.target.container, {SOCKETS: "new", OLD_SOCKETS: "old"})
        self.target.wait_for_port()

    def files_left_behind(self) -> list[str]:
        return [
            *settings_left_behind(self.service, self.target),
            *_paths_outside_cluster(self.root, self.old),
        ]

    def rehearse(self) -> None:
        """Load a dump of the running service into the new server.

        The service's socket is private, so the new version's client joins the service's network.
        """
        check_dump(self.service, self.target)
        process = podman("inspect", "--format={{.State.Pid}}", self.service.container).strip()
        name, network = f"{self.service.container}.rehearsal", f"ns:/proc/{process}/ns/net"
        client = self._start(self.new, name, {SOCKETS: "new"}, client_network=network)
        copy_cluster(self.service, client, "127.0.0.1")

    def migrate(self, progress: Callable[[str], None]) -> list[str]:
        """Load the stopped service's data, stop both servers, and return what a dump cannot contain."""
        root, target = self.root, self.target
        if self.service.read_pid_file():
            raise UpgradeError(
                f"a server is still running on {root.shown(self.old.cluster)} or was killed; start the old "
                "server and stop it cleanly first"
            )
        # A power failure leaves the container behind. A running container is not removed.
        podman("rm", "--ignore", self.service.container)
        source = self._start(self.old, self.service.container, {SOCKETS: "old"})
        check_dump(source, target)
        progress("dumping and loading the roles and databases")
        copy_cluster(source, target, OLD_SOCKETS)
        progress("comparing the tables")
        omitted = compare_clusters(source, target)
        progress("stopping both servers")
        target.stop()
        if run("sync", "--file-system", root.shown(target.cluster), limit=NO_LIMIT).returncode:
            raise UpgradeError(f"{root.shown(target.cluster)} could not be flushed to disk")
        source.stop()
        return omitted

    def _start(
        self, server: DeclaredServer, name: str, sockets: Mapping[str, str], client_network: str = ""
    ) -> ClusterServer:
        """Start a server, or an idle shell in `client_network`. `sockets` names shared folders by path."""
        root, container = self.root, server.filled.containers[server.container]
        # Other containers may share the server's declared socket folder.
        own = (SOCKETS, SOCKETS.removeprefix("/var"))
        mounts = {path: each for path, each in container.spec.mounts.items() if path not in own}
        tmpfs = {
            path: size for path, size in container.spec.plain.get("tmpfs", {}).items() if path not in own
        }
        spec = replace(container.spec, mounts=mounts, plain={**container.spec.plain, "tmpfs": tmpfs})
        container = replace(container, spec=spec, multiline_env={})  # no unit creates their podman secrets
        if client_network:
            container = replace(container, entrypoint=("bash",), command=("-c", "trap exit INT; read"))
        files = container_files(replace(server.filled, id=self.id, containers={name: container}, jobs={}))
        files[hosts_path(self.id, name)] = text_file("127.0.0.1 localhost\n", name)
        root.make_directory(SECRETS, 0o700)
        for path, file in files.items():
            root.write(path, file.content, file.mode, file.owner)
        made = build_run_options(
            self.id, name, container, (), lambda at: volume_name(self.owner, server.filled.id, at)
        )
        omitted = (*_OMITTED_OPTIONS, "sysctl") if client_network else _OMITTED_OPTIONS
        flags = [f"--{key}={value}" for key, value in made.options if not key.startswith(omitted)]
        for path, folder in sockets.items():
            root.make_directory(shared := f"{SECRETS}/{self.id}/sockets/{folder}", 0o777)
            flags.append(f"--volume={root.shown(shared)}:{path}")
        flags += [f"--name={name}", f"--label=gitmesh.{self.id}", f"--label=gitmesh.mesh={self.owner.mesh}"]
        flags += [f"--network={client_network}", "--interactive"] if client_network else ["--network=none"]
        flags += ["--no-healthcheck", "--stop-signal=SIGINT", "--stop-timeout=80", "--log-driver=k8s-file"]
        started = podman("run", "--detach", *flags, made.image, *made.command)
        # Use the id, because the name returns to the service if someone starts it.
        return ClusterServer(root, started.strip(), server.cluster)


def remove_servers(root: RootDir, id_: str) -> None:
    """Remove the temporary containers of the upgrade `id_`, and their files."""
    for each in podman("ps", "--all", "--quiet", f"--filter=label=gitmesh.{id_}").split():
        podman("rm", "--force", "--ignore", "--volumes", each)
    for folder in (FILES, SECRETS):
        root.remove_tree(f"{folder}/{id_}")
