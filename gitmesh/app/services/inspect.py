"""Inspect, restart and upgrade a service on this node.

Host modules are imported late, because a command that is forwarded over SSH needs none of them.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.log import warn
from gitmesh.app.names import matching_ids
from gitmesh.app.remote.access import local_assignment, node_errors, require_running
from gitmesh.app.signals import interrupt_only_once
from gitmesh.core.model.ids import assignment_of
from gitmesh.core.model.replicas import all_copies
from gitmesh.text.safe import safe

if TYPE_CHECKING:
    from gitmesh.core.model.mesh import Json
    from gitmesh.host.operate.restart import RestartOutcome


def _select_containers(container: str | None, id_: str, names: Sequence[str]) -> Sequence[str]:
    """Return the container or job selected by --container, or all `names`. Raises `UsageError`."""
    if not names:
        raise UsageError(
            f"{id_} has no container because it runs as part of `gitmesh pull`", "journalctl --unit gitmesh"
        )
    if container is not None and container not in names:
        raise UsageError(f"{id_} has no container or job `{container}`; available: {', '.join(names)}")
    return names if container is None else [container]


def service_journal_matches(root: Path, name: str, container: str | None) -> list[str]:
    """Return the journalctl arguments that select a service's containers and jobs, or only `container`.

    That may be one slot of a start-first container, which leaves out the version that ran beside it.
    """
    from gitmesh.host.runtimes.base import job_unit_name
    from gitmesh.host.runtimes.job_units import release_unit_name
    from gitmesh.host.runtimes.last_run import journal_matches
    from gitmesh.host.runtimes.slots import slots_of
    from gitmesh.host.runtimes.units import MeshOwner

    with node_errors("logs"):
        declaration, id_ = local_assignment(root, name)
    spec, owned = declaration.assignments[id_], MeshOwner(declaration.mesh, declaration.name)
    slots = [slot for name, each in spec.containers.items() if each.starts_first for slot in slots_of(name)]
    if container in slots:
        return list(journal_matches([owned.unit(id_, container)]))
    names = _select_containers(container, id_, [*spec.containers, *spec.jobs])
    units = [owned.unit(id_, each if each in spec.containers else job_unit_name(each)) for each in names]
    releases = [each for each in names if each in spec.jobs and spec.jobs[each].schedule == "release"]
    units += [owned.unit(id_, release_unit_name(each)) for each in releases]
    for each in names:
        if each in spec.containers and spec.containers[each].starts_first:
            units += [owned.unit(id_, slot) for slot in slots_of(each)]
    return list(journal_matches(units))


def read_service_settings(
    root: Path, name: str, container: str | None
) -> tuple[str, dict[str, dict[str, Json]], dict[str, list[str]]]:
    """Return a service's ID, its last applied and masked settings by container, and its secrets' uses."""
    from gitmesh.fsops import RootDir
    from gitmesh.host.node.installation import read_installation
    from gitmesh.host.pull.last_applied import last_applied
    from gitmesh.host.pull.local_node import LocalNode
    from gitmesh.host.runtimes.container_settings import container_settings, secret_uses

    with node_errors("show"):
        declaration, id_ = local_assignment(root, name)
        with RootDir(root) as files:
            node = LocalNode.read(read_installation(root), files, int(time.time()))
            filled, applied = last_applied(node).get(id_), node.applied_declaration(id_) or declaration
    if filled is None:
        raise CommandError(f"{id_} has not been applied on its node yet", f"gitmesh status {id_}")
    names = _select_containers(container, id_, [*filled.containers, *filled.jobs])
    # No container reads a secret that only a provisioner uses.
    own = (secret for secret, each in applied.secrets.items() if each.assignment == id_ and not container)
    secrets: dict[str, list[str]] = {secret: [] for secret in own}
    secrets |= secret_uses(filled, names)
    return id_, container_settings(filled, names), dict(sorted(secrets.items()))


def deployed_connection_limits(name: str, repo: Path | None, credentials: Path | None) -> dict[str, int]:
    """Return a service's connection limits by requirement ID, or none if the deployment cannot be read.

    They are in the declarations of its providers, which the service's node does not receive.
    """
    from gitmesh.app.status.published import fetch_published
    from gitmesh.app.status.query import status_errors

    try:
        with status_errors(repo, advise=False):
            published = fetch_published(repo, credentials)
            outlines, name = published.outlines(), all_copies(published.record).get(name, name)
    except CommandError:
        warn("warning: the deployment could not be read, so connection limits are not shown: gitmesh status")
        return {}
    specs = (spec for each in outlines.values() for spec in each.assignments.values())
    consumers = (each for spec in specs for provided in spec.provides.values() for each in provided.consumers)
    return {
        e.to: e.connections for e in consumers if e.connections and matching_ids(name, [assignment_of(e.to)])
    }


def restart_service(
    root: Path, name: str, container: str | None, on_step: Callable[[str], None], *, stop_first: bool = False
) -> tuple[str, RestartOutcome]:
    """Restart a service, or one `container`, and return the assignment ID and the outcome.

    `on_step` receives each step, repeatedly while it lasts. Raises `CommandError` unless it ends healthy.
    """
    from gitmesh.app.nodes.this_machine import pull_once
    from gitmesh.host.node.installation import read_installation
    from gitmesh.host.operate.restart import (
        OldContainerKeptError,
        RestartListener,
        SecretsRejectedError,
        UpdateFailedError,
    )
    from gitmesh.host.operate.restart import restart as restart_here

    @cache  # the node's own pulls take the lock again between the steps
    def announce_wait_once(_holder: str) -> None:
        on_step("waiting for a pull or another gitmesh command on the node to finish")

    with node_errors("restart"):
        declaration, id_ = local_assignment(root, name)
        require_running(declaration, id_)
        _select_containers(container, id_, list(declaration.assignments[id_].containers))
        try:
            outcome = restart_here(
                read_installation(root),
                declaration,
                id_,
                container=container,
                now=int(time.time()),
                listener=RestartListener(announce_wait_once, on_step),
                stop_first=(lambda: pull_once(root, on_wait=announce_wait_once)) if stop_first else None,
            )
        except SecretsRejectedError as error:
            raise CommandError(str(error), f"gitmesh status {id_}") from None
        except OldContainerKeptError as error:
            raise CommandError(
                f"{error}\nstop it first if it holds something that the new one needs, such as connections",
                f"gitmesh restart {id_} --stop-first  # interrupts the service",
            ) from None
        except UpdateFailedError as error:
            state = (
                "the previous version serves again" if error.serves_again else "the service is not healthy"
            )
            raise CommandError(f"{safe(str(error))}\n{state}", f"gitmesh status {id_}") from None
    unhealthy = [f"container {name}: {each.why}" for name, each in outcome.health.items() if not each.works]
    if unhealthy:
        raise CommandError(
            f"{id_} was restarted but is not healthy: {'; '.join(unhealthy)}", f"gitmesh logs {id_}"
        )
    return id_, outcome


def upgrade_service_data(root: Path, name: str, on_step: Callable[[str], None]) -> tuple[str, str]:
    """Upgrade a PostgreSQL service's data to its new major version. Raises `CommandError`.

    Return the assignment ID and the command that lets the service start, which is empty if none is needed.
    """
    from gitmesh.host.data.drivers.cluster_servers import UpgradeError
    from gitmesh.host.node.installation import read_installation
    from gitmesh.host.node.programs import ContainerError
    from gitmesh.host.pull.transfers.manual_upgrade import upgrade

    with node_errors("pull"), interrupt_only_once():
        id_ = local_assignment(root, name)[1]
        try:
            return id_, upgrade(read_installation(root), id_, int(time.time()), on_step)
        except (UpgradeError, ContainerError, OSError) as error:
            raise CommandError(
                f"{id_} was not upgraded, and its data is unchanged: {safe(str(error))}"
            ) from None
