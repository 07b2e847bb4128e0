"""The work of `gitmesh plan` grows linearly with the mesh, measured in function calls."""

from __future__ import annotations

import cProfile

import pytest

from benchmarks.synthetic import mesh_files
from gitmesh.core.model.record import EMPTY
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load


def count_calls(nodes: int, changed: str) -> int:
    """Count the calls that resolve and plan a new public name for the assignments below `changed`."""
    files = dict(mesh_files(nodes, assignments=2, modules=4))
    edits = {
        path: blob.replace(b".example.org", b".example.net")
        for path, blob in files.items()
        if path.startswith(changed)
    }
    old, new = load(files)[0], load(files | edits)[0]
    before = resolve(old, EMPTY)
    with cProfile.Profile() as profile:
        after = resolve(new, before.record)
        planned = plan_mesh(before, after)
    assert planned.changed and not after.refusals
    return sum(each.callcount for each in profile.getstats())


@pytest.mark.parametrize("changed", ["assignments/n2/", "assignments/"], ids=["one node", "every node"])
def test_ten_times_the_nodes_take_at_most_twelve_times_the_calls(changed: str) -> None:
    assert count_calls(80, changed) <= 12 * count_calls(8, changed)
