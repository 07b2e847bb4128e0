"""Until its upgrade, an old mesh can be inspected and protected, but takes no other change."""

from __future__ import annotations

import json
from contextlib import nullcontext
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.app.edits.move import move_assignment
from gitmesh.app.keys import approvals
from gitmesh.app.nodes.install import Survey
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.converted_files import upgrade_changes
from gitmesh.app.workspace.old_mesh import UpgradeNeededError, require_permitted_edit
from gitmesh.core.model.format_versions import PREVIOUS_FORMAT
from gitmesh.core.model.ids import node_of
from gitmesh.deploy.agenda import UnsignableError
from gitmesh.deploy.blockers import MIXED_RELEASES
from gitmesh.repo.yaml.edit import put
from gitmesh.trust.document_bytes import read_slice
from tests.deploy.operators import ADA, BOB, approve, operator
from tests.world import DAY, git
from tests.years.released import HERE, RELEASES
from tests.years.released_mesh import ReleasedMesh, attempt_upgrade, require_approval, run_upgrade
from tests.years.scenarios import HOST_JOB, MOVED, MOVING, UNFINISHED, without_database

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

*OLD_RELEASES, PREVIOUS = RELEASES
UPGRADE = "gitmesh upgrade"
CHANGES = [
    ("set", "gitea", "env.TZ=UTC"),
    ("set", "gitea", "env.TZ=UTC", "--sync"),
    ("set", "gitea", "env.TZ=UTC", "--dry-run"),
    ("move", "gitea", "delphi"),
    ("remove", "gitea", "--yes"),
    ("rotate", "gitea.database"),
    ("add", "miniflux", "--node=athens", "--yes"),
    ("node", "add", "thebes", "--address=127.0.0.14"),
    ("catalogue", "update"),
]


def assert_untouched(house: ReleasedMesh, refs: dict[str, str]) -> None:
    assert house.world.refs("refs/heads") == refs
    assert not git(house.world.mesh, "status", "--porcelain")


def refusal_codes(house: ReleasedMesh, *arguments: str) -> list[str]:
    result = json.loads(house.run("check", "--format=json", *arguments, expect=(0, 3)))
    return [each["code"] for each in result["refusals"]]


def deployed_format(house: ReleasedMesh) -> str | None:
    return json.loads(house.world.deployed()["record.json"]).get("formats")


@pytest.mark.parametrize("release", OLD_RELEASES)
@pytest.mark.system(except_for=[OLD_RELEASES[0], OLD_RELEASES[-1]])
def test_changes_name_the_upgrade_and_inspection_works(release: str, tmp_path: Path) -> None:
    house = without_database(release, tmp_path, HERE)
    refs = house.world.refs("refs/heads")
    for command in CHANGES:
        result = json.loads(house.run(*command, "--format=json", expect=(3,)).splitlines()[-1])
        assert result["error"]["command"] == UPGRADE, command
        assert_untouched(house, refs)
    for command in (["check"], ["plan"], ["list"], ["history", "gitea"], ["explain", "gitea"], ["purge"]):
        house.run(*command)
    assert house.states()["gitea@athens"]["state"] == "applied"


def test_git_host_can_change_its_address(tmp_path: Path) -> None:
    house = without_database(HOST_JOB, tmp_path)
    house.world.edit("mesh.yaml", ["origin"], "ssh://git@203.0.113.9/srv/git/hellas.git")
    assert refusal_codes(house) == []
    house.world.edit("mesh.yaml", ["timezone"], "Europe/Athens")
    assert refusal_codes(house) == ["release-needed"]


def test_moving_service_takes_only_the_edits_of_its_move(tmp_path: Path) -> None:
    """Its old controller would refuse newer keys, and then could not deploy the move's confirmation."""
    house = without_database(UNFINISHED, tmp_path)
    refs = house.world.refs("refs/heads")
    for command in (("set", "wiki", "env.TZ=UTC"), ("stop", "wiki"), ("remove", "wiki", "--yes")):
        house.run(*command, expect=(3,))
        assert_untouched(house, refs)
    house.run("move", MOVED, node_of(MOVING))
    assert refusal_codes(house) == []


