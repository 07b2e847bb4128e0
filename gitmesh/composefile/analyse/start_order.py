"""Determine which services start before which.

A job can only declare the containers that start before it. A node first runs the jobs that need no container
and then the others, each group in name order.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.analyse.jobs import implicit_stores, is_awaited, referenced_services
from gitmesh.composefile.common.requirement_names import first_free_name


def name_jobs(analysis: Analysis) -> Mapping[str, str]:
    """Return all container and job names, numbering dependent jobs if name order would run them wrongly."""
    names, before = (
        dict(analysis.names),
        {service: jobs_before(analysis, service) for service in analysis.run_once},
    )
    pairs = [(first, then) for then in analysis.run_once for first in before[then]]
    if any(names[first] > names[then] for first, then in pairs):
        chain = [service for service in analysis.run_once if any(service in each for each in pairs)]
        digits = len(str(len(chain)))
        for step, service in enumerate(sorted(chain, key=lambda each: len(before[each])), 1):
            names[service] = first_free_name(f"step-{step:0{digits}}-{names[service]}", names.values())
    return MappingProxyType(names)


def dependencies_of(analysis: Analysis, service: str) -> list[str]:
    """Return a service's direct dependencies. An unawaited job also needs the services it contacts."""
    value = analysis.project.services[service]
    linked = (each.partition(":")[0] for each in value.under("links"))
    needed = [each for each in (*value.under("depends_on"), *linked) if each in analysis.names]
    if service in analysis.run_once and not is_awaited(analysis, service):
        used = (*referenced_services(analysis, service), *implicit_stores(analysis, service))
        needed += [each for each in used if each not in analysis.run_once]
    return needed


def all_dependencies_of(analysis: Analysis, service: str) -> list[str]:
    """Return a service's transitive dependencies, including itself if they form a cycle."""
    found = list(dict.fromkeys(dependencies_of(analysis, service)))
    for each in found:
        found += [one for one in dict.fromkeys(dependencies_of(analysis, each)) if one not in found]
    return found


def jobs_before(analysis: Analysis, service: str) -> list[str]:
    """Return the jobs that a service depends on, directly or indirectly."""
    return [each for each in all_dependencies_of(analysis, service) if each in analysis.run_once]
