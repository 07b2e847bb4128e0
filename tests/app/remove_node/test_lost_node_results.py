"""What `gitmesh node remove --lost` restores, what it announces as lost, and when it must not succeed."""

from unittest.mock import Mock

import pytest

from gitmesh.app.errors import CommandError
from gitmesh.app.remove_node import lost_run
from gitmesh.app.remove_node.lost_plan import with_next_record
from gitmesh.app.remove_node.lost_run import _affected_services
from gitmesh.core.model.heartbeat import SILENT_AFTER_SECONDS
from gitmesh.host.pull.backups.application_backup import ApplicationBackup
from tests.app.backup_site import DIARY, NOTES, PREVIEW, SHOP, STAGE, WIKI, site  # noqa: F401 - a fixture
from tests.cli.commands.database_site import stop_daemons  # noqa: F401 - a fixture
from tests.vault.rotation.rotation_mesh import SPARTA

# ruff: noqa: F811 - fixtures
pytestmark = [pytest.mark.real, pytest.mark.in_process_git, pytest.mark.rule("G8")]
REMOVE = "node remove athens --to=sparta --lost"


def losses(site, options=""):
    site.off.add("athens")
    site.world.pass_time(60)
    plan = site.json(f"{REMOVE} --dry-run {options}")["plan"]
    return {each["assignment"]: each for each in plan["losses"]}


@pytest.mark.rule("B26", "G19")
def test_services_return_to_their_newest_points_once_the_replicas_login_has_ended(site):
    def check_login():
        if any(password == login for _, password in site.servers[SPARTA].logins.values()):
            assert "assignments/athens/notes.yaml" in site.world.files("refs/heads/main")

    login, token, key = (site.secret(each) for each in (f"{SHOP}.database", f"{NOTES}.token", f"{NOTES}.key"))
    announced = losses(site)
    assert {id_: each["point"] for id_, each in announced.items()} == {
        **{id_: site.points(id_)[-1].id for id_ in (NOTES, WIKI, STAGE)},
        PREVIEW: None,
    }
    assert announced[PREVIEW]["empty"] == ["data", "uploads"] and announced[NOTES]["age"] > 0

    site.after_pull = check_login
    removed = site.run(f"{REMOVE} --yes")
    assert removed.exit_code == 0, removed.output
    for name in ("notes", "wiki", "stage"):
        assert site.note(f"{name}@sparta").read_text() == f"{name} saved"
    assert site.note(DIARY).read_text() == "diary live" and not site.note("stage-pr-1@sparta").exists()
    assert site.main().assignments[SHOP].replicas == ("sparta",)
    assert site.secret("notes@sparta.token") != token and site.secret("notes@sparta.key") == key
    assert "notes@sparta.key" in removed.output  # which only the operator can change

    arrived = ["stage@sparta", "stage-pr-1@sparta", "shop@sparta"]
    awaited = set(_affected_services(with_next_record(site.checkout()), arrived))
    assert awaited & {*arrived, DIARY} == {"stage@sparta", "shop@sparta"}


def test_nothing_moves_while_the_server_keeps_the_old_login(site):
    site.off = {"athens", "sparta"}
    assert site.run("node remove athens --to=delphi --lost --yes --wait=2").exit_code == 1
    main = site.main()
    assert main.nodes["athens"].state == "revoked" and {NOTES, WIKI} <= main.assignments.keys()


@pytest.mark.parametrize("obstacle", ["damaged-backups", "name-taken"])
def test_removal_fails_for_one_service_and_restores_the_others(site, obstacle):
    if obstacle == "damaged-backups":
        site.damage_backups(NOTES)
    else:
        site.world.write("assignments/sparta/notes.yaml", "{}\n")
        site.deploy()
        site.note("notes@sparta").write_text("another application")
    site.off = {"athens"}
    failed = site.json(f"{REMOVE} --yes")
    assert "notes@" in failed["error"]["message"] and "wiki@" not in failed["error"]["message"]
    assert site.note("wiki@sparta").read_text() == "wiki saved"
    if obstacle == "damaged-backups":
        assert not list(site.world.root("sparta").glob("var/lib/gitmesh/files/notes@sparta/*.json"))
    else:
        assert site.note("notes@sparta").read_text() == "another application"
        assert "--to" in failed["error"]["message"]


def test_fallback_point_needs_its_own_consent(site):
    site.mark_fallback(NOTES)
    consistent, fallback = site.points(NOTES)
    before, site.off = site.head(), {"athens"}
    assert site.run(f"{REMOVE} --yes").exit_code == 2 and site.head() == before
    for option, point in (("--no-fallback", consistent), ("--allow-fallback", fallback)):
        loss = losses(site, option)[NOTES]
        assert (loss["point"], loss["fallback"]) == (point.id, point is fallback)


