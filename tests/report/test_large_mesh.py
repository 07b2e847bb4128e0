"""Plans and graphs stay readable for a mesh of forty nodes."""

from __future__ import annotations

from gitmesh.report.graph import Edge, Graph, as_mermaid, simplify_graph
from gitmesh.report.outline import OutlineItem, fold_across_nodes, fold_items

NODES = [f"web-{number}" for number in range(40)]


def changed(module: str, node: str, why: str = "image") -> OutlineItem:
    steps = (
        OutlineItem(f"recreate {module} ({why})"),
        OutlineItem(f"ensure-login {module}_{node.replace('-', '_')}"),
    )
    return OutlineItem(f"{module}@{node}: changed", steps)


def test_identical_changes_are_folded_across_nodes() -> None:
    own = {"web-7": (changed("gitea", "web-7"),), "web-9": (changed("agent", "web-9", "user"),)}
    nodes = [
        OutlineItem(each, own.get(each, ()) + (changed("agent", each),) * (each != "web-9")) for each in NODES
    ]
    first, *rest = fold_across_nodes(nodes)
    others = ", ".join(each for each in NODES[1:] if each != "web-9")
    assert first.below[0].below[-1].line == f"the same on 38 more nodes: {others}"
    assert rest == [OutlineItem(node, own[node]) for node in own]
    two = [changed("agent", each) for each in NODES[:2]]
    assert fold_items(two) == tuple(two)


def test_a_module_on_many_nodes_is_one_box() -> None:
    nodes = {each: [f"{module}@{each}" for module in "abcdefghijklmn"] for each in NODES}
    edges = tuple(Edge(id_, "database", "postgres@db", True) for ids in nodes.values() for id_ in ids)
    whole = Graph({**nodes, "db": ["postgres@db"]}, {}, edges)
    text = as_mermaid(simplify_graph(whole))
    assert (len(edges), text.count("-.->")) == (560, 14) and '"a on 40 nodes"' in text
    small = Graph(whole.nodes, {}, edges[:100])
    assert simplify_graph(small) == small
