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
from gitmesh.core.model.failed_run import FailedRun
from gitmesh.core.model.heartbeat import HEARTBEAT_SECONDS, next_heartbeat
from gitmesh.host.adapters.base import BackendDownError
from gitmesh.host.fill.holes import SecretValue, Values
from gitmesh.host.fill.redact import redact_condition, redact_lines
from gitmesh.host.node import isolation
from gitmesh.host.node.isolation import confine_network
from gitmesh.host.node.port_probe import Reply, probe_ports
from gitmesh.host.node.settings import SETTINGS_FILE
from gitmesh.host.providers.login_checks import authenticate
from gitmesh.host.pull.reporting import to_format1
from gitmesh.host.pull.reporting.conditions import PullFinding, merge_errors
from gitmesh.host.runtimes.last_run import health_from_journal, job_output
from gitmesh.trust.documents import ApplyFailure
from gitmesh.trust.secret import Secret
from tests.cli.mesh_setup import MeshSetup
from tests.host.sample_declaration import DECLARATION
from tests.host.servers import ADDRESS, free_port

pytestmark = pytest.mark.rule("G10")


def test_port_probe_is_invisible_to_the_server() -> None:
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


def test_condition_fails_on_second_pull_and_resets_when_cleared() -> None:
    first = with_start_times([DOWN], [], 1000)
    assert first == (replace(DOWN, since=1000),)
    assert with_start_times([DOWN], first, 1060) == (replace(DOWN, since=1000, severity=Severity.FAILED),)
    assert with_start_times([DOWN], with_start_times([], first, 1060), 1120)[0].severity is Severity.WAITING
    assert with_start_times([DOWN], first, 400)[0].since == 400, "the clock had run ahead"


def test_crash_lines_ignore_changed_timestamps_and_pids() -> None:
    def wrote(line: str) -> list[Condition]:
        return [Condition("a@b", Reason.CONTAINER_ENDED, "ended", Severity.FAILED, lines=(line,))]

    first = with_start_times(wrote("12:00:01 [17] no such file"), [], 1000)
    assert with_start_times(wrote("12:01:02 [204] no such file"), first, 1060) == first
    assert with_start_times(wrote("12:01:02 [204] unknown flag"), first, 1060)[0].lines == (
        "12:01:02 [204] unknown flag",
    )


