"""Detects manual systemd changes to the mesh's units, which gitmesh respects and reports.

As with any service, a manual stop lasts until the unit is started or the node reboots.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

from gitmesh.fsops import RootDir
from gitmesh.host.node.programs import run
from gitmesh.host.runtimes.podman.state import UnitState
from gitmesh.host.runtimes.units import ETC_UNITS, GUARD_DROP_IN, is_managed_unit

_STOPPED = "run/gitmesh/stopped"
"""One file per unit that records who stopped it. The journal omits that, and its entries expire."""
LEAVE_JOURNAL_TAG = "gitmesh-leave"
"""The journal identifier of `gitmesh leave`. Stops before its entry were not manual."""
_GITMESH, _PERSON, _RESUMED = b"gitmesh", b"person", b"resumed"
_DOWN = ("inactive", "failed")
_EXEC_START = re.compile(rb"^\s*ExecStart\s*=", re.MULTILINE)


def blocking_override(root: RootDir, unit: str, state: UnitState) -> str:
    """Describe the manual mask, override or stop that blocks a unit and how to undo it, or return "".

    Also updates the record of who stopped the unit. Raises OSError and `ContainerError`.
    """
    if state.masked:
        record_resume(root, unit)  # the stop belongs to the mask, so unmasking lifts both
        return f"{unit} was masked manually; to resume, run: systemctl unmask {unit}"
    # With another ExecStart the container never matches its declaration, so each pull would recreate it.
    other = [each for each in state.drop_ins if _overrides_exec_start(root, each)]
    if other or _is_unit_file_replaced(root, unit, state):
        file = other[0] if other else state.fragment
        return (
            f"{file} overrides how the service starts; to restore gitmesh's unit, run: systemctl revert "
            f"{unit}"
        )
    if _is_manually_stopped(root, unit, state):
        effect = "" if unit.endswith(".timer") else ", so it is down"
        return f"{unit} was stopped manually{effect}; to resume, run: systemctl start {unit}"
    return ""


def manual_additions(root: RootDir, unit: str, state: UnitState) -> Iterator[str]:
    """Yield a note for each drop-in or replacement file of a unit."""
    yield from (
        f"the drop-in {each} extends {unit}" for each in state.drop_ins if not each.endswith(GUARD_DROP_IN)
    )
    if _is_unit_file_replaced(root, unit, state):
        yield f"{state.fragment} replaces gitmesh's unit; to restore the unit, run: systemctl revert {unit}"


def record_own_stop(root: RootDir, unit: str) -> None:
    """Record that gitmesh stopped the unit, so that a pull may start it again."""
    root.write(f"{_STOPPED}/{unit}", _GITMESH)


def record_resume(root: RootDir, unit: str) -> None:
    """Record that the unit's manual stop is lifted, so that a pull may start it again."""
    root.write(f"{_STOPPED}/{unit}", _RESUMED)


def is_resumed(root: RootDir, unit: str) -> bool:
    """Return whether the unit's manual stop was lifted and the unit has not run since."""
    return root.read_if_there(f"{_STOPPED}/{unit}") == _RESUMED


def record_start(root: RootDir, unit: str) -> None:
    """Clear the record of who stopped the unit."""
    if root.exists(f"{_STOPPED}/{unit}"):
        root.remove(f"{_STOPPED}/{unit}")


def _is_unit_file_replaced(root: RootDir, unit: str, state: UnitState) -> bool:
    """Return whether systemd loads the unit from a file in /etc that gitmesh did not write."""
    return state.fragment == f"/{ETC_UNITS}/{unit}" and not is_managed_unit(root, state.fragment.lstrip("/"))


def _overrides_exec_start(root: RootDir, drop_in: str) -> bool:
    try:
        return _EXEC_START.search((root.path / drop_in.lstrip("/")).read_bytes()) is not None
    except FileNotFoundError:
        return False


def _is_manually_stopped(root: RootDir, unit: str, state: UnitState) -> bool:
    """Return whether an operator stopped the unit, and update the stop record."""
    file = f"{_STOPPED}/{unit}"
    if state.active not in _DOWN:
        record_start(root, unit)
        return False
    if not root.exists(file) and _last_job_type(unit) == "stop":
        root.write(file, _PERSON)
    return root.read_if_there(file) == _PERSON


def _last_job_type(unit: str) -> str:
    """Return the last systemd request for the unit: "start", "stop", "restart" or "".

    This distinguishes a stopped service from a service whose dependency failed to start.
    """
    run("journalctl", "--sync")
    kinds = (f"JOB_TYPE={each}" for each in ("start", "stop", "restart"))
    query = ("journalctl", "--quiet", "--boot", "--lines=1", "--output=json", "_PID=1", f"UNIT={unit}")
    return str(
        json.loads(run(*query, *kinds, "+", f"SYSLOG_IDENTIFIER={LEAVE_JOURNAL_TAG}").stdout or "{}").get(
            "JOB_TYPE", ""
        )
    )
