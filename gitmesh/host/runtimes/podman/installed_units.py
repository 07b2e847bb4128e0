"""Manages the mesh's installed systemd units: reloads changed units and stops removed units."""

from __future__ import annotations

import json
import re
import stat
import sys
import time
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import cached_property

from gitmesh.core.model.frozen_text import LEFT_UNIT_HEADER
from gitmesh.core.model.schedule import seconds
from gitmesh.fsops import RootDir
from gitmesh.host.node.man_page import install_manual
from gitmesh.host.node.needrestart import install_exemption
from gitmesh.host.node.programs import loads_on_demand, run, systemctl
from gitmesh.host.runtimes import (
    boot_secrets,
    init_job_rerun,
    job_condition,
    job_results,
    sandbox,
    start_guard,
)
from gitmesh.host.runtimes.podman import manual_changes
from gitmesh.host.runtimes.podman import state as podman_state
from gitmesh.host.runtimes.podman.images import remove_unused_images
from gitmesh.host.runtimes.unit_text import quote_command, unit_text
from gitmesh.host.runtimes.units import (
    BOOT_DROP_INS,
    BOOT_SERVICE,
    ETC_UNITS,
    FIREWALL_SERVICE,
    QUADLETS,
    UNITS,
    MeshOwner,
    description_lines,
    guard_drop_in,
    is_managed_unit,
)

_LOADED_MARKS_FILE = "run/gitmesh/units.json"
"""The change marks of the units that systemd has loaded. A reboot clears them and loads all units."""
_RESOURCE_SERVICE = re.compile(r"(.+)-(network|volume)\.service")
_PLAIN_SERVICE = re.compile(rf"{UNITS}/[^/]+\.service")
_QUADLET_SERVICE_NAMES = {
    "container": "{}.service",
    "network": "{}-network.service",
    "volume": "{}-volume.service",
}
"""The name of the service that Quadlet generates, by file extension."""
_RESTART_STATES = ("activating", "active", "deactivating")
"""The states that an exited container's service passes through without any manual change."""


