"""Builds an assignment's units and renders them as Quadlet files or as services that call podman.

podman before 4.4 has no Quadlet. Both forms give systemd the same services under the same names.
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
"""The root-relative directories from which systemd and Quadlet read units."""
ETC_UNITS = "etc/systemd/system"
"""The overriding unit directory, which is left free for `systemctl mask` and `systemctl edit`."""
BOOTED = f"{ETC_UNITS}/multi-user.target.d"
"""The directory with one drop-in per assignment, listing the units to start at boot."""
BOOT = "gitmesh-boot.service"
"""The service that restores secrets to tmpfs. Units that read secrets start after it."""
PODMAN, SYSTEMCTL = "/usr/bin/podman", "/usr/bin/systemctl"
INIT = "init"
"""The schedule of a job that runs at each container start."""
_GRACE = 20
"""How much longer systemd waits than podman does for a container to stop, in seconds."""


class MeshOwner(Struct, frozen=True):
    """The mesh that owns containers, networks and volumes, and gives them names and labels (G12)."""

    mesh: str
    """The mesh's ID."""
    name: str
    """The mesh's name, which prefixes every unit name."""
    directories: Mapping[str, Expectation] = field(default_factory=dict)
    """The expected content of each directory on the node, by location."""
    origin: str = ""
    """The URL or path at which this node reaches the mesh's repository."""

    def unit(self, assignment: str, *parts: str) -> str:
        """Return the name of an assignment's unit, container or volume, or without `parts` its network."""
        return ".".join((self.name, module_of(assignment), *parts))

    def service(self, assignment: str, unit: str) -> str:
        """Return the name of the service that runs the container or job `unit`."""
        return f"{self.unit(assignment, unit)}.service"

    def head(self, assignment: str) -> str:
        """Return the first line of a unit file, which marks it as managed by this mesh."""
        return f"# gitmesh.mesh={self.mesh} {assignment}: {UNIT_NOTICE}\n"

    def looked_at(self, assignment: str, places: Collection[str]) -> dict[str, str]:
        """Return the expectation folder of each directory to check before a unit using `places` starts.

        A unit depends on every directory that it uses in whole or in part. Directories below a place count
        only if they belong to the same assignment, so a monitor that mounts all of `/srv` can start without
        them.
        """
        found = {}
        for location, directory in sorted(self.directories.items()):
            below = directory.assignment == assignment and _lies_in(location, places)
            if below or any(_lies_in(each, (location,)) for each in places):
                found[location] = directory.folder
        return found

    def labels(self, assignment: str, **more: str) -> tuple[tuple[str, str], ...]:
        """Return the ownership labels as podman options."""
        labels = {"mesh": self.mesh, "assignment": assignment, **more}
        return tuple(("label", f"gitmesh.{key}={value}") for key, value in labels.items())


def is_ours(root: RootDir, path: str, mesh: str = "") -> bool:
    """Return whether gitmesh wrote the file itself, for `mesh` or by default for any mesh.

    Quadlet's generated copies do not match, because they begin with Quadlet's own line.
    """
    there = root.stat(path)
    if there is None or not stat.S_ISREG(there.st_mode):
        return False
    head = UNIT_HEADER.match(root.read(path).decode(errors="replace"))
    if head is None or mesh not in ("", head["mesh"]):
        return False
    return path.rpartition("/")[0] != ETC_UNITS or head["rest"] == UNIT_NOTICE_0_1


def description_lines(text: str) -> tuple[tuple[str, str], ...]:
    """Return the Description and Documentation lines that `systemctl status` shows."""
    return ("Description", plain(UNIT_DESCRIPTION_PREFIX + text)), DOCUMENTATION


class UnitKind(Enum):
    """The kind of podman object that a unit creates."""

    CONTAINER = auto()
    NETWORK = auto()
    VOLUME = auto()


class Unit(Struct, frozen=True):
    """A container, network or volume that systemd creates through podman."""

    kind: UnitKind
    name: str
    """The podman name, which is also the service name without its suffix."""
    whose: str
    """The container's name in the module, or empty for a shared network or volume."""
    closed: bool
    """Whether only the root user may read the unit file."""
    unit: tuple[tuple[str, str], ...]
    service: tuple[tuple[str, str], ...]
    made: Options
    needs: tuple[Unit, ...] = ()
    """The networks and volumes to create first."""
    keeps_address: bool = False

    @property
    def is_network(self) -> bool:
        """Return whether the unit creates a network."""
        return self.kind is UnitKind.NETWORK

    @property
    def started(self) -> str:
        """Return the name of the unit's systemd service."""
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
"""A function that renders a unit as (root-relative path, text)."""


# --- building units ------------------------------------------------------------------------------------


def units_of(owner: MeshOwner, filled: FilledAssignment) -> Iterator[Unit]:
    """Yield the units of the assignment's networks and volumes, then of its containers."""
    shared: dict[str, Unit] = {}
    containers = []
    for name, container in filled.containers.items():
        needs = needs_of(owner, filled.id, container)
        shared |= {each.name: each for each in needs}
        containers.append(_container(owner, filled, name, container, needs))
    yield from shared.values()
    yield from containers


def needs_of(owner: MeshOwner, assignment: str, container: FilledContainer) -> tuple[Unit, ...]:
    """Return the units of the network and volumes that a container uses."""
    alone = container.spec.in_host_network
    locations = sorted({each.location for each in container.spec.mounts.values()})
    volumes = [volume_name(owner, assignment, each) for each in locations if each.startswith(VOLUME)]
    return (
        *(() if alone else (_shared(owner, assignment, UnitKind.NETWORK, owner.unit(assignment)),)),
        *(_shared(owner, assignment, UnitKind.VOLUME, each) for each in volumes),
    )


