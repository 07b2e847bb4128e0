"""Run a scheduled job now, through the systemd service that its timer starts.

systemd never runs a service twice at once. It also applies the job's time limit and records the result.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from gitmesh.host.node.programs import ContainerError, run, unit_state
from gitmesh.host.runtimes.last_run import (
    SUCCEEDED,
    JournalEntry,
    ending_of,
    entries_after,
    journal_matches,
    output_lines,
    query_journal,
    systemd_message_id,
)

_POLL_SECONDS = 0.5


def await_job(service: str, on_wait: Callable[[], None]) -> None:
    """Wait for the end of any run in progress. Raises `ContainerError`."""
    if unit_state(service) == "activating":
        on_wait()
        while unit_state(service) == "activating":
            time.sleep(_POLL_SECONDS)


def run_job_service(service: str, on_line: Callable[[str], None]) -> int:
    """Run the job, pass on its output, and return its exit code. Raises `ContainerError`."""
    matches = journal_matches([service.removesuffix(".service")])
    run("journalctl", "--sync")
    # The cursor must be that of a matching entry, or journalctl 252 skips the first new one.
    cursor = next((each["__CURSOR"] for each in query_journal(1, *matches)), "")
    events: list[JournalEntry] = []
    command = ["systemctl", "start", service]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as start:
        try:
            is_over = False
            while not is_over:
                with suppress(subprocess.TimeoutExpired):
                    start.wait(_POLL_SECONDS)
                if is_over := start.returncode is not None:
                    run("journalctl", "--sync")
                entries = entries_after(cursor, *matches)
                cursor = entries[-1]["__CURSOR"] if entries else cursor
                events += filter(systemd_message_id, entries)
                for line in output_lines(entries):
                    on_line(line)
        finally:
            start.kill()  # this ends only the wait, not the job
        return job_exit_code(events, start.returncode, start.communicate()[1])


def job_exit_code(events: Sequence[JournalEntry], start_code: int, start_errors: str) -> int:
    """Return the job's exit code, from systemd's `events` and the result of `systemctl start`. Pure.

    Raises `ContainerError` if the job did not run or was cut off. systemctl exits with 0 for a skipped job.
    """
    if not start_code and SUCCEEDED not in map(systemd_message_id, events):
        raise ContainerError("systemd skipped it, because the service is paused or its data is being moved")
    if not start_code:
        return 0
    if status := ending_of(events).status:
        return status
    raise ContainerError(start_errors.strip().partition("\n")[0])
