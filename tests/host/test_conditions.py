"""How a node derives conditions from port probes, the journal and the clock, and redacts them."""

from __future__ import annotations

import base64
import socket
import time
from collections import Counter
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from gitmesh.core.model.condition import Condition, Reason, Severity, with_start_times
from gitmesh.core.model.heartbeat import REPORT_EVERY, next_heartbeat
from gitmesh.host.adapters.base import BackendDownError
from gitmesh.host.fill.holes import SecretValue, Values
from gitmesh.host.fill.redact import redact_condition, redacted
from gitmesh.host.node import isolation
from gitmesh.host.node.isolation import confine_network
from gitmesh.host.node.port_probe import Reply, probe_ports
from gitmesh.host.node.settings import SETTINGS_FILE
from gitmesh.host.providers.login_checks import authenticate
from gitmesh.host.pull import to_format1
from gitmesh.host.pull.conditions import PullFinding, with_errors
from gitmesh.host.runtimes.last_run import ended
from gitmesh.trust.documents import ApplyFailure
from gitmesh.trust.secret import Secret
from tests.cli.begun import Begun
from tests.host.declared import DECLARATION
from tests.host.servers import ADDRESS, free_port

pytestmark = pytest.mark.rule("G10")


def test_a_server_does_not_see_that_it_was_asked() -> None:
    with socket.create_server((ADDRESS, 0)) as server:
        there, closed = server.getsockname(), (ADDRESS, free_port())
        server.setblocking(False)
        seen = 0
        for _ in range(10):
            assert probe_ports([there, closed]) == {there: Reply.LOCAL, closed: Reply.REFUSED}
            time.sleep(0.01)
            try:
                server.accept()[0].close()
                seen += 1
            except BlockingIOError:
                pass
        # If the host stalls for 0.2 seconds, the server sees that probe.
        assert seen < 5


# --- start times ---------------------------------------------------------------------------------------

DOWN = Condition("postgres@sparta", Reason.BACKEND_DOWN, "does not answer any more")


def test_what_the_second_pull_still_finds_has_failed_and_a_break_begins_anew() -> None:
    first = with_start_times([DOWN], [], 1000)
    assert first == (replace(DOWN, since=1000),)
    assert with_start_times([DOWN], first, 1060) == (replace(DOWN, since=1000, severity=Severity.FAILED),)
    assert with_start_times([DOWN], with_start_times([], first, 1060), 1120)[0].severity is Severity.WAITING
    assert with_start_times([DOWN], first, 400)[0].since == 400, "the clock had run ahead"


def test_a_container_that_keeps_ending_is_news_only_where_it_says_something_else() -> None:
    def wrote(line: str) -> list[Condition]:
        return [Condition("a@b", Reason.CONTAINER_ENDED, "ended", Severity.FAILED, lines=(line,))]

    first = with_start_times(wrote("12:00:01 [17] no such file"), [], 1000)
    assert with_start_times(wrote("12:01:02 [204] no such file"), first, 1060) == first
    assert with_start_times(wrote("12:01:02 [204] unknown flag"), first, 1060)[0].lines == (
        "12:01:02 [204] unknown flag",
    )


