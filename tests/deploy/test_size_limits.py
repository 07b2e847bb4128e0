"""A deploy publishes no document that one of its readers would reject for its size."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from gitmesh.core.model import size_limits
from gitmesh.deploy.oversized import describe_oversized
from gitmesh.deploy.run import RENEW_AFTER
from gitmesh.repo.git.transport import RepoError
from gitmesh.trust.errors import VerificationError
from tests.cli.mesh_setup import gitmesh
from tests.world import World

pytestmark = pytest.mark.integration


@pytest.fixture
def deployed(tmp_path: Path) -> World:
    """A deployed mesh whose main branch has a change that makes the largest documents larger."""
    world = World.begin(tmp_path)
    world.deploy()
    for node in ("delphi", "athens"):
        world.write(f"assignments/{node}/miniflux.yaml", f"values: {{web.name: {node}.example.org}}\n")
    world.commit_push()
    return world


@pytest.mark.parametrize("limit", ["DECLARATION", "FILE", "COMMIT"])
def test_an_oversized_change_is_refused_and_the_current_deploy_is_renewed(
    deployed: World, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    refs, files = deployed.refs(), deployed.deployed()
    sizes = {
        "DECLARATION": max(len(blob) for path, blob in files.items() if path.endswith("declaration.json")),
        "FILE": max(map(len, files.values())),
        "COMMIT": sum(map(len, files.values())) + 500,  # a renewal adds the digests of its predecessors
    }
    monkeypatch.setattr(size_limits, limit, sizes[limit])
    result = deployed.deploy()
    assert result.held is not None and result.held.refused and deployed.refs() == refs
    assert deployed.deploy(deployed.pass_time(RENEW_AFTER)).seq == 2
    assert deployed.deployed()["record.json"] == files["record.json"]
    assert not any(each.stale for each in deployed.round().values())


@pytest.mark.parametrize("limit", ["DECLARATION", "FILE"])
def test_a_node_reads_with_the_same_limit(
    deployed: World, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    monkeypatch.setattr(size_limits, limit, len(deployed.deployed()["nodes/athens/declaration.json"]) - 1)
    with pytest.raises((VerificationError, RepoError), match=str(getattr(size_limits, limit))):
        deployed.pull("athens")


@pytest.mark.parametrize(("images", "fits"), [(14, True), (24, False)])
def test_check_and_plan_refuse_what_is_too_large_to_deploy(deployed: World, images: int, fits: bool) -> None:
    entries = ", ".join(f"/srv/{number}.png: {{from: {number}.png}}" for number in range(images))
    container = f"{{image: 'registry.example.org/site:1@sha256:{'0' * 64}', files: {{{entries}}}}}"
    deployed.write("modules/site/module.yaml", f"module: site\ncontainers:\n  site: {container}\n")
    for number in range(images):
        deployed.write(f"modules/site/{number}.png", "x" * (200_000 + number))
    deployed.write("assignments/athens/site.yaml", "")
    for command in ("check", "plan"):
        result = json.loads(gitmesh(command, "--repo", deployed.mesh, "--format", "json").stdout)
        refusals = result.get("refusals", [])
        assert [each["code"] for each in refusals] == ([] if fits else ["file-too-large"])
        assert fits or "modules/site/23.png" in refusals[0]["message"]
    deployed.commit_push()
    assert (deployed.deploy().held is None) == fits


def test_signed_documents_are_checked_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    world = World.begin(tmp_path)
    monkeypatch.setattr(size_limits, "HEAD", 400)  # room for the shard of three nodes
    with pytest.raises(RepoError, match=r"approval\.json"):
        world.deploy()
    assert not world.deployed()


@pytest.mark.parametrize(
    ("path", "limit"),
    [
        ("nodes/athens/declaration.json", 4 << 20),
        ("nodes/athens/slice.json", 8 << 20),
        ("record.json", size_limits.RECORD),
        ("shards/0.json", 64 << 10),
        ("deploy.json", 64 << 10),
    ],
)
def test_limits_match_the_released_readers(path: str, limit: int) -> None:
    assert not describe_oversized({path: bytes(limit)})
    assert path in describe_oversized({path: bytes(limit + 1)})