@pytest.mark.parametrize("awaited", [{}, {"database": "postgres@sparta"}])
def test_only_an_awaited_import_can_be_confirmed(awaited: dict[str, str], tmp_path: Path) -> None:
    checkout = open_mesh(without_database(OLD_RELEASES[-1], tmp_path, HERE).world.mesh)
    entry = replace(checkout.record.of("gitea@athens"), awaited=awaited)
    record = replace(checkout.record, assignments={**checkout.record.assignments, "gitea@athens": entry})
    path = "assignments/athens/gitea.yaml"
    with nullcontext() if awaited else pytest.raises(UpgradeNeededError):
        confirmed = {path: put(checkout.files[path], ["moved"], ["database"])}
        require_permitted_edit(replace(checkout, record=record), confirmed)


def test_party_of_a_transfer_is_not_upgraded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The other party could no longer read its progress, even if the transfer has not started."""
    house = without_database(OLD_RELEASES[-1], tmp_path, HERE)
    checkout = open_mesh(house.world.mesh)
    moved = checkout.with_files(move_assignment(checkout, "gitea@athens", "delphi").changes)
    record = replace(checkout.record, transfers=moved.resolve()[0].record.transfers)
    monkeypatch.setattr("gitmesh.app.workspace.checkout._known_record", lambda *_: (record, ""))
    monkeypatch.setattr(Survey, "release", lambda _: OLD_RELEASES[-1])
    result = attempt_upgrade(house)
    assert result["result"] == "incomplete"
    assert {each["node"] for each in result["nodes"] if each["state"] == "blocked"} >= {"athens", "delphi"}
    assert {each["version"] for each in result["nodes"]} == {OLD_RELEASES[-1]}


def test_operators_sign_a_revocation_without_the_upgrade(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    house = without_database(HOST_JOB, tmp_path)
    world, old = house.world, deployed_format(house)
    require_approval(world)
    house.run("node", "revoke", "athens", "--yes")
    house.publish("Revoke athens")
    with pytest.raises(UnsignableError) as unreadable:
        approve(world, ADA)
    assert unreadable.value.command == f"{UPGRADE} delphi sparta"

    run_upgrade(house, "delphi", "sparta")
    warnings: list[str] = []
    monkeypatch.setattr(approvals, "warn", warnings.append)
    approvals.sign_approvals(operator(world, ADA), lambda _: MIXED_RELEASES in "".join(warnings))
    assert world.deploy().held and deployed_format(house) == old
    with monkeypatch.context() as patch:  # as if another release had signed it
        patch.setattr("gitmesh.deploy.rebuild_approval.describe_mismatch", lambda *_: "differs")
        with pytest.raises(UnsignableError) as mismatch:
            approve(world, BOB)
        assert MIXED_RELEASES in mismatch.value.message and MIXED_RELEASES in world.deploy().held.message
    approve(world, BOB)
    assert world.deploy().held is None
    assert read_slice(world.joined()["nodes/athens/slice.json"]).state == "revoked"
    assert open_mesh(world.mesh).mesh.gitmesh != __version__


def test_operators_sign_no_other_change(tmp_path: Path) -> None:
    world = without_database(HOST_JOB, tmp_path).world
    require_approval(world)
    world.round()
    world.edit("mesh.yaml", ["timezone"], "Europe/Athens")
    world.commit_push()
    with pytest.raises(UnsignableError) as refused:
        approve(world, ADA)
    assert refused.value.command == UPGRADE


def test_upgrade_plans_the_changes_that_it_deploys_too(tmp_path: Path) -> None:
    house = without_database(HOST_JOB, tmp_path)
    house.world.write("README.md", "Notes\n")
    house.world.commit_push()
    assert run_upgrade(house, "--dry-run")["pending"] == []
    house.world.edit("modules/web/module.yaml", ["containers", "app", "env"], {"WORKERS": "2"})
    house.world.commit_push()
    assert run_upgrade(house, "--dry-run")["pending"] == ["web@athens"]


def test_raising_the_release_by_hand_is_refused_if_values_would_change(tmp_path: Path) -> None:
    house = without_database(PREVIOUS, tmp_path, HERE)
    converted = upgrade_changes(open_mesh(house.world.mesh))
    house.world.edit("mesh.yaml", ["gitmesh"], __version__)
    assert refusal_codes(house) == ["release-needed"]
    for path, blob in converted.items():
        house.world.write(path, blob.decode())
    assert refusal_codes(house) == []


def test_mesh_of_the_previous_release_takes_an_edit(tmp_path: Path) -> None:
    house = without_database(PREVIOUS, tmp_path, HERE)
    house.run("set", "gitea", "env.TZ=UTC")
    house.publish("Set the time zone")
    assert house.world.deploy().pushed
    assert b'"TZ"' in house.world.joined()["nodes/athens/declaration.json"]


def test_manual_edit_is_refused_by_check_and_held_by_the_controller(tmp_path: Path) -> None:
    """Its release would accept this job without a grant."""
    house = without_database(HOST_JOB, tmp_path)
    world, before = house.world, house.world.deployed()["record.json"]
    world.round()
    world.write("modules/probe/module.yaml", "module: probe\njobs: {id: {at: daily, host: [id]}}\n")
    world.write("assignments/athens/probe.yaml", "{}\n")
    assert refusal_codes(house) == ["release-needed"]

    world.commit_push()
    result = world.deploy(world.pass_time(2 * DAY))
    assert (result.held.refused, result.held.command) == (True, UPGRADE)
    assert result.pushed and world.deployed()["record.json"] == before

    blocked = attempt_upgrade(house)
    assert (blocked["result"], [each["code"] for each in blocked["refusals"]]) == (
        "incomplete",
        ["grant-missing"],
    )
    house.run("remove", "tidy", "--yes", expect=(3,))  # the upgrade grants its job, so this is no fix
    house.run("remove", "probe", "--yes")  # a fix works on the old mesh
    house.publish("Remove the probe")
    assert run_upgrade(house)["result"] == "upgraded"
    granted = {
        id_: each.grants for id_, each in open_mesh(world.mesh).mesh.assignments.items() if each.grants
    }
    assert granted == {"tidy@sparta": ("host-job",)}


def test_lowering_the_release_evades_no_rule(world, tmp_path: Path) -> None:
    world.deploy()
    git(world.mesh, "fetch", "-q")
    world.edit("mesh.yaml", ["gitmesh"], "0.4.0")
    assert refusal_codes(ReleasedMesh(world, None, tmp_path)) == ["release-needed"]
    world.commit_push()
    assert world.deploy().held.refused
    assert json.loads(world.deployed()["record.json"])["gitmesh"] == __version__


@pytest.mark.parametrize("release", OLD_RELEASES)
@pytest.mark.system(except_for=[OLD_RELEASES[0], OLD_RELEASES[-1]])
def test_revocation_is_deployed_once_the_other_nodes_can_read_it(release: str, tmp_path: Path) -> None:
    house = without_database(release, tmp_path, HERE)
    world, old = house.world, deployed_format(house)
    house.run("node", "revoke", "athens", "--yes")
    house.publish("Revoke athens")
    held = world.deploy().held
    assert (held.refused, held.command, deployed_format(house)) == (True, f"{UPGRADE} delphi sparta", old)

    for node in ("delphi", "sparta"):
        world.pull(node)
    assert world.deploy().held is None and deployed_format(house) == PREVIOUS_FORMAT
    assert read_slice(world.joined()["nodes/athens/slice.json"]).state == "revoked"


def test_vault_publishes_nothing_that_old_nodes_cannot_read(tmp_path: Path) -> None:
    house = without_database(OLD_RELEASES[-1], tmp_path, HERE)
    world, containers = house.world, house.containers()
    sealed = world.refs("refs/gitmesh/sealed")
    world.deploy(world.pass_time(2 * DAY))
    world.pull("delphi")
    assert sealed and world.refs("refs/gitmesh/sealed") == sealed
    assert house.containers() == containers


def test_upgrade_deletes_the_file_that_nothing_reads(tmp_path: Path) -> None:
    house = without_database(HOST_JOB, tmp_path)
    house.world.write("catalogue-ratchet.yaml", "{}\n")
    house.world.commit_push()
    assert "catalogue-ratchet.yaml" in run_upgrade(house)["files"]
    assert not (house.world.mesh / "catalogue-ratchet.yaml").exists()
