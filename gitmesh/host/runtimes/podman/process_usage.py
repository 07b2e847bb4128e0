"""Read a container's CPU time and memory from its cgroup or, without a controller, from its processes."""

from __future__ import annotations

import os
import re
from collections.abc import Collection
from contextlib import suppress
from functools import cached_property
from pathlib import Path

from msgspec import Struct

_NO_LIMIT = 1 << 62
"""cgroup v1 shows an absent limit as a number near 2**63."""


class ProcessEntry(Struct, frozen=True):
    """A process. `ticks` is its CPU time, with that of the children it has waited for."""

    parent: int
    ticks: int
    mount_namespace: str


class KernelUsage:
    """One look at the kernel of the machine at `root`. A container has an `id_` and a first process `pid`."""

    def __init__(self, root: Path = Path("/")) -> None:
        self._proc, self._cgroups = root / "proc", root / "sys/fs/cgroup"

    def cpu_seconds(self, id_: str, pid: int) -> float:
        """Return the CPU time that the container has used so far."""
        if (v2 := _number(self._cgroup_file(id_, pid, "", "cpu.stat"), "usage_usec")) is not None:
            return v2 / 1e6
        if (v1 := _number(self._cgroup_file(id_, pid, "cpuacct", "cpuacct.usage"))) is not None:
            return v1 / 1e9
        return sum(self._processes[each].ticks for each in self._members(pid)) / os.sysconf("SC_CLK_TCK")

    def memory_bytes(self, id_: str, pid: int) -> tuple[int, int | None]:
        """Return the container's memory, without files that it has not read lately, and its limit."""
        for controller, current, maximum, inactive in (
            ("", "memory.current", "memory.max", "inactive_file"),
            ("memory", "memory.usage_in_bytes", "memory.limit_in_bytes", "total_inactive_file"),
        ):
            if (used := _number(self._cgroup_file(id_, pid, controller, current))) is not None:
                cache = _number(self._cgroup_file(id_, pid, controller, "memory.stat"), inactive) or 0
                limit = _number(self._cgroup_file(id_, pid, controller, maximum))
                return max(0, used - cache), limit if limit and limit < _NO_LIMIT else None
        return sum(map(self._process_memory, self._members(pid))), None

    def _cgroup_file(self, id_: str, pid: int, controller: str, name: str) -> str:
        """Return a file of the container's own cgroup, or "". An empty `controller` selects cgroup v2."""
        for line in _read(self._proc / f"{pid}/cgroup").splitlines():
            _, controllers, path = line.split(":", 2)
            # In a hierarchy that podman cannot use, the container shares a cgroup with other programs.
            own = re.match(rf"/(.*{re.escape(id_)}[^/]*)", path)
            if own and controller in controllers.split(","):
                mounts = (controllers,) if controller else ("", "unified")
                return "".join(_read(self._cgroups / each / own[1] / name) for each in mounts)
        return ""

    def _members(self, pid: int) -> Collection[int]:
        """Return the container's processes. Those of `podman exec` share only namespaces with the first."""
        own = _mount_namespace(self._proc / str(pid))
        is_separate = own not in ("", _mount_namespace(self._proc / "self"))
        found = {pid} & self._processes.keys()
        found |= {
            each for each, entry in self._processes.items() if is_separate and entry.mount_namespace == own
        }
        while children := {each for each, entry in self._processes.items() if entry.parent in found} - found:
            found |= children
        return found

    @cached_property
    def _processes(self) -> dict[int, ProcessEntry]:
        found = {}
        for folder in self._proc.glob("[0-9]*"):
            # The fields follow the program's name, which may contain anything. See proc_pid_stat(5).
            if fields := _read(folder / "stat").rpartition(")")[2].split():
                ticks = sum(map(int, fields[11:15]))
                found[int(folder.name)] = ProcessEntry(int(fields[1]), ticks, _mount_namespace(folder))
        return found

    def _process_memory(self, pid: int) -> int:
        """Prefer the proportional size, which counts shared memory such as PostgreSQL's buffers once."""
        kib = _number(_read(self._proc / f"{pid}/smaps_rollup"), "Pss:")
        return (kib or _number(_read(self._proc / f"{pid}/status"), "VmRSS:") or 0) << 10


def _read(path: Path) -> str:
    """Return a file's text, or "" if the controller is missing or the process has ended."""
    with suppress(OSError):
        return path.read_text(errors="replace")
    return ""


def _mount_namespace(process: Path) -> str:
    with suppress(OSError):
        return str((process / "ns/mnt").readlink())
    return ""


def _number(text: str, key: str = "") -> int | None:
    """Return the number after `key` at the start of a line, or None."""
    found = re.search(rf"^{key}\s*\b(\d+)", text, re.MULTILINE)
    return int(found[1]) if found else None
