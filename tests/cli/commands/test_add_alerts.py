"""`gitmesh add alerts` on folder nodes, with real ntfy and Mailpit."""

from __future__ import annotations

import json
import shutil
import subprocess
import time
import urllib.request
from contextlib import contextmanager
from email import message_from_bytes, policy
from types import SimpleNamespace

import click
import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from gitmesh.app.add.alerts import AlertSetup
from gitmesh.app.alerts.settings import read_settings
from gitmesh.app.edits.assign import AssignOptions
from gitmesh.app.status.webhook import request_url, trusting
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.notices import NOTICE_TIMING
from gitmesh.cli.commands import start
from gitmesh.cli.commands.add import add as add_command
from gitmesh.core.model.notices import DueNotices, NoticeHistory
from gitmesh.core.model.refusal import Code
from gitmesh.repo.yaml.validate import check
from tests.apps.mailpit import MAILPIT, PASSWORD, USER
from tests.cli.commands.alert_setup import drive_from_add, job_environment, run_job, simulated_network
from tests.cli.commands.test_add import add, add_json
from tests.cli.mesh_setup import gitmesh
from tests.host.servers import free_port
from tests.host.settled_mesh import origin_offline
from tests.real import require
from tests.template import bundled_module
from tests.webhook import serving_webhook
from tests.world import git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


@pytest.fixture
def network(tmp_path, monkeypatch):
    with simulated_network(tmp_path, monkeypatch) as made:
        yield made


@pytest.fixture
def mesh(world, network, monkeypatch):
    for key in ("origin", "mailbox"):
        world.edit("mesh.yaml", [key], world.origin)
    world.commit_push()
    monkeypatch.setattr("time.time", lambda: float(world.now))
    drive_from_add(world, monkeypatch)
    return world


def secret(folder, name, value):
    (folder / name).write_text(f"{value}\n")
    return f"--secret={name}={folder / name}"


@contextmanager
def serving(command, url):
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            for _ in range(300):
                try:
                    fetch(url)
                    break
                except OSError:
                    time.sleep(0.1)
            yield
        finally:
            server.kill()


def fetch(url):
    with urllib.request.urlopen(url) as response:
        return response.read()


@contextmanager
def mailpit(network, mode):
    """Yield the SMTP port, and a function that returns the received messages, newest first."""
    require(MAILPIT.exists(), "Mailpit is not installed (conda-forge: mailpit)")
    folder, port, web = network.key.parent, free_port(), f"127.0.0.1:{free_port()}"
    (folder / "users").write_text(f"{USER}:{PASSWORD}")
    command = [
        MAILPIT, "--disable-version-check", "--smtp-disable-rdns", f"--database={folder}/mail.db",
        f"--listen={web}", f"--smtp=127.0.0.1:{port}", f"--smtp-auth-file={folder}/users",
        f"--smtp-tls-cert={network.certificate}", f"--smtp-tls-key={network.key}", f"--smtp-require-{mode}",
    ]  # fmt: skip

    def messages():
        ids = [each["ID"] for each in json.loads(fetch(f"http://{web}/api/v1/messages"))["messages"]]
        raw = (fetch(f"http://{web}/api/v1/message/{id_}/raw") for id_ in ids)
        return [message_from_bytes(each, policy=policy.default) for each in raw]

    with serving(command, f"http://{web}/api/v1/messages"):
        yield port, messages


@pytest.mark.real
@pytest.mark.system
def test_ntfy_gets_one_test_message_for_each_run(mesh, tmp_path, monkeypatch):
    require(shutil.which("ntfy"), "ntfy is not installed")
    address = f"127.0.0.1:{free_port()}"

    def count(topic):
        return len(fetch(f"http://{address}/{topic}/json?poll=1").splitlines())

    assert "add alerts" in gitmesh("status", "--repo", mesh.mesh).output
    with serving(["ntfy", "serve", "--listen-http", address], f"http://{address}/v1/health"):
        added = add_json(mesh, "alerts", "--yes", secret(tmp_path, "webhook", f"http://{address}/first"))
        assert (added["result"], added["assignment"], count("first")) == ("running", "alerts@athens", 1)
        assert not run_job(mesh).errors and count("first") == 1
        assert "add alerts" not in gitmesh("status", "--repo", mesh.mesh).output
        assert address not in git(mesh.mesh, "log", "-p")

        head = git(mesh.mesh, "rev-parse", "HEAD")
        subprocess.run(
            ["touch", "-d", "1 hour ago", *mesh.root("athens").glob("var/*/*/alerts/tested")], check=True
        )
        add(mesh, "alerts")
        assert count("first") == 2 and git(mesh.mesh, "rev-parse", "HEAD") == head

        add(mesh, "alerts", "--yes", secret(tmp_path, "webhook", f"http://{address}/second"))
        assert (count("first"), count("second")) == (2, 1)