class InstalledUnits:
    """The mesh's systemd units on this node. All methods raise OSError and `ContainerError`."""

    def __init__(self, root: RootDir, owner: MeshOwner) -> None:
        self._root = root
        self._owner = owner

    @cached_property
    def known(self) -> Mapping[str, podman_state.UnitState]:
        """Return the state of each unit of this mesh that systemd knows, by name."""
        return podman_state.known_units(self._owner.name)

    def clear_cache(self) -> None:
        """Discard the cached unit states after a start or stop."""
        self.__dict__.pop("known", None)

    def restarts(self, unit: str) -> int:
        """Return how often systemd has restarted a service automatically."""
        return self.known[unit].restarts if unit in self.known else 0

    def _state(self, unit: str) -> str:
        """Return the unit's ActiveState, or "" if systemd does not know the unit."""
        return self.known[unit].active if unit in self.known else ""

    def has_failed(self, unit: str) -> bool:
        """Return whether the unit's last run failed."""
        return self._state(unit) == "failed"

    def is_activating(self, unit: str) -> bool:
        """Return whether a job's service is running or queued."""
        return self._state(unit) == "activating"

    def starting(self, assignment: str) -> dict[str, str]:
        """Return the identity of each container whose service is active or restarting, by name."""
        found = {}
        prefix = f"{self._owner.unit(assignment)}."
        for unit, known in self.known.items():
            if known.active in _RESTART_STATES and unit.startswith(prefix):
                container = unit.removeprefix(prefix).removesuffix(".service")
                identity = self._read_identity_label(unit.removesuffix(".service"))
                if identity is not None:
                    found[container] = identity
        return found

    def overruled(self, assignment: str) -> str:
        """Describe a manual change that blocks one of the assignment's containers, or return ""."""
        overrides = [
            manual_changes.blocking_override(self._root, each, self.known[each])
            for each in self._container_services(assignment)
        ]
        return next(filter(None, overrides), "")

    def _container_services(self, assignment: str) -> list[str]:
        """Return the services of the assignment's containers. Job services have one more name part."""
        pattern = re.compile(rf"{re.escape(self._owner.unit(assignment))}\.[^.]+\.service")
        return [each for each in self.known if pattern.fullmatch(each) and self._unit_paths(each)]

    def manual_change_notes(self, assignment: str) -> Iterator[str]:
        """Yield notes on manual changes to the assignment's units, such as drop-ins and stopped timers."""
        for unit, known in sorted(self.known.items()):
            if unit.startswith(f"{self._owner.unit(assignment)}."):
                # A job's service is inactive between runs, so a manual stop is irrelevant.
                override = (known.masked or unit.endswith(".timer")) and manual_changes.blocking_override(
                    self._root, unit, known
                )
                yield from (
                    [override] if override else manual_changes.manual_additions(self._root, unit, known)
                )

    def resume(self, assignment: str) -> None:
        """Allow pulls to start the assignment's containers after a past or imminent manual stop."""
        for unit in self._container_services(assignment):
            manual_changes.record_resume(self._root, unit)

    def catch_up(self, job: str, schedule: str) -> None:
        """Start a job that missed a scheduled run, unless its timer was stopped manually."""
        timer = f"{job.removesuffix('.service')}.timer"
        due = job_results.is_overdue(self._root, job, schedule, time.time()) or job_results.was_skipped(
            self._root, job
        )
        due = due or self._is_first_run_late(job, timer, schedule)
        if due and self._is_active(timer) and not self.is_activating(job):
            run("systemctl", "start", "--no-block", job)
            self.clear_cache()

    def _is_first_run_late(self, job: str, timer: str, schedule: str) -> bool:
        """Return whether a frequent job missed its first run. Each reload restarts the wait for that run."""
        if not job_results.is_frequent(schedule) or not self._is_active(timer):
            return False
        if any(manual_changes.manual_additions(self._root, timer, self.known[timer])):
            return False  # the operator may have set another schedule
        starts = systemctl("show", "--value", "--property=InactiveExitTimestampMonotonic", timer, job)
        timer_start, job_start = (int(microseconds) / 1e6 for microseconds in starts.split())
        return not job_start and time.monotonic() - timer_start > seconds(schedule.removeprefix("every "))

    def keep_trying(self, unit: str) -> None:
        """Start an inactive or failed service without waiting for it."""
        if self._state(unit) in ("inactive", "failed"):
            run("systemctl", "start", "--no-block", unit)
            self.clear_cache()

    def is_timer_broken(self, timer: str) -> bool:
        """Return whether a timer is inactive without a manual stop, for example for a missing time zone."""
        return (
            not self._is_manually_blocked(timer)
            and not self._is_active(timer)
            and bool(self._unit_paths(timer))
        )

    def _is_manually_blocked(self, unit: str) -> bool:
        return unit in self.known and bool(
            manual_changes.blocking_override(self._root, unit, self.known[unit])
        )

    def image_of(self, name: str) -> str | None:
        """Return the image in the unit of container `name`, or None if there is no unit."""
        return min(self._images_in(self._unit_paths(f"{name}.service")[:1]), default=None)

    def has_unit(self, name: str) -> bool:
        """Return whether container `name` has a unit, which means that it was started here before."""
        return bool(self._unit_paths(f"{name}.service"))

    def _unit_paths(self, unit: str) -> list[str]:
        """Return the files that gitmesh wrote for a unit, highest precedence first."""
        quadlet = f"{QUADLETS}/{unit.removesuffix('.service')}.container"
        paths = (f"{ETC_UNITS}/{unit}", quadlet, f"{UNITS}/{unit}")
        return [each for each in paths if is_managed_unit(self._root, each, self._owner.mesh)]

    def _read_identity_label(self, name: str) -> str | None:
        for path in self._unit_paths(f"{name}.service"):
            match = re.search(r"gitmesh\.identity=([0-9a-f]+)", self._root.read(path).decode())
            return None if match is None else match[1]
        return None

    def reload_units(self, declared_images: Mapping[str, Collection[str]], *, has_switched: bool) -> None:
        """Install the boot unit and scripts, make systemd read changed unit files, and start timers.

        Removed units are stopped, and their networks and volumes are deleted. Images that no unit names
        expire, except `declared_images`, which maps images to their users. If this pull `has_switched`
        traffic, the new list of units to start at boot waits for the old slot's removal or the next pull.
        """
        in_shell = (start_guard, boot_secrets, job_results, job_condition, init_job_rerun)
        scripts = {each.SCRIPT: each.TEXT.encode() for each in in_shell}
        for path, text in {**scripts, f"{ETC_UNITS}/{BOOT_SERVICE}": _boot_unit_text()}.items():
            self._root.update(path, text)
        boot_secrets.update_encrypted_copy(self._root)
        install_manual(self._root)
        install_exemption(self._root, self._owner.name)
        removed_legacy = False
        for name in self._root.entries(ETC_UNITS):
            # A unit that 0.1.0 wrote here would take precedence over the new unit.
            if (
                name.startswith(f"{self._owner.name}.")
                and self._unit_paths(name)[1:]
                and is_managed_unit(self._root, f"{ETC_UNITS}/{name}")
            ):
                self._root.remove(f"{ETC_UNITS}/{name}")
                removed_legacy = True
        before, marks = self._load_marks(), dict(self._current_marks())
        units = {unit_name_of_file(path) for path in marks} - {""}
        can_wait = has_switched and _without_boot_lists(before or {}) == _without_boot_lists(marks)
        if removed_legacy or (before != marks and not can_wait):
            if removed_legacy or before is None or _needs_reload(before, marks):
                self._reload_and_prune(before or {}, units)
                needed = {**dict.fromkeys(self._images_in(marks), ()), **declared_images}
                remove_unused_images(self._root, needed, int(time.time()))
                job_results.prune_results(self._root, units)
            self._root.write(_LOADED_MARKS_FILE, json.dumps(marks, sort_keys=True).encode())
            self.clear_cache()
        timers = sorted(each for each in units if each.endswith(".timer") and self.is_timer_broken(each))
        for each in timers:
            # A timer that fails to start is reported with its job and blocks no other timer.
            run("systemctl", "start", each)
            manual_changes.record_start(self._root, each)
            self.clear_cache()

    def _is_active(self, unit: str) -> bool:
        return self._state(unit) == "active"

    def _reload_and_prune(self, before: Iterable[str], units: set[str]) -> None:
        """Stop removed units, reload systemd, and delete the removed networks and volumes.

        `before` holds the unit file paths at the last reload, and `units` the current unit names.
        """
        gone = sorted({unit_name_of_file(path) for path in before} - units - {""})
        for each in gone:
            manual_changes.record_own_stop(self._root, each)
        if gone:
            # A reload would discard their clean-up commands. Until then, systemd also has the former
            # requirements of the remaining units, which must not stop with them.
            run("systemctl", "stop", "--job-mode=ignore-requirements", *gone)
        systemctl("daemon-reload")
        if gone:
            run("systemctl", "reset-failed", *gone)
        for match in filter(None, map(_RESOURCE_SERVICE.fullmatch, gone)):
            run("podman", match[2], "rm", match[1])

    def _images_in(self, units: Iterable[str]) -> set[str]:
        """Return the digest-pinned images in the unit files at the paths `units`."""
        texts = (self._root.read(path).decode() for path in units)
        return {found for text in texts for found in re.findall(r"[^\s=]+@sha256:[0-9a-f]{64}", text)}

    def _load_marks(self) -> dict[str, list[int]] | None:
        """Return the unit file marks saved at the last reload, or None if missing or damaged."""
        try:
            marks = json.loads(self._root.read(_LOADED_MARKS_FILE))
        except (FileNotFoundError, ValueError):
            return None
        return marks if isinstance(marks, dict) else None

    def _current_marks(self) -> Iterator[tuple[str, list[int]]]:
        """Yield (path, [inode, mtime]) for the mesh's unit files, the guard's drop-ins and the boot unit."""
        paths = list(unit_files(self._root, self._owner.mesh, self._owner.name))
        guarded = (FIREWALL_SERVICE, *filter(None, map(unit_name_of_file, paths)))
        for path in (f"{ETC_UNITS}/{BOOT_SERVICE}", *paths, *map(guard_drop_in, guarded)):
            info = self._root.stat(path)
            if info is not None and stat.S_ISREG(info.st_mode):
                yield path, [info.st_ino, info.st_mtime_ns]


