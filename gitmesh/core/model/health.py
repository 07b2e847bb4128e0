"""Health checks of containers, and the health of assignments over time (E4, G6, G11).

A pull does not wait for a health timeout. It takes one sample and combines it with earlier results, so a new
deploy is never blocked by a pull that is still busy with an old one.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.failed_run import FailedRun, RunOutput
from gitmesh.core.model.partial_struct import PartialStruct
from gitmesh.core.model.schedule import seconds
from gitmesh.core.model.trait import Trait

if TYPE_CHECKING:
    from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec
    from gitmesh.core.model.mesh import Json

DEFAULT_HEALTH_TIMEOUT = 120
"""Seconds until a container without its own `within` counts as failed."""


SETTLE_SECONDS = 10
"""The uptime after which a container without a health check counts as healthy."""

CRASH_LOOP_RESTARTS = 3
"""The number of restarts after which a change fails before its timeout."""

START_RETRY_SECONDS = 15
"""The timeout of a change that cannot start and can be rolled back. It is as long as three restarts, which
do not happen if an init job fails. One failure is not enough, because a provider may have been restarting."""


class HealthState(StrEnum):
    """The result of one health check. `none` means that nothing is running that could fail."""

    NONE = "none"
    STARTING = "starting"
    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"


class Health(PartialStruct, frozen=True):
    """One observation of a container's health.

    `why` describes a problem without secrets, and `reason` classifies it. `lines` is the container's last
    output before it exited, and `run` the run that failed. Both may contain secrets.
    """

    NOT_SHOWN = ("lines", "run")
    NOT_COMPARED = ("reason",)

    state: HealthState
    why: str = ""
    reason: Reason = Reason.STARTING
    lines: tuple[str, ...] = ()
    run: FailedRun | None = None

    @property
    def output(self) -> RunOutput:
        return RunOutput(self.lines, self.run)

    def quoting(self, output: RunOutput) -> Health:
        return replace(self, lines=output.lines, run=output.run)

    @property
    def works(self) -> bool:
        """Return whether the container is healthy or there is nothing to check."""
        return self.state in (HealthState.NONE, HealthState.HEALTHY)

    @property
    def is_down(self) -> bool:
        """Return whether the container exited or could not be started."""
        return self.reason is not None and self.reason.has(Trait.CRASH)


NO_HEALTH_CHECK = Health(HealthState.NONE)


class HttpCheck(Struct, frozen=True):
    """A health check in which a request for `path` must succeed. `host` is the name of the port's route."""

    port: int
    path: str
    https: bool = False
    host: str = ""


class TcpCheck(Struct, frozen=True):
    """A health check in which `port` must accept a connection."""

    port: int


class CommandCheck(Struct, frozen=True):
    """A health check in which a command in the container must exit with 0."""

    command: tuple[str, ...]


Check = HttpCheck | TcpCheck | CommandCheck


def health_check_of(container: ContainerSpec) -> Check | None:
    """Return the declared health check, or None if there is none or the image's own check applies."""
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
    """Return the seconds that the container may take to become healthy."""
    return _health_setting_seconds(container, "within", DEFAULT_HEALTH_TIMEOUT)


def health_interval(container: ContainerSpec) -> int:
    """Return the seconds between the health checks that the container engine runs."""
    return _health_setting_seconds(container, "every", 30)


def _health_setting_seconds(container: ContainerSpec, key: str, default: int) -> int:
    value: Json = container.health.get(key) if isinstance(container.health, Mapping) else None
    return seconds(value) if isinstance(value, str) else default


def health_from_uptime(up: int, restarts: int, within: int) -> Health:
    """Estimate health from `up`, the uptime in seconds. A restart in the last `within` is unhealthy."""
    if up < 0:  # the clock was fast when the container started, so it has run for a while
        return Health(HealthState.HEALTHY)
    if restarts and up < within:
        times = "once" if restarts == 1 else f"{restarts} times"
        return Health(HealthState.UNHEALTHY, f"it exited {times} and was restarted")
    return Health(HealthState.HEALTHY if up >= SETTLE_SECONDS else HealthState.STARTING)


# --- assessment -------------------------------------------------------------------------------------