@pytest.mark.real
def test_ntfy_accepts_the_login_in_the_url(tmp_path, monkeypatch):
    require(shutil.which("ntfy"), "ntfy is not installed")
    address = f"127.0.0.1:{free_port()}"
    monkeypatch.setenv("NTFY_AUTH_FILE", str(tmp_path / "users.db"))
    monkeypatch.setenv("NTFY_AUTH_DEFAULT_ACCESS", "deny-all")
    monkeypatch.setenv("NTFY_PASSWORD", "a@b")
    with serving(["ntfy", "serve", "--listen-http", address], f"http://{address}/v1/health"):
        subprocess.run(["ntfy", "user", "add", "--role=admin", "ada"], check=True, capture_output=True)
        assert request_url(f"http://{address}/alerts", {"message": "x"}, 0).status == 403
        assert request_url(f"http://ada:a%40b@{address}/alerts", {"message": "x"}, 0) is None


@pytest.mark.parametrize(
    ("job", "is_valid"),
    [
        ({"host": ["true"], "when": {"mail": {"env": {"A": "b"}}}}, True),
        ({"host": ["true"], "when": {"mail": {"files": {"/a": "b"}}}}, False),
        ({"in": "web", "command": ["true"], "when": {"mail": {"env": {"A": "b"}}}}, False),
    ],
)
def test_host_job_may_have_conditional_variables(job, is_valid):
    module = {"module": "a", "jobs": {"run": {"at": "daily", **job}}}
    assert (check("module", "modules/a/module.yaml", module) == []) == is_valid


@pytest.mark.real
def test_wrong_mail_password_fails_until_it_is_corrected(mesh, network, tmp_path):
    with mailpit(network, "starttls") as (port, messages):
        values = [f"--set={each}" for each in ("email=ops@example.org", "server=localhost", f"port={port}")]
        wrong = [secret(tmp_path, "password", "GMCANARY-wrong"), f"--secret=authority={network.certificate}"]
        failed = add_json(mesh, "alerts", "--yes", *values, f"--set=user={USER}", *wrong, code=1)
        assert failed["error"]["command"] == "gitmesh add alerts" and "535" in failed["error"]["message"]
        assert messages() == []
        add(mesh, "alerts", "--yes", secret(tmp_path, "password", PASSWORD))
        (message,) = messages()
        assert (message["To"], message["From"]) == ("ops@example.org", USER)
    (tmp_path / "password").unlink()
    (tmp_path / "users").unlink()


@pytest.mark.real
def test_relay_is_verified_and_node_output_stays_text(mesh, network, tmp_path):
    evil = "=?utf-8?q?x=0ABcc:_eve@example.org?= \x1b[2J\r\nBcc: eve@example.org\n.\n<b>"
    notices = DueNotices(new={"key": NoticeHistory(evil, 1)})
    with mailpit(network, "tls") as (port, messages):
        (tmp_path / "password").write_text(PASSWORD)
        relay = {"HOST": "sparta.hellas.internal", "PORT": str(port), "USER": USER, "SENDER": USER}
        relay |= {"PASSWORD_FILE": str(tmp_path / "password")}

        def deliver(**more):
            environment = {f"ALERTS_RELAY_{name}": value for name, value in (relay | more).items()}
            settings = read_settings(environment | {"ALERTS_EMAIL": "ops@example.org"}, mesh.root("athens"))
            (destination,) = settings.destinations.values()
            assert destination.address == "127.0.0.12"
            return replace(destination, address="127.0.0.1").deliver("hellas", notices, mesh.now)

        assert deliver() is not None and messages() == []
        assert deliver(CERTIFICATE_FILE=str(network.certificate)) is None
        (message,) = messages()
    assert message["Bcc"] is None and message["Subject"].isprintable()
    assert message.get_content_type() == "text/plain" and "\x1b" not in message.get_content()
    assert [each.startswith("  | ") for each in message.get_content().splitlines()] == [
        False,
        True,
        True,
        True,
    ]
    (tmp_path / "password").unlink()
    (tmp_path / "users").unlink()


