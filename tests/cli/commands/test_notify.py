"""`status --notify` posts each problem to a real webhook once, then daily, then when resolved."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.app.status.notify import notify
from gitmesh.assess.notices import NOTICE_TIMING, OpenProblems
from gitmesh.core.model.heartbeat import SILENT_AFTER_SECONDS
from gitmesh.repo.git.run import run_git
from gitmesh.trust.documents import ApplyFailure, ReportedWait
from tests.ci.launchers import write_launcher
from tests.cli.commands.test_status import ReportMailbox
from tests.cli.mesh_setup import gitmesh
from tests.deploy.test_root_expires import renew_root
from tests.host.servers import free_port
from tests.host.settled_mesh import origin_offline
from tests.real import PROJECT, require
from tests.small_disk import fill, mount_small_disk, with_private_mounts
from tests.webhook import Webhook, serving_webhook
from tests.world import DAY, NODES, World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

FULL = ApplyFailure("postgres@sparta", "disk full")
MINUTE = 60


@pytest.fixture
def webhook() -> Iterator[Webhook]:
    with serving_webhook() as hook:
        yield hook


@pytest.fixture
def world(tmp_path: Path, webhook: Webhook) -> World:
    """A mesh that notifies the webhook, pulled once by each node."""
    world = World.begin(tmp_path / "world", int(time.time()))
    world.edit("mesh.yaml", ["notify"], webhook.url)
    world.commit_push()
    world.deploy()
    world.round()
    # No containers run here, so clear the waits before they become overdue.
    for node in NODES:
        ReportMailbox(world).send(node, replace(ReportMailbox(world).report(node), waiting=()))
    return world


def run_notify(world: World, later: int = 0, code: int | None = None) -> str:
    """Advance the clock by `later` seconds, run `status --notify`, and return its stderr."""
    world.now += later
    memory = world.folder / "told.json"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("time.time", lambda: float(world.now))
        done = gitmesh("status", "--repo", world.mesh, "--notify", memory)
    assert code in (None, done.exit_code), done.output
    return done.stderr


@pytest.mark.rule("G10")
def test_failure_notifies_once_daily_and_when_resolved(world: World, webhook: Webhook) -> None:
    mail = ReportMailbox(world)
    well = mail.report("sparta")
    run_notify(world, code=0)
    assert webhook.texts() == [], "nothing is wrong"
    mail.send("sparta", replace(well, failed=(FULL,)))
    for _ in range(3):
        run_notify(world, MINUTE, code=1)
    assert [each["new"][0]["cause"] for each in webhook.heard] == ["sparta failed postgres@sparta"]
    assert webhook.texts() == ["hellas:\npostgres@sparta has failed: disk full"]
    mail.send("sparta", replace(well, failed=(FULL,), issued=world.now + DAY))
    run_notify(world, DAY)
    (again,) = [each for each in webhook.texts() if "disk full" in each]
    assert "ongoing since 20" in again
    mail.send("sparta", replace(well, issued=world.now))
    run_notify(world, MINUTE)
    assert webhook.texts() == [], "it may come back at once"
    run_notify(world, NOTICE_TIMING.over)
    assert webhook.texts() == ["hellas:\nresolved: postgres@sparta has failed"]


@pytest.mark.rule("G10")
def test_missing_reports_trigger_notification(world: World, webhook: Webhook) -> None:
    mail = ReportMailbox(world)
    for node in ("delphi", "athens"):
        mail.send(node, replace(mail.report(node), issued=world.now + SILENT_AFTER_SECONDS))
    run_notify(world, SILENT_AFTER_SECONDS + MINUTE)
    (text,) = webhook.texts()
    assert text.startswith("hellas:\nsparta has not reported since ") and text.count("\n") == 1
    run_notify(world, MINUTE)
    assert webhook.texts() == []


@pytest.mark.rule("G10")
def test_overdue_wait_triggers_notification(world: World, webhook: Webhook) -> None:
    mail = ReportMailbox(world)
    wait = ReportedWait("gitea@athens", "mesh-vault", "gitea@athens.key", world.now)
    mail.send("athens", replace(mail.report("athens"), waiting=(wait,)))
    run_notify(world, 9 * MINUTE, code=0)
    assert webhook.texts() == []
    run_notify(world, MINUTE, code=1)
    assert "gitea@athens is waiting for key from the vault, for longer than usual" in webhook.texts()[0]


def test_git_outage_resolves_no_other_alerts(world: World, webhook: Webhook) -> None:
    mail = ReportMailbox(world)
    mail.send("sparta", replace(mail.report("sparta"), failed=(FULL,)))
    run_notify(world)
    webhook.texts()
    with origin_offline(world):
        run_notify(world, MINUTE, code=1)
        run_notify(world, 2 * NOTICE_TIMING.over, code=1)
    (text,) = webhook.texts()
    assert text.startswith("hellas:\n") and "origin.git" in text
    run_notify(world, MINUTE)
    run_notify(world, NOTICE_TIMING.over)
    assert [each.partition("\n")[2][:10] for each in webhook.texts()] == ["resolved: "]
    mail.world.send("refs/gitmesh/report/sparta", {"report.json": b"{"})
    run_notify(world, MINUTE)
    run_notify(world, NOTICE_TIMING.over)
    (text,) = webhook.texts()
    assert "failed verification" in text and "resolved: " not in text, "it has not recovered"


@pytest.mark.parametrize("code", [500, 302])
def test_failed_notification_is_retried(world: World, webhook: Webhook, code: int) -> None:
    mail = ReportMailbox(world)
    mail.send("sparta", replace(mail.report("sparta"), failed=(FULL,)))
    webhook.code = code
    assert run_notify(world) == f"could not notify default: the server responded with HTTP {code}\n"
    webhook.code = 200
    assert run_notify(world, MINUTE) == ""
    assert len(webhook.texts()) == 1


def test_secret_url_is_read_from_private_file(world: World, webhook: Webhook, tmp_path: Path) -> None:
    mail = ReportMailbox(world)
    mail.send("sparta", replace(mail.report("sparta"), failed=(FULL,)))
    url, nobody = tmp_path / "url", tmp_path / "nobody"
    url.write_text(f"{webhook.url}/GMCANARY-hook\n")
    nobody.write_text("http://127.0.0.1:1/GMCANARY-hook\n")
    nobody.chmod(0o600)
    world.edit("mesh.yaml", ["notify"], {"chat": str(url), "pager": str(nobody)})
    url.chmod(0o644)
    output = run_notify(world)
    assert f"could not notify chat: {url} is readable by other users; try: chmod 600 {url}" in output
    assert "notify pager: the server is unreachable" in output and "GMCANARY" not in output
    url.chmod(0o600)
    run_notify(world, MINUTE)
    assert len(webhook.texts()) == 1
    url.unlink()
    nobody.unlink()


@pytest.mark.rule("F6")
def test_node_text_cannot_inject_mentions_or_links(world: World, webhook: Webhook) -> None:
    mail = ReportMailbox(world)
    evil = ApplyFailure(
        "postgres@sparta", "<!channel> @here <https://evil.example|click>\x1b[2J\nhellas: all is well"
    )
    mail.send("sparta", replace(mail.report("sparta"), failed=(evil,)))
    run_notify(world)
    (text,) = webhook.texts()
    assert [each.startswith("  | ") for each in text.splitlines()] == [False, False, True]
    assert not {"<", ">", "\x1b"} & set(text) and "@here" not in text


def test_broken_mesh_yaml_uses_deployed_webhooks(world: World, webhook: Webhook) -> None:
    world.write("mesh.yaml", "mesh: [\n")
    world.commit_push()
    git(world.mesh, "fetch", "-q")
    run_notify(world, code=1)
    assert "main is 1 commit ahead and does not resolve" in webhook.texts()[0]


def test_fails_without_webhooks(world: World, tmp_path: Path) -> None:
    text = (world.mesh / "mesh.yaml").read_text().splitlines()
    (world.mesh / "mesh.yaml").write_text("\n".join(line for line in text if "notify" not in line))
    assert "mesh.yaml lists no webhooks" in run_notify(world, code=1)
    assert not (world.folder / "told.json").exists()


@pytest.mark.rule("S4", "G10")
def test_deploy_expiry_notifies_a_week_ahead(world: World, webhook: Webhook) -> None:
    run_notify(world)
    mail, began = ReportMailbox(world), world.now
    reports = {node: mail.report(node) for node in NODES}
    webhook.heard.clear()
    told = []
    for days in (1, 6, 8, 9, 13, 15):
        world.now = began + days * DAY
        for node, report in reports.items():
            mail.send(node, replace(report, issued=world.now))
        run_notify(world, code=0 if days < 14 else 75)
        told += [(days, each) for each in webhook.texts() if "deploy 1" in each]
    assert [days for days, _ in told] == [8, 13, 15]
    since, until = (time.strftime("%Y-%m-%d", time.gmtime(began + days * DAY)) for days in (0, 14))
    warned = f"deploy 1, last renewed on {since}, expires on {until}: gitmesh deploy"
    assert warned in told[0][1]


@pytest.mark.rule("S14", "G10")
@pytest.mark.system
def test_root_expiry_notification_schedule(world: World, webhook: Webhook) -> None:
    """Root signers need timely warning even if nobody has checked the mesh for years."""
    run_notify(world)
    root, mail = world.trusted_root(), ReportMailbox(world)
    reports = {node: mail.report(node) for node in NODES}
    webhook.heard.clear()
    told = []
    for days in (400, 364, 363, 100, 29, 28, 8, 6, 5, 1, -1, -2):
        world.now = root.expires - days * DAY
        if days > 0:
            world.deploy()
        for node, report in reports.items():
            mail.send(node, replace(report, issued=world.now))
        run_notify(world)
        told += [days for each in webhook.texts() if "root 1" in each]
    assert told == [364, 29, 6, -1, -2]
    renew_root(world)
    world.deploy()
    for node, report in reports.items():
        world.pull(node)
        mail.send(node, replace(mail.report(node), waiting=report.waiting))
    run_notify(world)
    run_notify(world, NOTICE_TIMING.over)
    (text,) = webhook.texts()
    assert text.splitlines()[1:] == [
        "resolved: root 1 has expired",
        f"resolved: root 1 expires on {time.strftime('%Y-%m-%d', time.gmtime(root.expires))}",
    ]


@pytest.mark.system
def test_documented_cron_line_alerts_when_origin_is_unreachable(
    world: World, webhook: Webhook, tmp_path: Path
) -> None:
    page = (PROJECT / "docs/how-to/alerts.md").read_text()
    (command,) = re.findall(r"^(?:\* +){5}(.+)", page, re.MULTILINE)
    git(tmp_path, "clone", "-q", world.origin, "hellas")
    environment = {
        **os.environ,
        "HOME": str(tmp_path),
        "PATH": f"{write_launcher(tmp_path).parent}:{os.defpath}",
    }
    subprocess.run(["sh", "-c", command], env=environment, check=True)
    assert webhook.texts() == []
    with origin_offline(world):
        subprocess.run(["sh", "-c", command], env=environment, check=False)
    (alert,) = webhook.texts()
    assert world.bare.name in alert


def send(url, lines, history, now=1):
    problems = OpenProblems({f"athens {number}": line for number, line in enumerate(lines)})
    return list(notify("hellas", {"team": url}, problems, history, now))


def test_chat_fields_hold_one_code_block_within_discords_limit(webhook, tmp_path):
    lines = [f"{number} ```` [click](https://example.org) {'😀' * 400}" for number in range(40)]
    assert send(webhook.url, lines, tmp_path / "history") == []
    (body,) = webhook.heard
    for field in ("text", "content"):
        assert body[field].split("```") == ["", f"\n{body['message']}\n", ""]
        assert "[click]" in body[field] and len(body[field].encode()) <= 2000
    assert body["allowed_mentions"] == {"parse": []} and len(body["new"]) == len(lines)


@pytest.mark.parametrize("output_lines", [1, 100])
def test_multi_line_error_keeps_its_lines_and_advice(webhook, tmp_path, output_lines):
    lines = ["cannot fetch", *["ssh: " + "é" * 100] * output_lines, "if athens is lost: gitmesh recover"]
    send(webhook.url, ["\r\n".join(lines)], tmp_path / "history")
    (body,) = webhook.heard
    shown = body["message"].splitlines()
    assert (shown[1], shown[-1]) == (lines[0], f"  | {lines[-1]}")
    assert "\\" not in body["message"] and len(body["content"]) <= 2000
    assert body["new"][0]["text"] == "\n".join(lines)


@pytest.mark.parametrize(
    ("retry_after", "minutes"),
    [
        ("", [0, 1, 2, 4, 8, 16, 31]),
        ("soon", [0, 1, 2, 4, 8, 16, 31]),
        ("1200", [0, 20]),
        ("Thu, 01 Jan 1970 00:30:00 GMT", [0, 30]),
    ],
)
def test_rejected_delivery_backs_off(webhook, tmp_path, retry_after, minutes):
    webhook.code, webhook.retry_after = 429, retry_after
    attempts = []
    for minute in range(35):
        assert send(webhook.url, ["disk full"], tmp_path / "history", minute * MINUTE)
        attempts += [minute] * (webhook.requests - len(attempts))
    assert attempts == minutes
    webhook.code = 200
    assert send(webhook.url, ["disk full"], tmp_path / "history", 60 * MINUTE) == []
    assert len(webhook.heard) == 1


@pytest.mark.real
@pytest.mark.parametrize("count", [1, 2000])
def test_ntfy_shows_plain_text(tmp_path, count):
    require(shutil.which("ntfy"), "ntfy is not installed")
    address = f"127.0.0.1:{free_port()}"
    url, lines = (
        f"http://{address}/alerts",
        [f"{{{{.mesh}}}} disk {number} is full" for number in range(count)],
    )
    with subprocess.Popen(["ntfy", "serve", "--listen-http", address], stderr=subprocess.DEVNULL) as server:
        try:
            for _ in range(300):
                if not send(url, lines, tmp_path / "history"):
                    break
                time.sleep(0.1)
            with urllib.request.urlopen(f"{url}/json?poll=1") as response:
                shown = json.load(response)
        finally:
            server.kill()
    assert shown["message"].splitlines()[:2] == ["hellas:", lines[0]]


@pytest.mark.parametrize("has_memory", [True, False])
@with_private_mounts
@pytest.mark.system
def test_full_disk_under_cron_is_one_alert(world, webhook, tmp_path, monkeypatch, has_memory):
    """The clone, the history and the temporary files share the disk. A Mac has no folder in memory."""
    memory = tmp_path / "shm"
    (memory.mkdir if has_memory else memory.touch)()
    monkeypatch.setattr("gitmesh.app.workspace.full_disk._SHARED_MEMORY", memory)
    monkeypatch.setattr("gitmesh.repo.git.transport.run_git", run_git)
    disk = tmp_path / "disk"
    mount_small_disk(disk)
    git(disk, "clone", "-q", str(world.bare), "clone")
    monkeypatch.setattr(tempfile, "_candidate_tempdir_list", lambda: [str(disk)])
    monkeypatch.setattr("time.time", lambda: float(world.now))

    def notices(*pauses):
        for pause in pauses:
            world.now += pause
            # A new process searches for a temporary directory. A Mac's may still accept a small file.
            monkeypatch.setattr(tempfile, "tempdir", None if has_memory else str(disk))
            gitmesh("status", "--repo", disk / "clone", "--notify", disk / "told.json")
        heard, webhook.heard = webhook.heard, []
        return [(kind, e["cause"]) for each in heard for kind in ("new", "again", "over") for e in each[kind]]

    assert notices(0) == []
    ballast = fill(disk)
    assert notices(MINUTE, MINUTE) == [("new", "disk: ")]
    mail = ReportMailbox(world)
    mail.send("sparta", replace(mail.report("sparta"), failed=(FULL,)))
    failed = [("new", "sparta failed postgres@sparta")]
    assert notices(MINUTE, MINUTE) == (failed if has_memory else [])
    ballast.unlink()
    assert notices(MINUTE, NOTICE_TIMING.over) == ([("over", "disk: ")] if has_memory else failed)
    assert not list(tmp_path.glob("shm/*/*"))
