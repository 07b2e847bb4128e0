"""Sample the health and the restarts of the node's containers."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.failed_run import NO_OUTPUT
from gitmesh.core.model.health import (
    START_RETRY_SECONDS,
    Health,
    HealthSample,
    HealthState,
    health_timeout,
)
from gitmesh.core.model.restarts import ContainerRestarts, are_recent, keeps_restarting, may_keep_restarting
from gitmesh.host.apply.placement import error_reason
from gitmesh.host.apply.result import ApplyResult
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.runtimes.base import Runtime
from gitmesh.host.runtimes.podman.state import MAX_PARALLEL_PROBES
from gitmesh.host.runtimes.slots import declared_name


def sample_health(
    runtime: Runtime, runs: Mapping[str, FilledAssignment], outcomes: Mapping[str, ApplyResult]
) -> dict[str, list[HealthSample]]:
    """Return health samples by assignment, taken in parallel so that a hung container blocks no other.

    An assignment that lacks a file or image is skipped: it never started and will be retried.
    """
    checks = []
    samples: dict[str, list[HealthSample]] = {}
    for id_, filled in runs.items():
        done = outcomes.get(id_)
        unstarted = (
            {} if done is None else {name: _start_failure_health(done, name) for name in done.unstarted}
        )
        if done is None or (len(done.failed) == len(unstarted) and not done.deferred):
            samples[id_] = []
            checks += [(filled, name, unstarted.get(name)) for name in filled.containers]
    with ThreadPoolExecutor(MAX_PARALLEL_PROBES) as pool:
        # The first check runs alone, so that the others can reuse its container listing.
        first = [_container_health(runtime, *each) for each in checks[:1]]
        seen = [*first, *pool.map(lambda each: _container_health(runtime, *each), checks[1:])]
        for (filled, name, _), health in zip(checks, seen, strict=True):
            samples[filled.id].append(
                HealthSample(name, health, health_timeout(filled.containers[name].spec))
            )
    return samples


def _start_failure_health(done: ApplyResult, container: str) -> Health:
    what = f"container {container}"
    return Health(HealthState.UNHEALTHY, done.failed[what], done.reasons.get(what, Reason.START_FAILED))


def _container_health(
    runtime: Runtime, filled: FilledAssignment, container: str, unstarted: Health | None
) -> Health:
    """Return the start failure `unstarted` if set, or else probe. Errors count as unhealthy."""
    if unstarted is not None:
        return unstarted
    try:
        return runtime.health(filled, container)
    except (ContainerError, OSError) as error:
        return Health(HealthState.UNHEALTHY, error_reason(error), Reason.UNHEALTHY)


def with_early_failure(runtime: Runtime, filled: FilledAssignment, sample: HealthSample) -> HealthSample:
    """Return a sample that fails before its health timeout if the container cannot start or keeps exiting."""
    if sample.health.reason in (Reason.START_FAILED, Reason.PORT_TAKEN):
        sample = replace(sample, within=min(sample.within, START_RETRY_SECONDS))
    with suppress(ContainerError):  # the timeout still applies
        return replace(sample, restarts=runtime.restart_times(filled, sample.container))
    return sample


def sample_restarts(
    runtime: Runtime, runs: Mapping[str, FilledAssignment], revertible: Collection[str], now: int
) -> Iterator[ContainerRestarts]:
    """Yield the containers that were recently restarted without a request.

    The first restarts of a `revertible` change are no loop, because its rollback is about to end them.
    """
    for id_, filled in sorted(runs.items()):
        for name, container in filled.containers.items():
            with suppress(ContainerError):  # the container's health sample reports a broken runtime
                restarts, within = runtime.unrequested_restarts(filled, name), health_timeout(container.spec)
                if not are_recent(restarts, now):
                    continue
                awaits_rollback = id_ in revertible and now - restarts[0].time < within
                is_loop = keeps_restarting(restarts, now) and not awaits_rollback
                may_be_loop = not is_loop and id_ not in revertible and may_keep_restarting(restarts, now)
                output = runtime.exit_output(filled, name) if is_loop or may_be_loop else NO_OUTPUT
                yield ContainerRestarts(
                    id_, declared_name(name), restarts, is_loop, output, may_be_loop=may_be_loop
                )
