"""A failure on the node, or on the way from it, never passes for a complete extraction, backup or restore."""

import io
import os
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from gitmesh.app.backup import (
    extract,
    restore_dump,
    run,
    stopped_copies,
    stopped_server,
    storage,
    storage_check,
)
from gitmesh.app.backup.extract import Extraction, ExtractRequest
from gitmesh.app.backup.unpack import Unpacker
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.recover import backups
from gitmesh.app.remote.access import Route, Target
from gitmesh.core.model.backup import Point
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.host.backup.restic import BackupCause, BackupError, BackupStorage, Repository
from gitmesh.host.backup.saved_items import ItemKind, SavedItem
from gitmesh.host.data.drivers.base import TransferError
from gitmesh.host.node.home import HOME, BusyError
from gitmesh.trust.documents import NodeState, RunState
from gitmesh.trust.secret import Secret

SHOP, NODE = "shop@athens", Route("root@athens.invalid")
REQUEST = ExtractRequest(SHOP, "data/note", "abcd", is_listing=False, skip=2)
NOTE = SavedItem("data/note", ItemKind.FILE, size=4)


def sent(monkeypatch, path="data/note", error=None):
    """Return a node's output, errors and success for a note, after which reading raises `error`."""

    def contents():
        yield from (NOTE, b"text")
        if error:
            raise error

    header = Extraction(SHOP, Point(generation=1, time=1, id="abcd"), path, NOTE.size)
    monkeypatch.setattr(extract, "_read_here", lambda *_: nullcontext((header, contents())))
    output, errors = io.BytesIO(), io.BytesIO()
    is_done = extract.send_extraction(REQUEST, Path(), output, errors)
    return output.getvalue(), errors.getvalue(), is_done


@pytest.fixture
def receive(tmp_path, monkeypatch):
    def read(output, errors, code):
        def local_command(_route, words, _options):
            assert all(each in " ".join(words) for each in ("--at=abcd", "--skip=2", "--extract=data/note"))
            return ["sh", "-c", f"cd {tmp_path}; cat output; cat errors >&2; exit {code}"]

        (tmp_path / "output").write_bytes(b"Welcome!" + output)
        (tmp_path / "errors").write_bytes(errors)
        monkeypatch.setattr(extract, "root_command", local_command)
        monkeypatch.setattr(extract, "check_login", Mock())
        with extract._read_over_ssh(REQUEST, NODE) as (_, contents):
            return list(contents)

    return read


@pytest.mark.parametrize(("cut", "code"), [(0, 1), (1, 0), (6, 0), (10**6, 0)])
def test_an_extraction_needs_every_byte_and_the_nodes_success(monkeypatch, receive, cut, code):
    output, errors, is_done = sent(monkeypatch)
    assert is_done and receive(output, errors, 0) == [NOTE, b"text"]
    with pytest.raises(CommandError):
        receive(output[: -cut or None], errors, code)


@pytest.mark.parametrize("kind", [CommandError, UsageError])
def test_a_nodes_late_error_reaches_the_operator(monkeypatch, receive, kind):
    output, errors, is_done = sent(monkeypatch, error=kind("damaged", "gitmesh backup list"))
    with pytest.raises(CommandError) as raised:
        receive(output, errors, 1)
    assert (is_done, raised.type, raised.value.command) == (False, kind, "gitmesh backup list")


def test_a_node_cannot_choose_the_name_of_the_extracted_file(monkeypatch, receive):
    with pytest.raises(CommandError):
        receive(sent(monkeypatch, path=".profile")[0], b"", 0)


def test_extracted_files_are_not_privileged_and_stay_inside_their_folder(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 12345)  # a change of owner would also clear the bits
    (outside := tmp_path / "outside").mkdir(0o755)
    items = [
        SavedItem("data", ItemKind.FOLDER),
        SavedItem("data/program", ItemKind.FILE, mode=0o6755),
        SavedItem("data/link", ItemKind.LINK, target=str(outside)),
        SavedItem("data/link", ItemKind.FOLDER, mode=0o777),
        SavedItem("data/a\0b", ItemKind.FILE),
    ]
    unpacker = Unpacker(tmp_path / "to", "request")
    folder = unpacker.unpack(iter(items), "point", "data", 0, lambda _: None)
    assert unpacker.done.skipped == 2 and not outside.stat().st_mode & 0o022
    assert (folder / "program").stat().st_mode & 0o7777 == 0o755


