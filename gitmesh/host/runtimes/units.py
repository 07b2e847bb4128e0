"""The units of an assignment, and their two printers: Quadlet's files, and services that run podman (for a
podman older than 4.4, which has no Quadlet). Both give systemd the same services, by the same names.
"""

from __future__ import annotations

import re
import stat
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from enum import Enum, auto
from typing import assert_never

from msgspec import Struct, field

from gitmesh.core.model.frozen_text import UNIT_DESCRIPTION_PREFIX, UNIT_HEADER, UNIT_NOTICE, UNIT_NOTICE_0_1
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.schedule import seconds
from gitmesh.fsops import RootDir
from gitmesh.host.fill.result import FilledAssignment, FilledContainer
from gitmesh.host.node.expectations import Expectation
from gitmesh.host.node.man_page import DOCUMENTATION
from gitmesh.host.runtimes.base import unit_of_job
from gitmesh.host.runtimes.jobs_again import jobs_again_lines
from gitmesh.host.runtimes.may_start import mounts_first, start_condition_lines
from gitmesh.host.runtimes.options import VOLUME, Options, options_of
from gitmesh.host.runtimes.same_address import LAST_ADDRESS, forget_command, same_address_lines
from gitmesh.host.runtimes.unit_text import Lines, plain, setting, unit_text, word, words

UNITS = "usr/local/lib/systemd/system"
QUADLETS = "etc/containers/systemd"
"""Where systemd and Quadlet read units, below the root."""
ETC_UNITS = "etc/systemd/system"
"""What is there comes first, and is a person's: `systemctl mask` and `edit` need the place."""
BOOTED = f"{ETC_UNITS}/multi-user.target.d"
"""Where a file for each assignment says what the machine starts when it boots."""
BOOT = "gitmesh-boot.service"
"""Fills the secrets' tmpfs; what reads them starts after it."""
PODMAN, SYSTEMCTL = "/usr/bin/podman", "/usr/bin/systemctl"
INIT = "init"
"""The schedule of a job that comes with each start of a container."""
_GRACE = 20
"""How much longer systemd waits than podman does for a container to stop, in seconds."""


class MeshOwner(Struct, frozen=True):
    """Whose containers, networks and volumes these are; all that is podman's carries it as labels (G12)."""

    mesh: str
    """the mesh's id"""
    name: str
    """the mesh's name, with which the name of every unit begins"""
    directories: Mapping[str, Expectation] = field(default_factory=dict)
    """by location, what is expected of every directory of the node"""
    origin: str = ""
    """where the mesh's repository is, as this node reaches it"""

    def unit(self, assignment: str, *parts: str) -> str:
        """The name of an assignment's unit, network (without parts), container or volume."""
        return ".".join((self.name, module_of(assignment), *parts))

    def service(self, assignment: str, unit: str) -> str:
        """The name of the service that runs a container or a job, by its name among the units."""
        return f"{self.unit(assignment, unit)}.service"

    def head(self, assignment: str) -> str:
        """The first line of a unit's file."""
        return f"# gitmesh.mesh={self.mesh} {assignment}: {UNIT_NOTICE}\n"

    def looked_at(self, assignment: str, places: Collection[str]) -> dict[str, str]:
        """The directories that have to have their content before something of an assignment starts that uses
        these places, each with the folder of what is expected there.

        Whoever uses a directory, or a part of it, depends on it. An assignment's own is whole with the disks
        that are mounted below; a stranger that has all of `/srv`, to watch it, runs without some.
        """
        found = {}
        for location, directory in sorted(self.directories.items()):
            below = directory.assignment == assignment and _lies_in(location, places)
            if below or any(_lies_in(each, (location,)) for each in places):
                found[location] = directory.folder
        return found

    def labels(self, assignment: str, **more: str) -> tuple[tuple[str, str], ...]:
        """As podman's options."""
        labels = {"mesh": self.mesh, "assignment": assignment, **more}
        return tuple(("label", f"gitmesh.{key}={value}") for key, value in labels.items())


def is_ours(root: RootDir, path: str, mesh: str = "") -> bool:
    """Whether gitmesh wrote that very file, for that mesh or for any. Quadlet puts a line of its own before
    those that it copies."""
    there = root.stat(path)
    if there is None or not stat.S_ISREG(there.st_mode):
        return False
    head = UNIT_HEADER.match(root.read(path).decode(errors="replace"))
    if head is None or mesh not in ("", head["mesh"]):
        return False
    return path.rpartition("/")[0] != ETC_UNITS or head["rest"] == UNIT_NOTICE_0_1


