"""The units of this mesh on the machine: read by systemd when they change, ended when they left."""

from __future__ import annotations

import json
import re
import stat
import sys
import time
from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property

from gitmesh.fsops import Root
from gitmesh.host.runtimes import boot_secrets, looks, may_start
from gitmesh.host.runtimes.images import remove_unneeded
from gitmesh.host.runtimes.programs import RuntimeFailed, run, systemctl
from gitmesh.host.runtimes.unit_text import words
from gitmesh.host.runtimes.units import BOOT, BOOTED, QUADLETS, UNITS, Owned

_READ = "run/gitmesh/units.json"
"""The units as systemd read them last. A boot takes it away, after which systemd has read them all."""
_MADE = re.compile(r"(.+)-(network|volume)\.service")
_QUADLET = {"container": "{}.service", "network": "{}-network.service", "volume": "{}-volume.service"}
"""What Quadlet makes of its files, by their ends."""
_COMES_BACK = ("activating", "active", "deactivating")
"""A container that ended by itself passes through each of these, and nobody has changed anything."""
_BOOT = """\
[Unit]
Description=gitmesh: secrets back into memory, before containers start
RequiresMountsFor=/var/lib/gitmesh
Before=gitmesh.service
ConditionPathExists=/etc/gitmesh/node.yaml

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sh /{script} {program}
UMask=0077
LimitCORE=0
"""


