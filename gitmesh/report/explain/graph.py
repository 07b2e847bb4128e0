"""The mesh as a graph: assignments in their nodes, and an edge from each consumer to each provider."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import chain

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Json, ProviderKind
from gitmesh.core.resolve.bindings import waits_on_provider
from gitmesh.core.resolve.resolver import Resolution

MERMAID_MAX_EDGES = 500
"""Mermaid shows an error instead of a larger graph."""
_MAX_READABLE_EDGES = 100


class Edge(Struct, frozen=True):
    """A satisfied requirement. `waits` if it needs a credential or answer from the running provider."""

    consumer: str
    requirement: str
    provider: str
    waits: bool


class Graph(Struct, frozen=True):
    """The assignments of each node, the seats of each assignment, and the edges, all sorted."""

    nodes: dict[str, list[str]]
    seats: dict[str, list[str]]
    edges: tuple[Edge, ...]


def build_graph(resolution: Resolution, focus: str | None = None) -> Graph:
    """Return the graph of the mesh, or of the assignment `focus` with its providers and consumers."""
    edges = tuple(
        Edge(
            consumer,
            requirement,
            binding.by,
            binding.contract.credential is not None or waits_on_provider(resolution.mesh, binding),
        )
        for (consumer, requirement), binding in sorted(resolution.bindings.items(), key=lambda item: item[0])
        if binding.requirement.kind is ProviderKind.MODULE and focus in (None, consumer, binding.by)
    )
    near = {name for each in edges for name in (each.consumer, each.provider)} | {focus}
    nodes: dict[str, list[str]] = {}
    for id_, each in sorted(resolution.mesh.assignments.items()):
        if focus is None or id_ in near:
            nodes.setdefault(each.node, []).append(id_)
    seats: dict[str, list[str]] = {}
    for seat, holder in sorted(resolution.holders.items()):
        seats.setdefault(holder, []).append(seat)
    return Graph(nodes, seats, edges)


def simplify_graph(whole: Graph) -> Graph:
    """Return the graph, merging modules that run on many nodes if it is too large to read."""
    if len(whole.edges) <= _MAX_READABLE_EDGES:
        return whole
    counts = Counter(module_of(each) for each in _assignments(whole) if each not in whole.seats)
    boxes, nodes = {}, dict[str, list[str]]()
    for node, ids in whole.nodes.items():
        for each in ids:
            module = module_of(each)
            many = counts[module] > 2 and each not in whole.seats
            boxes[each] = f"{module} on {counts[module]} nodes" if many else each
            nodes.setdefault("several nodes" if many else node, []).append(boxes[each])
    edges = (
        replace(each, consumer=boxes[each.consumer], provider=boxes[each.provider]) for each in whole.edges
    )
    return Graph(
        {node: sorted(set(ids)) for node, ids in nodes.items()}, whole.seats, tuple(dict.fromkeys(edges))
    )


def as_mermaid(shown: Graph) -> str:
    """Render a Mermaid flowchart, which forges display in Markdown. Waiting edges are dashed."""
    numbers = _vertex_ids(shown)
    lines = ["flowchart LR"]
    for number, (node, assignments) in enumerate(sorted(shown.nodes.items())):
        lines.append(f"  subgraph n{number}[{_quote_name(node)}]")
        lines += [f"    {numbers[each]}[{_quote_name(_label(shown, each))}]" for each in assignments]
        lines.append("  end")
    for each in shown.edges:
        arrow = "-.->" if each.waits else "-->"
        ends = numbers[each.consumer], numbers[each.provider]
        lines.append(f"  {ends[0]} {arrow}|{_quote_name(each.requirement)}| {ends[1]}")
    return "\n".join(lines) + "\n"


def as_dot(shown: Graph) -> str:
    """Render a Graphviz digraph, for example for `dot -Tsvg`. Waiting edges are dashed."""
    numbers = _vertex_ids(shown)
    lines = ["digraph mesh {", "  rankdir=LR;", "  node [shape=box];"]
    for number, (node, assignments) in enumerate(sorted(shown.nodes.items())):
        lines += [f"  subgraph cluster_{number} {{", f"    label={_quote_name(node)};"]
        lines += [f"    {numbers[each]} [label={_quote_name(_label(shown, each))}];" for each in assignments]
        lines.append("  }")
    for each in shown.edges:
        style = ", style=dashed" if each.waits else ""
        ends = f"{numbers[each.consumer]} -> {numbers[each.provider]}"
        lines.append(f"  {ends} [label={_quote_name(each.requirement)}{style}];")
    return "\n".join([*lines, "}"]) + "\n"


def as_json(shown: Graph) -> dict[str, Json]:
    """Return version 1 of `gitmesh graph --format json`. Keys may be added but not removed."""
    return {
        "v": 1,
        "nodes": [{"name": node, "assignments": ids} for node, ids in sorted(shown.nodes.items())],
        "seats": [{"seat": seat, "holder": who} for who, seats in shown.seats.items() for seat in seats],
        "edges": [
            {"from": e.consumer, "requirement": e.requirement, "to": e.provider, "waits": e.waits}
            for e in shown.edges
        ],
    }


def _vertex_ids(shown: Graph) -> dict[str, str]:
    """Return an ID for each assignment that is not a Mermaid or DOT keyword."""
    ids = sorted(_assignments(shown))
    return {each: f"a{number}" for number, each in enumerate(ids)}


def _assignments(shown: Graph) -> Iterator[str]:
    return chain.from_iterable(shown.nodes.values())


def _label(shown: Graph, assignment: str) -> str:
    seats = shown.seats.get(assignment)
    return f"{assignment} ({', '.join(seats)})" if seats else assignment


def _quote_name(text: str) -> str:
    """Quote a name without escaping. Only valid meshes are drawn, and their names need none."""
    assert text.isprintable() and not set(text) & set('"\\<>'), text
    return f'"{text}"'