def description_lines(text: str) -> tuple[tuple[str, str], ...]:
    """The lines by which `systemctl status` tells what a unit is, and what made it."""
    return ("Description", plain(UNIT_DESCRIPTION_PREFIX + text)), DOCUMENTATION


class UnitKind(Enum):
    """What a unit makes of its options."""

    CONTAINER = auto()
    NETWORK = auto()
    VOLUME = auto()


class Unit(Struct, frozen=True):
    """A container, a network or a volume that systemd starts and podman makes."""

    kind: UnitKind
    name: str
    """as podman knows it, and but for its end as systemd does"""
    whose: str
    """the container it belongs to; empty for what all of the assignment share"""
    closed: bool
    """whether only root may read it"""
    unit: tuple[tuple[str, str], ...]
    service: tuple[tuple[str, str], ...]
    made: Options
    needs: tuple[Unit, ...] = ()
    """networks and volumes that are made before it"""
    keeps_address: bool = False

    @property
    def is_network(self) -> bool:
        """Whether a container joins it."""
        return self.kind is UnitKind.NETWORK

    @property
    def started(self) -> str:
        """The service that systemd runs for it."""
        match self.kind:
            case UnitKind.CONTAINER:
                return f"{self.name}.service"
            case UnitKind.NETWORK:
                return f"{self.name}-network.service"
            case UnitKind.VOLUME:
                return f"{self.name}-volume.service"
            case _:
                assert_never(self.kind)


Printer = Callable[[Unit], tuple[str, str]]
"""From a unit its file's path below the root, and its text."""


# --- what there is -------------------------------------------------------------------------------------


def units_of(owner: MeshOwner, filled: FilledAssignment) -> Iterator[Unit]:
    """The assignment's networks and volumes, then its containers."""
    shared: dict[str, Unit] = {}
    containers = []
    for name, container in filled.containers.items():
        needs = needs_of(owner, filled.id, container)
        shared |= {each.name: each for each in needs}
        containers.append(_container(owner, filled, name, container, needs))
    yield from shared.values()
    yield from containers


def needs_of(owner: MeshOwner, assignment: str, container: FilledContainer) -> tuple[Unit, ...]:
    """The network and the volumes that a container joins and mounts."""
    alone = container.spec.in_host_network
    locations = sorted({each.location for each in container.spec.mounts.values()})
    volumes = [volume_name(owner, assignment, each) for each in locations if each.startswith(VOLUME)]
    return (
        *(() if alone else (_shared(owner, assignment, UnitKind.NETWORK, owner.unit(assignment)),)),
        *(_shared(owner, assignment, UnitKind.VOLUME, each) for each in volumes),
    )


def volume_name(owner: MeshOwner, assignment: str, location: str) -> str:
    """Podman's name of the volume at `volume:<as>-<requirement>`."""
    return owner.unit(assignment, location.partition("-")[2], "volume")


def _shared(owner: MeshOwner, assignment: str, kind: UnitKind, name: str) -> Unit:
    # Each start of a container looks whether it is there: somebody may have removed it. Where many start at
    # once that is more often than systemd would allow.
    about = (*description_lines(f"{kind.name.lower()} {name}"), ("StartLimitIntervalSec", "0"))
    ends = (("RemainAfterExit", "no"),)
    return Unit(
        kind=kind,
        name=name,
        whose="",
        closed=False,
        unit=about,
        service=ends,
        made=Options(owner.labels(assignment), "", ()),
    )


