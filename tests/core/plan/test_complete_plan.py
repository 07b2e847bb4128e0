"""After random edits that `check` accepts, the plan names every service whose published state differs."""

import os
from itertools import pairwise

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.record import EMPTY
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.resolver import resolve
from gitmesh.deploy.content import RECORD_PATH, build_deploy_files
from gitmesh.deploy.oversized import describe_oversized
from gitmesh.report.plans.plan import as_json, heading
from tests.core.plan.edited_mesh import ASSIGNMENT, MESH, merged, resolved
from tests.core.random_edits import edit_sequence


def specs_of(resolution):
    declarations = build_declarations(resolution).values()
    return {id_: spec for each in declarations for id_, spec in each.assignments.items()}


def with_new_names(spec, renamed):
    """A provider does nothing about a consumer's new ID, and the plan shows the node's new name once."""
    text = repr(spec)
    for old, new in renamed.items():
        text = text.replace(f"@{old}.", f"@{new}.").replace(f"node='{old}'", f"node='{new}'")
    return text


@pytest.mark.integration
@pytest.mark.rule("G2")
@pytest.mark.parametrize("seed", range(100, 100 + int(os.environ.get("GITMESH_EDITS", "3"))))
@pytest.mark.system(except_for=["100"])
def test_plan_names_each_service_whose_declaration_differs(seed):
    for (_, old_files, old), (action, files, edited) in pairwise(edit_sequence(seed)):
        new = resolve(edited.mesh, old.record)
        if new.refusals:  # the sequence also confirms moves, on which the edit may depend
            continue
        before, after = build_deploy_files(old, old_files), build_deploy_files(new, files)
        assert not describe_oversized(after), action

        plan = plan_mesh(old, new)
        shown = as_json(plan, None, None, "")
        named = {id_ for each in shown["services"] for id_ in (each["assignment"], each["was"])}
        previous, current = (
            {id_: with_new_names(spec, plan.renamed) for id_, spec in specs_of(each).items()}
            for each in (old, new)
        )
        assert {id_ for id_ in {*previous, *current} if previous.get(id_) != current.get(id_)} <= named, (
            action
        )
        if {path for path, _ in before.items() ^ after.items()} - {RECORD_PATH}:
            assert heading(plan) != "nothing changes", action


def test_only_the_commit_that_starts_a_restore_waits_for_the_data():
    def forecast(old, documents):
        new = resolved(documents, old.record)
        return new, plan_mesh(old, new).availability["app@athens"].why

    restoring = merged(
        MESH, {ASSIGNMENT: {"restore": {"point": "aaaaaaaa", "request": 1}, "values": {"title": "One"}}}
    )
    started, first = forecast(resolved(MESH, resolved(MESH, EMPTY).record), restoring)
    _, second = forecast(started, merged(restoring, {ASSIGNMENT: {"values": {"title": "Two"}}}))
    assert len(first) == 2 and second == first[:1]
