"""The work of `gitmesh plan` grows linearly with the mesh, measured in function calls."""

from __future__ import annotations

import base64
import cProfile

import pytest

from benchmarks.synthetic import mesh_files
from gitmesh.core.model.record import EMPTY
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.resolver import Resolution, resolve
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


@pytest.mark.system
@pytest.mark.parametrize("changed", ["assignments/n2/", "assignments/"], ids=["one node", "every node"])
def test_ten_times_the_nodes_take_at_most_twelve_times_the_calls(changed: str) -> None:
    assert count_calls(80, changed) <= 12 * count_calls(8, changed)


def wireguard_mesh(nodes: int, rekeyed: int | None = None) -> Resolution:
    """Return a mesh of WireGuard peers, in which node number `rekeyed` has a different key."""
    files = dict(mesh_files(nodes, assignments=0, modules=0))
    for number in range(nodes):
        key = base64.b64encode(bytes([number + 1, number == rekeyed] * 16)).decode()
        files[f"nodes/n{number}.yaml"] += (
            f"keys: {{sign: 'ed25519:{key}', seal: 'x25519:{key}', epoch: 1, wireguard: '{key}'}}\n"
            f"wireguard: {{endpoint: 'n{number}.example.org:51830'}}\n"
        ).encode()
    mesh, refused = load(files)
    assert not refused
    return resolve(mesh, EMPTY)


@pytest.mark.parametrize("peer", [0, 2], ids=["hub", "other node"])
def test_each_node_adds_the_same_number_of_calls_if_a_peer_changes(peer: int) -> None:
    calls = {}
    for nodes in (5, 10, 20, 90, 100):  # the first run fills caches
        before, after = wireguard_mesh(nodes), wireguard_mesh(nodes, peer)
        with cProfile.Profile() as profile:
            planned = plan_mesh(before, after)
        calls[nodes] = sum(each.callcount for each in profile.getstats())
        subjects = {node: [step.subject for step in own.steps] for node, (own,) in planned.nodes.items()}
        assert subjects == {f"n{each}": [f"peer n{peer}"] for each in range(nodes) if each != peer}
    assert calls[100] - calls[90] <= 1.05 * (calls[20] - calls[10])


def test_a_new_peer_lists_all_others_and_is_listed_by_them() -> None:
    planned = plan_mesh(wireguard_mesh(3), wireguard_mesh(4))
    subjects = {node: [step.subject for step in own.steps] for node, (own, *_) in planned.nodes.items()}
    assert subjects.pop("n3") == ["peer n0", "peer n1", "peer n2", "wireguard"]
    assert subjects == {node: ["peer n3"] for node in ("n0", "n1", "n2")}
