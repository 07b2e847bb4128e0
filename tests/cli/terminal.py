"""Run gitmesh on a pseudo-terminal."""

import fcntl
import os
import pty
import signal
import subprocess
import sys
import termios
import time
from contextlib import suppress
from pathlib import Path

from tests.real import NO_SITES, PROJECT

SOURCE = f"{PROJECT}:{NO_SITES}"


def _take_terminal():
    """Make standard input the controlling terminal, so that Ctrl-C becomes a signal."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # a test run in the background ignores it
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)


def _await_sleep(pid: int):
    """Python misses a Ctrl-C that arrives between its prompt and its read, until the read returns."""
    while Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "R":
        time.sleep(0.01)


def run_on_terminal(
    folder: Path, *arguments: str, question: bytes = b"", given: bytes = b"", patches: str = ""
) -> tuple[int, str]:
    """Run gitmesh on a pseudo-terminal, answer `question` with `given`, and return (code, output).

    `patches` is Python code that runs first. Without a `question`, any prompt reads the end of its input.
    """
    start = ["-c", f"{patches}\nfrom gitmesh.cli.main import main; main()"] if patches else ["-m", "gitmesh"]
    ours, theirs = pty.openpty()
    running = subprocess.Popen(
        [sys.executable, *start, *arguments], cwd=folder, env={**os.environ, "PYTHONPATH": SOURCE},
        stdin=theirs, stdout=theirs, stderr=theirs, start_new_session=True, preexec_fn=_take_terminal,
    )  # fmt: skip
    os.close(theirs)
    said, typed = b"", False
    with suppress(OSError):  # the child closed the terminal
        while part := os.read(ours, 4096):
            said += part
            if question in said and not typed:
                _await_sleep(running.pid)
                typed = os.write(ours, given or b"\x04") > 0
    os.close(ours)
    assert typed, said.decode()
    return running.wait(timeout=30), said.decode()