def test_stopped_service_loses_nothing_only_once_its_last_writes_are_saved(site, monkeypatch):
    monkeypatch.setattr(ApplicationBackup, "due_times", lambda _: {})  # a stop makes a backup due at once
    site.deploy(f"stop {NOTES}", f"stop {WIKI}", pull=["athens"])
    assert site.run(f"backup run notes --root={site.world.root('athens')}").exit_code == 0
    site.round("athens")
    found = {id_: (each["unchanged"], each["age"] > 0) for id_, each in losses(site).items()}
    assert (found[NOTES], found[WIKI], found[STAGE]) == ((True, False), (False, True), (False, True))


@pytest.mark.usefixtures("stop_daemons")
@pytest.mark.parametrize("arrives", [False, True])
@pytest.mark.system(except_for=["True"])
def test_service_that_was_moving_away_is_restored_unless_it_arrives(site, monkeypatch, arrives):
    newest = site.points(NOTES)[-1]
    site.deploy("move notes@athens delphi", pull=["athens", "delphi", "athens"])
    assert losses(site)["notes@delphi"]["point"] == newest.id
    if arrives:  # after the confirmation, but before the revocation is deployed
        monkeypatch.setattr(lost_run, "update_node_keys", lambda *_, **__: site.world.pull("delphi") and [])
    removed = site.run(f"{REMOVE} --yes")
    assert removed.exit_code == 0, removed.output
    assert site.note("notes@delphi").read_text() == ("notes live" if arrives else "notes saved")


def test_resumed_removal_asks_again_about_a_service_that_was_moving_away(site, monkeypatch):
    site.deploy("move notes@athens delphi", pull=[])
    site.off = {"athens"}
    with monkeypatch.context() as patch:
        patch.setattr(lost_run, "update_node_keys", Mock(side_effect=CommandError("interrupted")))
        assert site.run(f"{REMOVE} --yes").exit_code == 1
    assert site.run(REMOVE).exit_code == 2 and not site.main().assignments["notes@delphi"].restore
    assert site.run(f"{REMOVE} --yes").exit_code == 0
    assert site.note("notes@delphi").read_text() == "notes saved"


@pytest.mark.usefixtures("stop_daemons")
@pytest.mark.system
def test_service_that_was_moving_to_the_lost_node_keeps_its_data_and_path(site):
    moves = ("move diary athens", "place diary@athens data /srv/diary")
    site.deploy(*moves, pull=["sparta", "athens", "sparta"])
    assert "diary@athens" not in losses(site)
    removed = site.run("node remove athens --to=delphi --lost --yes")
    assert removed.exit_code == 0, removed.output
    record = site.checkout().record
    assert record.of(DIARY).places["data"] == "/var/lib/mesh/diary/data" and not record.of(DIARY).moving
    assert site.note(DIARY).read_text() == "diary live"


@pytest.mark.usefixtures("stop_daemons")
@pytest.mark.system
def test_printed_repair_finishes_if_the_lost_node_was_replacing_another(site):
    site.world.edit("nodes/athens.yaml", ["successor"], "sparta")
    moves = (f"move {each} sparta" for each in (NOTES, WIKI, STAGE))
    site.deploy(*moves, pull=["athens", "sparta", "athens"])
    site.off = {"sparta"}
    *first, last = "; ".join(site.json("what-if sparta")["move"]).replace("gitmesh ", "").split("; ")
    outputs = [site.run(f"{each} --yes").output for each in first]
    removed = site.run(f"{last} --yes")
    assert site.note("diary@delphi").read_text() == "diary saved", (outputs, removed.output)
    assert site.note(NOTES).read_text() == "notes live" and NOTES in site.main().assignments


@pytest.mark.system
def test_skipped_service_is_named_first_and_restored_by_a_later_run(site):
    site.deploy("place notes@athens data /var/lib/mesh/diary/data", pull=[])
    site.off = {"athens"}
    (skipped,) = site.json(f"{REMOVE} --dry-run")["plan"]["skipped"]
    assert skipped.startswith(NOTES)
    assert site.run(f"{REMOVE} --yes").exit_code == 1 and site.note("wiki@sparta").read_text() == "wiki saved"
    repair = site.json("what-if athens")["move"]
    assert repair == ["gitmesh node remove athens --to delphi --lost"]
    repeated = site.run(f"{repair[0].removeprefix('gitmesh ')} --yes")
    assert repeated.exit_code == 0, repeated.output
    assert site.note("diary@delphi").read_text() == "notes saved"  # which is at that path
    assert site.note(DIARY).read_text() == "diary live"


@pytest.mark.parametrize("problem", ["paused", "leaving", "silent"])
def test_nothing_is_revoked_if_the_new_node_cannot_take_over(site, problem):
    if problem == "silent":
        site.world.pass_time(SILENT_AFTER_SECONDS + 1)
    else:
        pause = {"paused": {"reason": "repairs", "until": "2099-01-01T00:00:00Z"}}
        key, value = ("state", pause) if problem == "paused" else ("successor", "delphi")
        site.world.edit("nodes/sparta.yaml", [key], value)
        site.deploy(pull=[])
    before, site.off = site.head(), {"athens"}
    assert site.run(f"{REMOVE} --yes").exit_code == 3 and site.head() == before
