"""`gitmesh node remove --lost` replays the log of a real PostgreSQL server."""

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.resolve.backups import borrowed_passwords
from gitmesh.host.pull.backups.mesh_backup import MeshBackup
from tests.app.logged_site import REMOVE, lose_server, site  # noqa: F401 - a fixture
from tests.cli.json_output import validated_json

# ruff: noqa: F811 - fixtures
pytestmark = [pytest.mark.real, pytest.mark.system, pytest.mark.in_process_git, pytest.mark.rule("G8")]


@pytest.mark.parametrize("is_merged", [False, pytest.param(True, marks=pytest.mark.soak)])
def test_databases_return_to_the_last_saved_write_and_files_stay(site, is_merged):
    lose_server(site, is_merged=is_merged)
    plan = validated_json("node-remove", site.run(f"{REMOVE} --dry-run --format=json"))["plan"]
    sources = {loss["assignment"]: [each["source"] for each in loss["data"]] for loss in plan["losses"]}
    assert (sources["shop@athens"], sources["wiki@athens"]) == (["log"], ["log", "current"])

    done = site.run(REMOVE)
    assert done.exit_code == 0, done.output
    assert site.orders() == {"shop": [1, 2], "wiki": [1, 2]} and site.note("athens").read_text() == "live"
    assert len(site.replays.read_text().split()) == 1
    site.settle()
    assert not borrowed_passwords(open_mesh(site.world.mesh).fetched().record)


def test_failed_replay_is_a_failure_with_a_command_for_the_dump(site):
    lose_server(site)
    site.damage_log()
    failed = site.run(REMOVE)
    assert failed.exit_code == 1, failed.output
    site.run_dump_commands(failed.stderr, count=2)
    assert site.orders() == {"shop": [1], "wiki": [1]} and site.note("athens").read_text() == "live"


@pytest.mark.soak
def test_surviving_database_stays_while_the_files_return(site):
    site.patch.setattr(MeshBackup, "due_times", lambda _: {})
    site.begin(applications="athens", server="sparta")
    site.lose("athens")
    done = site.run("gitmesh node remove athens --to delphi --lost --yes --latest-database wiki")
    assert done.exit_code == 0, done.output
    assert site.orders() == {"shop": [1, 2], "wiki": [1, 2]} and site.note("delphi").read_text() == "saved"
