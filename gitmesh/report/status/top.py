"""Filter and render the live figures of `gitmesh top`. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence

from msgspec import to_builtins
from msgspec.structs import replace

from gitmesh.assess.backups import format_size
from gitmesh.assess.status import format_age
from gitmesh.core.model.ids import assignment_of, module_of, node_of
from gitmesh.core.model.live_usage import ContainerUsage, DatabaseUsage, NodeUsage, UsageFailure
from gitmesh.core.model.mesh import Json
from gitmesh.report.screen import Screen
from gitmesh.text.safe import safe
from gitmesh.text.wording import join_with_and

_INDENT = " " * 7


def known_names(nodes: Sequence[NodeUsage]) -> set[str]:
    """Return the nodes and assignments that the figures mention."""
    servers = [each for node in nodes for each in node.databases]
    return {
        *(node.node for node in nodes),
        *(each.assignment for node in nodes for each in node.containers),
        *(each.server for each in servers),
        *(assignment_of(one.requirement) for each in servers for one in each.consumers),
    }


def only_about(nodes: Sequence[NodeUsage], names: Collection[str]) -> list[NodeUsage]:
    """Keep the named nodes, modules and assignments, and the totals of the servers that they use."""

    def is_named(id_: str) -> bool:
        return any(each in names for each in (assignment_of(id_), module_of(id_), node_of(id_)))

    def narrowed(databases: Sequence[DatabaseUsage]) -> Iterator[DatabaseUsage]:
        for each in databases:
            if is_named(each.server) or each.error:
                yield each
            elif consumers := tuple(one for one in each.consumers if is_named(one.requirement)):
                yield replace(each, consumers=consumers)

    return [
        replace(
            node,
            containers=tuple(each for each in node.containers if is_named(each.assignment)),
            databases=tuple(narrowed(node.databases)),
        )
        for node in nodes
    ]


def top_as_json(nodes: Sequence[NodeUsage]) -> Json:
    """Return version 1 of schemas/top.json."""
    return {"v": 1, "nodes": to_builtins(list(nodes))}


def top_lines(nodes: Sequence[NodeUsage], screen: Screen) -> list[str]:
    """Return what is unavailable, which a short terminal must not hide, and then the two tables."""
    containers = [each for node in nodes for each in node.containers]
    servers = [each for node in nodes for each in node.databases if not each.error]
    parts = (
        _unavailable(nodes, screen),
        _container_table(containers, screen),
        _database_table(servers, screen),
    )
    lines = [line for part in map(list, parts) if part for line in ("", *part)]
    return lines[1:] or ["no containers"]


def _unavailable(nodes: Sequence[NodeUsage], screen: Screen) -> Iterator[str]:
    failures: dict[UsageFailure, list[str]] = {}
    for node in nodes:
        if node.error:
            failures.setdefault(node.error, []).append(node.node)
        for each in node.databases:
            if each.error:
                failures.setdefault(each.error, []).append(f"the connections of {each.server}")
    for failure, names in failures.items():
        yield from screen.wrap(f"cannot read {join_with_and(names)}: {failure.message}", "error  ")
        if failure.command:
            yield f"{_INDENT}try: {safe(failure.command)}"
    if simulated := [node.node for node in nodes if not node.runs_containers]:
        text = f"no CPU, memory, restarts or uptime for {join_with_and(simulated)}, where no containers run"
        yield from screen.wrap(text, "note   ")


def _container_table(containers: Sequence[ContainerUsage], screen: Screen) -> Iterator[str]:
    copies = Counter((each.assignment, each.container) for each in containers)
    rows = []
    for each in containers:
        slot = f" ({each.slot})" if each.slot and copies[each.assignment, each.container] > 1 else ""
        cpu = "" if each.cpu_percent is None else f"{each.cpu_percent:.1f}%"
        sizes = (size for size in (each.memory_bytes, each.memory_limit_bytes) if size is not None)
        memory = " / ".join(map(format_size, sizes))
        uptime = "" if each.uptime_seconds is None else format_age(each.uptime_seconds)
        rows.append(
            (each.assignment, each.container + slot, each.state, cpu, memory, str(each.restarts), uptime)
        )
    if rows:
        yield from screen.table(
            ("SERVICE", "CONTAINER", "STATE", "CPU", "MEMORY", "RESTARTS", "UPTIME"), rows
        )


def _database_table(servers: Sequence[DatabaseUsage], screen: Screen) -> Iterator[str]:
    """Yield each server's total, followed by its consumers, the largest first."""
    rows = []
    for server in servers:
        rows.append((server.server, "(all clients)", str(server.connections), _format_limit(server.limit)))
        largest = sorted(server.consumers, key=lambda each: -each.connections)
        rows += [
            (server.server, each.requirement, str(each.connections), _format_limit(each.limit))
            for each in largest
        ]
    if rows:
        yield from screen.table(("DATABASE SERVER", "USED BY", "CONNECTIONS", "LIMIT"), rows)


def _format_limit(limit: int | None) -> str:
    return "" if limit is None else str(limit)
