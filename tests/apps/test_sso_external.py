"""The first process of the sso-external container, with BusyBox's shell as in the upstream image."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from tests.apps.bundled import read_module
from tests.apps.wait import wait_until
from tests.lab.enclosure import child_pids, run_in
from tests.real import require

# Like oauth2-proxy, this reaps no processes and stops cleanly on SIGTERM.
_SERVER = """\
#!/usr/bin/env python3
import signal
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
print("started", flush=True)
signal.sigwait({signal.SIGTERM})
print("stopped")
"""


@pytest.mark.real
def test_container_reaps_orphans_and_stops_cleanly(tmp_path: Path) -> None:
    require(os.geteuid() == 0 and shutil.which("busybox"), "this test needs root and BusyBox")
    (tmp_path / "sh").symlink_to(shutil.which("busybox"))
    (tmp_path / "oauth2-proxy").write_text(_SERVER)
    (tmp_path / "oauth2-proxy").chmod(0o755)
    container = read_module("sso-external")["containers"]["forward-auth"]
    command = [*container.get("entrypoint", ["oauth2-proxy"]), *container["command"]]
    with subprocess.Popen(
        ["unshare", "--pid", "--kill-child", *command],
        env={"PATH": f"{tmp_path}:{os.environ['PATH']}"},
        stdout=subprocess.PIPE,
    ) as process:
        try:
            assert process.stdout.readline() == b"started\n"
            (first,) = child_pids(process.pid)
            children = child_pids(first)
            run_in(first, ["--pid"], ["setsid", "--fork", "true"])
            wait_until(lambda: child_pids(first) == children, within=10)
            os.kill(first, signal.SIGTERM)
            assert process.communicate(timeout=30)[0] == b"stopped\n"
        finally:
            process.kill()
