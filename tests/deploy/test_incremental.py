"""A deploy that reuses published files has the same bytes as a full build."""

from __future__ import annotations

import os
from pathlib import Path
from random import Random
from unittest import mock

import pytest

from gitmesh.core.declare import declarations
from gitmesh.deploy import incremental
from gitmesh.deploy.content import build_deploy_files, unsigned_files
from gitmesh.deploy.incremental import update_deploy_files
from gitmesh.deploy.run import RENEW_AFTER
from gitmesh.repo.git.tree import blob_id
from gitmesh.trust.documents import WHOLE_REF
from tests.core.data.histories import history
from tests.core.random_edits import edit_sequence
from tests.world import NODES, World

SEEDS = range(int(os.environ.get("GITMESH_EDITS", "4")))


@pytest.mark.integration
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.system(except_for=["0"])
def test_random_edits_give_the_same_bytes(tmp_path: Path, seed: int) -> None:
    random, published, reused = Random(seed), {}, 0
    for action, files, resolution in edit_sequence(seed, length=50):
        built = update_deploy_files(resolution, files, published, tmp_path / "memo", print)
        whole = build_deploy_files(resolution, files)
        assert not {path for path, _ in built.items() ^ whole.items()}, action
        reused += any(built[path] is published.get(path) for path in built if path.startswith("nodes/"))
        if random.random() < 0.9:  # otherwise the deploy was blocked
            published = dict(built)
        if random.random() < 0.1:
            published[random.choice([*sorted(built), "nodes/n0/slice/other.json", "nodes/x"])] = b"{}"
    assert reused


@pytest.mark.parametrize("seed", SEEDS)
def test_moves_and_upgrades_give_the_same_bytes(tmp_path: Path, seed: int) -> None:
    published = {}
    for step in history(seed):
        if not step.resolution.refusals:
            published = update_deploy_files(step.resolution, {}, published, tmp_path / "memo", print)
            assert published == build_deploy_files(step.resolution, {}), step.action


def composed_by_deploy(world: World) -> set[str]:
    with mock.patch.object(
        declarations, "build_declarations", wraps=declarations.build_declarations
    ) as build:
        world.deploy()
    return {name for call in build.call_args_list for name in call.args[0].mesh.nodes}


@pytest.mark.integration
def test_only_the_unaltered_output_of_the_same_program_is_reused(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.deploy()
    first = world.deployed()
    world.pass_time(RENEW_AFTER)
    assert not composed_by_deploy(world) and world.deployed()["deploy.json"] != first["deploy.json"]

    world.send(WHOLE_REF, world.deployed() | {"nodes/athens/declaration.json": b"{}"})
    assert composed_by_deploy(world) == set(NODES)
    assert unsigned_files(world.files(WHOLE_REF)) == unsigned_files(first)

    (world.controller().cache / "inputs.json").write_bytes(b'{"\xff')
    assert composed_by_deploy(world) == set(NODES)
    monkeypatch.setattr(incremental, "_program_digest", lambda: b"upgraded")
    assert composed_by_deploy(world) == set(NODES)
    assert not composed_by_deploy(world)


@pytest.mark.integration
def test_a_damaged_copy_of_an_unread_file_does_not_stop_deploys(world: World) -> None:
    cache = world.controller().cache
    for number in range(3):
        world.write("assignments/athens/miniflux.yaml", f"values: {{web.name: a{number}.example.org}}\n")
        world.commit_push()
        before = world.deployed()
        assert world.deploy().pushed
        for path, blob in world.deployed().items() - before.items():
            if path.endswith("/declaration/athens.json"):
                stored = cache / "objects" / blob_id(blob)[:2] / blob_id(blob)[2:]
                truncated = stored.read_bytes()[:-20]
                stored.unlink()
                stored.write_bytes(truncated)


@pytest.mark.integration
def test_a_deploy_reports_the_mesh_files_that_caused_it(world: World) -> None:
    world.deploy()
    world.edit("mesh.yaml", ["timezone"], "UTC")
    world.edit("nodes/athens.yaml", ["address"], "127.0.0.99")
    world.write("NOTES.md", "not part of the mesh")
    world.commit_push()
    assert world.deploy().changed_files == ("mesh.yaml", "nodes/athens.yaml")
