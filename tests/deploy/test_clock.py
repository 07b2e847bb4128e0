"""A mesh recovers as soon as the controller's clock is corrected (S6, S7)."""

from __future__ import annotations

import ctypes
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from gitmesh.deploy import clock
from gitmesh.deploy.run import DEPLOY_LIFE
from gitmesh.trust.document_bytes import from_payload
from gitmesh.trust.documents import Deploy
from gitmesh.trust.envelope import DocumentKind, read_unverified
from tests.world import DAY, NOW, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

YEAR = 400 * DAY


def push_web_name(world: World, name: str) -> None:
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], name)
    world.commit_push(name)


def current_deploy(world: World) -> Deploy:
    return from_payload(Deploy, read_unverified(world.deployed()["deploy.json"], DocumentKind.DEPLOY).payload)


def stale_reasons(world: World) -> set[str]:
    """Pull on every node, and return the reasons for rejecting the deploy ("" if accepted)."""
    return {each.stale for each in world.round().values()}


@pytest.fixture
def world(tmp_path: Path) -> World:
    world = World.begin(tmp_path)
    world.deploy()
    world.round()
    return world


@pytest.mark.rule("S6")
def test_deploy_signed_in_the_future_is_replaced(world: World) -> None:
    push_web_name(world, "a.example.org")
    world.deploy(world.now + YEAR)
    assert stale_reasons(world) == {""}
    # The controller corrects this even without a new commit.
    assert world.deploy().seq == 3
    assert (current_deploy(world).issued, current_deploy(world).expires) == (
        world.now,
        world.now + DEPLOY_LIFE,
    )
    assert stale_reasons(world) == {""}
    assert world.deploy().pushed == ()
    push_web_name(world, "b.example.org")
    assert world.deploy(cache=world.folder / "another.git").seq == 4
    assert stale_reasons(world) == {""}


@pytest.mark.rule("S7")
def test_slow_clock_does_not_lower_the_timestamp(world: World) -> None:
    before = current_deploy(world)
    push_web_name(world, "a.example.org")
    world.deploy(world.now - YEAR)
    assert current_deploy(world).issued == before.issued
    assert stale_reasons(world) == {""}


@pytest.mark.rule("S6")
def test_a_first_deploy_is_not_older_than_its_root(tmp_path: Path) -> None:
    """Genesis ran on a machine whose clock was ahead."""
    world = World.begin(tmp_path, NOW + 30 * DAY)
    world.now = NOW
    world.deploy()
    assert stale_reasons(world) == {""}
    assert world.deploy().pushed == ()


@pytest.mark.rule("S7")
@pytest.mark.parametrize(
    ("up", "state", "may"),
    [(30, 5, True), (30, 0, False), (30, 1, False), (30, -1, False), (30, None, False), (601, 5, False)],
    ids=["not set", "set", "a leap second", "not allowed to ask", "no such call", "no time service"],
)
def test_unsynchronised_clock_is_distrusted_soon_after_boot(
    monkeypatch: pytest.MonkeyPatch, up: int, state: int | None, may: bool
) -> None:
    def adjtimex(timex: ctypes.Array[ctypes.c_char]) -> int | None:
        assert len(timex) >= 208 and not any(timex.raw), "room for the answer, and no mode that sets anything"
        return state

    libc = SimpleNamespace() if state is None else SimpleNamespace(adjtimex=adjtimex)
    monkeypatch.setattr(ctypes, "CDLL", lambda _: libc)
    monkeypatch.setattr(time, "clock_gettime", {time.CLOCK_BOOTTIME: up}.get)
    assert clock.is_clock_sync_pending() is may
