"""Reads from the journal how a service's most recent finished run ended, ignoring older runs."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import takewhile
from typing import Any

from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.error_excerpt import (
    MAX_EXCERPT_LINES,
    MAX_LINES,
    OMITTED,
    error_summary,
    has_stack_trace,
    output_excerpt,
)
from gitmesh.core.model.failed_run import FailedRun, RunOutput
from gitmesh.core.model.frozen_text import is_guard_refusal, parse_exit
from gitmesh.core.model.health import CRASH_LOOP_RESTARTS, Health, HealthState
from gitmesh.core.model.restarts import SIGNAL_OFFSET, Ending
from gitmesh.host.node.programs import ERROR, run

JournalEntry = Mapping[str, Any]
_GAP: JournalEntry = {}
"""Stands for the entries of a long run that were not read."""

_MAX_ENTRIES = 200
"""Enough entries to reach the finished run behind a verbose run that has just started."""
_MAX_TRACE_ENTRIES = 10_000
"""Enough entries to reach the message before a stack trace of all threads. journald drops a longer burst."""
_MAX_LINE_LENGTH = 128 * 1024
"""Longer lines are not quoted, because a line can be cut only after its secrets are masked."""
_PART_LENGTH = 8192
"""The length at which podman splits a line into entries."""
_RECENT_STARTS = 5
"""Enough starts to reach that of the last finished run, although a crash loop goes on."""
_UNIT_SUFFIX = re.compile(r"(?:\.job|\.release-job)?\.service$")
_FATAL_KILL_SECONDS = 60
_OTHER_COMMAND = re.compile(r"Exec(?!Start$)")
# Message IDs from systemd's catalogue.
STARTING = "7d4958e842da4a758f6c1cdc7b36dcc5"
_EXITED = "98e322203f7a4ed290d09fe03c09fe15"
SUCCEEDED = "7ad2d189f7e94e70a38c781354912448"
_FAILED = "d9b373ed55a64feb8242e02dbe79a49c"
RESTARTED = "5eb03494b6584870a536b337290809b3"
_FINISHED = frozenset((_EXITED, SUCCEEDED, _FAILED))
_NO_MEMORY = "fe6faa94e7774663a0da52717891d8ef"
_NO_ADDRESS = re.compile(r"(?<!\S)(\S+):\d+: bind: cannot assign requested address")
_NO_CONTROLLER = re.compile(
    r"[/`](?:memory|cpu)\.[a-z.]+(?:` for writing)?: [Nn]o such file|controller `?(?:memory|cpu)"
)
"""The errors of runc and crun for a missing cgroup controller."""
_NO_CONTROLLER_ADVICE = "the kernel cannot enforce a memory or CPU limit; run `gitmesh doctor` on the node"
_PORT_TAKEN = re.compile(r"address already in use|port is already allocated")


def last_run(unit: str) -> Health:
    """Return an unhealthy result that explains why a service is down. Raises `ContainerError`."""
    entries = _read_journal(unit)
    if len(entries) == _MAX_ENTRIES and not _last_finished_run(entries):  # the next run has logged a lot
        entries = query_journal(_MAX_TRACE_ENTRIES, *journal_matches([unit.removesuffix(".service")]))
    return health_from_journal(_with_beginning(_last_finished_run(entries), unit), unit)


def last_run_seconds(unit: str) -> int | None:
    """Return the duration of the last finished run, or None if unknown. Raises `ContainerError`."""
    last = _last_finished_run(_read_journal(unit))
    if not last or systemd_message_id(last[0]) != STARTING:
        return None
    end = next(each for each in last if systemd_message_id(each) in _FINISHED)
    return _seconds_between(last[0], end)


def restart_times(unit: str) -> tuple[int, ...]:
    """Return the Unix times of the unit's latest automatic restarts. Raises `ContainerError`.

    systemd's own counter may include the restarts of an earlier configuration.
    """
    entries = query_journal(CRASH_LOOP_RESTARTS, "_PID=1", f"UNIT={unit}", f"MESSAGE_ID={RESTARTED}")
    return tuple(int(each["__REALTIME_TIMESTAMP"]) // 1_000_000 for each in entries)


def job_output(unit: str) -> RunOutput:
    """Return the output of a job's last finished run. Raises `ContainerError`."""
    last = _with_beginning(_last_finished_run(_read_journal(unit)), unit)
    output = _output_of(last, unit, is_job=True)
    if any(each.startswith(ERROR) and _NO_CONTROLLER.search(each) for each in output.lines):
        return replace(output, lines=(*output.lines, _NO_CONTROLLER_ADVICE)[-MAX_LINES:])
    return output