def _container(
    owner: MeshOwner, filled: FilledAssignment, name: str, container: FilledContainer, needs: tuple[Unit, ...]
) -> Unit:
    plainly = container.spec.plain
    networks = tuple(each.name for each in needs if each.is_network)
    labels = owner.labels(filled.id, container=name, identity=container.identity)
    run = options_of(filled.id, name, container, networks, lambda at: volume_name(owner, filled.id, at))
    others = [each for each in plainly.get("after", ()) if each in filled.containers]
    before = [owner.service(filled.id, each) for each in others]
    first = [job_unit(owner, filled.id, each) for each in first_jobs(filled, name)]
    places = places_of(container)
    looked_at = owner.looked_at(filled.id, places)
    stops = seconds(plainly.get("stop", {}).get("within", "10s"))
    remove = f"{PODMAN} rm --volumes --force --ignore {owner.unit(filled.id, name)}"
    keeps_address = bool(networks) and len(filled.containers) > 1
    return Unit(
        kind=UnitKind.CONTAINER,
        name=owner.unit(filled.id, name),
        whose=name,
        closed=container.holds_login,
        unit=(
            *description_lines(f"{name} of {filled.id}"),
            *wants_lines(BOOT),
            *ordering_lines(before),
            *wants_lines(*first),
            *(("Wants", each) for each in following_jobs(owner, filled, name)),
            *mount_guard_lines(places, looked_at),
            # It is tried again for as long as it is declared: what it lacks may come back.
            ("StartLimitIntervalSec", "0"),
        ),
        service=(
            # First, so that it also sees a start which has to wait for its directory.
            *jobs_again_lines(first),
            *start_condition_lines(looked_at),
            # Not `Requires=`, which would stop what runs when such a job is run again.
            *(("ExecStartPre", f"{SYSTEMCTL} --quiet is-active {each}") for each in first),
            *(same_address_lines(PODMAN, owner.unit(filled.id, name), networks[0]) if keeps_address else ()),
            # By its name: Quadlet's own lines miss a container that was made before the machine had Quadlet.
            ("ExecStop", remove),
            ("ExecStopPost", f"-{remove}"),
            ("Restart", "always"),
            ("RestartSec", "5"),
            ("TimeoutStopSec", str(stops + _GRACE)),
            # A program that a signal ended was stopped, and has not failed.
            ("SuccessExitStatus", "137 143"),
        ),
        # Whatever the machine's default: `logs` reads the journal, where no container can play podman.
        made=Options((*labels, ("log-driver", "journald"), *run.options), run.image, run.command),
        needs=needs,
        keeps_address=keeps_address,
    )


def requires_lines(needs: Collection[Unit]) -> Iterator[tuple[str, str]]:
    """Lines that have these networks and volumes made first."""
    return ((key, each.started) for each in needs for key in ("Requires", "After"))


def wants_lines(*units: str) -> Iterator[tuple[str, str]]:
    """Lines that start other units first, whether or not that goes well."""
    for each in units:
        yield "Wants", each
        yield "After", each