def test_start_offers_alerts_which_follow_a_move(mesh, monkeypatch):
    first = SimpleNamespace(folder=mesh.mesh, existing_mesh=lambda: open_mesh(mesh.mesh).mesh)

    def offer(can_ask, typed):
        command = click.Command("start", callback=lambda: start._offer_alerts(first, can_ask=can_ask))
        return CliRunner().invoke(command, input=typed)

    assert offer(False, "y\n").exit_code == 0 and not open_mesh(mesh.mesh).assignments_of("alerts")
    monkeypatch.setattr("gitmesh.cli.commands.add.is_interactive", lambda: True)
    with serving_webhook() as hook:
        done = offer(True, f"y\n\nnot a URL\n{hook.url}\n{hook.url}\ny\n")
        assert done.exit_code == 0, done.output
        assert hook.url not in done.output and len(hook.texts()) == 1
        assert hook.requests > 1, "the heartbeat"
        add(mesh, "alerts", "--yes", "--without=heartbeat", "--set=email=")
        before = hook.requests
        assert not run_job(mesh).errors and hook.requests == before
        hook.heard.clear()
        moved = gitmesh("move", "alerts@athens", "sparta", "--repo", mesh.mesh)
        assert moved.exit_code == 0, moved.output
        mesh.commit_push()
        mesh.deploy()
        mesh.round()
        assert not run_job(mesh, "sparta").errors and len(hook.texts()) == 1


@pytest.mark.system
def test_set_option_chooses_the_watcher(mesh, network, tmp_path):
    with serving_webhook() as hook:
        add(mesh, "alerts", "--yes", "--set", "replicas=sparta", secret(tmp_path, "webhook", hook.url))
    assert open_mesh(mesh.mesh).mesh.assignments["alerts@athens"].replicas == ("sparta",)


@pytest.mark.system
def test_watcher_reports_only_the_loss_of_the_alerting_node(mesh, network, tmp_path):
    def minutes(count, node="delphi", step=60):
        for _ in range(count):
            mesh.now += step
            assert not run_job(mesh, node).errors
        heard, hook.heard = hook.heard, []
        texts.extend(each["message"] for each in heard)
        return [(kind, e["cause"]) for each in heard for kind in ("new", "again", "over") for e in each[kind]]

    texts, down = [], "incident: athens (down)"
    with serving_webhook() as hook, serving_webhook() as beat:
        secrets = secret(tmp_path, "webhook", hook.url), secret(tmp_path, "heartbeat", beat.url)
        add(mesh, "alerts", "--yes", *secrets)
        assert open_mesh(mesh.mesh).mesh.assignments["alerts@athens"].replicas == ("delphi",)
        hook.heard, beats = [], beat.requests
        assert minutes(1) == []
        network.dead.add("127.0.0.12")
        network.site_code = 502
        with origin_offline(mesh):
            assert minutes(3) == []
            network.dead.add("127.0.0.11")
            assert minutes(3) == [("new", down)] and "https://git.example.org" in texts[0]
            network.dead.remove("127.0.0.11")
            assert minutes(2, step=NOTICE_TIMING.over) == [("over", down)]
        assert beat.requests == beats


@pytest.mark.system
def test_move_swaps_the_roles_without_a_false_resolution(mesh, tmp_path):
    with serving_webhook() as hook:
        add(mesh, "alerts", "--yes", secret(tmp_path, "webhook", hook.url))
        with origin_offline(mesh):
            for _ in range(3):
                mesh.now += 60
                run_job(mesh)
        assert [e["cause"] for e in hook.heard[-1]["new"]] == ["incident: git: (outage)"]
        assert gitmesh("move", "alerts", "delphi", "--repo", mesh.mesh).exit_code == 0
        mesh.commit_push()
        mesh.deploy()
        for name in ("delphi", "sparta", "delphi"):
            mesh.pull(name)
        hook.heard = []
        run_job(mesh, "delphi")
        assert "test: " in [e["cause"] for e in hook.heard[0]["new"]], "it does not wait for athens"
        mesh.round()
        for name in ("athens", "delphi"):
            assert job_environment(mesh, name)
        hook.heard = []
        for _ in range(2):
            mesh.now += NOTICE_TIMING.over
            run_job(mesh)
        assert hook.heard == []


