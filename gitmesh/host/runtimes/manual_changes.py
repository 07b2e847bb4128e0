"""What a person told systemd about the mesh's units. Their word stands, and is named.

A stop counts until the unit is started or the machine boots, as with any other service.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

from gitmesh.fsops import RootDir
from gitmesh.host.node.programs import run
from gitmesh.host.runtimes.podman_state import UnitState
from gitmesh.host.runtimes.units import ETC_UNITS, is_ours

_STOPPED = "run/gitmesh/stopped"
"""By unit, who stopped it. The journal tells only that somebody did, and forgets that in time."""
LEAVES = "gitmesh-leave"
"""What `gitmesh leave` is called in the journal: the stops before its line were no person's."""
_GITMESH, _PERSON, _RESUMED = b"gitmesh", b"person", b"resumed"
_DOWN = ("inactive", "failed")
_OTHER_START = re.compile(rb"^\s*ExecStart\s*=", re.MULTILINE)


def blocking_override(root: RootDir, unit: str, known: UnitState) -> str:
    """What keeps a unit from running as declared, with the command that ends that; empty where nothing does.
    Raises OSError and `ContainerError`."""
    if known.masked:
        record_resume(root, unit)  # the stop came with the mask, and ends with it
        return f"{unit} was masked manually; to resume, run: systemctl unmask {unit}"
    # Started by that, a container would never be as declared, and each pull would make it anew.
    other = [each for each in known.drop_ins if _starts_another(root, each)]
    if other or _is_replaced(root, unit, known):
        file = other[0] if other else known.fragment
        return (
            f"{file} overrides how the service starts; to restore gitmesh's unit, run: systemctl revert "
            f"{unit}"
        )
    if _is_stopped(root, unit, known):
        return f"{unit} was stopped manually; to resume, run: systemctl start {unit}"
    return ""


def manual_additions(root: RootDir, unit: str, known: UnitState) -> Iterator[str]:
    """What a person has changed of a unit that runs all the same."""
    yield from (f"the drop-in {each} extends {unit}" for each in known.drop_ins)
    if _is_replaced(root, unit, known):
        yield f"{known.fragment} replaces gitmesh's unit; to restore the unit, run: systemctl revert {unit}"


def record_own_stop(root: RootDir, unit: str) -> None:
    """The stop of that unit is gitmesh's, so that a pull starts it again."""
    root.write(f"{_STOPPED}/{unit}", _GITMESH)


def record_resume(root: RootDir, unit: str) -> None:
    """The stop of that unit was a person's and counts no more, so that a pull starts it again."""
    root.write(f"{_STOPPED}/{unit}", _RESUMED)


def is_resumed(root: RootDir, unit: str) -> bool:
    """Whether that was recorded, and the unit has not run since."""
    return root.read_if_there(f"{_STOPPED}/{unit}") == _RESUMED


def record_start(root: RootDir, unit: str) -> None:
    """Whoever stopped it before, the next stop is another one."""
    if root.exists(f"{_STOPPED}/{unit}"):
        root.remove(f"{_STOPPED}/{unit}")


def _is_replaced(root: RootDir, unit: str, known: UnitState) -> bool:
    return known.fragment == f"/{ETC_UNITS}/{unit}" and not is_ours(root, known.fragment.lstrip("/"))


def _starts_another(root: RootDir, drop_in: str) -> bool:
    try:
        return _OTHER_START.search((root.path / drop_in.lstrip("/")).read_bytes()) is not None
    except FileNotFoundError:
        return False


def _is_stopped(root: RootDir, unit: str, known: UnitState) -> bool:
    file = f"{_STOPPED}/{unit}"
    if known.active not in _DOWN:
        record_start(root, unit)
        return False
    if not root.exists(file) and _last_job(unit) == "stop":
        root.write(file, _PERSON)
    return root.read_if_there(file) == _PERSON


def _last_job(unit: str) -> str:
    """What systemd was asked last. A service is down also where something that it needs did not start."""
    run("journalctl", "--sync")
    kinds = (f"JOB_TYPE={each}" for each in ("start", "stop", "restart"))
    asked = ("journalctl", "--quiet", "--boot", "--lines=1", "--output=json", "_PID=1", f"UNIT={unit}")
    return str(
        json.loads(run(*asked, *kinds, "+", f"SYSLOG_IDENTIFIER={LEAVES}").stdout or "{}").get("JOB_TYPE", "")
    )
