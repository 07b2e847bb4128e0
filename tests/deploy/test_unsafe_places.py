"""A directory cannot be placed in a system or temporary folder, unless it is already deployed there."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve import unsafe_places
from gitmesh.deploy.audit import audit
from gitmesh.deploy.remote_state import Origin
from gitmesh.deploy.replay import replay_record
from tests.core.commit_sequence import APP_VALUES, MESH, MOVED, deploy_first, deploy_next, resolve_next
from tests.core.resolve.support import APP
from tests.world import World


def placed(path: str, more: str = "") -> dict[str, str]:
    return {APP: f"{APP_VALUES}place: {{data: '{path}'}}\n{more}"}


def deployed_at(path: str) -> Record:
    record = deploy_first(MESH, placed("/srv/app"))
    entry = replace(record.of("app@athens"), places={"data": path})
    return replace(record, assignments={**record.assignments, "app@athens": entry})


@pytest.mark.parametrize("path", ["/tmp/app", "/home", "/var/lib/gitmesh/app", "/srv/app:/data"])
def test_only_a_new_placement_is_refused(path: str) -> None:
    assert resolve_next(Record(), MESH, placed(path))[1] == {Code.PLACE_BAD}
    resolution, codes = resolve_next(deployed_at(path), MESH, placed(path))
    assert not codes
    assert Code.PLACE_BAD in {each.code for each in resolution.warnings}


def test_deployed_place_does_not_permit_another() -> None:
    assert Code.PLACE_BAD in resolve_next(deployed_at("/home"), MESH, placed("/opt"))[1]


def test_deployed_place_does_not_permit_a_second_service_there() -> None:
    second = {MOVED: placed("/home")[APP].replace("app.example.org", "other.example.org")}
    assert resolve_next(deployed_at("/home"), MESH, placed("/home"), second)[1] == {Code.PLACE_BAD}


def test_deployed_place_follows_a_move() -> None:
    moved = {APP: None, MOVED: placed("/home", "as: app_athens\n")[APP]}
    assert deploy_next(deployed_at("/home"), MESH, moved).of("app@delphi").places == {"data": "/home"}


@pytest.mark.parametrize(
    "change",
    [
        {APP: None, "mesh.yaml": MESH["mesh.yaml"] + "allow: {drop: [athens]}\n"},
        placed("/srv/app", "fresh: [data]\n"),
    ],
)
def test_service_can_return_to_its_data(change: dict[str, str | None]) -> None:
    record = deploy_next(deployed_at("/home"), MESH, change)
    assert Code.PLACE_BAD not in resolve_next(record, MESH, placed("/home"))[1]


@pytest.mark.integration
def test_earlier_placement_is_audited_and_replayed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    world = World.begin(tmp_path)
    world.edit("mesh.yaml", ["gitmesh"], "0.7.0")
    world.edit("assignments/athens/gitea.yaml", ["place", "data"], "/home")
    world.commit_push()
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(unsafe_places, "unsafe_place_problem", lambda _: None)
        assert world.deploy().pushed
    origin = Origin(world.folder / "auditor.git", world.origin, world.now)
    assert not audit(origin).differs
    world.write("README.md", "A later commit.")
    record = replay_record(world.bare, Record(), "", world.commit_push())
    assert record.of("gitea@athens").places["data"] == "/home"
