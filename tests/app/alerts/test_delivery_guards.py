"""A notice counts as sent only where it arrived, and no error or file shows a destination's secret."""

import socket
import stat
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

import pytest

from gitmesh.app.alerts.settings import read_settings
from gitmesh.app.errors import CommandError
from gitmesh.app.status.mail import MailDestination
from gitmesh.app.status.notify import WebhookDestination, notified_of, notify
from gitmesh.app.status.webhook import DeliveryFailure
from gitmesh.assess.notices import NOTICE_TIMING, OpenProblems
from gitmesh.core.model.notices import DueNotices, NoticeHistory
from gitmesh.trust.secret import Secret
from tests.webhook import serving_webhook

NOW, DAY = 1_800_000_000, 86_400
SECRET = "Tulip0123xq"
FULL = OpenProblems({"athens full": "athens is full", "sparta full": "sparta is full"})
NEWS = DueNotices(new={"athens full": NoticeHistory("athens is full", NOW)})


@dataclass
class Inbox:
    failure: DeliveryFailure | None = None
    received: list = field(default_factory=list)

    def deliver(self, _mesh, notices, _now):
        if self.failure is None:
            kinds = ("new", "again", "back", "over")
            self.received += [(kind, key) for kind in kinds for key in getattr(notices, kind)]
        return self.failure


@pytest.fixture
def history(tmp_path):
    return tmp_path / "sent.json"


@pytest.fixture
def send(history):
    def run(destinations, problems=FULL, later=0):
        return list(notify("hellas", destinations, problems, history, NOW + later))

    return run


@pytest.mark.parametrize("failing", ["chat", "mail"])
@pytest.mark.parametrize("failure", [DeliveryFailure("unreachable"), DeliveryFailure("rejected", 500)])
def test_each_destination_gets_each_notice_once_although_one_fails(send, history, failing, failure):
    inboxes = {"chat": Inbox(), "mail": Inbox(), failing: Inbox(failure)}
    for later in (0, 1):
        (error,) = send(inboxes, later=later)
        assert failing in error and notified_of("athens full", history) == inboxes.keys() - {failing}
    inboxes[failing].failure = None
    assert send(inboxes, later=60) == []
    assert inboxes["chat"].received == inboxes["mail"].received == [("new", key) for key in FULL.causes]


@pytest.mark.parametrize(("retry_after", "later"), [(0, -DAY), (10**9, DAY)])
def test_neither_a_clock_that_is_set_back_nor_a_server_postpones_alerts_for_long(send, retry_after, later):
    inbox = Inbox(DeliveryFailure("rejected", 429, retry_after))
    send({"chat": inbox})
    inbox.failure = None
    assert send({"chat": inbox}, later=later) == [] and inbox.received


def test_only_problems_that_were_assessed_are_resolved(send):
    inbox = Inbox()
    send({"chat": inbox})
    inbox.received.clear()
    for later in (60, 60 + NOTICE_TIMING.over):
        send({"chat": inbox}, OpenProblems({}, unknown=("athens ",)), later)
    assert inbox.received == [("over", "sparta full")]


def test_a_problem_that_has_cleared_does_not_return_while_git_is_unreachable(send):
    inbox = Inbox()
    send({"chat": inbox})
    send({"chat": inbox}, OpenProblems({}), 60)
    send({"chat": inbox}, OpenProblems({}, unknown=("",)), 120)
    assert {kind for kind, _ in inbox.received} == {"new"}


def test_a_server_that_has_failed_for_long_is_tried_again_soon(send):
    inbox = Inbox(DeliveryFailure("rejected", 500))
    for day in range(12):
        send({"chat": inbox}, later=day * DAY)
    inbox.failure = None
    assert send({"chat": inbox}, later=11 * DAY + 900) == [] and inbox.received


def test_a_large_outage_is_sent_without_its_lists(monkeypatch):
    def request(_url, body, *_):
        bodies.append(body)
        return DeliveryFailure("too large", 413) if body["new"] else second

    bodies, destination = [], WebhookDestination(Secret("https://chat.example/hook"))
    monkeypatch.setattr("gitmesh.app.status.notify.request_url", request)
    for second in (None, DeliveryFailure("rejected", 500)):
        assert destination.deliver("hellas", NEWS, NOW) == second and "athens" in bodies[-1]["message"]