def volume_name(owner: MeshOwner, assignment: str, location: str) -> str:
    """Return podman's name for the volume at `volume:<as>-<requirement>`."""
    return owner.unit(assignment, location.partition("-")[2], "volume")


def _shared(owner: MeshOwner, assignment: str, kind: UnitKind, name: str) -> Unit:
    """Return the unit that creates a network or volume."""
    # This unit runs at every container start, in case the resource was removed. Many simultaneous starts
    # would exceed systemd's rate limit.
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
            # Retry indefinitely, because a missing dependency may come back.
            ("StartLimitIntervalSec", "0"),
        ),
        service=(
            # This comes first, so that it also sees a start that must wait for a directory.
            *jobs_again_lines(first),
            *start_condition_lines(looked_at),
            # `Requires=` would stop the running container whenever an init job is rerun.
            *(("ExecStartPre", f"{SYSTEMCTL} --quiet is-active {each}") for each in first),
            *(same_address_lines(PODMAN, owner.unit(filled.id, name), networks[0]) if keeps_address else ()),
            # Remove by name: Quadlet's lines miss a container created before the node had Quadlet.
            ("ExecStop", remove),
            ("ExecStopPost", f"-{remove}"),
            ("Restart", "always"),
            ("RestartSec", "5"),
            ("TimeoutStopSec", str(stops + _GRACE)),
            # An exit through SIGKILL or SIGTERM is a stop, not a failure.
            ("SuccessExitStatus", "137 143"),
        ),
        # Force journald: `gitmesh logs` reads the journal, where containers cannot impersonate podman.
        made=Options((*labels, ("log-driver", "journald"), *run.options), run.image, run.command),
        needs=needs,
        keeps_address=keeps_address,
    )


def requires_lines(needs: Collection[Unit]) -> Iterator[tuple[str, str]]:
    """Return the unit lines that create these networks and volumes first."""
    return ((key, each.started) for each in needs for key in ("Requires", "After"))


def wants_lines(*units: str) -> Iterator[tuple[str, str]]:
    """Yield the unit lines that start `units` first and tolerate their failure."""
    for each in units:
        yield "Wants", each
        yield "After", each


def ordering_lines(units: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Return `After=` lines for `units`. `Wants=` would start a manually stopped container."""
    return (("After", each) for each in units)


def mount_guard_lines(places: Collection[str], looked_at: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield the unit lines that keep a service from starting on an empty mount point.

    The start guard checks the `guarded` directories, and systemd checks that the other places are mounted.
    """
    yield from mounts_first(looked_at)
    yield from (("RequiresMountsFor", setting(each)) for each in places if not _lies_in(each, looked_at))


def places_of(container: FilledContainer) -> list[str]:
    """Return the host directories that a container mounts."""
    mounts = container.spec.mounts.values()
    return sorted({each.location for each in mounts if each.kind in ("directory", "access")})


def _lies_in(location: str, folders: Collection[str]) -> bool:
    return any(f"{location}/".startswith(f"{each}/") for each in folders)


# --- init jobs -----------------------------------------------------------------------------------------


def init_jobs(filled: FilledAssignment) -> dict[str, list[str]]:
    """Return the containers that each init job needs, in run order: jobs that need none come first."""
    needs = {
        name: started_before(filled, job.container)
        for name, job in filled.jobs.items()
        if job.spec.schedule == INIT and job.spec.where != "in"
    }
    return dict(sorted(needs.items(), key=lambda each: bool(each[1])))


def first_jobs(filled: FilledAssignment, container: str) -> list[str]:
    """Return the init jobs that must finish before `container` starts, in order.

    To avoid cycles, a container that a job needs waits only for jobs that need no container.
    """
    needs = init_jobs(filled)
    is_needed = any(container in each for each in needs.values())
    return [name for name in needs if not (is_needed and needs[name])]


def started_before(filled: FilledAssignment, container: FilledContainer) -> list[str]:
    """Return the containers that `container` starts `after`, directly or indirectly."""
    found: list[str] = []
    waiting = [container]
    while waiting:
        for each in waiting.pop().spec.plain.get("after", ()):
            if each in filled.containers and each not in found:
                found.append(each)
                waiting.append(filled.containers[each])
    return found


def following_jobs(owner: MeshOwner, filled: FilledAssignment, container: str) -> list[str]:
    """Return the services of the jobs that run inside `container` after each start."""
    return [
        job_unit(owner, filled.id, name)
        for name, job in filled.jobs.items()
        if job.spec.schedule == INIT and job.spec.container == container and job.spec.where == "in"
    ]


def job_unit(owner: MeshOwner, assignment: str, job: str) -> str:
    """Return the name of a job's systemd service."""
    return owner.service(assignment, unit_of_job(job))


# --- Quadlet -------------------------------------------------------------------------------------------

_KEYS = {"env": "Environment", "label": "Label"}
"""Options with a Quadlet key that is parsed word by word. All others go to podman unchanged."""
_SPOILT = re.compile(r"|;|.*[\x80-\x9f].*", re.DOTALL)
"""Arguments that Quadlet corrupts: an empty argument ends its line, an unquoted `;` ends systemd's command,
and some control characters are misread."""


def quadlet(unit: Unit) -> tuple[str, str]:
    """Return the path and text of a container's Quadlet file.

    Networks and volumes become plain services, because Quadlet cannot name them before 4.7.
    """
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
    """Return the path and text of a plain service that behaves like Quadlet's."""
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
    """Return the quoted arguments that follow `podman run`."""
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
