"""How one knows that a container works, and how an assignment stands that does not (E4, G6, G11). Pure.

Nothing waits for health: each pull looks once, and judges from what it and those before it saw. So a newer
deploy never finds a pull that is still busy with an older one.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import TYPE_CHECKING

from msgspec import Struct

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.partial_struct import PartialStruct
from gitmesh.core.model.schedule import seconds

if TYPE_CHECKING:
    from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec
    from gitmesh.core.model.mesh import Json

WITHIN = 120
"""After so many seconds a container that does not say its own `within` has failed."""


SETTLED = 10
"""So many seconds something has to run before one can say that it does not end at once."""


class HealthState(StrEnum):
    """What a look at a container shows. `none`: nothing runs that could fail."""

    NONE = "none"
    STARTING = "starting"
    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"


class Health(PartialStruct, frozen=True):
    """One look at a container; `why` says what is wrong with it, without a secret. `reason` counts where it
    does not work. `lines` are the last that it wrote before it ended, and may hold anything."""

    NOT_SHOWN = ("lines",)
    NOT_COMPARED = ("reason",)

    state: HealthState
    why: str = ""
    reason: Reason = Reason.STARTING
    lines: tuple[str, ...] = ()

    @property
    def works(self) -> bool:
        """Whether nothing is wrong with it."""
        return self.state in (HealthState.NONE, HealthState.HEALTHY)


NOTHING_SAYS = Health(HealthState.NONE)


class HttpCheck(Struct, frozen=True):
    """A request for `path` that has to be answered with success."""

    port: int
    path: str
    https: bool = False


class TcpCheck(Struct, frozen=True):
    """A port that has to take a connection."""

    port: int


class CommandCheck(Struct, frozen=True):
    """A program that has to end with 0 in the container."""

    command: tuple[str, ...]


Check = HttpCheck | TcpCheck | CommandCheck


def check_of(container: ContainerSpec) -> Check | None:
    """How the container says that it is tried; None where it is its image's own check, or there is none."""
    match container.health:
        case {"http": {"port": int(port), "path": str(path), **more}}:
            return HttpCheck(port, path, bool(more.get("https")))
        case {"tcp": int(port)}:
            return TcpCheck(port)
        case {"command": [*command]}:
            return CommandCheck(tuple(map(str, command)))
        case _:
            return None


def health_timeout(container: ContainerSpec) -> int:
    """After how many seconds the container has failed, if it does not work by then."""
    return _length(container, "within", WITHIN)


def health_interval(container: ContainerSpec) -> int:
    """How many seconds lie between two tries that the engine makes by itself."""
    return _length(container, "every", 30)


def _length(container: ContainerSpec, key: str, default: int) -> int:
    value: Json = container.health.get(key) if isinstance(container.health, Mapping) else None
    return seconds(value) if isinstance(value, str) else default


def health_from_uptime(up: int, restarts: int, within: int) -> Health:
    """The health of a container of which no check tells: it runs since `up` seconds, and ended `restarts`
    times by itself since it was made. One that keeps ending does not work, though a look finds it running."""
    if up < 0:  # it was started by a clock that ran ahead, longer ago than that says
        return Health(HealthState.HEALTHY)
    if restarts and up < within:
        times = "once" if restarts == 1 else f"{restarts} times"
        return Health(HealthState.UNHEALTHY, f"it exited {times} and was restarted")
    return Health(HealthState.HEALTHY if up >= SETTLED else HealthState.STARTING)


# --- judging -------------------------------------------------------------------------------------------


class AssignmentHealth(StrEnum):
    """How an assignment stands: `failed` is what did not work within its time."""

    STARTING = "starting"
    WORKS = "works"
    FAILED = "failed"


class HealthWatch(Struct, frozen=True):
    """How an assignment stands with what runs of it, named by its `digest`, and since when, in seconds.
    `why` says what it failed with."""

    digest: str
    state: AssignmentHealth
    since: int
    why: str = ""


class HealthSample(Struct, frozen=True):
    """What was seen of one container, and after how many seconds it has failed."""

    container: str
    health: Health
    within: int


def assess_health(
    before: HealthWatch | None, digest: str, looks: Iterable[HealthSample], now: int
) -> HealthWatch:
    """How an assignment stands at `now`, which runs as `digest` says. The first look at it follows its start.

    What worked and does not any more has its time again before it counts as failed: a container that is made
    anew, or one slow answer, is no failure. What failed and works again works.
    """
    last = before if before is not None and before.digest == digest else None
    wrong = [each for each in looks if not each.health.works]
    if not wrong:
        works = last is not None and last.state is AssignmentHealth.WORKS
        return last if last is not None and works else HealthWatch(digest, AssignmentHealth.WORKS, now)
    if last is not None and last.state is AssignmentHealth.FAILED:
        return last
    since = last.since if last is not None and last.state is AssignmentHealth.STARTING else now
    late = [each for each in wrong if now - since >= each.within]
    if not late:
        return HealthWatch(digest, AssignmentHealth.STARTING, since)
    why = "; ".join(f"container {each.container}: {each.health.why or each.health.state}" for each in late)
    return HealthWatch(digest, AssignmentHealth.FAILED, now, why)


def rollback_obstacle(ran: AssignmentSpec, failed: AssignmentSpec) -> str | None:
    """Why `failed` may not be put back to what ran before it; None where it may.

    Data that another image has migrated is not given to the old program, unless its module says that it may;
    and nothing goes back to a copy of its data that was left behind.
    """
    for name, directory in failed.directories.items():
        if name in ran.directories and ran.directories[name].location != directory.location:
            return f"its directory {name} has moved"
    for name, container in failed.containers.items():
        policy = container.plain.get("rollback")
        before = ran.containers.get(name)
        if policy == "never":
            return f"container {name} sets `rollback: never`"
        if (
            policy is None
            and before is not None
            and before.image != container.image
            and _keeps_anything(container)
        ):
            return f"container {name} has a new image that may have migrated its data"
    return None


def _keeps_anything(container: ContainerSpec) -> bool:
    return any(each.kind == "directory" and not each.read_only for each in container.mounts.values())
