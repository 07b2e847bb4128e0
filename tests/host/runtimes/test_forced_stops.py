"""A container that outlasts its stop timeout is reported, unlike one that is only slow to exit."""

import time

import pytest

from gitmesh.fsops import RootDir
from gitmesh.host.runtimes.podman import forced_stops
from gitmesh.host.runtimes.podman.forced_stops import kill_notes, recording_kill

pytestmark = pytest.mark.real
ID = "shop@athens"


def test_only_a_kill_is_reported(podman, tmp_path, monkeypatch):
    monkeypatch.setattr(forced_stops, "podman", lambda *arguments, limit: podman.run(*arguments))

    def replace(slot, on_signal, seconds):
        log = tmp_path / slot
        log.touch()
        log.chmod(0o666)
        program = f"trap '{on_signal}' TERM; echo ready >/opt/log; while :; do sleep 0.1; done"
        options = (f"--stop-timeout={seconds}", "--rm")
        podman.start(slot, "sh", "-c", program, kept={log: "/opt/log"}, options=options)
        while not log.read_text():
            time.sleep(0.05)
        with recording_kill(root, ID, slot, podman.run("ps", "--quiet", "--no-trunc").split()):
            podman.run("rm", "--force", slot)
        return list(kill_notes(root, ID, time.time()))

    with RootDir(tmp_path) as root:
        (note,) = replace("web_a", ":", 1)
        assert "web" in note.split()
        assert not list(kill_notes(root, ID, time.time() + 3600))
        assert not list(kill_notes(root, "blog@athens", time.time()))
        assert not replace("web_b", "sleep 1.5; exit", 60)