def current_output(unit: str) -> RunOutput:
    """Return what a running container has written so far. Raises `ContainerError`."""
    return _output_of(_with_beginning(_split_runs(_read_journal(unit))[-1], unit), unit)


def _with_beginning(entries: Sequence[JournalEntry], unit: str) -> Sequence[JournalEntry]:
    """Return the last `entries` of a run after its first ones, without reading what lies between them."""
    if not entries or systemd_message_id(entries[0]) == STARTING:
        return entries
    starts = query_journal(_RECENT_STARTS, "_PID=1", f"UNIT={unit}", f"MESSAGE_ID={STARTING}")
    starts = [each for each in starts if _microseconds(each) <= _microseconds(entries[0])]
    if not starts:
        return [_GAP, *entries]
    matches = journal_matches([unit.removesuffix(".service")])
    first = query_journal(MAX_EXCERPT_LINES, f"--cursor={starts[-1]['__CURSOR']}", *matches)
    unread = list(takewhile(lambda each: each["__CURSOR"] != entries[0]["__CURSOR"], first))
    return [*unread, *entries] if len(unread) < len(first) else [*unread, _GAP, *entries]


def _output_of(entries: Sequence[JournalEntry], unit: str, *, is_job: bool = False) -> RunOutput:
    """Return the summary and the excerpt of the run in `entries`."""
    own = (
        each
        for each in entries
        if each is _GAP or (each.get("_PID") != "1" if is_job else "CONTAINER_NAME" in each)
    )
    lines = list(_whole_lines(own))
    times = list(filter(None, map(_microseconds, entries)))
    name = _UNIT_SUFFIX.sub("", unit).rpartition(".")[2]
    failed = FailedRun(name, min(times), max(times), output_excerpt(lines)) if times else None
    return RunOutput(error_summary(lines), failed)


def _whole_lines(entries: Iterable[JournalEntry]) -> Iterator[str]:
    """Yield the lines with text. A huge or incomplete one is omitted, as its secrets cannot be masked."""
    parts: list[str] = []
    follows_gap = False
    for each in entries:
        if each is _GAP:
            parts, follows_gap = [], True
            continue
        parts.append(_message_text(each))
        if "CONTAINER_PARTIAL_MESSAGE" in each or each.get("_LINE_BREAK") == "line-max":
            continue
        for line in [OMITTED] if follows_gap else filter(str.strip, "".join(parts).splitlines()):
            yield line if len(line) <= _MAX_LINE_LENGTH else OMITTED
        parts, follows_gap = [], False
    # podman also marks a last line without a line break as partial.
    if follows_gap or sum(map(len, parts)) >= _PART_LENGTH:
        yield OMITTED
    else:
        yield from filter(str.strip, "".join(parts).splitlines())


def _microseconds(entry: JournalEntry) -> int:
    return int(entry.get("__REALTIME_TIMESTAMP", 0))


