"""`gitmesh status` shows running, waiting and failed services, using only signed reports."""

from __future__ import annotations

import fcntl
import json
import re
import time
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import jsonschema
import pytest
from msgspec.structs import replace

from gitmesh.app.status.published import fetch_with_reports
from gitmesh.assess.expiry import Expiry
from gitmesh.assess.message_layout import group_remarks
from gitmesh.assess.overview import Overview
from gitmesh.assess.status import MeshStatus, NodeStatus
from gitmesh.assets import asset
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.report.status.node_details import node_lines
from gitmesh.trust.document_bytes import read_signed, sign_document
from gitmesh.trust.documents import ApplyFailure, Report
from gitmesh.trust.keys import raw_signing_key
from tests.cli.mesh_setup import NODES, MeshSetup, gitmesh
from tests.host.settled_mesh import publish_answers
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

DAY = 86_400
ALL_STATES = ("applied", "waiting", "failed", "behind", "unknown")


@pytest.fixture(scope="module")
def told(tmp_path_factory: pytest.TempPathFactory) -> MeshSetup:
    """The small mesh, deployed and pulled by delphi and sparta; athens has not reported."""
    mesh = MeshSetup.enrolled(tmp_path_factory.mktemp("told"))
    mesh.deploy()
    assert mesh.pull("delphi").exit_code == 0
    assert mesh.pull("sparta").exit_code == 0
    return mesh


def as_json(mesh: MeshSetup, code: int = 0) -> Any:
    """Return the status as JSON, validated against its schema."""
    done = mesh.status("--format", "json")
    assert done.exit_code == code, done.output
    parsed = json.loads(done.stdout)
    schema = json.loads((asset("schemas") / "status.json").read_text())
    jsonschema.Draft202012Validator(schema).validate(parsed)
    return parsed


def node(said: Any, name: str) -> Any:
    return next(each for each in said["nodes"] if each["node"] == name)


@pytest.mark.rule("G10", "B11")
def test_shows_running_and_waiting_services(told: MeshSetup) -> None:
    done = told.status(*NODES)
    assert done.exit_code == 0, "waiting is no failure"
    heading, *lines = done.output.splitlines()
    assert heading == "hellas (selected services): waiting for athens to report; waiting for postgres@sparta"
    commit = git(told.mesh, "rev-parse", "HEAD")
    change = (
        rf"deploy 1 of commit {commit[:12]}: approved .* UTC, accepted by all but athens, healthy on delphi"
    )
    assert [each for each in lines if re.fullmatch(change, each)]
    at = lines.index("athens: has not reported yet")
    assert lines[at + 1] == "  gitea@athens  unknown would wait on postgres@sparta for database"
    port = json.loads(next(told.root("sparta").glob("var/lib/gitmesh/files/*/*.json")).read_text())
    address = f"10.7.0.12:{port['publish'][0]['port']}"
    wait = f"  postgres@sparta  waiting on postgres at {address} for gitea@athens.database since 20"
    assert [each for each in lines if each.startswith(wait) and each.endswith(" UTC")]


@pytest.mark.rule("G10")
def test_remarks_appear_once_per_assignment(told: MeshSetup) -> None:
    lines = told.status("delphi").output.splitlines()
    at = next(number for number, line in enumerate(lines) if line.startswith("  caddy@delphi"))
    assert lines[at].split() == ["caddy@delphi", "healthy"]
    assert len(lines[at:]) == len(set(lines[at:]))


@pytest.mark.rule("G10")
def test_json_output(told: MeshSetup) -> None:
    parsed = as_json(told)
    assert (parsed["mesh"], parsed["deploy"], parsed["settled"]) == ("hellas", 1, False)
    assert parsed["commit"] == git(told.mesh, "rev-parse", "HEAD")
    assert [each["node"] for each in parsed["nodes"]] == sorted(NODES)
    athens, sparta = node(parsed, "athens"), node(parsed, "sparta")
    assert (athens["deploy"], athens["age"], athens["note"]) == (None, None, "has not reported yet")
    assert athens["assignments"]["gitea@athens"]["state"] == "unknown"
    assert (sparta["deploy"], sparta["note"], sparta["alarm"]) == (1, "", "")
    assert sparta["assignments"]["postgres@sparta"]["state"] == "waiting"


# --- Outdated, failed and forged reports --------------------------------------------------------------


