"""Today's controller extends an old deployment in the encoding that its nodes can read.

Old nodes reject a document with an unknown key, and their deployment would then expire.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import pytest

from gitmesh.core.model.mesh import Json
from gitmesh.deploy.content import unsigned_files
from gitmesh.trust.envelope import DocumentKind, read_unverified
from tests.world import DAY, World
from tests.years.released import HERE, RELEASES
from tests.years.released_mesh import run_upgrade
from tests.years.scenarios import ROLLOUT, without_database

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

HEALTHY_SECONDS = 600


def signed(world: World, kind: DocumentKind) -> Mapping[str, Json]:
    return read_unverified(world.deployed()[f"{kind.name.lower()}.json"], kind).payload


def encoding(world: World) -> dict[str, object]:
    """Return the deployment's unsigned files, the keys of its signed documents and its announced format."""
    deploy = signed(world, DocumentKind.DEPLOY)
    return {
        "files": unsigned_files(world.deployed()),
        "approval": set(signed(world, DocumentKind.APPROVAL)),
        "deploy": set(deploy),
        "rollout": set(deploy.get("rollout", ())),
        "formats": deploy.get("formats"),
    }


@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.system(except_for=["0.1.0", "0.3.0", "0.4.0"])
def test_renewal_keeps_the_encoding(release: str, tmp_path: Path) -> None:
    world = without_database(release, tmp_path, HERE).world
    before, expires = encoding(world), signed(world, DocumentKind.DEPLOY)["expires"]
    world.deploy(world.pass_time(2 * DAY))
    assert signed(world, DocumentKind.DEPLOY)["expires"] > expires
    assert encoding(world) == before


def test_renewal_keeps_a_rollout_in_its_encoding(tmp_path: Path) -> None:
    house = without_database(ROLLOUT, tmp_path)
    world, before = house.world, encoding(house.world)
    world.pass_time(2 * DAY)
    house.pull("athens")
    world.deploy()
    assert encoding(world) == before


def test_upgrade_releases_no_stage_and_the_rollout_then_continues(tmp_path: Path) -> None:
    house = without_database(ROLLOUT, tmp_path)
    world = house.world

    def workers_on_sparta() -> list[bool]:
        files = world.root("sparta").glob("var/lib/gitmesh/files/*@sparta/app.environment")
        return [b"WORKERS" in each.read_bytes() for each in files]

    containers = house.containers()
    assert run_upgrade(house)["pending"] == ["api@sparta", "web@sparta"]
    assert workers_on_sparta() == [False, False] and house.containers() == containers
    assert signed(world, DocumentKind.DEPLOY)["rollout"]["stages"].keys() == {"api", "web"}

    world.pass_time(HEALTHY_SECONDS)
    world.round()
    house.settle()
    assert "rollout" not in signed(world, DocumentKind.DEPLOY)
    assert workers_on_sparta() == [True, True]
