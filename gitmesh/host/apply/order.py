"""The order in which assignments and their containers start and stop. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec
from gitmesh.core.model.dependencies import sort_by_dependency
from gitmesh.host.fill.result import FilledAssignment


def start_order(assignments: Mapping[str, FilledAssignment]) -> list[str]:
    """Return assignment ids with providers before their consumers, otherwise sorted by id."""
    needs = {
        each: sorted(set(filled.spec.needs) & assignments.keys())
        for each, filled in sorted(assignments.items())
    }
    return sort_by_dependency(needs)


def container_order(filled: FilledAssignment) -> list[str]:
    """Return the assignment's container names in start order, honouring `after`."""
    return sort_containers(filled.spec)


def sort_containers(spec: AssignmentSpec) -> list[str]:
    containers = spec.containers
    return sort_by_dependency(
        {
            name: [each for each in _start_dependencies(one) if each in containers]
            for name, one in containers.items()
        }
    )


def sort_for_stop(names: Sequence[str], spec: AssignmentSpec | None, slots: Mapping[str, str]) -> list[str]:
    """Reverse the start order of `spec`, so that a worker can reach its queue while it shuts down.

    Containers that `spec` does not declare come first, in their given order.
    """
    started = [slots.get(name, name) for name in sort_containers(spec)] if spec else []
    undeclared = [name for name in names if name not in started]
    return undeclared + [name for name in reversed(started) if name in names]


def _start_dependencies(container: ContainerSpec) -> list[str]:
    after = container.plain.get("after", [])
    return after if isinstance(after, list) else []
