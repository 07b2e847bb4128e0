"""Waking nodes through a stand-in for ssh."""

from __future__ import annotations

import os
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from gitmesh.app.nodes.site import read_secret
from gitmesh.app.remote.access import Route
from gitmesh.app.remote.waker import MAX_CONNECTIONS, Waker

SSH = """\
#!/bin/sh
[ "$1" = -G ] && exit
until [ "$1" = -- ]; do shift; done
case $2 in
    down) echo 'No route to host' >&2; exit 255 ;;
    slow*) touch "$0.$$"; exec sleep 600 ;;
esac
"""


def test_slow_nodes_are_bounded_and_disconnected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "ssh").write_text(SSH)
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    with closing(Waker(Mock(folder=tmp_path, mesh=Mock(nodes={})))) as waker:
        for node in ("slow", "down", "up", *(f"slow{number}" for number in range(20))):
            waker.wake(node, tag=7)
        for _ in range(600):
            if len(list(tmp_path.glob("ssh.*"))) < MAX_CONNECTIONS:
                waker.wait(0.05)
        assert (waker.finished, waker.unreachable) == ({"up": 7}, {"down": "No route to host"})
    started = [each.suffix[1:] for each in tmp_path.glob("ssh.*")]
    assert len(started) == MAX_CONNECTIONS
    assert not any(Path("/proc", pid).exists() for pid in started)


def test_reading_a_secret_reuses_the_login(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "ssh").write_text('#!/bin/sh\necho "$@" >> "$0.log"\n')
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    with closing(Waker(Mock(folder=tmp_path, mesh=Mock(nodes={})))) as waker:
        waker.wake("up")
        waker.wait(30)
    read_secret(Route("up"), "gitea@up.admin")
    woken, read = (each for each in (tmp_path / "ssh.log").read_text().split() if "ControlPath=" in each)
    assert woken == read and Path(read.partition("=")[2]).parent.is_dir()


def test_node_rests_after_a_long_pull(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Mock(return_value=0)
    pull = Mock(side_effect=lambda *_: clock.configure_mock(return_value=clock() + 60))
    monkeypatch.setattr("gitmesh.app.remote.waker.monotonic", clock)
    monkeypatch.setattr(Waker, "_run_as_root", pull)
    with closing(Waker(Mock())) as waker:
        for rest, pulls in ((0, 1), (4, 1), (1, 2)):
            clock.return_value += rest
            waker.wake("up", every=5)
            while waker.busy:
                waker.wait(1)
            assert pull.call_count == pulls
