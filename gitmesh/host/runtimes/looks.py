"""What podman and systemd say is there of a mesh: one look at each serves a whole pull, and the next one can
tell by it whether anything is other than it was (`host.glance`)."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from gitmesh.host.knock import Knock, as_before
from gitmesh.host.runtimes.programs import podman, run, systemctl

if TYPE_CHECKING:
    from gitmesh.core.model import Json

AT_ONCE = 16
"""So many containers are tried at the same time: one that hangs holds up no other."""


@dataclass(frozen=True, slots=True)
class Container:
    """A container, as podman tells."""

    id: str
    name: str
    assignment: str
    container: str
    identity: str
    runs: bool
    """else it ended, or was never started: a power cut leaves such"""
    pid: int
    since: int
    """when it was started, in seconds"""
    tried: str
    """what podman's own check of it says: starting, healthy, unhealthy, or nothing"""


@dataclass(frozen=True, slots=True)
class Known:
    """A unit that systemd knows."""

    active: str
    """active, activating, inactive, failed, …"""
    restarts: int
    """how often systemd started it again by itself"""


@dataclass(frozen=True, slots=True)
class Answered:
    """A port of a container that was tried. `path` is what was asked for by HTTP, and empty by TCP alone."""

    address: str
    port: int
    path: str = ""
    https: bool = False


@dataclass(frozen=True, slots=True)
class Seen:
    """What a pull saw of a mesh with that label, whose units begin with `name`."""

    mesh: str
    name: str
    containers: tuple[Container, ...]
    units: Mapping[str, Known]
    answered: tuple[Answered, ...]
    published: tuple[Knock, ...] = ()

    def still(self) -> bool:
        """Whether all of it is so now. Raises `RuntimeFailed`."""
        if containers(self.mesh) != self.containers or known_units(self.name) != self.units:
            return False
        if not as_before(self.published):
            return False
        if not self.answered:
            return True
        # Here, since a node without such containers need not load them.
        from concurrent.futures import ThreadPoolExecutor

        from gitmesh.host.probe import answers

        with ThreadPoolExecutor(AT_ONCE) as several:
            return all(several.map(answers, self.answered))


def containers(mesh: str) -> tuple[Container, ...]:
    """The containers that carry the mesh's label. Raises `RuntimeFailed`."""
    said = podman("ps", "--all", f"--filter=label=gitmesh.mesh={mesh}", "--format=json")
    return tuple(
        _container(each) for each in json.loads(said or "[]") if "gitmesh.container" in each["Labels"]
    )


def _container(said: Mapping[str, Json]) -> Container:
    labels = said["Labels"]
    tried = re.search(r"\((starting|healthy|unhealthy)\)", said["Status"])
    return Container(
        id=said["Id"],
        name=said["Names"][0],
        assignment=labels.get("gitmesh.assignment", ""),
        container=labels["gitmesh.container"],
        identity=labels.get("gitmesh.identity", ""),
        runs=said["State"] == "running",
        pid=said["Pid"],
        since=said["StartedAt"],
        tried="" if tried is None else tried[1],
    )


def known_units(name: str) -> dict[str, Known]:
    """The units whose names begin with the mesh's `name`, by name. Raises `RuntimeFailed`."""
    shown = systemctl("show", "--property=Id,ActiveState,NRestarts,Job", f"{name}.*")
    found = {}
    for block in shown.strip().split("\n\n"):
        said = dict(line.partition("=")[::2] for line in block.splitlines())
        if "Id" in said:
            # Between two tries a service is inactive while its start waits for that of its network.
            queued = said.get("Job") and said.get("ActiveState") == "inactive"
            active = "activating" if queued else said.get("ActiveState", "")
            found[said["Id"]] = Known(active, int(said.get("NRestarts") or 0))
    return found


def addresses(containers: Iterable[Container]) -> dict[str, str]:
    """By podman's id the address of each container that has one of its own. Raises `RuntimeFailed`."""
    ids = [each.id for each in containers]
    if not ids:
        return {}
    found = {}
    # It fails for one that has ended meanwhile, and tells of the others all the same.
    for each in json.loads(run("podman", "container", "inspect", *ids).stdout or "[]"):
        networks = (each["NetworkSettings"].get("Networks") or {}).values()
        found[each["Id"]] = next((its["IPAddress"] for its in networks if its["IPAddress"]), "")
    return found