def _needs_reload(before: Mapping[str, list[int]], marks: Mapping[str, list[int]]) -> bool:
    """Return False if the only changes are new services, such as a slot's, that systemd reads on demand."""
    added = sorted(marks.keys() - before.keys())
    if any(marks.get(path) != before[path] for path in before):
        return True
    if not all(map(_PLAIN_SERVICE.fullmatch, added)):  # Quadlet, for example, runs only in a reload
        return True
    return not all(loads_on_demand(unit_name_of_file(path)) for path in added)


def _without_boot_lists(marks: Mapping[str, list[int]]) -> dict[str, list[int]]:
    return {path: mark for path, mark in marks.items() if not path.startswith(f"{BOOT_DROP_INS}/")}


def unit_files(root: RootDir, mesh: str = "", name: str = "") -> Iterator[str]:
    """Yield the systemd files that gitmesh wrote, optionally only for the given mesh ID and name."""
    for folder in (UNITS, ETC_UNITS, QUADLETS, BOOT_DROP_INS):
        paths = (f"{folder}/{each}" for each in root.entries(folder) if each.startswith(name))
        yield from (each for each in paths if is_managed_unit(root, each, mesh))


def remove_handed_over_units(root: RootDir, name: str) -> None:
    """Stop and remove the units with prefix `name` that `gitmesh leave` left behind.

    The node has joined a mesh again, and the new units have the same names.
    """
    pattern = re.compile(rf"{re.escape(name)}(\.|-network\.service$)")
    paths = (
        f"{folder}/{each}"
        for folder in (ETC_UNITS, QUADLETS, BOOT_DROP_INS)
        for each in root.entries(folder)
        if pattern.match(each)
    )
    handed_over = [
        each
        for each in paths
        if (root.path / each).is_file()
        and (root.path / each).read_bytes().startswith(LEFT_UNIT_HEADER.encode())
    ]
    started = sorted({unit_name_of_file(each) for each in handed_over} - {""})
    for each in started:
        manual_changes.record_own_stop(root, each)
    run("systemctl", "stop", *started)
    for each in handed_over:
        root.remove(each)
    systemctl("daemon-reload")


