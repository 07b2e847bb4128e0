"""Format a case's figures, and the timeline of one run."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from statistics import median

from benchmarks.releases.timing import Line, TimedChange
from tests.lab.machine import Machine

_LINE_WIDTH = 200


def format_table(runs: Mapping[str, Sequence[TimedChange]]) -> Iterator[str]:
    """Yield a row for each tool, and its failed polls. A ratio is the first tool's median over the row's."""
    first = next(iter(runs.values()))
    yield f"{'':10}{'first new response':>28}{'ratio':>8}{'exit':>28}{'ratio':>8}{'failed polls':>16}"
    for tool, own in runs.items():
        served = _figure([each.first_response for each in own], [each.first_response for each in first])
        exited = _figure([each.exit for each in own], [each.exit for each in first])
        failed = f"{sum(len(each.failures) for each in own)} of {sum(len(each.polls) for each in own)}"
        yield f"{tool:10}{served}{exited}{failed:>16}"
    for tool, own in runs.items():
        errors = Counter(poll.error for each in own for poll in each.failures)
        yield from (f"{tool}: {count} failed with {error}" for error, count in errors.items())


def _figure(seconds: Sequence[float], first: Sequence[float]) -> str:
    spread = f"{median(seconds):.2f} s ({min(seconds):.2f} to {max(seconds):.2f})"
    return f"{spread:>28}{median(first) / median(seconds):8.2f}"


def median_run(runs: Sequence[TimedChange]) -> TimedChange:
    return sorted(runs, key=lambda each: each.first_response)[len(runs) // 2]


def read_journal(machine: Machine, since: float) -> list[Line]:
    """Return the machine's journal from a Unix time. Machines have the host's clock."""
    options = ("--quiet", "--no-pager", "--output=short-unix", f"--since=@{int(since)}")
    return parse_journal(machine.run("journalctl", *options).said)


def parse_journal(text: str) -> list[Line]:
    """Return the first line of each entry in the format `short-unix`, which starts with the host name."""
    return [(float(time), entry) for time, entry in re.findall(r"(?m)^(\d+\.\d+) (.*)", text)]


def format_timeline(run: TimedChange, journal: Sequence[Line]) -> Iterator[str]:
    """Yield the run's output, its polls' findings and the `journal` entries of its duration, in order."""
    end = run.began + max(run.first_response, run.exit)
    lines = [
        *((time, f"> {text}") for time, text in run.output if text),
        *((each.ended, f"* a poll failed: {each.error}") for each in run.failures),
        *(each for each in journal if run.began <= each[0] <= end),
        (run.began + run.first_response, "* first response of the new version"),
        (run.began + run.exit, "* the command exits"),
    ]
    for time, text in sorted(lines, key=lambda each: each[0]):
        yield f"{time - run.began:7.3f}  {text[:_LINE_WIDTH]}"
