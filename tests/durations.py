"""A pytest plugin that records how long each test takes, including its fixtures.

`python -m tests.durations [RECORD]` rewrites `slow_files.tsv` from a record, by default that of the last
`./dev test --all`.
"""

import os
import sys
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest

from tests.real import PROJECT

SLOW_FILES = PROJECT / "tests/slow_files.tsv"
_SLOW_SECONDS = 30
_ACCOUNTING = Path("/sys/fs/cgroup/cpuacct")


def pytest_addoption(parser):
    parser.addoption("--record-durations", metavar="FILE", help="write each test's seconds to this file")
    parser.addoption("--slowest-files", type=int, metavar="N", help="list the N slowest recorded files")


def pytest_configure(config):
    if not (name := config.getoption("record_durations")):
        return
    record = Path(name).absolute()
    if not hasattr(config, "workerinput"):
        record.parent.mkdir(parents=True, exist_ok=True)
        record.write_text("")
    config.pluginmanager.register(Recorder(record))


class Recorder:
    """Appends a line after each test: its seconds, its CPU seconds if they are known, and its id."""

    def __init__(self, record):
        self._record, self._cpu = record, CpuMeter()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item):
        began, used = time.monotonic(), self._cpu.read()
        try:
            return (yield)
        finally:
            seconds = time.monotonic() - began
            cpu_seconds = "" if used is None else f"{self._cpu.read() - used:.3f}"
            with self._record.open("a") as file:
                file.write(f"{seconds:.3f}\t{cpu_seconds}\t{item.nodeid}\n")

    def pytest_terminal_summary(self, terminalreporter, config):
        if count := config.getoption("slowest_files"):
            terminalreporter.section(f"slowest files (every test: {self._record})")
            for line in format_table(self._record)[: count + 1]:
                terminalreporter.line(line)

    def pytest_unconfigure(self):
        self._cpu.close()


class CpuMeter:
    """Counts the CPU time of this process and all of its descendants, which needs root and cgroup v1.

    `os.times` would miss daemons and booted machines, because this process never waits for them.
    """

    def __init__(self):
        self._group = None
        with suppress(OSError):
            for line in Path("/proc/self/cgroup").read_text().splitlines():
                _, controllers, path = line.split(":", 2)
                # A hierarchy that is shared with another controller would also change the scheduling.
                if controllers == "cpuacct":
                    group = _ACCOUNTING / path.lstrip("/") / f"gitmesh-tests-{os.getpid()}"
                    group.mkdir(exist_ok=True)
                    (group / "cgroup.procs").write_text("0")
                    self._group = group

    def read(self):
        """Return the seconds used so far, or None if they cannot be counted."""
        return self._group and int((self._group / "cpuacct.usage").read_text()) / 1e9

    def close(self):
        if self._group:
            with suppress(OSError):
                (self._group.parent / "cgroup.procs").write_text("0")
                self._group.rmdir()


def format_table(record, at_least=0):
    """Return a heading and a line for each file that took `at_least` seconds, the slowest first."""
    seconds, cpu_seconds = Counter(), Counter()
    for line in record.read_text().splitlines():
        took, used, test = line.split("\t", 2)
        file = test.partition("::")[0]
        seconds[file] += float(took)
        if used:
            cpu_seconds[file] += float(used)
    lines = ["seconds\tCPU\tfile"]
    for file, took in seconds.most_common():
        if took >= at_least:
            used = f"{cpu_seconds[file]:.0f}" if file in cpu_seconds else "-"
            lines.append(f"{took:.0f}\t{used}\t{file}")
    return lines


def read_slow_files():
    """Return the committed seconds of the slow files, by path."""
    rows = [line.split("\t") for line in SLOW_FILES.read_text().splitlines()[1:]]
    return {file: int(seconds) for seconds, _, file in rows}


def main(record=PROJECT / "build/durations/all.tsv"):
    if not Path(record).is_file():
        sys.exit(f"{record} does not exist; `./dev test --all` writes it")
    SLOW_FILES.write_text("\n".join(format_table(Path(record), _SLOW_SECONDS)) + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
