"""Commands pin only chosen providers, and no edit except a choice moves a service's data."""

import re
import shlex

import pytest

from tests.cli.deployed_mesh import all_pins, deploy, provider_of, run, valid_mesh, write
from tests.cli.small_mesh import FILES, SECOND_POSTGRES

FIRST, SECOND = "postgres@sparta", "postgres@delphi"


@pytest.fixture(autouse=True)
def _mesh(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write(FILES)


def assign_beside_first_server():
    run("assign", "gitea@sparta", "--set", "web.name=code.example.org")
    deploy()


@pytest.mark.rule("B4")
def test_new_and_repeated_assignments_get_no_pins():
    assign_beside_first_server()
    run("assign", "gitea@athens")
    assert all_pins() == {}


@pytest.mark.rule("G1")
@pytest.mark.parametrize("holder", ["sparta", "delphi"])
def test_record_keeps_the_provider_when_a_second_appears_or_takes_the_seat(holder):
    deploy()
    run("assign", SECOND)
    write({"assignments/sparta/postgres.yaml": ""})
    run("assign", f"postgres@{holder}", "--hold", "mesh-store")
    assert (provider_of("gitea@athens", "database"), all_pins()) == (FIRST, {})


@pytest.mark.rule("G1")
def test_closer_provider_is_refused_until_the_operator_chooses():
    deploy()
    output = run("assign", "postgres@athens")
    run("check", code=3)
    run(*shlex.split(re.search(r"gitmesh (pin .*postgres@sparta)", output)[1]))
    assert provider_of("gitea@athens", "database") == FIRST


def test_choose_moves_unpinned_services_and_names_the_others():
    assign_beside_first_server()
    write(SECOND_POSTGRES)
    output = run("choose", "postgres-database", SECOND)
    assert [provider_of(f"gitea@{each}", "database") for each in ("athens", "sparta")] == [SECOND, FIRST]
    run(*shlex.split(re.search(r"gitmesh (pin gitea@sparta .*)", output)[1]))
    assert provider_of("gitea@sparta", "database") == SECOND


@pytest.mark.parametrize(
    ("command", "consumer"),
    [
        ("move gitea@sparta athens", "gitea@athens"),
        ("move gitea@sparta delphi", "gitea@delphi"),
    ],
)
def test_other_edits_do_not_hand_a_database_to_the_mesh_wide_choice(tmp_path, command, consumer):
    deploy_beside_a_server_that_is_not_chosen(tmp_path)
    output = run(*command.split())
    assert all_pins() == {consumer: {"database": FIRST}}
    assert f"{consumer}.database" in output
    assert not valid_mesh().resolve()[0].record.transfers


@pytest.mark.rule("G1")
def test_second_local_provider_does_not_hand_a_database_to_the_mesh_wide_choice(tmp_path):
    deploy_beside_a_server_that_is_not_chosen(tmp_path)
    write({"assignments/sparta/reports.yaml": ""})
    assert (provider_of("gitea@sparta", "database"), all_pins()) == (FIRST, {})
    run("choose", "postgres-database", "reports@sparta")
    assert provider_of("gitea@sparta", "database") == "reports@sparta"


def deploy_beside_a_server_that_is_not_chosen(tmp_path):
    (tmp_path / "assignments/athens/gitea.yaml").unlink()
    write(SECOND_POSTGRES)
    write(
        {
            "modules/reports/module.yaml": FILES["modules/postgres/module.yaml"].replace(
                "postgres", "reports", 1
            )
        }
    )
    run("choose", "postgres-database", SECOND)
    assign_beside_first_server()


def test_moving_the_only_provider_pins_nothing():
    deploy()
    run("move", "postgres", "delphi")
    assert (provider_of("gitea@athens", "database"), all_pins()) == (SECOND, {})


def test_preview_uses_the_provider_that_only_the_record_gives_its_template(monkeypatch):
    monkeypatch.setattr("gitmesh.app.services.previews.pin_preview_images", lambda *_: {})
    stage = {"module": "gitea", "environment": "staging", "values": {"web.name": "stage.example.org"}}
    write({"assignments/athens/stage.yaml": stage})
    for each in (FIRST, "caddy@delphi"):
        run("assign", each, "--shared")
    deploy()
    run("assign", SECOND, "--shared")
    run("preview", "stage", "1", "tag")
    assert all_pins() == {"stage-pr-1@athens": {"database": FIRST}}
    assert provider_of("stage-pr-1@athens", "database") == FIRST
