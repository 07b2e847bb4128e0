"""After random edits that `check` accepts, the plan names every service whose published state differs."""

import os
from itertools import pairwise

import pytest
from msgspec.structs import replace

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.ids import assignment_of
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


def declared_parts(resolution):
    """Yield each part of a declaration with the service under which a plan shows it."""
    for id_, spec in specs_of(resolution).items():
        own = {name: replace(each, consumers=(), left={}) for name, each in spec.provides.items()}
        yield spec.lead or id_, id_, repr(replace(spec, provides=own))
        for provision in spec.provides.values():
            yield from ((assignment_of(each.to), id_, repr(each)) for each in provision.consumers)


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
        differing = {*declared_parts(old)} ^ {*declared_parts(new)}
        assert all(service in named or id_ in named for service, id_, _ in differing), action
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
