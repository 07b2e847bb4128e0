"""The text of `status`, `check` and `plan` stays short in a large mesh."""

import pytest
from msgspec.structs import replace

from benchmarks.synthetic import mesh_files
from gitmesh.assess.overview import Overview
from gitmesh.assess.status import APPLIED, WAITING, MeshStatus, NodeStatus
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import At, Code, Refusal
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.plan.risks import PlanRisk, RiskKind
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from gitmesh.report.plans import plan
from gitmesh.report.refusals import terminal
from gitmesh.report.status.mesh import as_json, render

ASSIGNMENTS = {f"n{number}": f"app{number % 80}@n{number}" for number in range(1000)}


@pytest.mark.integration
@pytest.mark.parametrize("reason", [None, Reason.NODE_UNREPORTED, Reason.NODE_SILENT, Reason.AWAITS_PROVIDER])
@pytest.mark.system(except_for=["None"])
def test_status_summarises_a_thousand_nodes(reason):
    nodes = []
    for name, id_ in ASSIGNMENTS.items():
        subject = id_ if reason is Reason.AWAITS_PROVIDER else name
        conditions = [Condition(subject, reason, "is waiting", on="postgres@hub")] if reason else []
        states = {id_: WAITING if reason else APPLIED}
        nodes.append(NodeStatus(name, 1, 0, assignments=states, conditions=conditions))
    overview = Overview.of(MeshStatus("hellas", 1, "c" * 40, nodes))
    assert len(render(overview)) < 1500
    assert set(ASSIGNMENTS.values()) <= set(render(overview, verbose=True).split())
    assert len(as_json(overview)["causes"]) == (1000 if reason else 0)


@pytest.mark.parametrize("show", [terminal.render, terminal.render_warnings])
@pytest.mark.parametrize("message", ["no provider", "no provider for {}"])
def test_repeated_refusal_is_counted_and_hides_no_other_code(show, message):
    found = [Refusal(Code.NO_PROVIDER, each, message.format(each), At(each)) for each in ASSIGNMENTS.values()]
    found.append(Refusal(Code.CYCLE, "other", "a cycle", At("other")))
    text = show(found, {}, colour=False)
    assert len(text) < 1500 and Code.CYCLE in text
    assert show(found, {}, colour=False, verbose=True).count(Code.NO_PROVIDER) == 1000


def test_plan_summarises_many_nodes_but_lists_every_purge():
    files = dict(mesh_files(30, assignments=1, modules=1))
    edited = {path: blob.replace(b".example.org", b".example.net") for path, blob in files.items()}
    before = resolve(load(files)[0], EMPTY)
    purges = tuple(
        PlanRisk(RiskKind.PURGED, f"old@n{number}.data", f"orphan o{number}") for number in range(12)
    )
    planned = plan_mesh(before, resolve(load(edited)[0], before.record))
    planned = replace(planned, risks=(*purges, *planned.risks))
    short, full = (plan.as_text(planned, "none", verbose=each) for each in (False, True))
    assert short.count("app0@") < 15 < full.count("app0@")
    assert all(each.subject in short for each in purges)
