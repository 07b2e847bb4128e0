"""Fetching and pushing with real remotes over file and SSH transports."""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest

from benchmarks.wire import TrafficCounter
from gitmesh.app.workspace.origin import operator_access
from gitmesh.repo.git.objects import MalformedCommitError, read_files, write_commit
from gitmesh.repo.git.transport import (
    Access,
    DamagedRepoError,
    PushDeclinedError,
    PushRaceError,
    RemoteError,
    RepoError,
    ResourceLimits,
    Update,
    fetch,
    init_bare,
    push,
    rebuild,
    remote_refs,
)
from tests.real import PROJECT, require
from tests.repo.sshd import serve

pytestmark = pytest.mark.integration

ATHENS = "refs/gitmesh/node/athens"


def commit(repo: Path, content: bytes, when: int = 1_700_000_000) -> str:
    return write_commit(repo, {"slice.json": content}, [], message="x", when=when, author="controller")


def git(repo: Path, *arguments: str) -> str:
    done = subprocess.run(["git", "-C", repo, *arguments], capture_output=True, text=True, check=True)
    return done.stdout.strip()


@pytest.fixture
def served(tmp_path: Path) -> Path:
    """Create a remote with three node refs and a deploy branch."""
    repo = tmp_path / "served.git"
    init_bare(repo)
    for ref in (ATHENS, ATHENS + "2", ATHENS + "-east", "refs/heads/deploy"):
        git(repo, "update-ref", ref, commit(repo, ref.encode()))
    return repo


@pytest.fixture
def own(tmp_path: Path) -> Path:
    repo = tmp_path / "own.git"
    init_bare(repo)
    return repo


@pytest.mark.parametrize("scheme", ["", "file://"])
def test_a_fetch_takes_the_named_refs_and_nothing_else(served: Path, own: Path, scheme: str) -> None:
    found = fetch(own, f"{scheme}{served}", [ATHENS, "refs/heads/deploy:refs/gitmesh/deploy"])
    assert found.keys() == {ATHENS, "refs/heads/deploy"}
    assert read_files(own, found[ATHENS]) == {"slice.json": ATHENS.encode()}
    assert git(own, "for-each-ref", "--format=%(refname)").split() == ["refs/gitmesh/deploy", ATHENS]
    assert not (own / "FETCH_HEAD").exists()
    assert fetch(own, str(served), [ATHENS]) == {ATHENS: found[ATHENS]}


