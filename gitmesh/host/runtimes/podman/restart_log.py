"""Reads from the journal which restarts of a container nobody requested.

systemd's counter is not enough: it includes starts that podman refused, and it survives a stop between two
restarts.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from gitmesh.core.model.restarts import Restart
from gitmesh.host.runtimes.last_run import (
    RESTARTED,
    STARTING,
    JournalEntry,
    ending_of,
    has_failed_to_start,
    query_journal,
    systemd_message_id,
)
from gitmesh.host.runtimes.podman.state import UnitState

_MAX_ENTRIES = 600
"""Enough for about sixty restarts. systemd's counter stands in for earlier ones."""


def restart_counts(units: Mapping[str, UnitState]) -> dict[str, int]:
    """Return each container's restarts since its last requested start. Raises `ContainerError`.

    The keys are podman's names, such as `hellas.shop.web_a`. Containers without restarts may be absent.
    """
    counts = {}
    for unit, state in units.items():
        if state.restarts and (restarts := read_restarts(unit)):
            counts[unit.removesuffix(".service")] = restarts[-1].number
    return counts


def read_restarts(unit: str) -> tuple[Restart, ...]:
    """Return the latest restarts since the unit's last requested start. Raises `ContainerError`."""
    from_systemd = ("_PID=1", f"UNIT={unit}")
    from_commands = ("_TRANSPORT=stdout", f"SYSLOG_IDENTIFIER={unit.removesuffix('.service')}")
    return restarts_from_journal(query_journal(_MAX_ENTRIES, *from_systemd, "+", *from_commands))


def restarts_from_journal(entries: Sequence[JournalEntry]) -> tuple[Restart, ...]:
    """Return the restarts after the last requested start or stop in a unit's `entries`. Pure."""
    restarts: list[Restart] = []
    # A full listing may begin anywhere. In a shorter one, rotation may have removed only the run's start.
    run: list[JournalEntry] | None = [] if len(entries) < _MAX_ENTRIES else None
    count: int | None = None
    is_restarting = False
    for entry in entries:
        kind = systemd_message_id(entry)
        if kind == RESTARTED:
            if count is None:
                count = int(entry.get("N_RESTARTS", 1)) - 1
            if not has_failed_to_start(run or ()):
                count += 1
                time = int(entry["__REALTIME_TIMESTAMP"]) // 1_000_000
                restarts += [Restart(count, time, ending_of(run))] if run else []
            run, is_restarting = [], True
        elif kind == STARTING:
            # The first start in a full listing may follow a restart that was cut off.
            if not is_restarting and run is not None:
                restarts, count = [], 0
            run, is_restarting = [entry], False
        elif kind and entry.get("JOB_TYPE") == "stop":
            restarts, count, run, is_restarting = [], 0, [], False
        elif run is not None:
            run.append(entry)
    return tuple(restarts)
