"""The commands that move data pass on every option, and their result says what really happened."""

import json
from contextlib import nullcontext
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from gitmesh.app.backup import extract, restore_point, run
from gitmesh.app.backup.restore_point import AbsentNode, PointRestore, RestoreOptions
from gitmesh.app.errors import CommandError
from gitmesh.app.publish.pull_requests import PushedBranch
from gitmesh.app.remote import ssh
from gitmesh.app.remote.access import Route, Target
from gitmesh.app.remove_node.commits import OperatorNeededError, RemovalState
from gitmesh.app.remove_node.run import NodeRemoval
from gitmesh.app.waiting import await_restore
from gitmesh.cli.commands import restore
from gitmesh.cli.main import cli
from gitmesh.core.model.backup import Point
from gitmesh.host.backup.saved_items import ItemKind, SavedItem
from tests.stubs import stub

SHOP, POINT = "shop@athens", Point(generation=1, time=1, id="abcd")
ATHENS, SPARTA = Route("root@athens.invalid"), Route("root@sparta.invalid")


@pytest.fixture
def gitmesh(example_mesh):
    def invoke(line):
        return CliRunner().invoke(
            cli, [*line.split(), f"--repo={example_mesh}"], input="", catch_exceptions=False
        )

    return invoke


@pytest.mark.parametrize("form", ["text", "json"])
@pytest.mark.parametrize("first", ["saved", "failed", "unreachable"])
def test_a_backup_fails_if_one_node_does_and_still_asks_the_others(gitmesh, monkeypatch, form, first):
    outcomes = {"saved": (0, [{"name": SHOP}]), "failed": (1, [{"name": SHOP, "error": "full"}])}
    outcomes["unreachable"] = (CommandError("no route"),) * 2
    remote = Mock(side_effect=[outcomes[each][form == "json"] for each in (first, "saved")])
    stub(monkeypatch, run, routes_for=[ATHENS, SPARTA])
    monkeypatch.setattr(run, "remote_results", remote)
    monkeypatch.setattr(ssh, "run_remote", remote)
    assert gitmesh(f"backup run shop --verify --format={form}").exit_code == (first != "saved")
    route, arguments = remote.call_args.args
    assert route == SPARTA and {"--verify", "shop"} <= {*arguments}


def requested(monkeypatch, proposal=None, is_deployed=True, **fields):
    chosen = PointRestore(
        assignment=SHOP,
        point=POINT,
        parts=["data"],
        skipped=[],
        places={},
        images=[],
        last_consistent=None,
        **fields,
    )
    stub(monkeypatch, await_restore, await_restore=is_deployed)
    return stub(monkeypatch, restore_point, request_restore=(chosen, proposal)).request_restore


@pytest.mark.parametrize(
    ("state", "result"),
    [
        ({}, "running"),
        ({"stays_stopped": True}, "stopped"),
        ({"is_deployed": False}, "awaits-approval"),
        ({"proposal": PushedBranch("restore", None)}, "awaits-merge"),
        ({"absent": [AbsentNode("sparta", False, "a"), AbsentNode("athens", True, "b")]}, "failed"),
    ],
)
def test_a_restore_is_reported_as_done_only_after_its_wait(gitmesh, monkeypatch, state, result):
    requested(monkeypatch, **state)
    done = gitmesh("restore shop --at latest --yes --format=json")
    assert json.loads(done.stdout)["result"] == result and (result != "failed" or done.exit_code == 1)


def test_a_restore_gets_each_of_its_options(gitmesh, monkeypatch):
    request = requested(monkeypatch)
    gitmesh(
        "restore stage --at=abcd --only=data --place=data=/a --keep-images --from=shop --with-key=k --yes"
    )
    gitmesh("restore stage --trust-dump --allow-fallback --yes")
    assert [each.args[2] for each in request.call_args_list] == [
        RestoreOptions(
            at="abcd", only=("data",), places=("data=/a",), keep_images=True, from_="shop", with_keys=("k",)
        ),
        RestoreOptions(trust_dump=True, allow_fallback=True),
    ]


@pytest.mark.parametrize(
    "options",
    [
        *(f"- {each}" for each in ("--at=abcd", "--only=a", "--place=a=/b", "--keep-images", "--from=a")),
        *(f"--extract=a {each}" for each in ("--from=a", "--database=a", "--place=a=/b", "--trust-dump")),
        *("--with-key=a", "--database=a", "--on=root@athens.invalid", "--to=folder"),
    ],
)
def test_an_option_that_would_be_ignored_replaces_no_data(gitmesh, monkeypatch, options):
    request, calls = requested(monkeypatch), stub(monkeypatch, restore, locate_database=None)
    assert gitmesh(f"restore shop {options} --yes").exit_code == 2
    assert not request.called and not calls.mock_calls


@pytest.mark.parametrize(("code", "options"), [(0, []), (0, ["--database=old", "--trust-dump"]), (1, [])])
def test_a_remote_load_decides_the_result_and_only_its_success_repeats_the_jobs(
    gitmesh, tmp_path, monkeypatch, code, options
):
    (tmp_path / "dump.sql").touch()
    targets = Target(f"{SHOP}.sql", SPARTA), Target(SHOP, ATHENS)
    calls = stub(monkeypatch, restore, locate_database=targets, run_remote=code, repeat_release_jobs=None)
    assert gitmesh(f"restore shop {tmp_path}/dump.sql {' '.join(options)} --yes").exit_code == code
    assert calls.run_remote.call_args.args[:2] == (
        SPARTA,
        ["restore", "--format=text", *options, "--", f"{SHOP}.sql", "-"],
    )
    assert calls.repeat_release_jobs.called == (code == 0)


def test_an_extraction_continues_from_its_own_point_and_fails_if_it_skipped_a_file(
    gitmesh, tmp_path, monkeypatch
):
    def interrupted():
        yield SavedItem("data/first", ItemKind.FILE)
        raise CommandError("the connection was lost")

    header = extract.Extraction(SHOP, POINT, "data", 0)
    rest = iter([SavedItem("data/../outside", ItemKind.FILE)])
    opened = Mock(side_effect=[nullcontext((header, each)) for each in (interrupted(), rest)])
    monkeypatch.setattr(extract, "open_extraction", opened)
    assert [gitmesh(f"restore shop --extract=data --to={tmp_path}").exit_code for _ in range(2)] == [1, 1]
    assert (opened.call_args.args[0].at, opened.call_args.args[0].skip) == (POINT.id, 1)
    assert (tmp_path / "data/first").exists()


@pytest.mark.parametrize("state", [each for each in RemovalState if each.startswith("awaits")])
def test_a_removal_that_waits_for_a_person_is_no_success(gitmesh, monkeypatch, state):
    monkeypatch.setattr(NodeRemoval, "run", Mock(side_effect=OperatorNeededError(state, "a step")))
    done = gitmesh("node remove athens --to=sparta --yes --format=json")
    assert done.exit_code != 0 and json.loads(done.stdout)["result"] == state


def test_a_cancellation_removes_nothing(gitmesh, monkeypatch):
    calls = stub(monkeypatch, NodeRemoval, run=None, cancel=None, preview=None)
    assert gitmesh("node remove athens --cancel --dry-run").exit_code == 2 and not calls.mock_calls
    assert (
        json.loads(gitmesh("node remove athens --cancel --yes --format=json").stdout)["result"] == "cancelled"
    )
    assert calls.cancel.called and not calls.run.called