def test_another_users_partial_extraction_is_not_continued(tmp_path, monkeypatch):
    def interrupted():
        yield SavedItem("data/note", ItemKind.FILE)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        Unpacker(tmp_path, "request").unpack(interrupted(), "point", "data", 0, lambda _: None)
    assert (Unpacker(tmp_path, "request").done.items, Unpacker(tmp_path, "another").done.items) == (1, 0)
    monkeypatch.setattr(os, "geteuid", lambda: 12345)
    assert Unpacker(tmp_path, "request").done.items == 0


@pytest.mark.parametrize("output", [b"", b"{}", b"Killed"])
def test_a_remote_backup_without_results_has_failed(monkeypatch, output):
    monkeypatch.setattr(run, "run_showing_errors", lambda *_: Mock(stdout=output, returncode=0))
    with pytest.raises(CommandError):
        run.remote_results(NODE, ["backup", "run"])


def test_nothing_to_back_up_is_no_success():
    with pytest.raises(CommandError):
        run.select_sets(None, [])


def test_a_backup_of_everything_includes_a_failed_set_without_a_schedule(monkeypatch):
    kinds = {"scheduled": (True, {}), "idle": (False, {}), "failed": (False, {"backup": Mock()})}
    jobs = [Mock(scheduled=each, state=Mock(failures=failures)) for each, failures in kinds.values()]
    for job, name in zip(jobs, kinds, strict=True):
        job.name = name
    worker = Mock(jobs=lambda: jobs, run_now=Mock(return_value=(None, Mock())))
    monkeypatch.setattr(run, "local_worker", lambda *_, **__: nullcontext(worker))
    results = list(run.back_up_here(Path(), None, print, verify=True))
    assert [each["name"] for each in results if "error" in each] == ["scheduled", "failed"]
    worker.run_now.assert_called_with("failed", verify=True)


@pytest.mark.parametrize("cause", [BackupCause.UNREACHABLE, BackupCause.CORRUPT, BackupCause.MISSING])
def test_a_recovery_learns_why_restic_failed_and_sends_secrets_only_as_input(monkeypatch, cause):
    def answer(step):
        assert "Tulip" not in step.script
        return backups.answer_restic_request(step.stdin()).decode()

    monkeypatch.setattr(backups.ShellStep, "run", answer)
    monkeypatch.setattr(Repository, "run", Mock(side_effect=[b"saved", BackupError("failed", cause)]))
    location = BackupStorage("rest:http://storage.invalid", Secret("ada:Tulip0"))
    remote = backups.BackupReader(location, Path(), NODE.host)._open(
        Repository(location, "a", Secret("Tulip1"))
    )
    assert remote.dump("point", "file") == b"saved"
    with pytest.raises(BackupError) as raised:
        remote.dump("point", "file")
    assert raised.value.cause is cause


def test_only_enrolled_and_trusted_nodes_get_the_storage_credential_for_a_test(monkeypatch):
    nodes = {"new": Mock(keys=None), "revoked": Mock(), "member": Mock()}
    for name, each in nodes.items():
        each.name = name
    monkeypatch.setattr(storage_check, "is_trusted", lambda _, name: name != "revoked")
    monkeypatch.setattr(storage_check, "route_in", lambda _, name: name)
    assert list(storage_check._node_routes(Mock(mesh=Mock(nodes=nodes)))) == ["member"]


@pytest.mark.parametrize(
    ("known", "offered", "trusted"),
    [
        ("a ssh-rsa KNOWN", "a ssh-ed25519 OFFERED", "ssh-rsa KNOWN"),
        ("@revoked a ssh-rsa KNOWN", "a ssh-rsa OTHER\na ssh-ed25519 OFFERED", "ssh-ed25519 OFFERED"),
        ("", "# a SSH-2.0", None),
    ],
)
def test_the_operators_known_host_key_wins_over_the_servers_offer(monkeypatch, known, offered, trusted):
    monkeypatch.setattr(storage, "_ssh_output", lambda name, *_: known if name == "ssh-keygen" else offered)
    with nullcontext() if trusted else pytest.raises(CommandError):
        assert storage.find_host_key("sftp:ada@storage.invalid:/backups") == trusted


