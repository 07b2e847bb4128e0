"""The operator's view of continuous backups: the default, the plan, and what can be lost."""

import json
import shlex
from unittest.mock import patch

import jsonschema_rs
import pytest

from gitmesh.app.services.purge import purge_edit
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assets import asset
from tests.cli.commands.backup_setup import URL, backup, deploy, gitmesh

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
SERVER, APP = "postgres@sparta", "gitea@athens"


def window(world):
    return open_mesh(world.mesh).mesh.backup.continuous


def document(world, command, *arguments):
    found = json.loads(gitmesh(world, command, *arguments, "--format=json").stdout)
    jsonschema_rs.validate(json.loads((asset("schemas") / f"{command}.json").read_text()), found)
    return found


def last_steps(world):
    plan = document(world, "plan", "--base=HEAD~1")
    return json.dumps(plan), {each["kind"] for each in plan["risks"]}


def enable(world, *options):
    with patch("gitmesh.app.backup.enable.check_storage"):
        return gitmesh(world, "backup", "enable", "--wait=0", *options).exit_code, window(world)


def test_backups_are_continuous_until_an_option_turns_that_off(world):
    assert gitmesh(world, "backup", "enable").exit_code == 2
    assert enable(world, URL) == (0, "7d")
    assert '"save-log"' in last_steps(world)[0]
    assert enable(world, "--continuous=7") == (2, "7d")
    assert enable(world, "--continuous=off") == (0, "")
    steps, risks = last_steps(world)
    assert '"stop-saving-log"' in steps and risks == {"continuous-off"}
    assert enable(world, URL) == (0, "")


def test_append_only_storage_has_no_continuous_backups(world):
    assert enable(world, URL, "--append-only") == (0, "")
    assert enable(world, "--continuous=3d") == (3, "")


def test_storage_that_becomes_append_only_ends_continuous_backups(world):
    assert enable(world, URL) == (0, "7d") and enable(world, "--append-only") == (0, "")
    assert last_steps(world)[1] == {"continuous-off"}


def test_status_fails_until_the_credential_of_a_revoked_node_is_replaced(world, tmp_path):
    def exposures():
        return [each for each in document(world, "status")["causes"] if each["reason"] == "backup-exposed"]

    enable(world, URL)
    deploy(world)
    assert not exposures()
    assert gitmesh(world, "node", "revoke", "athens", "--yes").exit_code == 0
    deploy(world)
    (exposed,) = exposures()
    assert exposed["severity"] == "failed" and gitmesh(world, "status").exit_code == 1
    (tmp_path / "key").write_text("backup:another-password")
    _, _, _, *options = shlex.split(exposed["commands"][0].replace("FILE", f"{tmp_path}/key"), comments=True)
    assert enable(world, *options) == (0, "7d")
    world.deploy()
    assert not exposures()


def test_a_mistaken_restore_names_the_command_that_was_meant(world):
    backup(world, "enable", URL, "--wait=0", "--continuous=3d")
    deploy(world)
    assert "--at '2027-01-31 18:04'" in gitmesh(world, "restore", APP, "--at", "2027-01-31", "18:04").stderr
    assert "--at '9 min ago'" in gitmesh(world, "restore", APP, "--at", "9", "min", "ago").stderr
    assert gitmesh(world, "restore", APP, "-", "another.sql").exit_code == 2
    of_server = gitmesh(world, "restore", SERVER, "--at=2027-01-01 18:04:30Z")
    assert f"gitmesh restore {APP} --at 2027-01-01T18:04:30+00:00" in of_server.stderr


def test_a_declaration_alone_proves_no_protection(world):
    backup(world, "enable", URL, "--wait=0", "--continuous=3d")
    deploy(world)
    assert document(world, "status")["logs"][SERVER]["state"] == "starting"
    risks = {
        each["requirement"]: each for each in document(world, "what-if")["can-lose"] if APP in each.values()
    }
    assert (risks["database"]["seconds"], risks["data"]["seconds"]) == (60, 86400)
    assert not any(each["reported"] for each in risks.values())
    assert {each["node"] for each in document(world, "what-if", "sparta")["can-lose"]} == {"sparta"}
    assert f"{APP}.database" in gitmesh(world, "what-if").output


def test_purge_notes_only_data_that_stays_on_a_covered_server(world):
    backup(world, "enable", URL, "--wait=0", "--continuous=3d")
    deploy(world)
    assert gitmesh(world, "remove", "gitea", "--yes").exit_code == 0
    deploy(world)
    checkout = open_mesh(world.mesh).fetched()
    orphans = checkout.record.orphans
    noted = [id_ for id_ in orphans if SERVER in " ".join(purge_edit(checkout, [id_], done=False).notes)]
    assert [orphans[id_].requirement for id_ in noted] == ["database"]
