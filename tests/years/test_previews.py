"""Previews on three nodes with real PostgreSQL servers: closing leaves nothing, and reopening works."""

from __future__ import annotations

import json

import pytest

from tests.soak import cases
from tests.years.initial_mesh import TrackedApp
from tests.years.year import Year

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.rule("G19")]
PREVIEW = "stage-pr-1@athens"


@pytest.fixture
def staged(lived: Year, monkeypatch: pytest.MonkeyPatch) -> Year:
    monkeypatch.setattr(
        "gitmesh.app.services.previews.pin_preview_images", lambda *_: {"app": f"2@sha256:{'2' * 64}"}
    )
    lived.world.write("assignments/sparta/postgres.yaml", "shared: true\n")
    lived.world.write("assignments/athens/stage.yaml", "module: notes\nenvironment: staging\n")
    lived.house.merge("Add staging")
    return lived


def preview(lived: Year, arguments: str) -> None:
    lived.house.run("preview", *arguments.split())
    lived.world.commit_push(arguments)


def traces(lived: Year) -> dict[str, list[str]]:
    """Return what the server, the vault, the nodes, the deployment and main have of previews."""
    world = lived.world
    vault = json.loads((world.store() / "_state.json").read_bytes())
    with lived.software[0].at(world).session() as session:
        rows = session.run("SELECT datname FROM pg_database UNION SELECT rolname FROM pg_roles")
    found = {
        "postgres": [name for (name,) in rows],
        "vault": [*vault["secrets"], *vault.get("orphans", ()), *vault["keys"]],
        "nodes": [str(each) for each in world.folder.glob("nodes/**/*")],
        "deploy": b",".join(world.deployed().values()).decode().split(","),
        "main": list(world.files("refs/heads/main")),
    }
    return {
        place: [each for each in items if "stage-pr-" in each.replace("_", "-")]
        for place, items in found.items()
    }


def test_twenty_closed_previews_leave_nothing(staged: Year) -> None:
    for first in range(1, 21, 5):
        for number in range(first, first + 5):
            preview(staged, f"stage {number} 2")
        staged.house.settle()
        assert {each["state"] for each in staged.house.states().values()} == {"applied"}
        assert all(traces(staged).values())
        for number in range(first, first + 5):
            preview(staged, f"stage {number} --close")
    for _ in range(3):
        staged.house.settle()
    preview(staged, "--prune")
    assert {place: left for place, left in traces(staged).items() if left} == {}
    staged.holds()


@pytest.mark.parametrize(
    "pulling", cases("athens", "all", soak=["", "delphi", "athens sparta", "athens sparta delphi"])
)
def test_reopened_during_or_after_its_purge(staged: Year, pulling: str) -> None:
    house, application = staged.house, TrackedApp("", PREVIEW, "").at(staged.world)
    preview(staged, "stage 1 2")
    house.settle()
    application.keep("before")
    preview(staged, "stage 1 --close")
    house.deploy()
    if pulling == "all":
        for _ in range(3):
            house.settle()
    else:
        for node in pulling.split():
            house.pull(node)
    preview(staged, "stage 1 2")
    house.settle()
    assert house.states()[PREVIEW]["state"] == "applied", house.states()[PREVIEW]
    application.keep("after")


@pytest.mark.parametrize("moved", ["stage", "stage-pr-1"])
def test_keeps_its_data_through_a_move_and_still_closes(staged: Year, moved: str) -> None:
    house = staged.house
    preview(staged, "stage 1 2")
    house.settle()
    TrackedApp("", PREVIEW, "").at(staged.world).keep("before")
    house.run("move", f"{moved}@athens", f"{moved}@sparta")
    house.merge("Move")
    (id_,) = (each for each in house.states() if each.startswith("stage-pr-1"))
    assert TrackedApp("", id_, "").at(staged.world).kept() == {"before"}
    preview(staged, "stage 1 --close")
    for _ in range(3):
        house.settle()
    left = traces(staged)
    assert left["postgres"] == left["vault"] == left["deploy"] == []