@pytest.mark.parametrize("code", [301, 302, 303, 307, 308])
def test_a_redirect_is_a_failed_delivery_and_is_not_followed(code):
    with serving_webhook() as hook:
        hook.code = code
        failure = WebhookDestination(Secret(hook.url)).deliver("hellas", NEWS, NOW)
    assert (failure.status, hook.requests) == (code, 1)


def settings_of(folder, **variables):
    """Return the job's settings. A variable that ends in _FILE gets a file with its value."""
    for name in (each for each in variables if each.endswith("_FILE")):
        (folder / name).write_text(variables[name])
        variables[name] = str(folder / name)
    return read_settings({f"ALERTS_{name}": value for name, value in variables.items()}, folder)


@pytest.mark.parametrize(
    "url",
    [
        f"http://ada:{SECRET}@HOST/{SECRET}?token={SECRET}",
        f"https://HOST/{SECRET}",
        f"http://HOST/{SECRET}\x7f",
        f"http://HOST/{SECRET} {SECRET}",
        f"http://HOST/{SECRET}é",
        f"ftp://HOST/{SECRET}",
    ],
)
def test_no_error_or_history_has_the_url(tmp_path, send, history, url):
    with serving_webhook() as hook:
        hook.code = 404
        url = url.replace("HOST", f"127.0.0.1:{hook.server.server_port}")
        (file := tmp_path / "url").write_text(url)
        file.chmod(0o600)
        errors = send({**settings_of(tmp_path, WEBHOOK_FILE=url).destinations, "cron": str(file)})
    assert len(errors) == 2 and SECRET not in f"{errors}{history.read_text()}"
    assert stat.S_IMODE(history.stat().st_mode) == 0o600


MAIL = {"EMAIL": "ada@example.org", "SERVER": "mail.example", "PORT": "587", "PASSWORD_FILE": SECRET}


@pytest.mark.parametrize(
    "changed",
    [
        {"WEBHOOK_FILE": "https://chat.example/2"},
        {"EMAIL": "bob@example.org"},
        {"SERVER": "other.example"},
        {"PORT": "465"},
        {"USER": "bob"},
        {"PASSWORD_FILE": "another"},
    ],
)
def test_a_changed_destination_gets_a_new_history_and_the_other_keeps_its_own(tmp_path, changed):
    variables = {**MAIL, "WEBHOOK_FILE": "https://chat.example/1"}
    before, after = (settings_of(tmp_path, **each).destinations for each in (variables, variables | changed))
    assert (len(before), len(before.keys() & after.keys())) == (2, 1) and SECRET not in f"{before}"


@pytest.mark.parametrize(
    "variables",
    [{}, {"WEBHOOK_FILE": "\n"}, {"WEBHOOK_FILE": "https://chat.example/1", "EMAIL": "a@b.example"}],
)
def test_a_job_that_could_not_send_fails(tmp_path, variables):
    with pytest.raises(CommandError):
        settings_of(tmp_path, **variables)


@pytest.mark.parametrize("greeting", ["220 ready", f"554 {SECRET}"])
@pytest.mark.parametrize("user", ["ada", ""])
def test_a_server_without_tls_gets_no_login_or_mail_and_is_not_quoted(greeting, user):
    def serve():
        connection, commands = server.accept()[0], []
        with connection, connection.makefile("rb") as lines:
            connection.sendall(f"{greeting}\r\n".encode())
            for line in lines:
                commands.append(line.split()[0].upper())
                connection.sendall(
                    b"250-hello\r\n250 AUTH PLAIN\r\n" if len(commands) == 1 else b"554 no\r\n"
                )
        return commands

    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor(1) as pool:
        heard = pool.submit(serve)
        failure = MailDestination(
            recipient="ada@example.org",
            sender="alerts@example.org",
            host="localhost",
            address="127.0.0.1",
            port=server.getsockname()[1],
            implicit_tls=False,
            user=user,
            password=Secret(SECRET),
        ).deliver("hellas", NEWS, NOW)
        assert set(heard.result(30)) <= {b"EHLO"} and SECRET not in failure.cause
