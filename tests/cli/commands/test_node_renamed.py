"""A node that was renamed in the mesh but not yet on the machine (G8)."""

from __future__ import annotations

import fcntl
import json
from contextlib import ExitStack
from pathlib import Path

import pytest
from click.testing import Result

from gitmesh.app.keys.first_keys import CONTROLLER_KEY, ROOT_KEY
from gitmesh.fsops import RootDir
from gitmesh.host.node.consumers import ProgramInputs, ServedConsumers, ServedRequirement
from gitmesh.host.node.home import HOME, apply_lock
from gitmesh.host.node.installation import NODE_FILE, read_installation
from gitmesh.host.node.state import StateStore
from gitmesh.trust.succession import PENDING_ROOT_PATH
from tests.cli.mesh_setup import gitmesh
from tests.world import World, git

pytestmark = pytest.mark.integration


@pytest.mark.rule("G8")
@pytest.mark.system
def test_node_and_status_suggest_enrol_renamed(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.commit_push()
    assert world.deploy().refusals == ()
    assert not world.pull("athens").stale

    assert gitmesh("node", "rename", "athens", "corinth", "--repo", world.mesh).exit_code == 0
    early = gitmesh("enrol", "corinth", "--renamed", "--root", world.root("athens"))
    assert early.exit_code == 1 and "this machine is named `athens`" in early.output
    assert read_installation(world.root("athens")).node == "athens"
    world.commit_push()
    assert world.deploy().refusals == ()
    pulled = world.pull("athens")
    assert "athens" in pulled.stale
    way_out = "sudo gitmesh enrol corinth --renamed"
    assert f"this node was renamed to `corinth`: {way_out}" in pulled.remarks
    assert way_out.removeprefix("sudo ") in doctor(world)  # doctor omits sudo if it is not installed
    output = gitmesh("status", "--repo", world.mesh).output
    assert f"corinth has not reported yet under its new name; run on the node: {way_out}" in output

    with RootDir(world.root("athens")) as root:
        served = {
            "db@athens/database/app": ServedRequirement("app@athens.database", "made"),
            "db@athens-2/database/app": ServedRequirement("app@athens-2.database", "made"),
        }
        StateStore(root).save_served(ServedConsumers(served))
        inputs = ProgramInputs("made", serves={"mailbox": "app@athens"})
        StateStore(root).save_program_inputs({"db@athens/database/app": inputs})
        told = gitmesh("enrol", "corinth", "--renamed", "--root", world.root("athens"))
        assert told.exit_code == 0, told.output
        assert StateStore(root).program_inputs() == {"db@corinth/database/app": inputs}
        now = StateStore(root).served().consumers
        assert now.keys() == {"db@corinth/database/app", "db@athens-2/database/app"}, (
            "it knows whom it served"
        )
    assert not world.pull("athens").stale
    assert "--renamed" not in gitmesh("status", "--repo", world.mesh).output + doctor(world)

    assert gitmesh("node", "rename", "corinth", "athens", "--repo", world.mesh).exit_code == 0
    world.commit_push()
    assert world.deploy().refusals == ()
    output = gitmesh("status", "--repo", world.mesh).output
    assert "enrol athens --renamed" in output and way_out not in output, "the report of its first time is old"


def test_second_rename_fetches_latest_deploy(world: World) -> None:
    git(world.mesh, "fetch", "-q", "origin")
    for old, new in (("athens", "corinth"), ("corinth", "argos")):
        assert gitmesh("node", "rename", old, new, "--repo", world.mesh).exit_code == 0
        world.commit_push()
        assert world.deploy().refusals == ()


def test_reusing_name_requires_deployed_rename(world: World) -> None:
    assert gitmesh("node", "rename", "athens", "corinth", "--repo", world.mesh).exit_code == 0
    world.write("nodes/athens.yaml", "address: 127.0.0.14\n")
    (refusal,) = json.loads(gitmesh("check", "--format", "json", "--repo", world.mesh).stdout)["refusals"]
    first, second = refusal["answers"]
    assert "deploy it before" in first["text"] and not first["edits"]
    assert second["edits"] and second["cost"] == "stops-service", "no program takes the line out unasked"


def test_rename_waits_for_running_pull(world: World, monkeypatch) -> None:
    root, flock = world.root("athens"), fcntl.flock
    with ExitStack() as pull:
        pull.enter_context(apply_lock(root / HOME))

        def ends_once_it_is_waited_for(descriptor: int, how: int) -> None:
            if not how & fcntl.LOCK_NB:
                pull.close()
            flock(descriptor, how)

        monkeypatch.setattr(fcntl, "flock", ends_once_it_is_waited_for)
        told = gitmesh("enrol", "athens", "--renamed", "--root", root)
    assert told.exit_code == 0, told.output


def test_cloned_machine_is_not_treated_as_renamed(world: World) -> None:
    root = world.root("athens")
    was = read_installation(root)
    enrol = ("enrol", "thebes", "--root", root, "--origin", was.origin, "--root-sha256", was.root_sha256)
    refused = gitmesh(*enrol).output
    assert "sudo gitmesh leave" in refused and "--renamed" in refused and "remove the file" not in refused
    (root / NODE_FILE).unlink()
    assert gitmesh(*enrol).exit_code == 0
    for said in (gitmesh("pull", "--root", root).output, doctor(world)):
        assert "was renamed to" not in said
        assert said.index("sudo gitmesh leave") < said.index("enrol athens --renamed")


def test_doctor_reports_removed_node(world: World) -> None:
    world.send("refs/gitmesh/node/athens", None)
    assert "wrong     name: no node of the mesh has this machine's keys" in doctor(world)


def doctor(world: World) -> str:
    return gitmesh("doctor", "--root", world.root("athens")).output


# --- the vault's node ------------------------------------------------------------------------------------


@pytest.fixture
def deployed(tmp_path: Path) -> World:
    world = World.begin(tmp_path)
    world.commit_push()
    assert world.deploy().refusals == ()
    git(world.mesh, "fetch", "-q", "origin")
    return world


def rename(world: World, old: str, new: str, *more: str | Path) -> Result:
    return gitmesh("node", "rename", old, new, "--repo", world.mesh, *more)


@pytest.mark.rule("G8")
def test_pending_root_follows_each_rename(deployed: World) -> None:
    output = rename(deployed, "delphi", "pytia").output
    assert "gitmesh trust sign --key FILE" in output and "refused" not in output, output
    rename(deployed, "pytia", "delphi")
    assert not (deployed.mesh / PENDING_ROOT_PATH).exists()

    rename(deployed, "delphi", "pythia")
    deployed.commit_push()
    assert gitmesh("check", "--repo", deployed.mesh).exit_code == 0
    key = deployed.root("delphi") / ROOT_KEY
    done = json.loads(rename(deployed, "delphi", "pythia", "--key", key, "--format", "json").output)
    assert done["result"] == "resolved"
    assert {"file": "trust/2.root.json", "action": "added"} in done["changes"]
    assert not (deployed.mesh / PENDING_ROOT_PATH).exists()


@pytest.mark.rule("G8")
def test_rename_refuses_non_root_key(deployed: World) -> None:
    done = rename(deployed, "delphi", "pythia", "--key", deployed.root("delphi") / CONTROLLER_KEY)
    assert "is not a root key" in done.output and not git(deployed.mesh, "status", "--porcelain")


@pytest.mark.rule("G14")
def test_revoked_vault_node_cannot_be_renamed(deployed: World) -> None:
    assert gitmesh("node", "revoke", "delphi", "--repo", deployed.mesh).exit_code == 0
    deployed.commit_push()
    done = rename(deployed, "delphi", "pythia")
    assert "name a new vault first" in done.output and not git(deployed.mesh, "status", "--porcelain")


@pytest.mark.rule("G8")
def test_reverted_root_version_is_not_reused(deployed: World) -> None:
    key = deployed.root("delphi") / ROOT_KEY
    assert gitmesh("trust", "client", "0.2.0", "--key", key, "--repo", deployed.mesh).exit_code == 0
    deployed.commit_push()
    git(deployed.mesh, "revert", "--no-edit", "HEAD")
    for words in (("node", "rename", "delphi", "pythia"), ("trust", "renew")):
        done = gitmesh(*words, "--key", key, "--repo", deployed.mesh)
        assert "restore it: git checkout" in done.output, done.output
        assert not git(deployed.mesh, "status", "--porcelain")


@pytest.mark.rule("G14")
@pytest.mark.parametrize("committed", [False, True])
def test_no_stolen_vault_is_trusted_after_a_rename_by_hand(deployed: World, committed: bool) -> None:
    assert gitmesh("node", "revoke", "delphi", "--repo", deployed.mesh).exit_code == 0
    deployed.commit_push()
    git(deployed.mesh, "mv", "nodes/delphi.yaml", "nodes/pythia.yaml")
    if committed:
        deployed.commit_push()
    done = rename(deployed, "delphi", "pythia", "--key", deployed.root("delphi") / ROOT_KEY)
    assert "name a new vault first" in done.output
    assert not (deployed.mesh / "trust/2.root.json").exists()


@pytest.mark.rule("G14")
def test_rename_does_not_sign_other_pending_changes(deployed: World) -> None:
    gitmesh("trust", "client", "0.2.0", "--repo", deployed.mesh)
    deployed.commit_push()
    done = rename(deployed, "delphi", "pythia", "--key", deployed.root("delphi") / ROOT_KEY)
    assert "gitmesh trust sign --key FILE" in done.output
    assert (deployed.mesh / PENDING_ROOT_PATH).exists() and not (deployed.mesh / "trust/2.root.json").exists()