class ReportMailbox:
    """Direct read and write access to the reports in the mailbox."""

    def __init__(self, world: World) -> None:
        self.world = world

    def report(self, of: str) -> Report:
        """Return a node's last report without conditions, as in 0.1.0, so that its lists are used."""
        key = raw_signing_key(self.world.installed(of).sign().public_text)
        blob = self.world.files(f"refs/gitmesh/report/{of}")["report.json"]
        return replace(
            read_signed(Report, blob, self.world.trusted_root().mesh, keys=[key])[0], conditions=None
        )

    def send(self, of: str, report: Report, by: str | None = None) -> None:
        """Replace the report of node `of`, signing with its key or that of node `by`."""
        key = self.world.installed(by or of).sign()
        self.world.send(f"refs/gitmesh/report/{of}", {"report.json": sign_document(report, [key])})


@pytest.fixture
def world(tmp_path: Path) -> World:
    """The template's mesh, deployed, and pulled once by each node."""
    world = World.begin(tmp_path, int(time.time()))
    world.deploy()
    world.round()
    return world


def status(world: World, code: int = 0) -> Any:
    begun = MeshSetup(world.folder)
    return as_json(begun, code)


@pytest.mark.rule("G10", "S10")
def test_row_10_report_contents_appear_in_status(world: World) -> None:
    """Replace sparta's report with each variant in turn, to reuse one mesh."""
    mail = ReportMailbox(world)
    report = mail.report("sparta")
    parsed = status(world)
    assert node(parsed, "sparta")["assignments"]["postgres@sparta"]["state"] == "waiting"

    mail.send("sparta", replace(report, failed=(ApplyFailure("postgres@sparta", "disk full"),)))
    failed = node(status(world, 1), "sparta")["assignments"]["postgres@sparta"]
    assert (failed["state"], failed["why"]) == ("failed", ["disk full"])

    mail.send("sparta", replace(report, failed=(ApplyFailure("postgres@sparta.superuser", "refused"),)))
    failed = node(status(world, 1), "sparta")["assignments"]["postgres@sparta"]
    assert (failed["state"], failed["why"]) == ("failed", ["refused"])

    mail.send("sparta", replace(report, failed=(ApplyFailure("elsewhere", "refused"),)))
    assert node(status(world, 1), "sparta")["notes"] == ["elsewhere: failed: refused"]

    mail.send("sparta", replace(report, drift=("/etc/a",), orphans=("/srv/b",), remarks=("a", "a")))
    assert node(status(world), "sparta")["notes"] == [
        "a", "drift repaired: /etc/a", "kept, but not used by any assignment: /srv/b"
    ]  # fmt: skip

    mail.send("sparta", replace(report, deploy_sha256="0" * 64))
    assert "a deploy 1 that differs from the one on origin" in node(status(world, 1), "sparta")["alarm"]

    mail.send("sparta", replace(report, deploy_seq=9))
    assert "accepted deploy 9, but origin only has deploy 1" in node(status(world, 1), "sparta")["alarm"]

    mail.send("sparta", replace(report, stale="equivocation: deploy"))
    assert "cannot accept new deploys: equivocation: deploy" in node(status(world, 1), "sparta")["alarm"]


@pytest.mark.rule("G10")
def test_unverified_report_is_ignored(world: World) -> None:
    mail = ReportMailbox(world)
    report = mail.report("sparta")
    mail.send("sparta", report, by="athens")
    sparta = node(status(world), "sparta")
    assert sparta["note"].startswith("its report failed verification: ")
    assert sparta["assignments"]["postgres@sparta"]["state"] == "unknown"

    mail.send("sparta", report_as_athens(report), by="sparta")
    assert node(status(world), "sparta")["note"].startswith("its report failed verification: ")

    for files in ({"report.json": b"{"}, {"other": b""}, {"report.json": b"\xff" * 100}):
        world.send("refs/gitmesh/report/sparta", files)
        sparta = node(status(world), "sparta")
        assert (sparta["deploy"], sparta["note"] != "") == (None, True)


def report_as_athens(report: Report) -> Report:
    return replace(report, node="athens")


@pytest.mark.rule("G10")
def test_unused_provider_answer_is_ignored(world: World) -> None:
    before = node(status(world), "athens")["notes"]
    publish_answers(world, {"site": "was asked once"}, 1)
    assert node(status(world), "athens")["notes"] == before


@pytest.mark.rule("F6")
def test_control_characters_in_reports_are_escaped(world: World) -> None:
    mail = ReportMailbox(world)
    evil = "\x1b]0;owned\x07\x1b[2J\u202e"
    report = replace(
        mail.report("sparta"),
        failed=(ApplyFailure("postgres@sparta", evil),),
        remarks=(evil,),
        drift=(evil,),
    )
    mail.send("sparta", report)
    for options in ((), ("--format", "json")):
        output = gitmesh("status", "--repo", world.mesh, *options).output
        assert not {"\x1b", "\x07", "\u202e"} & set(output)
    assert "\\x1b]0;owned\\x07" in gitmesh("status", "--repo", world.mesh).output