def _boot_unit_text() -> bytes:
    """Return the unit that restores secrets with the current gitmesh before any container starts."""
    unit = (
        *description_lines("secrets back into memory, before containers start"),
        ("RequiresMountsFor", "/var/lib/gitmesh"),
        ("Before", "gitmesh.service"),
        ("ConditionPathExists", "/etc/gitmesh/node.yaml"),
    )
    program = quote_command([sys.executable, "-P", "-m", "gitmesh"])
    service = (
        ("Type", "oneshot"),
        ("RemainAfterExit", "yes"),
        ("ExecStartPre", f"-+{quote_command(['/bin/sh', '-c', boot_secrets.MOUNT_NOSWAP])}"),
        ("ExecStart", f"/bin/sh /{boot_secrets.SCRIPT} {program}"),
        *sandbox.BOOT_SANDBOX,
    )
    return unit_text({"Unit": unit, "Service": service}).encode()


def unit_name_of_file(path: str) -> str:
    """Return the name of the unit that a file defines, or "" for a drop-in."""
    folder, _, name = path.rpartition("/")
    if folder == QUADLETS:
        stem, _, end = name.rpartition(".")
        return _QUADLET_SERVICE_NAMES[end].format(stem)
    return name if folder in (UNITS, ETC_UNITS) else ""