def test_three_hundred_nodes_that_began_together_push_five_a_minute() -> None:
    nodes = [f"node-{number}" for number in range(300)]
    began = 1_800_000_123
    first = {node: next_heartbeat(node, nodes, began) for node in nodes}
    assert all(began < each <= began + REPORT_EVERY for each in first.values())
    assert set(Counter(each // 60 for each in first.values()).values()) == {5}
    # Each node pulls at a different second of that minute.
    assert all(next_heartbeat(node, nodes, at + 49) == at + REPORT_EVERY for node, at in first.items())


# --- the lists of format 1 -----------------------------------------------------------------------------

APP = "app@athens"


def told(found, errors, paused=()):
    """Return the conditions and the `failed` list that a first pull reports for these findings."""
    found = list(with_errors(DECLARATION, found, errors, paused))
    conditions = with_start_times((each.condition for each in found), [], 1000)
    return [(each.subject, each.reason, each.severity) for each in conditions], to_format1.failed(
        found, conditions
    )


def test_a_start_that_failed_is_listed_at_once_while_its_condition_only_waits() -> None:
    error = ApplyFailure(APP, "container web: it did not come up")
    found = [PullFinding(Condition(APP, Reason.START_FAILED, "does not start"))]
    assert told(found, [error]) == ([(APP, Reason.START_FAILED, Severity.WAITING)], [error])


def test_an_error_is_told_though_another_condition_has_its_words() -> None:
    error = ApplyFailure("o3", "does not answer")
    conditions, failed = told([PullFinding(DOWN)], [error])
    assert ("athens", Reason.PULL_FAILED, Severity.FAILED) in conditions and failed == [error]


def test_nothing_is_wrong_with_what_is_paused_but_its_provider_may_fail() -> None:
    own, provider = ApplyFailure(APP, "could not sign in"), ApplyFailure(f"{APP}.database", "refused")
    found = [
        PullFinding(Condition(APP, Reason.PROVIDER_REFUSED, "has trouble"), each) for each in (own, provider)
    ]
    assert told(found, [own], [APP]) == ([("athens", Reason.PULL_FAILED, Severity.FAILED)], [provider])


# --- the journal ---------------------------------------------------------------------------------------

STARTS = {"_PID": "1", "MESSAGE_ID": "7d4958e842da4a758f6c1cdc7b36dcc5"}


def exits(status: int) -> dict[str, str]:
    its = {"EXIT_CODE": "exited", "EXIT_STATUS": str(status)}
    return {"_PID": "1", "MESSAGE_ID": "98e322203f7a4ed290d09fe03c09fe15", **its}


def writes(text: object) -> dict[str, object]:
    return {"CONTAINER_NAME": "hellas.a.a", "_TRANSPORT": "journal", "MESSAGE": text}


TAKEN = [STARTS, {"_TRANSPORT": "stdout", "MESSAGE": "Error: bind: address already in use"}, exits(126)]


def test_the_reason_is_of_the_last_run_that_ended() -> None:
    assert ended(TAKEN, "a.service").reason is Reason.PORT_TAKEN
    later = [STARTS, writes("Error: address already in use"), writes(list(b"\x1b[1mno\xff")), exits(139)]
    found = ended([*TAKEN, *later, STARTS, writes("a run that is not over")], "a.service")
    assert (found.reason, found.why) == (Reason.CONTAINER_ENDED, "exited with status 139 (SIGSEGV)")
    assert found.lines == ("Error: address already in use", "\x1b[1mno\ufffd")
    assert "is not running" in ended([], "a.service").why


@pytest.mark.parametrize(
    "said",
    [
        "runc: open /sys/fs/cgroup/a.service/libpod-payload-1/memory.swap.max: no such file or directory",
        "crun: the requested cgroup controller `cpu` is not available",
    ],
)
def test_a_limit_that_the_kernel_can_not_hold_is_named(said: str) -> None:
    refused = [STARTS, {"_TRANSPORT": "stdout", "MESSAGE": f"Error: {said}"}, exits(126)]
    assert ended(refused, "a.service").why.startswith("the kernel cannot enforce")


@pytest.mark.parametrize(
    "said",
    [
        "empty since May, and `data` of a is expected: mount or restore it",
        "being restored: it starts once nothing was written",
        "its restore seems to have broken off: run it again; if everything is there: touch it",
    ],
)
def test_what_the_guard_of_a_start_refuses_is_missing_data(said: str) -> None:
    refused = [STARTS, {"_TRANSPORT": "stdout", "MESSAGE": f"Error: /srv/a: {said}"}, exits(1)]
    assert ended(refused, "a.service").reason is Reason.DATA_MISSING


# --- redaction -----------------------------------------------------------------------------------------


@pytest.mark.rule("C10")
@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("\x1b[31munknown command `respnd`\x1b[0m", "unknown command `respnd`"),
        ("open /var/lib/gitea/conf/app.ini: permission denied", None),
        ('FATAL: password authentication failed for user "gitea_athens_a"', None),
        ("/etc/tls/site.key: No such file or directory", None),
        ("missing key: server.port", None),
        ("redis-server --requirepass hunter2", "redis-server --requirepass ********"),
        ("STATEMENT: ALTER ROLE a PASSWORD 'hunter2'", "STATEMENT: ALTER ROLE a PASSWORD ********"),
        ('{"got": "first half\\nsecond half"}', '{"got": "********"}'),
        ("could not use tiny/pw here", "could not use ******** here"),
        ("dial x/tiny%2Fpw", "dial x/********"),
        (f"Basic {base64.b64encode(b'tiny/pw').decode()}", "Basic ********"),
        ("bad line: second half", "bad line: ********"),
        ("Your password is: open sesame", "Your password is: ********"),
        ('{"api_key": "abc"}', '{"api_key": ********'),
        ("postgres://app:hunter2@db/app failed", "postgres://app:********@db/app failed"),
        ("setup with 3f9aK2mQ8xLp0zR7vB1nT5 now", "setup with ******** now"),
    ],
)
def test_last_lines_keep_what_helps_and_lose_what_may_be_secret(line: str, said: str | None) -> None:
    assert redacted([line], [Secret("tiny/pw"), Secret("first half\nsecond half")]) == (said or line,)