@pytest.mark.rule("G10")
def test_a_node_that_has_not_pulled_the_newest_is_behind(world: World) -> None:
    world.edit("assignments/sparta/postgres.yaml", ["holds"], [])
    world.write("assignments/athens/miniflux.yaml", "values: {web.name: news.example.org}\n")
    world.commit_push()
    done = world.deploy()
    assert not done.refusals, [each.message for each in done.refusals]
    parsed = status(world)
    athens = node(parsed, "athens")
    assert (athens["deploy"], parsed["deploy"]) == (1, 2)
    assert athens["assignments"]["miniflux@athens"]["state"] == "behind"
    assert ", still at deploy 1\n" in gitmesh("status", "athens", "--repo", world.mesh).output


@pytest.mark.rule("G10", "G14")
def test_services_on_revoked_node_are_failed(world: World) -> None:
    for said, way in (
        (
            {"state": "revoked"},
            "has no node: gitmesh move gitea@athens NODE, or gitmesh node replace athens",
        ),
        ({"enrol": world.trusted_root().roles.vault.sign}, "until another machine enrols as athens"),
    ):
        for key, value in said.items():
            world.edit("nodes/athens.yaml", [key], value)
        world.commit_push()
        assert not world.deploy(world.pass_time(60)).refusals
        athens = node(status(world, 1), "athens")
        assert athens["note"] == "revoked" and athens["deploy"] is None
        (gitea,) = (each for id_, each in athens["assignments"].items() if id_ == "gitea@athens")
        assert gitea["state"] == "failed" and way in gitea["why"][0]
        assert "may still be running" in gitmesh("status", "--repo", world.mesh).output
    done = gitmesh("move", "gitea@athens", "delphi", "--repo", world.mesh)
    assert done.exit_code == 0 and "which is revoked" in done.output
    world.commit_push()
    assert not world.deploy(world.pass_time(60)).refusals
    assert "\nathens: revoked\n" in gitmesh("status", "athens", "--repo", world.mesh).output
    assert node(status(world), "athens")["assignments"] == {}


@pytest.mark.rule("G10")
def test_a_node_that_has_not_enrolled_and_one_that_is_not_deployed_yet(tmp_path: Path) -> None:
    world = World.begin(tmp_path, int(time.time()), enrolled=("delphi", "sparta"))
    world.deploy()
    assert node(status(world), "athens")["note"] == "has not enrolled"
    world.enrol("athens")
    assert node(status(world), "athens")["note"] == "not deployed yet"


# --- Errors -------------------------------------------------------------------------------------------


def status_error(mesh: MeshSetup, code: int) -> Mapping[str, str]:
    """Return the JSON error, asserting that the text output matches it."""
    done = mesh.status()
    assert done.exit_code == code
    error: dict[str, str] = as_json(mesh, code)["error"]
    assert done.output.endswith(f"error: {error['message']}\n  try: {error['command']}\n")
    return error


def test_before_the_first_deploy(tmp_path: Path) -> None:
    mesh = MeshSetup.enrolled(tmp_path, ())
    error = status_error(mesh, 1)
    assert error["message"].startswith(f"{mesh.url} has no branch `deploy`: the mesh is not deployed yet")
    assert error["command"] == "gitmesh deploy"


def test_before_genesis(tmp_path: Path) -> None:
    assert status_error(MeshSetup.make(tmp_path), 1)["command"] == "gitmesh genesis"


def test_an_origin_that_is_not_reached(tmp_path: Path) -> None:
    mesh = MeshSetup.enrolled(tmp_path, ())
    gone = (tmp_path / "gone.git").as_uri()
    git(mesh.mesh, "remote", "set-url", "origin", gone)
    error = status_error(mesh, 1)
    assert error["message"].startswith(f"{gone}: ")
    assert error["command"] == f"git ls-remote {gone}"


def test_a_mesh_file_that_is_refused(tmp_path: Path) -> None:
    mesh = MeshSetup.enrolled(tmp_path, ())
    (mesh.mesh / "mesh.yaml").write_text("mesh: [\n")
    error = status_error(mesh, 1)
    assert error["command"] == "gitmesh check"


@pytest.mark.rule("S4")
def test_row_04_expired_deploy_is_stale(told: MeshSetup, monkeypatch: pytest.MonkeyPatch) -> None:
    later = time.time() + 20 * DAY
    monkeypatch.setattr("gitmesh.app.status.query.time.time", lambda: later)
    error = as_json(told, 75)["error"]
    stale, clock = error["message"].split("; this machine's clock shows ")
    assert stale == "stale: deploy 1 has expired; nodes keep running their last accepted deploy"
    assert "if it is wrong\n  if the clock is correct, run: gitmesh deploy" in clock
    done = told.status()
    assert " athens has not reported yet\n" in done.output, "the nodes are shown all the same"
    assert done.output.endswith(f"\nerror: {error['message']}\n  try: sudo timedatectl set-ntp true\n")


