"""Emit `after` for containers and jobs, and report dependencies that a node cannot honour."""

from __future__ import annotations

from graphlib import CycleError, TopologicalSorter

from gitmesh.composefile.analyse.start_order import all_dependencies_of, dependencies_of, jobs_before
from gitmesh.composefile.common.ledger import DraftedAs
from gitmesh.composefile.common.quoting import redact_key
from gitmesh.composefile.emit.builder import ModuleBuilder


def put_dependencies(builder: ModuleBuilder) -> None:
    """Set each service's `after`. Providers are omitted, because a node always waits for them."""
    analysis = builder.analysis
    services = analysis.project.services
    for service in filter(builder.container_of, services):
        # Inherit the containers of earlier jobs, so that this job is never in the group that runs first.
        chain = (service, *jobs_before(analysis, service)) if service in analysis.run_once else (service,)
        names = (analysis.names[each] for one in chain for each in dependencies_of(analysis, one))
        if after := [each for each in dict.fromkeys(names) if each in builder.containers]:
            builder.container_of(service)["after"] = after
    _break_cycles(builder)
    for service, value in services.items():
        for link, entry in value.under("links").items():
            if (other := link.partition(":")[0]) not in analysis.names:
                builder.ledger.left_out(
                    entry.at, f"{service}.links", f"there is no service `{redact_key(other)}`"
                )
        if (needs := value.get("depends_on")) is None:
            continue
        at, about = needs.at, f"{service}.depends_on"
        for each in sorted(set(needs.map).difference(analysis.names, analysis.project.inactive)):
            builder.ledger.left_out(at, about, f"there is no service `{redact_key(each)}`")
        jobs = [each for each in needs.map if each in analysis.run_once and builder.container_of(each)]
        if late := [each for each in jobs if _runs_too_late(builder, each, service)]:
            why = (
                f"a node does not run `{late[0]}` before this service; make the service's command wait for it"
            )
            builder.ledger.left_out(at, about, why)
        elif jobs and service in analysis.run_once:
            how = (
                "jobs run in name order, "
                f"so `{analysis.names[service]}` runs after `{analysis.names[jobs[0]]}`"
            )
            builder.ledger.imported(at, about, how)
        else:
            has_after = "after" in builder.container_of(service)
            builder.ledger.imported(
                at,
                about,
                "`after`" if has_after else "a node waits for the module's requirements",
                DraftedAs(keys=(("after",),)),
            )


def _break_cycles(builder: ModuleBuilder) -> None:
    """Leave out one dependency of each cycle among the containers, which a module would be refused for."""
    services = {name: service for service, name in builder.analysis.names.items()}
    while True:
        try:
            TopologicalSorter(
                {name: each.get("after", ()) for name, each in builder.containers.items()}
            ).prepare()
        except CycleError as error:
            first, then = error.args[1][:2]
        else:
            return
        container, service = builder.containers[then], services[then]
        container["after"].remove(first)
        if not container["after"]:
            del container["after"]
        why = f"the dependency on `{services[first]}` is part of a cycle"
        builder.ledger.left_out(builder.analysis.project.services[service].at, f"{service}.depends_on", why)


def _runs_too_late(builder: ModuleBuilder, job: str, service: str) -> bool:
    """Return whether a node would fail to run `job` before the service that depends on it."""
    analysis = builder.analysis
    if service in analysis.run_once:
        return service in jobs_before(analysis, job)
    # A container that a job needs only waits for the jobs that need no container.
    return "after" in builder.container_of(job) and any(
        service in all_dependencies_of(analysis, each) for each in analysis.run_once
    )