@pytest.mark.rule("E7")
def test_fetch_transfers_only_deltas(
    served: Path, own: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    wire = TrafficCounter.make(tmp_path / "programs")
    monkeypatch.setenv("PATH", wire.environment["PATH"])
    lines = [os.urandom(32).hex() for _ in range(10_000)]
    for number in range(4):
        lines[number] = "changed"
        git(served, "update-ref", ATHENS, commit(served, "\n".join(lines).encode()))
        found = fetch(own, f"file://{served}", [ATHENS], newest=True)
        assert read_files(own, found[ATHENS])["slice.json"].decode().split("\n") == lines
    first, *others = (int(line) for line in wire.log.read_text().splitlines())
    assert first > 300_000 and max(others) < 2000


def test_missing_ref_is_omitted(served: Path, own: Path) -> None:
    asked = [ATHENS, "refs/gitmesh/sealed/athens", "refs/heads/deploy", "refs/heads/gone"]
    for _ in range(2):
        assert fetch(own, str(served), asked).keys() == {ATHENS, "refs/heads/deploy"}
    assert git(own, "for-each-ref", "--format=%(refname)").split() == [ATHENS, "refs/heads/deploy"]
    git(served, "update-ref", "-d", ATHENS)
    assert fetch(own, str(served), [ATHENS]) == {}
    assert fetch(own, str(served), []) == {}


def test_fetch_tolerates_thousands_of_missing_refs(served: Path, own: Path) -> None:
    """This happens with the report refs of a large mesh whose nodes have not pulled yet."""
    absent = [f"refs/gitmesh/node/n{number}" for number in range(2000)]
    assert fetch(own, str(served), absent) == {}
    assert fetch(own, str(served), [ATHENS, *absent]).keys() == {ATHENS}
    assert git(own, "for-each-ref", "--format=%(refname)").split() == [ATHENS]


def test_refs_sharing_a_prefix_are_fetched_separately(served: Path, own: Path) -> None:
    for name in ("1", "12", "123", "2"):
        git(served, "update-ref", f"refs/gitmesh/shard/{name}", commit(served, name.encode()))
    asked = [f"refs/gitmesh/shard/{name}" for name in ("1", "12", "20", "9")]
    assert fetch(own, str(served), asked).keys() == {"refs/gitmesh/shard/1", "refs/gitmesh/shard/12"}
    names = git(own, "for-each-ref", "--format=%(refname)").split()
    assert names == ["refs/gitmesh/shard/1", "refs/gitmesh/shard/12"]


def test_wildcard_fetches_all_matching_refs(served: Path, own: Path) -> None:
    asked = ["refs/gitmesh/node/*", "+refs/heads/*:refs/seen/*", "refs/gitmesh/fresh", ATHENS]
    nodes = {ATHENS, ATHENS + "2", ATHENS + "-east"}
    for _ in range(2):
        found = fetch(own, str(served), asked)
        assert found.keys() == nodes | {"refs/heads/deploy"}
        assert found[ATHENS + "2"] == git(served, "rev-parse", ATHENS + "2")
    git(served, "update-ref", "-d", ATHENS + "2")
    assert fetch(own, str(served), asked).keys() == nodes - {ATHENS + "2"} | {"refs/heads/deploy"}
    names = git(own, "for-each-ref", "--format=%(refname)").split()
    assert names == [ATHENS, ATHENS + "-east", "refs/seen/deploy"]
    git(served, "update-ref", "refs/gitmesh/fresh", found[ATHENS])
    assert "refs/gitmesh/fresh" in fetch(own, str(served), asked)
    assert fetch(own, str(served), ["refs/gitmesh/node/athens-*"]).keys() == {ATHENS + "-east"}
    assert fetch(own, str(served), ["refs/gitmesh/none/*"]) == {}


def test_rewritten_ref_is_fetched(served: Path, own: Path) -> None:
    fetch(own, str(served), [ATHENS])
    newer = commit(served, b"newer")
    git(served, "update-ref", ATHENS, newer)
    assert fetch(own, str(served), [ATHENS]) == {ATHENS: newer}
    git(served, "update-ref", ATHENS, commit(served, b"older"))
    assert fetch(own, str(served), [ATHENS, "refs/heads/gone"])[ATHENS] != newer


def test_many_packs_become_one(served: Path, own: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gitmesh.repo.git.transport.PACKS", 3)
    pushed = commit(own, b"a report that was pushed, and that nothing here refers to")
    for turn in range(6):
        git(served, "update-ref", ATHENS, commit(served, b"%d" % turn))
        found = fetch(own, str(served), [ATHENS])
    assert read_files(own, found[ATHENS]) == {"slice.json": b"5"}
    assert len(list(own.glob("objects/pack/*.pack"))) <= 3
    assert not (own / "objects" / pushed[:2] / pushed[2:]).exists()


def test_repeated_pushes_do_not_accumulate_files(
    served: Path, own: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Hourly reports must not accumulate: git cleans up the server, and fetch cleans up locally."""
    for key, value in (("gc.autoPackLimit", "5"), ("gc.autoDetach", "false")):
        git(served, "config", key, value)
    monkeypatch.setattr("gitmesh.repo.git.transport.MAX_LOOSE_PER_FOLDER", 0)
    ref, before = "refs/gitmesh/report/athens", ""
    for turn in range(20):
        new = commit(own, b"%d" % turn)
        push(own, str(served), [Update(ref, new, expect=before)])
        before = new
    assert len(list(served.glob("objects/??/*"))) <= 12, "those that it began with"
    assert len(list(served.glob("objects/pack/*.pack"))) <= 6
    while not list(own.glob("objects/17/*")):
        turn += 1
        commit(own, b"%d" % turn)
    fetch(own, str(served), [ref])
    assert not list(own.glob("objects/??/*")) and read_files(own, before)


@pytest.mark.rule("S31", "F6")
def test_row_31_repeated_large_fetches_do_not_fill_disk(served: Path, own: Path) -> None:
    limits = ResourceLimits(file=3 << 20)
    for turn in range(8):
        git(served, "update-ref", ATHENS, commit(served, os.urandom(1 << 20)))
        found = fetch(own, str(served), [ATHENS], limits)
        kept = sum(each.stat().st_size for each in own.rglob("*") if each.is_file())
        assert kept < 6 << 20, turn
    assert len(read_files(own, found[ATHENS])["slice.json"]) == 1 << 20


@pytest.mark.parametrize("state", ["new", "damaged", "missing", "silent"])
def test_listing_by_prefix_equals_the_full_listing(served: Path, tmp_path: Path, monkeypatch, state) -> None:
    cache, patterns = tmp_path / "listing.git", [ATHENS, "refs/heads/*", "refs/absent"]
    git(served, "update-ref", f"{ATHENS}2", ATHENS)
    if state != "missing":
        init_bare(cache)
    if state == "damaged":
        (cache / "HEAD").write_text("damaged")
    if state == "silent":
        monkeypatch.setattr("gitmesh.repo.git.run.TRACE_VARIABLES", {})
    before = sorted(cache.rglob("*"))
    assert remote_refs(str(served), patterns, cache=cache) == remote_refs(str(served), patterns) != {}
    assert sorted(cache.rglob("*")) == before
    with pytest.raises(RemoteError):
        remote_refs(str(tmp_path / "gone"), patterns, cache=cache)


def test_remote_refs(served: Path) -> None:
    assert remote_refs(str(served), [ATHENS]) == {ATHENS: git(served, "rev-parse", ATHENS)}
    assert len(remote_refs(str(served))) == 4


# --- pushing -------------------------------------------------------------------------------------------


def test_push_checks_expected_commit(served: Path, own: Path) -> None:
    first, second, third = (commit(own, content) for content in (b"1", b"2", b"3"))
    report = "refs/gitmesh/report/athens"
    push(own, str(served), [Update(report, first, expect="")])
    with pytest.raises(PushRaceError) as caught:
        push(own, str(served), [Update(report, second, expect="")])
    assert caught.value.refs.keys() == {report}
    push(own, str(served), [Update(report, second, expect=first)])
    with pytest.raises(PushRaceError):
        push(own, str(served), [Update(report, third, expect=first)])
    with pytest.raises(PushRaceError):
        push(own, str(served), [Update(report, third)])
    assert remote_refs(str(served), [report]) == {report: second}
    push(own, str(served), [Update(report, third, force=True)])
    push(own, str(served), [Update(report, None, expect=third)])
    assert remote_refs(str(served), [report]) == {}


def test_an_atomic_push_is_all_or_nothing(served: Path, own: Path) -> None:
    new = commit(own, b"new")
    updates = [Update("refs/heads/a", new, expect=""), Update(ATHENS, new, expect="")]
    with pytest.raises(PushRaceError) as caught:
        push(own, str(served), updates, atomic=True)
    assert ATHENS in caught.value.refs
    assert remote_refs(str(served), ["refs/heads/a"]) == {}
    with pytest.raises(PushRaceError):
        push(own, str(served), updates)
    assert remote_refs(str(served), ["refs/heads/a"]) == {"refs/heads/a": new}


def test_of_two_racing_pushes_one_wins(served: Path, own: Path, tmp_path: Path) -> None:
    other = tmp_path / "other.git"
    init_bare(other)
    before = ""

    def attempt(repo: Path, content: bytes) -> str | None:
        mine = commit(repo, content)
        try:
            push(repo, str(served), [Update("refs/heads/race", mine, expect=before)])
        except PushRaceError:
            return None
        return mine

    with ThreadPoolExecutor(2) as pool:
        for turn in range(15):
            won = list(pool.map(attempt, (own, other), (b"own %d" % turn, b"other %d" % turn)))
            assert len([name for name in won if name]) == 1
            before = remote_refs(str(served), ["refs/heads/race"])["refs/heads/race"]
            assert before in won


def test_hook_message_is_reported(served: Path, own: Path) -> None:
    hook = served / "hooks" / "pre-receive"
    hook.parent.mkdir()
    # Gitea surrounds its message with empty `error:` lines.
    hook.write_text("#!/bin/sh\nprintf 'error:\\nerror: %s\\nerror:\\n' 'x is protected' >&2\nexit 1\n")
    hook.chmod(0o755)
    with pytest.raises(PushDeclinedError) as refused:
        push(own, str(served), [Update("refs/heads/x", commit(own, b"x"), expect="")])
    assert str(refused.value) == "x is protected"


@pytest.mark.parametrize("atomic", [True, False])
def test_conflicting_branch_is_reported(served: Path, own: Path, atomic: bool) -> None:
    git(served, "update-ref", "refs/heads/live/staging", ATHENS)
    with pytest.raises(PushDeclinedError, match="'refs/heads/live/staging' exists"):
        push(own, str(served), [Update("refs/heads/live", commit(own, b"x"), expect="")], atomic=atomic)


@pytest.mark.parametrize("atomic", [True, False])
def test_server_lock_is_retried_then_reported(served, own, monkeypatch, atomic) -> None:
    lock, updates = served / "refs/heads/x.lock", [Update("refs/heads/x", commit(own, b"x"), expect="")]
    lock.touch()
    monkeypatch.setattr("gitmesh.repo.git.transport._LOCK_WAIT_SECONDS", 0)
    with pytest.raises(RemoteError, match=f"remove {lock} on the git server"):
        push(own, str(served), updates, atomic=atomic)
    monkeypatch.setattr("gitmesh.repo.git.transport.time", SimpleNamespace(sleep=lambda _: lock.unlink()))
    push(own, str(served), updates, atomic=atomic)


def test_broken_server_ref_is_a_remote_error(served: Path, own: Path) -> None:
    (served / "refs/heads/broken").write_text(f"{'1' * 40}\n")
    with pytest.raises(RemoteError, match="refs/heads/broken"):
        push(own, str(served), [Update("refs/heads/x", commit(own, b"x"), expect="")], atomic=True)


def test_empty_server_ref_is_reported_with_fix(served: Path, own: Path) -> None:
    (served / ATHENS).parent.mkdir(parents=True, exist_ok=True)
    (served / ATHENS).write_text("")
    updates = [Update("refs/heads/x", commit(own, b"x"), expect="")]
    with pytest.raises(RemoteError, match="a power cut"):
        fetch(own, str(served), [ATHENS])
    with pytest.raises(RemoteError, match=f"{ATHENS} is broken on the git server") as raised:
        push(own, str(served), updates)
    subprocess.run(["sh", "-c", raised.value.command], cwd=served, check=True)
    push(own, str(served), updates)


@pytest.mark.parametrize(
    "framed",
    [
        "error:\nerror: {}\nerror:",
        "remote: \nremote: ====\nremote: \nremote: {}\nremote: \nremote: ====\nremote: ",
        "ERROR: {}\nFingerprint:\nSHA256:x",
    ],
    ids=["gitea", "gitlab", "github"],
)
def test_ssh_server_message_is_reported(own: Path, tmp_path: Path, monkeypatch, framed: str) -> None:
    why, url = "This key has expired.", "ssh://git@forge.invalid:2222/ops/hellas.git"
    (tmp_path / "ssh").write_text(f"#!/bin/sh\necho '{framed.format(why)}' >&2; exit 1\n")
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    with pytest.raises(RemoteError) as refused:
        fetch(own, url, [ATHENS])
    assert str(refused.value).endswith(f"hellas.git: {why}")
    assert refused.value.command == f"git ls-remote {url}"


@pytest.mark.parametrize(("status", "told"), [(403, "It is archived."), (301, "has moved")])
def test_http_server_message_is_reported(own: Path, status: int, told: str) -> None:
    def answer(listening: socket.socket) -> None:
        with listening.accept()[0] as connection:
            connection.recv(4096)
            head = f"HTTP/1.0 {status} No\r\nLocation: /new\r\nContent-Type: text/plain\r\n\r\n"
            connection.sendall(f"{head}It is archived.\n".encode())

    with socket.create_server(("127.0.0.1", 0)) as listening, ThreadPoolExecutor() as pool:
        pool.submit(answer, listening)
        url = f"http://127.0.0.1:{listening.getsockname()[1]}/hellas.git"
        with pytest.raises(RemoteError, match=f"{status}.*{told}"):
            fetch(own, url, [ATHENS], access=Access(plain_http=True))


def test_denied_non_fast_forward_is_not_a_race(served: Path, own: Path) -> None:
    git(served, "config", "receive.denyNonFastForwards", "true")
    before = remote_refs(str(served))["refs/heads/deploy"]
    with pytest.raises(PushDeclinedError, match="denying non-fast-forward refs/heads/deploy"):
        push(own, str(served), [Update("refs/heads/deploy", commit(own, b"other"), expect=before)])


# --- errors with suggested fixes -----------------------------------------------------------------------


def test_missing_remote_is_reported(own: Path, tmp_path: Path) -> None:
    with pytest.raises(RemoteError, match="does not appear to be a git repository") as caught:
        fetch(own, str(tmp_path / "none.git"), [ATHENS])
    assert caught.value.command


def test_credentials_are_not_told(own: Path) -> None:
    url = "https://athens:GMCANARY-token@127.0.0.1:1/mesh.git"
    for attempt in (
        lambda: fetch(own, url, [ATHENS]),
        lambda: push(own, url, [Update(ATHENS, commit(own, b"x"))]),
        lambda: remote_refs(url),
    ):
        with pytest.raises(RemoteError) as caught:
            attempt()
        assert "127.0.0.1" in caught.value.message
        assert "GMCANARY" not in caught.value.message + str(caught.value.command)


@pytest.mark.rule("S30")
@pytest.mark.parametrize(
    "url", ["http://127.0.0.1:1/x", "git://127.0.0.1:1/x", "ext::sh -c true", "ftp://127.0.0.1/x"]
)
def test_row_30_other_protocols_are_rejected(own: Path, url: str) -> None:
    with pytest.raises(RemoteError, match="not allowed"):
        fetch(own, url, [ATHENS])


def test_plain_http_can_be_enabled(own: Path) -> None:
    with pytest.raises(RemoteError) as caught:
        fetch(own, "http://127.0.0.1:1/x", [ATHENS], access=Access(plain_http=True))
    assert "not allowed" not in caught.value.message


@pytest.mark.real
def test_foreign_owner_is_reported_with_fix(served: Path, own: Path) -> None:
    require(os.geteuid() == 0, "only root can give a repository to another user")
    subprocess.run(["chown", "-R", "65534", served], check=True)
    with pytest.raises(RemoteError, match="belongs to another user") as caught:
        fetch(own, f"file://{served}", [ATHENS])
    assert caught.value.command
    subprocess.run(caught.value.command, shell=True, check=True)
    assert ATHENS in fetch(own, f"file://{served}", [ATHENS])
    with pytest.raises(RemoteError, match="belongs to another user") as caught:
        remote_refs(str(served))
    assert caught.value.command == f"sudo chown -R $(id -u) {served}"


# --- kills and damage ----------------------------------------------------------------------------------


@pytest.mark.rule("S32")
def test_row_32_ctrl_c_ends_the_child_and_leaves_the_repository_usable(served: Path, own: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}/mesh.git"
        program = (
            "from pathlib import Path\nfrom gitmesh.repo.git.transport import *\n"
            f"fetch(Path({str(own)!r}), {url!r}, ['refs/x'], access=Access(plain_http=True))"
        )
        child = subprocess.Popen(
            [sys.executable, "-c", program], cwd=PROJECT, stderr=subprocess.PIPE, text=True
        )
        silent.settimeout(30)
        connection, _ = silent.accept()
        with connection:
            child.send_signal(signal.SIGINT)
            _, errors = child.communicate(timeout=30)
    assert "KeyboardInterrupt" in errors
    assert subprocess.run(["pgrep", "-f", url], capture_output=True, check=False).stdout == b""
    assert ATHENS in fetch(own, str(served), [ATHENS])


@pytest.mark.rule("S32")
def test_row_32_leftovers_of_killed_fetch_are_removed(served: Path, own: Path) -> None:
    for left in ("packed-refs.lock", "config.lock", f"{ATHENS}.lock", "objects/pack/tmp_pack_x"):
        (own / left).parent.mkdir(parents=True, exist_ok=True)
        (own / left).write_bytes(b"half")
    assert ATHENS in fetch(own, str(served), [ATHENS])
    assert not list(own.glob("refs/**/*.lock"))


@pytest.mark.rule("S32")
@pytest.mark.parametrize("harm", ["gone", "empty", "short", "noise"])
def test_row_32_any_damaged_repository_file_is_recoverable(served: Path, tmp_path: Path, harm: str) -> None:
    first = tmp_path / "first.git"
    init_bare(first)
    asked = [ATHENS, "refs/heads/deploy"]
    git(first, "fetch", "-q", str(served), f"{ATHENS}:{ATHENS}")
    whole = {ref: read_files(first, commit) for ref, commit in fetch(first, str(served), asked).items()}
    names = sorted(path.relative_to(first) for path in first.rglob("*") if path.is_file())
    assert len(names) > 8
    for name in names:
        own = tmp_path / "own.git"
        shutil.copytree(first, own)
        content = (own / name).read_bytes()
        (own / name).chmod(0o644)
        broken = {"empty": b"", "short": content[: len(content) // 2], "noise": b"\xff" * 50}
        (own / name).unlink() if harm == "gone" else (own / name).write_bytes(broken[harm])
        try:
            found = {ref: read_files(own, commit) for ref, commit in fetch(own, str(served), asked).items()}
        except (DamagedRepoError, MalformedCommitError):
            rebuild(own)
            found = {ref: read_files(own, commit) for ref, commit in fetch(own, str(served), asked).items()}
        assert found == whole, name
        shutil.rmtree(own)


def test_foreign_repository_is_never_rebuilt(tmp_path: Path) -> None:
    subprocess.run(["git", "init", "-q", "--bare", tmp_path / "theirs.git"], check=True)
    with pytest.raises(RepoError, match="not created by gitmesh"):
        rebuild(tmp_path / "theirs.git")
    assert (tmp_path / "theirs.git" / "HEAD").exists()


# --- ssh -----------------------------------------------------------------------------------------------


@pytest.mark.real
def test_fetch_and_push_over_ssh(served: Path, own: Path, tmp_path: Path) -> None:
    with serve(tmp_path / "sshd", {"athens": "GITMESH_NODE=athens"}) as server:
        access = Access(ssh=server.options("athens"))
        url = server.url(served)
        assert fetch(own, url, [ATHENS, "refs/gitmesh/none"], access=access).keys() == {ATHENS}
        new = commit(own, b"over ssh")
        push(own, url, [Update("refs/gitmesh/report/athens", new, expect="")], access=access)
        assert git(served, "rev-parse", "refs/gitmesh/report/athens") == new
        with pytest.raises(RemoteError, match="Permission denied"):
            fetch(own, url, [ATHENS], access=Access(ssh=server.options("stranger")))


@pytest.mark.real
@pytest.mark.parametrize("setting", ["GIT_SSH_COMMAND", "core.sshCommand", "GIT_SSH"])
def test_only_operators_use_their_ssh_command(served, own, tmp_path, monkeypatch, setting) -> None:
    clone, script = tmp_path / "clone", tmp_path / "my ssh"
    git(tmp_path, "init", "-q", "clone")
    with serve(tmp_path / "sshd", {"athens": "GITMESH_NODE=athens"}) as server:
        command = shlex.join(["ssh", *server.options("athens")])
        script.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        script.chmod(0o755)
        if setting == "core.sshCommand":
            git(clone, "config", setting, command)
        else:
            monkeypatch.setenv(setting, str(script) if setting == "GIT_SSH" else command)
        assert fetch(own, server.url(served), [ATHENS], access=operator_access(clone, None))
        with pytest.raises(RemoteError, match="Permission denied"):
            fetch(own, server.url(served), [ATHENS], access=Access(server.options("stranger"), helpers=clone))


@pytest.mark.real
@pytest.mark.rule("S30")
def test_row_30_a_changed_host_key_is_refused(served: Path, own: Path, tmp_path: Path) -> None:
    with serve(tmp_path / "sshd", {"athens": "GITMESH_NODE=athens"}) as server:
        access = Access(ssh=server.options("athens"))
        server.know("stranger")
        with pytest.raises(RemoteError, match="host key") as caught:
            fetch(own, server.url(served), [ATHENS], access=access)
        # As on a node, the known_hosts file is not the default one. The port is non-standard too.
        assert str(server.folder) in str(caught.value.command)
        subprocess.run(str(caught.value.command), shell=True, check=True, capture_output=True)
        with pytest.raises(RemoteError, match="host key") as caught:
            push(own, server.url(served), [Update("refs/heads/x", commit(own, b"x"))], access=access)
        assert f":{server.port}/" in str(caught.value.command)
        as_a_node = Access(ssh=(*access.ssh, "-o", "StrictHostKeyChecking=accept-new"))
        assert fetch(own, server.url(served), [ATHENS], access=as_a_node)


@pytest.mark.real
@pytest.mark.rule("S31")
def test_unresponsive_ssh_server_is_detected(served: Path, own: Path, tmp_path: Path) -> None:
    """Simulate a pulled cable: the connection stays open, and the overall timeout takes minutes."""
    session = tmp_path / "session"
    gone = f"echo $PPID > {session}; kill -STOP $PPID;"
    with serve(tmp_path / "sshd", {"athens": gone}) as server:
        access = Access(ssh=server.options("athens"))
        try:
            with pytest.raises(RemoteError, match="not responding"):
                fetch(own, server.url(served), [ATHENS], access=access)
        finally:
            os.kill(int(session.read_text()), signal.SIGKILL)


def test_interrupted_push_of_many_refs_keeps_its_progress(served, own):
    hook = served / "hooks/pre-receive"
    hook.parent.mkdir()
    hook.write_text("#!/bin/sh\n! grep -q sealed/59\n")
    hook.chmod(0o755)
    new = commit(own, b"sealed")
    updates = [Update(f"refs/gitmesh/sealed/{number}", new) for number in range(60)]
    for atomic, kept in ((True, 0), (False, 50)):
        with pytest.raises(PushDeclinedError):
            push(own, str(served), updates, atomic=atomic)
        assert len(remote_refs(str(served), ["refs/gitmesh/sealed/*"])) == kept


BRANCHES = ("refs/heads/main", "refs/heads/deploy")


def advance(repo: Path, ref: str) -> None:
    """Add a commit to the branch's history."""
    parents = git(repo, "for-each-ref", "--format=%(objectname)", ref).split()
    tip = write_commit(repo, {"file": ref.encode()}, parents, message="x", when=1, author="controller")
    git(repo, "update-ref", ref, tip)


def test_renewed_shallow_marker_still_covers_unchanged_branches(served: Path, own: Path) -> None:
    for ref in BRANCHES:
        advance(served, ref)
    fetch(own, served.as_uri(), BRANCHES, newest=True)
    marker = own / "shallow"
    os.utime(marker, (0, 0))
    advance(served, "refs/heads/main")
    tips = fetch(own, served.as_uri(), BRANCHES, newest=True)
    assert set(tips.values()) <= set(marker.read_text().split())

    os.utime(marker, (0, 0))
    fetch(own, served.as_uri(), BRANCHES, newest=True)
    assert marker.stat().st_mtime > 0, "an idle fetch renews the marker too"


def test_missing_history_is_local_damage(served: Path, own: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Earlier releases deleted the shallow marker. Callers rebuild a damaged cache."""
    advance(served, "refs/heads/deploy")
    fetch(own, served.as_uri(), BRANCHES, newest=True)
    (own / "shallow").unlink()
    advance(served, "refs/heads/main")
    monkeypatch.setattr("gitmesh.repo.git.transport.PACKS", 0)
    with pytest.raises(DamagedRepoError):
        fetch(own, served.as_uri(), BRANCHES, newest=True)
