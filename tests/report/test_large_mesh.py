"""Plans and graphs stay readable for a mesh of forty nodes."""

from __future__ import annotations

from benchmarks.synthetic import mesh_files
from gitmesh.core.model.record import EMPTY
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from gitmesh.report.graph import Edge, Graph, as_mermaid, simplify_graph
from gitmesh.report.outline import OutlineItem, fold_across_nodes, fold_items
from gitmesh.report.plan import as_text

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


def test_a_summary_names_the_cause_and_keeps_rare_steps() -> None:
    files = dict(mesh_files(40, assignments=1, modules=1))
    old = resolve(load(files)[0], EMPTY)
    files = {path: blob.replace(b"web.name: ", b"web.name: new") for path, blob in files.items()}
    files["values/app0.yaml"] = b"mesh: {env.EXTRA: x}"
    files["assignments/n38/app0.yaml"] += b"fresh: [database]"
    plan = plan_mesh(old, resolve(load(files)[0], old.record))
    summary, complete = as_text(plan, "", verbose=False), as_text(plan, "")
    assert len(summary.splitlines()) < 40 and "values/app0.yaml" in summary.splitlines()
    assert "begin-empty app0@n38.database" in summary
    assert "n27" in complete and "n27" not in summary


def test_a_module_on_many_nodes_is_one_box() -> None:
    nodes = {each: [f"{module}@{each}" for module in "abcdefghijklmn"] for each in NODES}
    edges = tuple(Edge(id_, "database", "postgres@db", True) for ids in nodes.values() for id_ in ids)
    whole = Graph({**nodes, "db": ["postgres@db"]}, {}, edges)
    text = as_mermaid(simplify_graph(whole))
    assert (len(edges), text.count("-.->")) == (560, 14) and '"a on 40 nodes"' in text
    small = Graph(whole.nodes, {}, edges[:100])
    assert simplify_graph(small) == small