@pytest.mark.parametrize(
    ("state", "report", "may_write"),
    [
        (NodeState.REVOKED, {}, False),
        (None, None, True),
        (None, {}, True),
        (None, {"runs": None}, True),
        (None, {"runs": ["wiki@athens"]}, False),
        (None, {"runs": [], "deploy_seq": 1}, True),
        (None, {"stands": [Mock(assignment=SHOP, way=RunState.STOPPED)]}, False),
        (None, {"stands": [Mock(assignment="wiki@athens", way=RunState.STOPPED)]}, True),
        (None, {"conditions": [Condition(SHOP, Reason.DATA_MISSING, "")]}, False),
        (None, {"conditions": [Condition(SHOP, Reason.STARTING, "")]}, True),
        (None, {"conditions": [Condition("wiki@athens", Reason.DATA_MISSING, "")]}, True),
    ],
)
def test_a_copy_may_write_unless_its_current_report_shows_otherwise(state, report, may_write):
    running = {"deploy_seq": 2, "runs": [SHOP], "stands": None, "conditions": None}
    reported = None if report is None else Mock(**running | report)
    published = Mock(slice=lambda _: Mock(state=state), last_report=lambda _: reported)
    published.head.deploy.seq = 2
    assert stopped_copies._may_write(published, SHOP) == may_write


def database(to, name):
    made = Mock(to=to, provider="postgres@athens", server=Mock(adapter="postgres"))
    made.name = made.owner = name
    return made


DATABASES = [database(f"{SHOP}.sql", "shop_athens"), database("shop@sparta.sql", "shop_sparta")]


@pytest.mark.parametrize(
    ("name", "index"), [("shop@sparta", 1), ("shop_athens", 0), ("shop", None), ("a", None)]
)
def test_a_dump_replaces_only_a_database_that_is_named_unambiguously(name, index):
    with pytest.raises(UsageError) if index is None else nullcontext():
        assert restore_dump._select_database(name, DATABASES, "athens") is DATABASES[index]


@pytest.mark.parametrize("error", [BusyError("busy"), TransferError("damaged")])
@pytest.mark.parametrize("asked", [False, True])
def test_a_failed_load_is_an_error_and_a_superuser_needs_consent(tmp_path, monkeypatch, error, asked):
    declaration = Mock(assignments={"postgres@athens": Mock(stopped=False)})
    monkeypatch.setattr(restore_dump.access, "local_declaration", lambda _: declaration)
    monkeypatch.setattr("gitmesh.host.data.drivers.database.databases_of", lambda _: DATABASES)
    monkeypatch.setattr("gitmesh.host.data.executor.run_local", load := Mock(side_effect=error))
    (tmp_path / HOME).mkdir(parents=True)
    with pytest.raises(CommandError):
        restore_dump.restore_database(
            tmp_path, SHOP, None, io.BytesIO(), nullcontext(print), trust_dump=asked
        )
    assert (load.call_args.args[1].as_, load.call_args.args[1].trust_dump) == ("shop_athens", asked)


def test_a_loaded_dump_is_no_success_until_its_release_jobs_are_requested(monkeypatch):
    monkeypatch.setattr(restore_dump, "run_over_ssh", lambda *_: 255)
    with pytest.raises(CommandError):
        restore_dump.repeat_release_jobs(Path(), Target(SHOP, NODE), print)


def test_a_stopped_server_that_does_not_start_gets_no_dump_and_is_stopped_again(tmp_path, monkeypatch):
    monkeypatch.setattr(stopped_server, "_pull", pull := Mock(return_value=False))
    with pytest.raises(CommandError), stopped_server.running_server(Mock(path=tmp_path), DATABASES[0], print):
        pytest.fail("the load has begun")
    assert pull.call_count == 2
