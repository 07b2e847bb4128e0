"""The operator's view of continuous backups: the offer, the plan, and what can be lost."""

import json

import jsonschema_rs
import pytest
from click.testing import CliRunner

from gitmesh.app.services.purge import purge_edit
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assets import asset
from gitmesh.cli.main import cli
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


def test_only_an_answer_or_the_option_changes_the_setting(world, monkeypatch):
    def enable(*options, answer=""):
        arguments = ["backup", "enable", "--wait=0", f"--repo={world.mesh}", *options]
        return CliRunner().invoke(cli, arguments, input=answer, catch_exceptions=False).exit_code

    assert enable() == 2
    backup(world, "enable", URL, "--wait=0")
    assert window(world) == ""
    monkeypatch.setattr("gitmesh.cli.commands.backup.is_interactive", lambda: True)
    for options, answer, code in (["--yes"], "y\n", 0), ([], "n\n", 0), (["--continuous=7"], "", 2):
        assert (enable(*options, answer=answer), window(world)) == (code, "")
    assert (enable(answer="y\n"), window(world)) == (0, "7d")
    steps, risks = last_steps(world)
    assert '"save-log"' in steps and "7d" in steps and not risks
    assert (enable(), window(world)) == (0, "7d")
    assert (enable("--continuous=off"), window(world)) == (0, "")
    steps, risks = last_steps(world)
    assert '"stop-saving-log"' in steps and risks == {"continuous-off"}


def test_a_mesh_that_asks_about_its_plan_gets_the_offer(world, monkeypatch):
    backup(world, "enable", URL, "--wait=0")
    world.edit("mesh.yaml", ["ask-to-deploy"], True)
    world.commit_push()
    monkeypatch.setattr("gitmesh.cli.commands.backup.is_interactive", lambda: True)
    monkeypatch.setattr("gitmesh.cli.output.prompts.is_interactive", lambda: True)
    CliRunner().invoke(cli, ["backup", "enable", "--wait=0", f"--repo={world.mesh}"], input="y\ny\n")
    assert window(world) == "7d"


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
