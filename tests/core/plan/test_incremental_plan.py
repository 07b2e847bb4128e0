"""A plan of only the affected nodes equals the plan of the whole mesh."""

from __future__ import annotations

import os
from itertools import pairwise
from unittest import mock

import pytest

from benchmarks.synthetic import mesh_files
from gitmesh.core.declare.inputs import affected_nodes, digest_inputs
from gitmesh.core.model.record import EMPTY
from gitmesh.core.plan import mesh_plan
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from tests.core.random_edits import edit_sequence


@pytest.mark.parametrize("seed", range(int(os.environ.get("GITMESH_EDITS", "4"))))
@pytest.mark.system
def test_random_edits_give_the_same_plan(seed: int) -> None:
    for (_, _, old), (action, _, new) in pairwise(edit_sequence(seed)):
        with mock.patch.object(mesh_plan, "_affected_parts", return_value=(old, new)):
            whole = mesh_plan.plan_mesh(old, new)
        assert mesh_plan.plan_mesh(old, new) == whole, action


@pytest.mark.parametrize(
    ("path", "content", "expected"),
    [
        ("assignments/n2/app2.yaml", b"values: {web.name: new.example.org}", {"n0", "n2"}),
        ("assignments/n0/app1.yaml", b"values: {web.name: new.example.org}", {"n0"}),
        ("assignments/n3/app3.yaml", None, {"n0", "n3"}),
        ("nodes/n9.yaml", b"address: 10.9.9.9", {"n0", "n9"}),
        ("rotations.yaml", b"app3@n3.database: 1", {"n0", "n3"}),
        ("rotations.yaml", b"{}", set()),
    ],
    ids=["value", "value beside the providers", "unassign", "new node", "rotation", "nothing"],
)
def test_an_edit_affects_its_node_and_its_providers(
    path: str, content: bytes | None, expected: set[str]
) -> None:
    files = dict(mesh_files(5, assignments=2, modules=4))
    old = resolve(load(files)[0], EMPTY)
    mesh, refused = load({name: blob for name, blob in (files | {path: content}).items() if blob})
    new = resolve(mesh, old.record)
    assert not refused and not new.refusals
    assert affected_nodes(digest_inputs(old), digest_inputs(new)) == expected