class AssignmentHealth(StrEnum):
    """An assignment's health. `failed` means that it did not become healthy in time."""

    STARTING = "starting"
    WORKS = "works"
    FAILED = "failed"


class HealthWatch(Struct, frozen=True):
    """The health of an assignment's configuration `digest` since a Unix time, and why it failed."""

    digest: str
    state: AssignmentHealth
    since: int
    why: str = ""


class HealthSample(Struct, frozen=True):
    """One container's observed health, and its timeout (`within`) in seconds."""

    container: str
    health: Health
    within: int
    restarts: tuple[int, ...] = ()
    """The Unix times of the latest restarts. They are read only for a change that can be rolled back."""

    def keeps_exiting(self, since: int, now: int) -> bool:
        """Return whether the container is down and has been restarted repeatedly between the two times."""
        return (
            self.health.is_down and sum(since < each <= now for each in self.restarts) >= CRASH_LOOP_RESTARTS
        )


def assess_health(
    before: HealthWatch | None, digest: str, samples: Iterable[HealthSample], now: int
) -> HealthWatch:
    """Return an assignment's health from its previous state and new samples. A new `digest` resets it.

    A healthy assignment gets its full timeout again before it fails, so a recreated container or one slow
    response is not a failure. A failed assignment recovers as soon as all samples are healthy.
    """
    last = before if before is not None and before.digest == digest else None
    unhealthy = [each for each in samples if not each.health.works]
    if not unhealthy:
        works = last is not None and last.state is AssignmentHealth.WORKS
        return last if last is not None and works else HealthWatch(digest, AssignmentHealth.WORKS, now)
    if last is not None and last.state is AssignmentHealth.FAILED:
        return last
    since = last.since if last is not None and last.state is AssignmentHealth.STARTING else now
    late = [each for each in unhealthy if now - since >= each.within or each.keeps_exiting(since, now)]
    if not late:
        return HealthWatch(digest, AssignmentHealth.STARTING, since)
    why = "; ".join(f"container {each.container}: {each.health.why or each.health.state}" for each in late)
    return HealthWatch(digest, AssignmentHealth.FAILED, now, why)


def awaits_sibling(samples: Iterable[HealthSample], now: int) -> bool:
    """Return whether a container is down while another, such as its database, is starting normally.

    The wait is bounded, because a container is no longer `starting` after its timeout.
    """
    unhealthy = [each for each in samples if not each.health.works]
    return any(each.health.is_down for each in unhealthy) and any(
        each.health.reason is Reason.STARTING and all(now - at > each.within for at in each.restarts)
        for each in unhealthy
    )


def rollback_obstacle(ran: AssignmentSpec, failed: AssignmentSpec) -> str | None:
    """Return why `failed` must not be rolled back to the previous spec, `ran`, or None if it may.

    An old image never gets data that a new image may have migrated, unless the module allows it. A service
    never returns to a stale copy of its data.
    """
    for name, directory in failed.directories.items():
        if name in ran.directories and ran.directories[name].location != directory.location:
            return f"its directory {name} has moved"
        if (directory.was or name) in ran.volumes - failed.volumes:
            return f"its volume {name} has become a directory"
    removed_images = {each.image for name, each in ran.containers.items() if name not in failed.containers}
    upgrading = upgrading_containers(ran, failed)
    for name, container in failed.containers.items():
        policy = container.plain.get("rollback")
        if policy == "never":
            return f"container {name} sets `rollback: never`"
        # A container with a new name may be any of the removed ones.
        old_images = {ran.containers[name].image} if name in ran.containers else removed_images
        has_new_image = bool(old_images) and container.image not in old_images
        if name in upgrading or (policy is None and has_new_image and _has_writable_directory(container)):
            return f"container {name} has a new image that may have migrated its data"
    return None


def upgrading_containers(old: AssignmentSpec, new: AssignmentSpec) -> set[str]:
    """Return the containers of `new` that are declared to migrate data, so that `old` cannot read it."""
    migrating = set(new.upgrade_images) - {each.image for each in old.containers.values()}
    return {
        name
        for name, each in new.containers.items()
        if each.image in migrating and each.plain.get("rollback") != "always"
    }


def _has_writable_directory(container: ContainerSpec) -> bool:
    return any(each.kind == "directory" and not each.read_only for each in container.mounts.values())
