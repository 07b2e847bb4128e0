"""A pull may stop a container that systemd is still starting, for example after a boot."""

import sys

import pytest

from tests.lab.lab import lab

STOP = """
import subprocess
from gitmesh.host.node.programs import stop_container
start = "systemd-run --no-block --unit=slow --service-type=forking sh -c".split()
subprocess.run([*start, "echo >/run/begun; sleep 2; touch /run/whole; sleep 600 &"], check=True)
open("/run/begun").read()
stop_container("slow.service")
"""


@pytest.mark.real
def test_stop_waits_for_a_start_in_progress(tmp_path):
    with lab(tmp_path / "lab", {"athens": 11}, public="athens") as booted:
        athens = booted["athens"]
        athens.run("mkfifo", "/run/begun")
        athens.run(sys.executable, "-c", STOP)
        assert (
            athens.shell("ls /run/whole; systemctl is-active slow", check=False) == "/run/whole\ninactive\n"
        )
