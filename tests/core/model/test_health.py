"""Assessing an assignment's health across successive pulls (E4, G11)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, DirectorySpec, MountSpec
from gitmesh.core.model.health import (
    AssignmentHealth,
    CommandCheck,
    Health,
    HealthSample,
    HealthState,
    HealthWatch,
    HttpCheck,
    TcpCheck,
    assess_health,
    health_check_of,
    health_from_uptime,
    health_interval,
    health_timeout,
    rollback_obstacle,
)
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.schedule import seconds

GOOD = Health(HealthState.HEALTHY)
BAD = Health(HealthState.UNHEALTHY, "HTTP 503 at /")


def samples(*seen: Health, within: int = 60) -> list[HealthSample]:
    return [HealthSample(f"c{number}", health, within) for number, health in enumerate(seen)]


@pytest.mark.parametrize(
    ("said", "check", "within", "every"),
    [
        (None, None, 120, 30),
        ("image", None, 120, 30),
        ({"http": {"port": 80, "path": "/up"}, "within": "90s"}, HttpCheck(80, "/up"), 90, 30),
        ({"http": {"port": 443, "path": "/", "https": True}}, HttpCheck(443, "/", https=True), 120, 30),
        ({"tcp": 5432, "within": "5m", "every": "10s"}, TcpCheck(5432), 300, 10),
        ({"command": ["pg_isready", "-q"]}, CommandCheck(("pg_isready", "-q")), 120, 30),
    ],
)
def test_health_settings_and_defaults_are_read(said: Json, check: object, within: int, every: int) -> None:
    container = ContainerSpec("x", health=said)
    assert (health_check_of(container), health_timeout(container), health_interval(container)) == (
        check,
        within,
        every,
    )


def test_durations_convert_to_seconds() -> None:
    assert [seconds(each) for each in ("30s", "5m", "12h", "90d", "2w")] == [30, 300, 43200, 7776000, 1209600]


@pytest.mark.rule("E4")
def test_unhealthy_assignment_fails_after_timeout() -> None:
    first = assess_health(None, "d", samples(GOOD, BAD), 100)
    assert first == HealthWatch("d", AssignmentHealth.STARTING, 100)
    again = assess_health(first, "d", samples(GOOD, BAD), 159)
    assert again == first, "nothing is written while it starts"
    failed = assess_health(again, "d", samples(GOOD, BAD), 160)
    assert failed == HealthWatch("d", AssignmentHealth.FAILED, 160, "container c1: HTTP 503 at /")
    assert assess_health(failed, "d", samples(GOOD, Health(HealthState.STARTING)), 900) == failed
    assert assess_health(failed, "d", samples(GOOD, GOOD), 900) == HealthWatch(
        "d", AssignmentHealth.WORKS, 900
    )


@pytest.mark.rule("G11")
def test_new_declaration_resets_timeout() -> None:
    starting = assess_health(None, "old", samples(BAD), 100)
    assert assess_health(starting, "new", samples(BAD), 200) == HealthWatch(
        "new", AssignmentHealth.STARTING, 200
    )


def test_previously_healthy_assignment_gets_full_timeout() -> None:
    works = assess_health(None, "d", samples(GOOD), 100)
    assert assess_health(works, "d", samples(GOOD), 500) == works
    slow = assess_health(works, "d", samples(BAD), 1000)
    assert slow == HealthWatch("d", AssignmentHealth.STARTING, 1000)
    assert assess_health(slow, "d", samples(GOOD), 1030) == HealthWatch("d", AssignmentHealth.WORKS, 1030)
    assert assess_health(slow, "d", samples(BAD), 1060).state is AssignmentHealth.FAILED


def test_crash_looping_container_is_unhealthy() -> None:
    assert health_from_uptime(3, 0, 60).state is HealthState.STARTING
    assert health_from_uptime(10, 0, 60).works and health_from_uptime(61, 9, 60).works
    assert health_from_uptime(3, 1, 60) == Health(HealthState.UNHEALTHY, "it exited once and was restarted")
    assert "9 times" in health_from_uptime(59, 9, 60).why
    assert health_from_uptime(-34_000_000, 1, 60).works, "a clock that ran ahead started it"


@pytest.mark.parametrize(
    ("image", "said", "mount", "stays_"),
    [
        ("a:1", None, "directory", False),
        ("a:2", None, "directory", True),
        ("a:2", None, "volume", False),
        ("a:2", "always", "directory", False),
        ("a:1", "never", "volume", True),
    ],
)
def test_possible_migration_blocks_rollback(image: str, said: str | None, mount: str, stays_: bool) -> None:
    ran = ContainerSpec("a:1", mounts={"/data": MountSpec("/var/lib/mesh/a/data", kind=mount)})
    failed = replace(ran, image=image, command=("x",), plain={} if said is None else {"rollback": said})
    why = rollback_obstacle(
        AssignmentSpec("a", containers={"c": ran}), AssignmentSpec("a", containers={"c": failed})
    )
    assert (why is not None) is stays_


def test_moved_directory_blocks_rollback() -> None:
    ran = AssignmentSpec("a", {"data": DirectorySpec("/var/lib/mesh/a/data", "0:0", "0755")})
    moved = replace(ran, directories={"data": DirectorySpec("/mnt/a", "0:0", "0755")})
    assert rollback_obstacle(ran, moved) == "its directory data has moved"
    assert rollback_obstacle(ran, replace(ran, directories={})) is None


@pytest.mark.parametrize(("image", "blocked"), [("a:1", False), ("a:2", True)])
def test_renamed_container_is_compared_with_its_predecessor(image: str, blocked: bool) -> None:
    server = ContainerSpec("a:1", mounts={"/data": MountSpec("/var/lib/mesh/a/data")})
    ran = AssignmentSpec("a", containers={"old": server})
    renamed = AssignmentSpec("a", containers={"new": replace(server, image=image)})
    assert (rollback_obstacle(ran, renamed) is not None) is blocked
    assert rollback_obstacle(ran, replace(ran, containers={**ran.containers, **renamed.containers})) is None


@pytest.mark.parametrize(
    ("before", "plain", "blocked"),
    [("a:1", {}, True), ("a:2", {}, False), ("a:1", {"rollback": "always"}, False)],
)
def test_declared_upgrade_needs_no_directory(before: str, plain: dict[str, str], blocked: bool) -> None:
    ran = AssignmentSpec("a", containers={"c": ContainerSpec(before)})
    failed = AssignmentSpec("a", containers={"c": ContainerSpec("a:2", plain=plain)}, upgrade_images=("a:2",))
    assert (rollback_obstacle(ran, failed) is not None) is blocked