def ordering_lines(units: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Lines that only wait for containers which are starting: `Wants=` would start one that a person
    stopped."""
    return (("After", each) for each in units)


def mount_guard_lines(places: Collection[str], looked_at: Collection[str]) -> Iterator[tuple[str, str]]:
    """Lines that keep a service off an empty mount point: directories are `looked_at` before each start, and
    of the other places systemd knows whether they are mounted."""
    yield from mounts_first(looked_at)
    yield from (("RequiresMountsFor", setting(each)) for each in places if not _lies_in(each, looked_at))


def places_of(container: FilledContainer) -> list[str]:
    """The folders of the machine that a container mounts."""
    mounts = container.spec.mounts.values()
    return sorted({each.location for each in mounts if each.kind in ("directory", "access")})


def _lies_in(location: str, folders: Collection[str]) -> bool:
    return any(f"{location}/".startswith(f"{each}/") for each in folders)


# --- jobs that come with containers --------------------------------------------------------------------


def init_jobs(filled: FilledAssignment) -> dict[str, list[str]]:
    """The jobs that come before containers, in their order, each with the containers that it needs. Those
    that need none are the first."""
    needs = {
        name: started_before(filled, job.container)
        for name, job in filled.jobs.items()
        if job.spec.schedule == INIT and job.spec.where != "in"
    }
    return dict(sorted(needs.items(), key=lambda each: bool(each[1])))


def first_jobs(filled: FilledAssignment, container: str) -> list[str]:
    """The jobs that have to be done before a container starts, in their order. One that a job needs waits
    only for those that need none, so that nothing waits in a circle."""
    needs = init_jobs(filled)
    is_needed = any(container in each for each in needs.values())
    return [name for name in needs if not (is_needed and needs[name])]


def started_before(filled: FilledAssignment, container: FilledContainer) -> list[str]:
    """The containers that it comes `after`, and those that they do."""
    found: list[str] = []
    waiting = [container]
    while waiting:
        for each in waiting.pop().spec.plain.get("after", ()):
            if each in filled.containers and each not in found:
                found.append(each)
                waiting.append(filled.containers[each])
    return found


def following_jobs(owner: MeshOwner, filled: FilledAssignment, container: str) -> list[str]:
    """The services that run in a container each time that it has started."""
    return [
        job_unit(owner, filled.id, name)
        for name, job in filled.jobs.items()
        if job.spec.schedule == INIT and job.spec.container == container and job.spec.where == "in"
    ]


def job_unit(owner: MeshOwner, assignment: str, job: str) -> str:
    """The name of a job's service."""
    return owner.service(assignment, unit_of_job(job))


# --- Quadlet -------------------------------------------------------------------------------------------

_KEYS = {"env": "Environment", "label": "Label"}
"""What Quadlet has a key for and reads word by word; everything else is handed to podman as it is."""
_SPOILT = re.compile(r"|;|.*[\x80-\x9f].*", re.DOTALL)
"""Arguments that Quadlet does not hand on as they are: it takes an empty one for the end of its line, puts no
quotes around what then ends a command for systemd, and mistakes some characters that nobody sees."""


def quadlet(unit: Unit) -> tuple[str, str]:
    """A file for Quadlet, of a container. A network or a volume is a service that runs podman: Quadlet takes
    no name for them before 4.7."""
    if unit.kind is not UnitKind.CONTAINER:
        return systemd(unit)
    lines = [("ContainerName", unit.name), ("Image", unit.made.image)]
    for option, value in unit.made.options:
        if option in _KEYS:
            lines.append((_KEYS[option], word(value)))
        else:
            lines.append(("PodmanArgs", word(f"--{option}={value}")))
    lines += [("PodmanArgs", LAST_ADDRESS)] if unit.keeps_address else []
    spoilt = [each for each in dict.fromkeys(unit.made.command) if _SPOILT.fullmatch(each)]
    variables = {each: f"ARGUMENT_{number}" for number, each in enumerate(spoilt)}
    if unit.made.command:
        named = {each: f"${{{name}}}" for each, name in variables.items()}
        lines.append(("Exec", " ".join(named.get(each) or word(each) for each in unit.made.command)))
    given = [("Environment", setting(f"{name}={each}")) for each, name in variables.items()]
    sections: Mapping[str, Lines] = {
        "Unit": [*unit.unit, *wants_lines("network-online.target"), *requires_lines(unit.needs)],
        "Container": lines,
        "Service": [*unit.service, *given],
    }
    return f"{QUADLETS}/{unit.name}.container", unit_text(sections)


# --- services that run podman --------------------------------------------------------------------------


def systemd(unit: Unit) -> tuple[str, str]:
    """A service that does what Quadlet's would."""
    run = _run(unit) if unit.kind is UnitKind.CONTAINER else _make(unit)
    sections = {
        "Unit": [*unit.unit, *wants_lines("network-online.target"), *requires_lines(unit.needs)],
        "Service": [*unit.service, *run],
    }
    return f"{UNITS}/{unit.started}", unit_text(sections)


def _run(unit: Unit) -> Iterator[tuple[str, str]]:
    yield "Environment", "PODMAN_SYSTEMD_UNIT=%n"
    yield "Type", "notify"
    yield "NotifyAccess", "all"
    yield "KillMode", "mixed"
    yield "Delegate", "yes"
    yield "SyslogIdentifier", "%N"
    run = f"{PODMAN} run --name={unit.name} --replace --rm --cgroups=split"
    run += f" {LAST_ADDRESS}" if unit.keeps_address else ""
    yield "ExecStart", f"{run} --sdnotify=conmon --detach {podman_words(unit.made)}"


def podman_words(options: Options) -> str:
    """What follows `podman run`."""
    return words(
        [*(f"--{option}={value}" for option, value in options.options), options.image, *options.command]
    )


def _make(unit: Unit) -> Iterator[tuple[str, str]]:
    kind = unit.kind.name.lower()
    labels = " ".join(f"--{option}={value}" for option, value in unit.made.options)
    create = f"{PODMAN} {kind} create {labels} {unit.name}"
    if unit.is_network:
        create = f"{{ {forget_command(unit.name)}; {create}; }}"
    there = f"{PODMAN} {kind} exists {unit.name} || {create}"
    yield "Type", "oneshot"
    yield "SyslogIdentifier", "%N"
    yield "ExecStart", words(["/bin/sh", "-c", there])
