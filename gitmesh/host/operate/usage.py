"""Measure this node's containers and database servers for `gitmesh top`. Nothing is locked or changed."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.core.model.declaration import Declaration, ProvisionSpec
from gitmesh.core.model.live_usage import DatabaseUsage, NodeUsage, UsageFailure
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import BackendDownError, BackendTimeoutError, RejectedError
from gitmesh.host.adapters.connection_usage import COUNTED_ADAPTERS, database_usage
from gitmesh.host.node.installation import Installation
from gitmesh.host.node.isolation import confine_network
from gitmesh.host.node.runtime_table import RUNTIMES, detect_runtime
from gitmesh.host.node.state import StateStore
from gitmesh.host.providers.backends import backend_of, is_same_backend
from gitmesh.host.runtimes.podman.container_usage import container_usage


def measure_node(installed: Installation, declaration: Declaration, now: int) -> NodeUsage:
    """Raises `ContainerError`, `DamagedStateError`, `InvalidKeyError` and OSError."""
    runs_containers = RUNTIMES[installed.runtime or detect_runtime(installed.root)].snapshot is not None
    with RootDir(installed.root) as root, confine_network(installed.root):
        slots = {id_: each.slots for id_, each in StateStore(root).applied().assignments.items()}
        containers = tuple(container_usage(declaration, slots)) if runs_containers else ()
        # Last, so that signing in does not count as the server's CPU time.
        databases = tuple(_count_connections(installed, root, declaration, now))
    return NodeUsage(installed.node, containers, databases, runs_containers)


def _database_servers(declaration: Declaration) -> Iterator[tuple[str, list[ProvisionSpec]]]:
    """Yield the assignment of each database server that should run, with the server's provisions."""
    for id_, spec in sorted(declaration.assignments.items()):
        provisions = [each for each in spec.provides.values() if each.adapter in COUNTED_ADAPTERS]
        while provisions and not spec.stopped:
            same = [each for each in provisions if is_same_backend(each, provisions[0])]
            provisions = [each for each in provisions if each not in same]
            yield id_, same


def _count_connections(
    installed: Installation, root: RootDir, declaration: Declaration, now: int
) -> Iterator[DatabaseUsage]:
    servers = list(_database_servers(declaration))
    if not servers:
        return
    # Lazy: only the administrators' passwords need the cryptography.
    from gitmesh.host.pull.local_node import LocalNode
    from gitmesh.host.pull.pull_result import Notes
    from gitmesh.host.pull.steps.fetch import last_accepted
    from gitmesh.host.pull.steps.verify import reopen

    node = LocalNode.read(installed, root, now)
    bundle = reopen(node, last_accepted(node).accepted, Notes(), older_root=True)
    secrets = bundle.applying if bundle else {}
    for id_, provisions in servers:
        first, consumers = provisions[0], [one for each in provisions for one in each.consumers]
        backend = backend_of(declaration, id_, first, applying=secrets, enter=None, root=root.path)
        try:
            if backend is None:
                raise BackendDownError("the node has not received the administrator's password yet")
            yield database_usage(id_, first.adapter or "", backend, consumers)
        except (BackendDownError, BackendTimeoutError, RejectedError) as error:
            yield DatabaseUsage(id_, error=UsageFailure(str(error), f"gitmesh status {id_}"))