class InstalledUnits:
    """See the module. All methods raise OSError and `RuntimeFailed`."""

    def __init__(self, root: Root, owned: Owned) -> None:
        self._root = root
        self._owned = owned

    @cached_property
    def known(self) -> Mapping[str, looks.Known]:
        """The units that systemd has of this mesh."""
        return looks.known_units(self._owned.name)

    def forget(self) -> None:
        """Something was started or stopped, so that the next look is a new one."""
        self.__dict__.pop("known", None)

    def restarts(self, unit: str) -> int:
        """How often systemd started a service again by itself."""
        return self.known[unit].restarts if unit in self.known else 0

    def has_failed(self, unit: str) -> bool:
        """Whether what a unit ran last ended with an error."""
        return unit in self.known and self.known[unit].active == "failed"

    def starting(self, assignment: str) -> dict[str, str]:
        """By container, the identity of those that ended and that systemd is about to start again."""
        found = {}
        prefix = f"{self._owned.unit(assignment)}."
        for unit, known in self.known.items():
            if known.active in _COMES_BACK and unit.startswith(prefix):
                container = unit.removeprefix(prefix).removesuffix(".service")
                identity = self._identity(unit.removesuffix(".service"))
                if identity is not None:
                    found[container] = identity
        return found

    def check_ours(self, name: str) -> None:
        """Raise `RuntimeFailed` where a person has masked the service of a container or put their own in its
        place. Their word stands: started by that, the container would never be as declared, and each pull
        would make it anew."""
        unit = f"{name}.service"
        shown = systemctl("show", "--property=LoadState,FragmentPath", unit)
        said = dict(line.partition("=")[::2] for line in shown.splitlines())
        if said.get("LoadState") == "masked":
            raise RuntimeFailed(
                f"somebody has masked it; to let it run, on its node: systemctl unmask {unit}"
            )
        plain, quadlet = _files(name)
        if (
            said.get("FragmentPath") == f"/{plain}"
            and self._root.exists(quadlet)
            and not self._is_marked(plain)
        ):
            raise RuntimeFailed(
                f"somebody's /{plain} stands in the place of its unit; to go by gitmesh's, on its node: "
                f"systemctl revert {unit}"
            )

    def _is_marked(self, path: str) -> bool:
        """Whether gitmesh wrote that very file. Quadlet puts a line of its own before those that it
        copies."""
        return (
            self._root.exists(path) and self._owned.mark.encode() in self._root.read(path).partition(b"\n")[0]
        )

    def image_of(self, name: str) -> str | None:
        """The image that the unit of a container names."""
        return min(self._images(path for path in _files(name) if self._root.exists(path)), default=None)

    def has(self, name: str) -> bool:
        """Whether there is a unit for the container of that name, so that it was begun here before."""
        return any(self._root.exists(path) for path in _files(name))

    def _identity(self, name: str) -> str | None:
        for path in _files(name):
            if self._root.exists(path):
                said = re.search(r"gitmesh\.identity=([0-9a-f]+)", self._root.read(path).decode())
                return None if said is None else said[1]
        return None

    def settle(self) -> None:
        """Make systemd go by the files as they are now; it reads them only where one is new or gone.

        What it ran by a unit that left is ended, with the network or the volume that it made.
        """
        scripts = {each.SCRIPT: each.TEXT.encode() for each in (may_start, boot_secrets)}
        for path, text in {**scripts, f"{UNITS}/{BOOT}": _boot()}.items():
            if not self._root.exists(path) or self._root.read(path) != text:
                self._root.write(path, text)
        boot_secrets.keep_copy(self._root)
        before, now = self._read(), dict(self._marks())
        units = {_started(path) for path in now} - {""}
        if before != now:
            self._read_anew(before or {}, units)
            remove_unneeded(self._root, self._images(now), int(time.time()))
            self._root.write(_READ, json.dumps(now, sort_keys=True).encode())
        timers = sorted(each for each in units if each.endswith(".timer"))
        if timers and (before != now or any(not self._runs(each) for each in timers)):
            systemctl("start", *timers)
            self.forget()

    def _runs(self, unit: str) -> bool:
        return unit in self.known and self.known[unit].active == "active"

    def _read_anew(self, before: Iterable[str], units: set[str]) -> None:
        systemctl("daemon-reload")
        gone = sorted({_started(path) for path in before} - units - {""})
        if gone:
            run("systemctl", "stop", *gone)
            run("systemctl", "reset-failed", *gone)
        for made in filter(None, map(_MADE.fullmatch, gone)):
            run("podman", made[2], "rm", made[1])

    def _images(self, units: Iterable[str]) -> set[str]:
        """The images that units name."""
        texts = (self._root.read(path).decode() for path in units)
        return {found for text in texts for found in re.findall(r"[^\s=]+@sha256:[0-9a-f]{64}", text)}

    def _read(self) -> dict[str, list[int]] | None:
        try:
            said = json.loads(self._root.read(_READ))
        except (FileNotFoundError, ValueError):
            return None
        return said if isinstance(said, dict) else None

    def _marks(self) -> Iterator[tuple[str, list[int]]]:
        """By path what changes with each file of this mesh's, and with the one that all have in common."""
        yield from self._mark(f"{UNITS}/{BOOT}")
        for folder in (UNITS, QUADLETS, BOOTED):
            for name in self._root.entries(folder):
                for path, mark in self._mark(f"{folder}/{name}"):
                    mine = name.startswith(f"{self._owned.name}.")
                    if mine and self._is_marked(path):
                        yield path, mark

    def _mark(self, path: str) -> Iterator[tuple[str, list[int]]]:
        there = self._root.stat(path)
        if there is not None and stat.S_ISREG(there.st_mode):
            yield path, [there.st_ino, there.st_mtime_ns]


def _files(name: str) -> tuple[str, str]:
    """Where the unit of a container is written, for a machine without Quadlet and for one with it."""
    return f"{UNITS}/{name}.service", f"{QUADLETS}/{name}.container"


def _boot() -> bytes:
    """The service that every container's waits for: it runs the gitmesh that runs now."""
    return _BOOT.format(
        script=boot_secrets.SCRIPT, program=words([sys.executable, "-P", "-m", "gitmesh"])
    ).encode()


def _started(path: str) -> str:
    """The unit that systemd has by a file; empty for one that only adds to another unit."""
    folder, _, name = path.rpartition("/")
    if folder == QUADLETS:
        stem, _, end = name.rpartition(".")
        return _QUADLET[end].format(stem)
    return name if folder == UNITS else ""