def test_a_message_loses_secrets_too_and_a_machine_may_keep_all_lines_to_itself(tmp_path) -> None:
    value = SecretValue("a", 1, Secret("a-secret-of-some-length"))
    taken = SimpleNamespace(values=Values({"a@b.c": value}), applying={})
    found = replace(DOWN, message="refused a-secret-of-some-length", lines=("a line",))
    assert redact_condition(tmp_path, found, taken) == replace(found, message="refused ********")
    (tmp_path / SETTINGS_FILE).parent.mkdir(parents=True)
    for text in ("last-lines: off\n", "last-line: off\n"):
        (tmp_path / SETTINGS_FILE).write_text(text)
        assert redact_condition(tmp_path, found, taken).lines == ()


def test_what_was_put_back_keeps_the_lines_that_it_ended_with() -> None:
    ended_ = with_start_times(
        [Condition("a@b", Reason.CONTAINER_ENDED, "ended", lines=("no such flag",))], [], 1000
    )
    back = [Condition("a@b", Reason.ROLLED_BACK, "was put back")]
    assert with_start_times(back, with_start_times(back, ended_, 1060), 1120)[0].lines == ("no such flag",)


def test_a_folder_on_a_real_node_keeps_off_that_nodes_servers(tmp_path, monkeypatch) -> None:
    """The real node's servers listen on its own addresses, or on 127.0.0.1 if `local`."""
    addresses = ("10.7.0.12", "127.0.0.1", "localhost", "0.0.0.0", "::1", "127.0.0.12")
    monkeypatch.setattr(isolation, "is_local_address", lambda _: True)
    monkeypatch.setattr(isolation, "REAL_NODE", tmp_path / "keys")
    with confine_network(tmp_path):
        assert all(map(isolation.may_reach, addresses))
        (tmp_path / "keys").mkdir()
        assert list(filter(isolation.may_reach, addresses)) == ["127.0.0.12"]
    assert all(map(isolation.may_reach, addresses))


@pytest.mark.integration
def test_a_node_that_is_a_folder_connects_to_no_other_machine(tmp_path, monkeypatch) -> None:
    tried = []

    def connect(_, to) -> None:
        tried.append(to)
        raise ConnectionRefusedError

    mesh = Begun.enrolled(tmp_path)
    mesh.deploy()
    monkeypatch.setattr(socket.socket, "connect", connect)
    mesh.pull("delphi")
    assert "waiting: postgres@sparta on postgres at 10.7.0.12" in mesh.pull("sparta").output
    fields = {"host": "sparta", "port": "5432", "database": "a"}
    with confine_network(tmp_path), pytest.raises(BackendDownError, match="in a folder"):
        authenticate("postgres", fields, Secret("a"), "a", hosts={"sparta": "10.7.0.12"})
    assert not [each for each in tried if not each[0].startswith("127.")]