@pytest.mark.system
def test_default_is_a_new_url_only_after_a_failed_test(mesh, tmp_path, monkeypatch):
    with serving_webhook() as wrong, serving_webhook() as right:
        wrong.code = 404
        add(mesh, "alerts", "--yes", secret(tmp_path, "webhook", wrong.url), code=1)
        monkeypatch.setattr("gitmesh.cli.commands.add.is_interactive", lambda: True)
        for typed in (f"\n\n{right.url}\n\ny\n", "\n"):
            done = CliRunner().invoke(add_command, ["alerts", "--repo", str(mesh.mesh)], input=typed)
            assert done.exit_code == 0, done.output
        assert right.texts()
        assert add_json(mesh, "alerts")["connections"] == []


def test_email_uses_the_relay_of_the_mesh(mesh, tmp_path):
    for path, blob in bundled_module("postfix").items():
        mesh.write(path, blob.decode())
    git(mesh.mesh, "add", "-A")
    git(mesh.mesh, "commit", "-qm", "Copy postfix")
    git(mesh.mesh, "switch", "-qc", "mail")
    values = ("server=smtp.example.org", "user=ada", "sender=mesh", "domain=example.org")
    add(
        mesh,
        "postfix@sparta",
        "--yes",
        *(f"--set={e}" for e in values),
        secret(tmp_path, "password", "x" * 20),
    )
    added = add_json(mesh, "alerts", "--yes", "--set=email=ops@example.org")
    assert ("alerts@athens.smtp", "postfix@sparta") in [
        (e["requirement"], e["provider"]) for e in added["connections"]
    ]
    assert any("postfix@sparta" in each for each in added["notes"])


def test_prefers_a_node_without_git_or_edge(mesh):
    checkout = open_mesh(mesh.mesh)
    holder = replace(checkout.mesh.assignments["gitea@athens"], holds=("mesh-git",))
    hosted = replace(checkout.mesh, assignments={**checkout.mesh.assignments, holder.id: holder})
    assert (
        AlertSetup("alerts", AssignOptions(), {}).select_node(replace(checkout, mesh=hosted), None)
        == "sparta"
    )


@pytest.mark.parametrize(
    "options",
    [
        [],
        ["--set=email=ops@example.org"],
        ["--secret=webhook=https://example.org/hidden"],
        ["--secret=https://example.org/?hidden=1"],
        [f"--secret=webhook={__file__}"],
        ["--set=email=a@example.org", "--set=server=example.org", f"--secret=token={__file__}"],
    ],
)
def test_incomplete_options_write_nothing(mesh, options):
    head = git(mesh.mesh, "rev-parse", "HEAD")
    assert "hidden" not in add(mesh, "alerts", "--yes", *options, code=2).output
    assert (git(mesh.mesh, "rev-parse", "HEAD"), git(mesh.mesh, "status", "--short")) == (head, "")


def test_incomplete_destination_is_refused(world):
    def refused(values):
        assignment = f"grants: [host-job]\nvalues: {{{values}}}\n".encode()
        files = bundled_module("alerts") | {"assignments/athens/alerts.yaml": assignment}
        refusals = open_mesh(world.mesh).with_files(files).resolve()[1]
        return [(each.code, each.subject.removeprefix("alerts@athens.")) for each in refusals]

    account = "email: a@example.org, server: example.org"
    assert refused("port: 25") == [(Code.VALUE_MISSING, "email")]
    assert refused("email: nobody") == [(Code.VALUE_TYPE, "email")]
    assert refused("email: a@example.org") == [(Code.VALUE_MISSING, "server")]
    assert refused(f"{account}, user: ada") == [(Code.HANDED_MISSING, "password")]
    assert refused(account) == []


def test_authority_may_have_comments_in_any_language(network):
    assert trusting(f"# Zürich\n{network.certificate.read_text()}").cert_store_stats()["x509"]
