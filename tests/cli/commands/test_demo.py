"""`gitmesh demo` with and without PostgreSQL, and when interrupted."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from gitmesh.app.demo_mesh import reserve_ports
from gitmesh.app.demo_postgres import PostgresServer, PostgresStartError, find_postgres
from gitmesh.cli.commands import demo
from gitmesh.cli.commands.demo import DemoStory
from gitmesh.cli.main import cli
from tests.real import require
from tests.world import git

STEPS = [f"[{number}] " for number in range(1, 7)]
SECRETS = "run/gitmesh/secrets"


class FakeServer:
    """A server that was started and may be stopped."""

    stopped = False

    def stop(self) -> None:
        self.stopped = True


@pytest.fixture
def open_folder(tmp_path: Path) -> Iterator[Path]:
    """Make the temporary directory accessible to the `postgres` user."""
    for each in (tmp_path, *tmp_path.parents):
        if each.stat().st_uid == os.geteuid() and not each.stat().st_mode & 0o001:
            each.chmod(each.stat().st_mode | 0o011)
    yield tmp_path


@pytest.mark.integration
@pytest.mark.rule("B11", "C10")
def test_demo_without_postgresql_skips_login(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(demo, "find_postgres", lambda: None)
    done = CliRunner().invoke(cli, ["demo", "--keep", str(tmp_path / "hellas")])
    assert done.exit_code == 0, done.output
    for step in STEPS:
        assert f"\n{step}" in done.output
    assert "No PostgreSQL is installed here, so sparta keeps waiting" in done.output
    assert "GITEA__database__HOST=(waiting)" in done.output
    assert "the login is skipped.\nRun `apt-get install postgresql" in done.output
    assert "Logged in" not in done.output
    assert done.output.count("gitea@athens is waiting for it") == 2
    assert "deploy 1 is current; no changes" in done.output
    assert done.output.splitlines()[-1].startswith("  gitmesh overview --serve --repo /")
    git(tmp_path / "hellas/mesh", "push")


@pytest.mark.parametrize("wrong", [PostgresStartError("no room"), OSError("no such program")])
def test_a_postgresql_that_does_not_start_is_not_fatal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], wrong: Exception
) -> None:
    story = DemoStory(tmp_path)
    secret = story.node("sparta") / SECRETS / "postgres@sparta/postgres/run/secrets/postgres_password_file"
    secret.parent.mkdir(parents=True)
    secret.write_text("GMCANARY")
    described = story.node("sparta") / "var/lib/gitmesh/files/postgres@sparta/postgres.json"
    described.parent.mkdir(parents=True)
    described.write_text('{"publish": [{"address": "127.0.0.12", "port": "31000"}]}')

    def start(_: object) -> None:
        raise wrong

    monkeypatch.setattr(demo, "find_postgres", lambda: tmp_path)
    monkeypatch.setattr(PostgresServer, "start", start)
    assert not story._start_postgres()
    assert story.server is None
    output = capsys.readouterr().out
    assert f"PostgreSQL failed to start, so sparta keeps waiting: {wrong}" in output
    assert "GMCANARY" not in output


@pytest.mark.parametrize(
    "ending", [KeyboardInterrupt(), signal.SIGTERM, signal.SIGHUP, ValueError("a mistake")]
)
def test_server_is_stopped_on_any_exit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ending: BaseException | signal.Signals
) -> None:
    server = FakeServer()

    def tell(story: DemoStory) -> None:
        monkeypatch.setattr(story, "server", server)
        if isinstance(ending, BaseException):
            raise ending
        signal.raise_signal(ending)

    monkeypatch.setattr(DemoStory, "tell", tell)
    before = signal.getsignal(signal.SIGTERM)
    done = CliRunner().invoke(cli, ["demo", "--keep", str(tmp_path / "hellas")])
    assert done.exit_code != 0
    assert server.stopped
    assert f"Everything is in {tmp_path / 'hellas'}" in done.output
    assert signal.getsignal(signal.SIGTERM) is before


@pytest.mark.real
def test_ctrl_c_stops_the_real_server(open_folder: Path) -> None:
    require(find_postgres(), "no PostgreSQL is installed")
    folder = open_folder / "hellas"
    running = subprocess.Popen(
        [sys.executable, "-m", "gitmesh", "demo", "--keep", str(folder)],
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, start_new_session=True,
    )  # fmt: skip
    pid = folder / "postgres/postmaster.pid"
    until = time.monotonic() + 60
    while not pid.exists() and running.poll() is None and time.monotonic() < until:
        time.sleep(0.05)
    assert pid.exists(), running.communicate()[0]
    os.killpg(running.pid, signal.SIGINT)
    said, _ = running.communicate(timeout=60)
    assert running.returncode == 130, said
    assert "interrupted" in said
    assert "Traceback" not in said
    assert not _is_running(pid)


def test_concurrent_demos_use_different_ports() -> None:
    first, held = reserve_ports()
    second, other = reserve_ports()
    assert second == first - 1000
    held.close()
    with socket.socket() as server:
        server.bind(("127.0.0.12", first))
        server.listen()
        third, last = reserve_ports()
        assert third == second - 1000, "another program has that port"
    other.close()
    last.close()
    assert reserve_ports()[0] == first


def test_existing_directory_is_not_touched(tmp_path: Path) -> None:
    (tmp_path / "mine").write_text("keep")
    done = CliRunner().invoke(cli, ["demo", "--keep", str(tmp_path)])
    assert done.exit_code == 1
    assert done.output == f"error: {tmp_path} already exists\n  try: gitmesh demo --keep {tmp_path}-2\n"
    assert [each.name for each in tmp_path.iterdir()] == ["mine"]


def _is_running(pid: Path) -> bool:
    """Return whether the process in a PID file is running. A killed server leaves the file behind."""
    try:
        os.kill(int(pid.read_text().split()[0]), 0)
    except (FileNotFoundError, ProcessLookupError):
        return False
    return True
