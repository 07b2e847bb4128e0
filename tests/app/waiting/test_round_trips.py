"""What `--sync` asks of a real sshd and real git hooks. A script stands in for systemd."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from gitmesh.app.publish import publisher
from gitmesh.app.publish.base import prepare_clone
from gitmesh.app.publish.commit_check import CommitRefusedError
from gitmesh.app.remote.waker import Waker
from gitmesh.app.roles.start_steps import wait_step
from gitmesh.app.status import mesh_status, published
from gitmesh.app.waiting.after_push import preparing_git_host
from gitmesh.app.waiting.poller import Poller
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.cli import entry_point
from gitmesh.host.node.home import SWITCHED
from gitmesh.repo.git import shared_login
from gitmesh.repo.git.origin_login import origin_login
from tests.ci.launchers import install_hooks
from tests.ci.test_bare_repo import wait_until
from tests.cli.commands.test_add import write_script
from tests.cli.commands.test_sync import NOTES
from tests.real import require
from tests.repo.sshd import serve
from tests.world import DATABASE, NODES, World, git

pytestmark = pytest.mark.real

_CONFIG = """\
Host own
  ControlPath {folder}/own-socket
Host *
  HostName 127.0.0.1
  Port {port}
  IdentityFile {folder}/sshd/operator
  UserKnownHostsFile {folder}/sshd/known_hosts
"""
_SESSION = """\
echo "$SSH_CONNECTION|$SSH_ORIGINAL_COMMAND" >> {folder}/sessions
PATH={folder}/node:$PATH
patient='s/timeout 4 cat/timeout 60 cat/; s/--wait 4 /--wait 60 /'  # for a busy test machine
eval "$(printf %s "$SSH_ORIGINAL_COMMAND" | sed -e 's|/run/gitmesh|{root}&|g' -e "$patient")"
"""
_SYSTEMCTL = """\
[ "$1" != is-active ] || flock --nonblock {folder}/service true || echo activating
[ "$1" = start ] || exit 0
if [ "$2" = --no-block ]; then
    "$0" start >/dev/null 2>&1 &
    exit
fi
exec 7>{folder}/service
flock --nonblock 7 || exec flock 7  # joins the running pull
echo pull >> {folder}/pulls
if [ -e {folder}/switches ]; then
    announce='echo notes@delphi > {root}/{switched}; sleep 0.1'
    timeout 30 sh -c "until grep -q switched {folder}/progress; do $announce; done" || exit
    rm {folder}/switches
