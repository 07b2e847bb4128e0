"""Signals reach a process under podman's names."""

import signal
import subprocess

import pytest

from gitmesh.host.node.programs import ContainerError
from gitmesh.host.runtimes.podman.signals import send_signal


@pytest.mark.parametrize(
    ("name", "number"),
    [("USR1", signal.SIGUSR1), ("SIGRTMIN+3", signal.SIGRTMIN + 3), ("RTMAX-1", signal.SIGRTMAX - 1)],
)
def test_only_valid_signals_are_sent(name: str, number: int) -> None:
    with subprocess.Popen(["sleep", "20"]) as process:
        with pytest.raises(ContainerError):
            send_signal(process.pid, "RELOAD")
        send_signal(process.pid, name)
    assert process.returncode == -number