def _read_journal(unit: str) -> list[JournalEntry]:
    """Return the unit's last journal entries since boot, and more of them if they begin in a stack trace."""
    run("journalctl", "--sync")
    matches = journal_matches([unit.removesuffix(".service")])
    entries = query_journal(_MAX_ENTRIES, *matches)
    last = _last_finished_run(entries) or entries
    is_cut_off = len(entries) == _MAX_ENTRIES and last[0] is entries[0]
    if is_cut_off and has_stack_trace(map(_message_text, last[: _MAX_ENTRIES // 10])):
        return query_journal(_MAX_TRACE_ENTRIES, *matches)
    return entries


def query_journal(count: int, *matches: str) -> list[JournalEntry]:
    """Return the last `count` matching entries since boot. Raises `ContainerError`."""
    options = ("--quiet", "--boot", "--all", f"--lines={count}", "--output=json")
    return list(_parse_entries(run("journalctl", *options, *matches).stdout))


def entries_after(cursor: str, *matches: str) -> list[JournalEntry]:
    """Return the matching entries after the one at `cursor`, or else since boot. Raises `ContainerError`."""
    start = f"--after-cursor={cursor}" if cursor else "--boot"
    return list(
        _parse_entries(run("journalctl", "--quiet", start, "--all", "--output=json", *matches).stdout)
    )


def output_lines(entries: Iterable[JournalEntry]) -> list[str]:
    """Return the lines in `entries` that systemd did not write."""
    return [line for each in entries if each.get("_PID") != "1" for line in _message_text(each).split("\n")]


def journal_matches(names: Iterable[str]) -> list[str]:
    """Return the journalctl arguments that select all entries of these containers or jobs.

    `--unit` would miss the last output of a process that exited before the journal could identify its unit.
    """
    fields = ("UNIT={}.service", "SYSLOG_IDENTIFIER={}", "CONTAINER_NAME={}")
    return [word for name in names for each in fields for word in ("+", each.format(name))][1:]


def _parse_entries(output: str) -> Iterator[JournalEntry]:
    for line in output.split("\n"):
        with suppress(ValueError):
            yield json.loads(line)


def health_from_journal(entries: Sequence[JournalEntry], unit: str) -> Health:
    """Return an unhealthy result that explains how the last finished run in `entries` ended. Pure."""
    last = _last_finished_run(entries)
    errors = _start_errors(last)
    if errors and (lacking := _NO_ADDRESS.search(errors[-1])):
        return Health(
            HealthState.UNHEALTHY, f"the node lacks the address {lacking[1]}", Reason.ADDRESS_MISSING
        )
    if errors and _NO_CONTROLLER.search(errors[-1]):
        return Health(HealthState.UNHEALTHY, f"{_NO_CONTROLLER_ADVICE}: {errors[-1]}", Reason.START_FAILED)
    if errors:
        return Health(HealthState.UNHEALTHY, errors[-1], _classify_start_error(errors[-1]))
    if has_failed_to_start(last):
        why = "an init job has failed or is still running"
        return Health(HealthState.UNHEALTHY, why, Reason.START_FAILED)
    why = ending_of(last).describe() if last else f"is not running; see `journalctl --unit={unit}`"
    return Health(HealthState.UNHEALTHY, why, Reason.CONTAINER_ENDED).quoting(_output_of(last, unit))


def has_failed_to_start(entries: Sequence[JournalEntry]) -> bool:
    """Return whether podman, the start guard or an init job kept the run in `entries` from starting."""
    exits = (each for each in entries if systemd_message_id(each) == _EXITED)
    return bool(_start_errors(entries)) or any(each.get("COMMAND") == "ExecStartPre" for each in exits)


def _start_errors(entries: Iterable[JournalEntry]) -> list[str]:
    # Container output uses another transport than the service's stdout, so it cannot impersonate podman.
    own = [_message_text(each) for each in entries if each.get("_TRANSPORT") == "stdout"]
    return [each.removeprefix(ERROR) for each in own if each.startswith(ERROR)]


def _last_finished_run(entries: Sequence[JournalEntry]) -> Sequence[JournalEntry]:
    over = (each for each in reversed(_split_runs(entries)) if _FINISHED & set(map(systemd_message_id, each)))
    return next(over, ())


def _split_runs(entries: Iterable[JournalEntry]) -> list[list[JournalEntry]]:
    runs: list[list[JournalEntry]] = [[]]
    for each in entries:
        if systemd_message_id(each) == STARTING:
            runs.append([])
        runs[-1].append(each)
    return runs


def systemd_message_id(entry: JournalEntry) -> str:
    """Return the entry's message ID, or "" if systemd did not write the entry."""
    return str(entry.get("MESSAGE_ID", "")) if entry.get("_PID") == "1" else ""


def _classify_start_error(error: str) -> Reason:
    if _PORT_TAKEN.search(error):
        return Reason.PORT_TAKEN
    return Reason.DATA_MISSING if is_guard_refusal(error) else Reason.START_FAILED


def ending_of(entries: Sequence[JournalEntry]) -> Ending:
    """Return how the program of the run in `entries` ended."""
    # systemd reports each kill in the unit's cgroup, for the container's limit or the machine's memory.
    # A program may survive the kill of one of its processes, and exit much later for another reason.
    kills = [each for each in entries if systemd_message_id(each) == _NO_MEMORY]
    ends = [each for each in entries if systemd_message_id(each) in _FINISHED]
    is_fatal = bool(kills and ends) and _seconds_between(kills[-1], ends[0]) <= _FATAL_KILL_SECONDS
    return Ending(_exit_status(entries), is_fatal)


def _exit_status(entries: Iterable[JournalEntry]) -> int | None:
    for each in entries:
        if systemd_message_id(each) == _EXITED and not _OTHER_COMMAND.match(each.get("COMMAND", "")):
            return int(each["EXIT_STATUS"]) + (0 if each.get("EXIT_CODE") == "exited" else SIGNAL_OFFSET)
        if each.get("_TRANSPORT") == "stdout" and (status := parse_exit(_message_text(each))) is not None:
            return status
    return None


def _seconds_between(earlier: JournalEntry, later: JournalEntry) -> int:
    return (int(later["__MONOTONIC_TIMESTAMP"]) - int(earlier["__MONOTONIC_TIMESTAMP"])) // 1_000_000


def _message_text(entry: JournalEntry) -> str:
    """Return an entry's message. The journal gives bytes for unprintable text."""
    message = entry.get("MESSAGE")
    return bytes(message).decode(errors="replace") if isinstance(message, list) else str(message or "")