fi
{folder}/gitmesh pull --root {root} 7>&-
"""


@pytest.fixture
def mesh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    """Return a deployed mesh whose git host and vault are on delphi."""
    require(os.geteuid() == 0, "other users would need sudo")
    require(shutil.which("ss"), "ss (iproute2) is needed")
    for name in ("world", "bin", "node", "accounts"):
        (tmp_path / name).mkdir()
    world = World.begin(tmp_path / "world", now=int(time.time()))
    world.write("modules/notes/module.yaml", NOTES)
    world.write("assignments/delphi/notes.yaml", "{}\n")
    place = f"{{repo: {world.bare}, ssh: {tmp_path}/accounts}}"
    world.write("assignments/delphi/gitmesh-git.yaml", f"holds: [mesh-git]\nplace: {place}\n")
    world.commit_push()
    world.deploy()
    world.pull("delphi")
    install_hooks(world, tmp_path)

    names = {"folder": tmp_path, "root": world.root("delphi"), "switched": SWITCHED}
    write_script(tmp_path / "session", _SESSION.format_map(names))
    write_script(tmp_path / "node/systemctl", _SYSTEMCTL.format_map(names))
    write_script(tmp_path / "bin/ssh", f'exec {shutil.which("ssh")} -F {tmp_path}/config "$@"')
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    monkeypatch.delenv("GIT_COMMITTER_DATE")  # it would date the push
    git(world.mesh, "remote", "set-url", "origin", f"ssh://origin{world.bare}")
    with serve(tmp_path / "sshd", {"operator": f"exec {tmp_path}/session;"}) as server:
        (tmp_path / "config").write_text(_CONFIG.format(folder=tmp_path, port=server.port))
        yield world


def release(world: World, value: str) -> str:
    """Change the service with --sync in a new process, and return the progress."""
    folder = world.folder.parent
    for log in ("sessions", "pulls"):
        (folder / log).write_text("")
    command = ["set", "notes", f"env.MODE={value}", "--sync", "--format=json", f"--repo={world.mesh}"]
    with (folder / "progress").open("w") as progress:
        done = subprocess.run(
            [sys.executable, "-m", "gitmesh", *command], stdout=subprocess.PIPE, stderr=progress, check=False
        )
    assert done.returncode == 0, (done.stdout, (folder / "progress").read_text())
    assert json.loads(done.stdout)["sync"]["result"] == "healthy"
    return (folder / "progress").read_text()


@pytest.mark.system
def test_release_shares_its_logins_and_announces_the_switch(mesh: World, tmp_path: Path) -> None:
    # The push outlasts the second login, as it would over a network.
    await_pull = f"timeout 30 sh -c 'until test -s {tmp_path}/pulls; do sleep 0.1; done'"
    (mesh.mesh / ".git/hooks").mkdir(exist_ok=True)
    write_script(mesh.mesh / ".git/hooks/pre-push", await_pull)
    (tmp_path / "switches").touch()  # the pull continues only after the announcement
    assert release(mesh, "first").count("switched") == 1
    # Like an older node, this pull announces nothing. The earlier announcement is still there.
    assert "switched" not in release(mesh, "second")

    sessions = [each.split("|", 1) for each in (tmp_path / "sessions").read_text().splitlines()]
    programs = [command.split()[0] for _, command in sessions]
    logins = {login for login, _ in sessions}
    assert len(logins) == 2  # one for git, and one for root
    # One fetch, and no poll of the hook. The prepared pull is the only one, so it has waited for the hook.
    assert Counter(programs[:4]) == {"git-upload-pack": 1, "git-receive-pack": 1, "sh": 2}
    assert (Counter(programs)["sh"], (tmp_path / "pulls").read_text()) == (3, "pull\n")

    listing = subprocess.check_output(["ss", "-Htn", "state", "established"], text=True)
    assert not any(f"127.0.0.1:{each.split()[1]} " in listing for each in logins)


@pytest.mark.system
def test_last_step_of_start_does_not_wait_for_the_timer(mesh: World, tmp_path: Path) -> None:
    step = wait_step(Mock(folder=mesh.mesh))
    with subprocess.Popen(["sh", "-ec", f"{step._prelude()}\n{step.script}"], start_new_session=True) as wait:
        try:
            wait_until((tmp_path / "pulls").exists)
        finally:
            os.killpg(wait.pid, signal.SIGINT)  # the other nodes never report


def test_own_ssh_settings_are_kept(mesh: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GIT_SSH_COMMAND", "ssh -4")
    assert origin_login(mesh.mesh)["GIT_SSH_COMMAND"].startswith("ssh -4 ")
    for command in ("ssh -S /tmp/own", "ssh -S none", "ssh -o ControlMaster=no", "ssh -v", "false"):
        monkeypatch.setenv("GIT_SSH_COMMAND", command)
        assert "ControlPersist" not in origin_login(mesh.mesh).get("GIT_SSH_COMMAND", "")
    monkeypatch.delenv("GIT_SSH_COMMAND")
    git(mesh.mesh, "remote", "set-url", "--push", "origin", "other-key:mesh.git")
    assert "ControlPersist" not in origin_login(mesh.mesh).get("GIT_SSH_COMMAND", "")
    git(mesh.mesh, "remote", "set-url", "--push", "origin", "own:mesh.git")
    git(mesh.mesh, "remote", "set-url", "origin", "own:mesh.git")
    assert "ControlPersist" not in origin_login(mesh.mesh).get("GIT_SSH_COMMAND", "")


def test_rejected_login_is_not_repeated(mesh: World, tmp_path: Path) -> None:
    config = tmp_path / "config"
    config.write_text(f"Host delphi\n  PubkeyAuthentication no\n{config.read_text()}")
    ssh = tmp_path / "bin/ssh"
    ssh.write_text(ssh.read_text().replace("exec ", f'echo "$*" >> {tmp_path}/calls; exec '))

    def attempts() -> int:
        calls = (tmp_path / "calls").read_text().splitlines()
        return sum("-- delphi" in each and not each.startswith("-G") for each in calls)

    def wake(*, awaits_hook: bool) -> None:
        with closing(Waker(open_mesh(mesh.mesh))) as waker:
            if awaits_hook:
                assert not waker.await_hook("delphi", str(mesh.bare), 1)
                assert not waker.unreachable
            waker.wake("delphi")
            waker.wait(30)
            assert waker.unreachable.keys() == {"delphi"}

    wake(awaits_hook=True)
    assert attempts() == 1
    with patch.dict(shared_login._early_logins), preparing_git_host(mesh.mesh):
        wake(awaits_hook=False)
    assert attempts() == 2


@pytest.mark.parametrize(
    ("command", "logs_in"),
    [("add notes", True), ("set a b=c --sync", True), ("add", False), ("exec notes -- run --sync", False)],
)
def test_only_deploying_commands_log_in_early(
    command: str, logs_in: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "mesh.yaml").touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("gitmesh.repo.git.origin_login.log_in_to_origin", log_in := Mock())
    entry_point._begin_login(command.split())
    assert log_in.called == logs_in


def test_record_is_fetched_if_the_clone_knows_a_newer_main(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.write("assignments/delphi/gitea.yaml", "values: {web.name: other.example.org}\n")
    world.commit_push()
    world.deploy()
    base = prepare_clone(OperatorClone(world.mesh))
    world.write("notes.txt", "")
    world.commit_push()
    git(world.mesh, "reset", "--quiet", "--hard", base.commit)
    monkeypatch.setattr(publisher, "fetch_deployed", fetch := Mock(wraps=publisher.fetch_deployed))
    publisher.publish(base, publisher.MeshChange("Note", {"other.txt": b""}))
    assert fetch.call_count == 1


@pytest.mark.in_process_git
def test_polls_fetch_once_and_wake_the_readers_of_new_mail(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = World.begin(tmp_path, now=int(time.time()))
    world.commit_push()  # a history makes the status cache shallow
    world.deploy()
    read = mesh_status.status_reader(world.mesh, inboxes=True)
    poller = Poller(waker := Mock(busy=()), 1, print)

    def woken_at_once() -> set[str]:
        waker.reset_mock()
        inboxes = read().inboxes
        for node in NODES:
            poller.wake(node, inputs=inboxes.get(node, 0))
        return {each.args[0] for each in waker.wake.call_args_list if not each.args[3]}

    woken_at_once()
    monkeypatch.setattr(published, "fetch", fetch := Mock(wraps=published.fetch))
    # The vault seals the password, the provider confirms it, and the vault relays that.
    world.pull("delphi")
    assert "sparta" in woken_at_once()
    world.confirm("sparta", {DATABASE: 1})
    assert woken_at_once() == {"delphi"}
    world.pull("delphi")
    assert "athens" in woken_at_once()
    assert not woken_at_once()
    assert fetch.call_count == 4


def test_record_is_fetched_again_only_to_confirm_a_refusal(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.write("assignments/delphi/gitea.yaml", "values: {web.name: other.example.org}\n")
    world.commit_push()
    world.deploy()
    monkeypatch.setattr(publisher, "fetch_deployed", fetch := Mock(wraps=publisher.fetch_deployed))
    base = prepare_clone(OperatorClone(world.mesh))
    with pytest.raises(CommitRefusedError):
        publisher.publish(base, publisher.MeshChange("Break", {"assignments/athens/unknown.yaml": b"{}\n"}))
    assert fetch.call_count == 1
    publisher.publish(base, publisher.MeshChange("Note", {"notes.txt": b""}))
    assert fetch.call_count == 1


def test_a_wait_shows_only_the_switches_of_its_own_services() -> None:
    waker = Mock(busy=(), unreachable={}, switched=["api@athens", "shop@athens", "shop@sparta"])
    lines: list[str] = []
    next(Poller(waker, 1, lines.append, ["shop@athens"]).readings(list))
    assert [each.partition(":")[0] for each in lines] == ["shop@athens", "shop@sparta"]


def test_pull_that_ends_during_a_reading_is_not_repeated_before_the_next() -> None:
    waker = Mock(busy={"delphi"}, unreachable={}, switched=[])
    poller = Poller(waker, 1, print)
    readings = poller.readings(waker.busy.clear)
    for expected in (0, 1):
        next(readings)
        poller.wake("delphi", inputs="mail")
        assert waker.wake.call_count == expected