@pytest.mark.rule("S6")
@pytest.mark.parametrize(
    ("days", "said"), [(400, "latest signature is dated"), (-400, "set the clock; if it is correct")]
)
def test_a_clock_that_is_wrong_is_named(
    told: MeshSetup, monkeypatch: pytest.MonkeyPatch, days: int, said: str
) -> None:
    now = time.time() + days * DAY
    monkeypatch.setattr("gitmesh.app.status.query.time.time", lambda: now)
    done = told.status()
    assert f"this machine's clock shows {datetime.fromtimestamp(now, UTC):%Y-%m-%d}" in done.output
    assert said in done.output and "try: gitmesh deploy" not in done.output


def test_recent_reports_rule_out_clock_error() -> None:
    expiries = [Expiry("deploy 1", 15 * DAY, "gitmesh deploy")]
    found = MeshStatus("hellas", 1, "c", [NodeStatus("athens", age=60)], expiries, now=20 * DAY, signed=DAY)
    assert found.stale and not found.clock_warning


@pytest.mark.rule("S1")
def test_row_01_a_deploy_that_nobody_signed_is_not_shown(tmp_path: Path) -> None:
    mesh = MeshSetup.enrolled(tmp_path)
    mesh.deploy()
    tree = git(mesh.folder / "origin.git", "rev-parse", "refs/heads/main^{tree}")
    tip = git(mesh.folder / "origin.git", "commit-tree", tree, "-m", "x")
    git(mesh.folder / "origin.git", "update-ref", "refs/heads/deploy", tip)
    assert status_error(mesh, 75)["message"].startswith("stale: ")


# --- Text rendering -----------------------------------------------------------------------------------


def test_text_shows_every_state() -> None:
    states = {f"app{number}@athens": state for number, state in enumerate(ALL_STATES)}
    found = NodeStatus(
        "athens",
        seq=3,
        age=7300,
        alarm="two worlds",
        assignments=states,
        why={"app1@athens": ["on x for y", "on z for y", "on x for w"]},
        waits_on={"on x for y": "x", "on z for y": "z", "on x for w": "x"},
        remarks={"app0@athens": ["skipped: a job", *(f"owner not set: /{each}" for each in "abcd")]},
        notes=["a note"],
    )
    mesh = MeshStatus("hellas", 4, "0" * 40, [found])
    assert "".join(f"{each}\n" for each in node_lines(mesh, Overview.of(mesh).states)) == (
        "athens: reported 2 h ago, still at deploy 3\n"
        "  alarm: two worlds\n"
        "  app0@athens  healthy\n"
        "      skipped: a job\n"
        "      owner not set: /a, and 3 more\n"
        "  app1@athens  waiting on x for y and 1 more\n"
        "  app1@athens  waiting on z for y\n"
        "  app2@athens  failed\n"
        "  app3@athens  behind\n"
        "  app4@athens  unknown\n"
        "  a note\n"
    )
    assert not mesh.settled
    assert MeshStatus("hellas", 4, "0" * 40, [NodeStatus("athens", 4, 1)]).settled
    failing = NodeStatus("athens", 4, 1, conditions=[Condition("app@athens", Reason.SITE_FAILING, "")])
    assert not MeshStatus("hellas", 4, "0" * 40, [failing]).settled
    gone = NodeStatus("sparta", note="revoked")
    assert MeshStatus("hellas", 4, "0" * 40, [gone]).settled, "nobody waits for it"


def test_remarks_are_grouped_and_deduplicated() -> None:
    remarks = ["a@n: skipped: x", "a@n: x", "a@n: y", "b@n: z", "all: well", "a@n: y"]
    assert group_remarks(remarks, {"a@n": "applied"}) == (
        {"a@n": ["skipped: x", "y"]},
        ["b@n: z", "all: well"],
    )


def test_fetch_cache_never_changes_the_result(world: World) -> None:
    def fetched():
        published = fetch_with_reports(world.mesh, None)
        return published.branch, published.mail

    first, cache = fetched(), world.mesh / ".git/gitmesh/status.git"
    assert fetched() == first
    with cache.with_suffix(".lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert fetched() == first
    for file in cache.glob("objects/*/*"):
        file.unlink()
        file.touch()
    assert fetched() == fetched() == first
    git(world.mesh, "push", "origin", ":refs/gitmesh/report/athens")
    assert first[1].keys() - fetched()[1].keys() == {"report/athens"}