def test_heartbeats_are_spread_evenly_across_nodes() -> None:
    nodes = [f"node-{number}" for number in range(300)]
    began = 1_800_000_123
    first = {node: next_heartbeat(node, nodes, began) for node in nodes}
    assert all(began < each <= began + HEARTBEAT_SECONDS for each in first.values())
    assert set(Counter(each // 60 for each in first.values()).values()) == {5}
    # Each node pulls at a different second of that minute.
    assert all(next_heartbeat(node, nodes, at + 49) == at + HEARTBEAT_SECONDS for node, at in first.items())


# --- the lists of format 1 -----------------------------------------------------------------------------

APP = "app@athens"


def first_pull_report(found, errors, paused=()):
    """Return the conditions and the `failed` list that a first pull reports for these findings."""
    found = list(merge_errors(DECLARATION, found, errors, paused))
    conditions = with_start_times((each.condition for each in found), [], 1000)
    return [(each.subject, each.reason, each.severity) for each in conditions], to_format1.failed_entries(
        found, conditions
    )


def test_start_failure_is_listed_while_its_condition_waits() -> None:
    error = ApplyFailure(APP, "container web: it did not come up")
    found = [PullFinding(Condition(APP, Reason.START_FAILED, "does not start"))]
    assert first_pull_report(found, [error]) == ([(APP, Reason.START_FAILED, Severity.WAITING)], [error])


def test_error_is_reported_despite_a_similar_condition() -> None:
    error = ApplyFailure("o3", "does not answer")
    conditions, failed = first_pull_report([PullFinding(DOWN)], [error])
    assert ("athens", Reason.PULL_FAILED, Severity.FAILED) in conditions and failed == [error]


def test_pause_hides_own_errors_but_not_provider_errors() -> None:
    own, provider = ApplyFailure(APP, "could not sign in"), ApplyFailure(f"{APP}.database", "refused")
    found = [
        PullFinding(Condition(APP, Reason.PROVIDER_REFUSED, "has trouble"), each) for each in (own, provider)
    ]
    assert first_pull_report(found, [own], [APP]) == (
        [("athens", Reason.PULL_FAILED, Severity.FAILED)],
        [provider],
    )


# --- the journal ---------------------------------------------------------------------------------------

STARTS = {"_PID": "1", "MESSAGE_ID": "7d4958e842da4a758f6c1cdc7b36dcc5"}


def exits(status: int) -> dict[str, str]:
    its = {"EXIT_CODE": "exited", "EXIT_STATUS": str(status)}
    return {"_PID": "1", "MESSAGE_ID": "98e322203f7a4ed290d09fe03c09fe15", **its}


def writes(text: object) -> dict[str, object]:
    return {"CONTAINER_NAME": "hellas.a.a", "_TRANSPORT": "journal", "MESSAGE": text}


TAKEN = [STARTS, {"_TRANSPORT": "stdout", "MESSAGE": "Error: bind: address already in use"}, exits(126)]


def test_exit_reason_comes_from_the_last_finished_run() -> None:
    assert health_from_journal(TAKEN, "a.service").reason is Reason.PORT_TAKEN
    later = [STARTS, writes("Error: address already in use"), writes(list(b"\x1b[1mno\xff")), exits(139)]
    found = health_from_journal([*TAKEN, *later, STARTS, writes("a run that is not over")], "a.service")
    assert (found.reason, found.why) == (Reason.CONTAINER_ENDED, "exited with status 139 (SIGSEGV)")
    assert found.lines == ("Error: address already in use", "no\ufffd")
    assert "is not running" in health_from_journal([], "a.service").why


@pytest.mark.parametrize(
    "said",
    [
        "runc: open /sys/fs/cgroup/a.service/libpod-payload-1/memory.swap.max: no such file or directory",
        "crun: the requested cgroup controller `cpu` is not available",
        "crun: open `memory.max` for writing: No such file or directory",
        "crun: controller `memory` is not available under /sys/fs/cgroup/a.service/cgroup.controllers",
    ],
)
def test_unenforceable_limit_is_reported(said: str, monkeypatch: pytest.MonkeyPatch) -> None:
    refused = [STARTS, {"_TRANSPORT": "stdout", "MESSAGE": f"Error: {said}"}, exits(126)]
    assert health_from_journal(refused, "a.service").why.startswith("the kernel cannot enforce")
    monkeypatch.setattr("gitmesh.host.runtimes.last_run._read_journal", lambda _: refused)
    assert "gitmesh doctor" in job_output("a.job.service").lines[-1]


@pytest.mark.parametrize(
    "said",
    [
        "empty since May, and `data` of a is expected: mount or restore it",
        "being restored: it starts once nothing was written",
        "its restore seems to have broken off: run it again; if everything is there: touch it",
    ],
)
def test_start_guard_refusal_is_reported_as_missing_data(said: str) -> None:
    refused = [STARTS, {"_TRANSPORT": "stdout", "MESSAGE": f"Error: /srv/a: {said}"}, exits(1)]
    assert health_from_journal(refused, "a.service").reason is Reason.DATA_MISSING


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
        ("Can't locate revision identified by 'r2'", None),
        ("near: identified by 'hunter2'", "near: identified by ********"),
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
def test_log_lines_are_redacted(line: str, said: str | None) -> None:
    assert redact_lines([line], [Secret("tiny/pw"), Secret("first half\nsecond half")]) == (said or line,)


def test_long_log_line_keeps_the_cause_at_its_end() -> None:
    (line,) = redact_lines([f"runc: {'cannot start: ' * 30}tiny/pw: no memory.max"], [Secret("tiny/pw")])
    assert len(line) == 200 and line.startswith("runc: ") and line.endswith("********: no memory.max")


def test_message_is_redacted_and_log_lines_can_be_disabled(tmp_path) -> None:
    value = SecretValue("a", 1, Secret("a-secret-of-some-length"))
    taken = SimpleNamespace(values=Values({"a@b.c": value}), applying={}, untried={})
    found = replace(DOWN, message="refused a-secret-of-some-length", lines=("a line",))
    assert redact_condition(tmp_path, found, taken) == replace(found, message="refused ********")
    found = replace(found, run=FailedRun("b", 1, 2, ("got a-secret-of-some-length",)))
    assert redact_condition(tmp_path, found, taken).excerpt == ("got ********",)
    (tmp_path / SETTINGS_FILE).parent.mkdir(parents=True)
    for text in ("last-lines: off\n", "last-line: off\n"):
        (tmp_path / SETTINGS_FILE).write_text(text)
        redacted = redact_condition(tmp_path, found, taken)
        assert (redacted.lines, redacted.run) == ((), None)


def test_rollback_keeps_the_crash_log_lines() -> None:
    ended_ = with_start_times(
        [Condition("a@b", Reason.CONTAINER_ENDED, "ended", lines=("no such flag",))], [], 1000
    )
    back = [Condition("a@b", Reason.ROLLED_BACK, "was put back")]
    assert with_start_times(back, with_start_times(back, ended_, 1060), 1120)[0].lines == ("no such flag",)


def test_folder_node_cannot_reach_real_node_servers(tmp_path, monkeypatch) -> None:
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

    mesh = MeshSetup.enrolled(tmp_path)
    mesh.deploy()
    monkeypatch.setattr(socket.socket, "connect", connect)
    mesh.pull("delphi")
    assert "waiting: postgres@sparta on postgres at 10.7.0.12" in mesh.pull("sparta").output
    fields = {"host": "sparta", "port": "5432", "database": "a"}
    with confine_network(tmp_path), pytest.raises(BackendDownError, match="in a folder"):
        authenticate("postgres", fields, Secret("a"), "a", hosts={"sparta": "10.7.0.12"})
    assert not [each for each in tried if not each[0].startswith("127.")]


def test_each_certificate_has_its_own_deadline():
    stuck, new = (Condition("caddy@athens", Reason.AWAITS_CERTIFICATE, name) for name in ("a.test", "b.test"))
    later = with_start_times([stuck, new], with_start_times([stuck], [], 1000), 2000)
    assert [each.severity for each in later] == [Severity.OVERDUE, Severity.WAITING]
