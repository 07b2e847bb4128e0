"""`gitmesh recover` finds the log of a one-server mesh with only the storage and the keys."""

import json
import shutil
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from gitmesh.app.errors import CommandError
from gitmesh.app.nodes import remote_enrol
from gitmesh.app.recover import plan as planning
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.main import cli
from gitmesh.host.node.installation import CONTROLLER_KEY
from tests.app.logged_site import ADDRESSES, site  # noqa: F401 - a fixture
from tests.cli.commands.database_site import stop_daemons  # noqa: F401 - a fixture
from tests.host.backup.storage_servers import PASSWORD, USER

# ruff: noqa: F811 - fixtures
pytestmark = [pytest.mark.real, pytest.mark.system, pytest.mark.in_process_git, pytest.mark.rule("G8")]


def lose_only_node(site):
    """Leave only origin, its controller, the storage and the operator's keys."""
    site.begin(applications="delphi", server="delphi")
    site.server.stop()
    site.start_server("delphi")  # while the vault can still tell its password
    lose_first_node(site)


def lose_first_node(site):
    root, patch = site.world.root("delphi"), site.patch
    for name in ("root.key", "recovery.age"):
        next(root.rglob(name)).rename(site.folder / name)
    controller_key = (root / CONTROLLER_KEY).rename(site.folder / "controller.key")
    site.lose("delphi")
    shutil.rmtree(site.world.mesh)
    (root / CONTROLLER_KEY).parent.mkdir(0o700, parents=True)
    controller_key.rename(root / CONTROLLER_KEY)

    def enrol(_, words, token):
        return site.on_vault(words, token.text.reveal()).encode()

    patch.setattr(planning, "survey_first_node", lambda *_: Mock(is_node=bool, one=lambda _: ""))
    patch.setattr(planning, "ssh_address", lambda _: ("new.invalid", "22"))
    for name in ("machine_obstacles", "machine_conflicts", "installation_steps", "port_conflicts"):
        patch.setattr(planning, name, lambda *_: ())
    for name in ("_check_reaches_origin", "install_if_missing"):
        patch.setattr(remote_enrol, name, lambda *_: None)
    patch.setattr(remote_enrol, "_run_enrol", enrol)
    patch.setattr("gitmesh.cli.output.node_setup.offer_ufw_rules", Mock())


def recover(site, *more):
    keys = (f"--key={site.folder}/root.key", f"--recovery-key={site.folder}/recovery.age")
    options = (f"--folder={site.world.mesh}", f"--address={ADDRESSES['delphi']}", "--yes", "--format=json")
    command = ["recover", site.storage.url, "root@new.invalid", *keys, *options, *more]
    login = {"RESTIC_REST_USERNAME": USER, "RESTIC_REST_PASSWORD": PASSWORD}
    return CliRunner().invoke(cli, command, env=login, catch_exceptions=False)


def test_database_is_replayed_and_one_with_files_can_follow(site):
    lose_only_node(site)
    done = recover(site)
    assert done.exit_code == 0, done.output
    assert site.orders() == {"shop": [1, 2], "wiki": [1]} and site.note("delphi").read_text() == "saved"
    result = json.loads(done.stdout)
    assert (list(result["replayed"]), list(result["points"])) == (["shop@delphi"], ["wiki@delphi"])

    (advance,) = (each for each in result["next"] if each.startswith("gitmesh restore"))
    advanced = site.run(advance.replace("  #", " --yes  #"))
    assert advanced.exit_code == 0, advanced.output
    assert site.orders() == {"shop": [1, 2], "wiki": [1, 2]} and site.note("delphi").read_text() == "saved"


@pytest.mark.integration
def test_move_to_the_lost_node_is_called_off(site):
    site.begin(applications="athens", server="sparta")
    site.move_server("delphi", "sparta")
    site.write("INSERT INTO orders VALUES (3)", "live")
    lose_first_node(site)
    done = recover(site)
    assert done.exit_code == 0, done.output
    assert site.orders() == {"shop": [1, 2, 3], "wiki": [1, 2, 3]} and not site.replays.read_text()
    assert "postgres@sparta" in open_mesh(site.world.mesh).mesh.assignments


def test_database_stays_at_its_source_if_the_reports_are_lost_too(site):
    site.begin(applications="athens", server="sparta")
    site.assign_server("delphi")
    site.world.write("assignments/athens/shop.yaml", "pins: {database: postgres@delphi}\n")
    site.world.commit_push()
    site.round(["delphi"])
    site.write("INSERT INTO orders VALUES (3)", "live")
    site.patch.setattr(planning, "fetch_with_reports", Mock(side_effect=CommandError("unreadable")))
    lose_first_node(site)
    done = recover(site, "--wait=0")  # no server runs for the lost one
    assert done.exit_code == 0, done.output
    assert open_mesh(site.world.mesh).mesh.assignments["shop@athens"].pins == {"database": "postgres@sparta"}
    assert site.orders() == {"shop": [1, 2, 3], "wiki": [1, 2, 3]}


@pytest.mark.parametrize("has_arrived", [False, True], ids=["unarrived", "arrived"])
@pytest.mark.integration
@pytest.mark.system(except_for=["arrived"])
def test_server_that_was_leaving_the_lost_node_is_replayed_unless_it_has_arrived(site, has_arrived):
    site.begin(applications="athens", server="delphi", spare=["sparta"])
    site.move_server("sparta", *["sparta", "athens", "delphi", "sparta"] * has_arrived)
    site.write("INSERT INTO orders VALUES (3)", "live")
    site.server.stop()
    if has_arrived:
        site.server.address, site.server_id = ADDRESSES["sparta"], "postgres@sparta"
        site.server.start()
        site.patch.setattr(planning, "fetch_with_reports", Mock(side_effect=CommandError("unreadable")))
    else:
        site.start_server("sparta")
    lose_first_node(site)
    done = recover(site)
    assert done.exit_code == 0, done.output
    rows = [1, 2, 3] if has_arrived else [1, 2]
    assert site.orders() == {"shop": rows, "wiki": rows}


def test_latest_database_also_applies_if_its_server_has_arrived(site):
    site.begin(applications="delphi", server="delphi", spare=["sparta"])
    site.move_server("sparta", "sparta", "delphi", "sparta")
    site.write("INSERT INTO orders VALUES (3)", "live")
    site.server.stop()
    site.server.address, site.server_id = ADDRESSES["sparta"], "postgres@sparta"
    site.server.start()
    site.patch.setattr(planning, "fetch_with_reports", Mock(side_effect=CommandError("unreadable")))
    lose_first_node(site)
    done = recover(site, "--latest-database=wiki")
    assert done.exit_code == 0, done.output
    assert site.orders() == {"shop": [1, 2, 3], "wiki": [1, 2, 3]}


@pytest.mark.soak
def test_recovery_finishes_with_the_dump_after_a_failed_replay(site):
    lose_only_node(site)
    site.damage_log()
    failed = recover(site)
    assert failed.exit_code == 1, failed.output
    site.run_dump_commands(json.loads(failed.stdout)["error"]["message"], count=1)
    assert recover(site).exit_code == 0 and site.orders() == {"shop": [1], "wiki": [1]}
