"""A mesh recovers as soon as the controller's clock is corrected (S6, S7)."""

from __future__ import annotations

import ctypes
import json
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.deploy import clock, run
from gitmesh.deploy.run import DEPLOY_LIFE
from gitmesh.trust import verify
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


def keep_future_times(_: object, __: object, counters: Any, ___: int) -> Any:
    """Keep the newest time seen even if it is in the future, as 0.1.0 does."""
    return counters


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


@pytest.mark.rule("S6")
def test_future_timestamp_is_kept_for_older_nodes(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nodes of 0.1.0 never accept a time before the newest that they have seen."""
    monkeypatch.setattr(verify, "discard_future_times", keep_future_times)
    monkeypatch.setattr("gitmesh.host.pull.reporting.node_documents.__version__", "0.1.0")
    push_web_name(world, "a.example.org")
    world.deploy(world.now + YEAR)
    world.round()
    first = current_deploy(world).issued
    push_web_name(world, "b.example.org")
    world.deploy()
    assert (current_deploy(world).issued, current_deploy(world).expires) == (first, first + DEPLOY_LIFE)
    assert stale_reasons(world) == {""}


@pytest.mark.rule("S6")
def test_mesh_stuck_on_a_future_timestamp_recovers(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """The 0.1.0 controller signed with its own clock but remembered the newest time seen."""
    monkeypatch.setattr(verify, "discard_future_times", keep_future_times)
    monkeypatch.setattr("gitmesh.host.pull.reporting.node_documents.__version__", "0.1.0")
    push_web_name(world, "a.example.org")
    world.deploy(world.now + YEAR)
    world.round()
    seen = (world.folder / "controller.counters.json").read_bytes()
    with monkeypatch.context() as old:
        by_itself = run.with_reports
        old.setattr(run, "with_reports", lambda it, stands: replace(by_itself(it, stands), time=it.now))
        push_web_name(world, "b.example.org")
        world.deploy()
    counters = {**json.loads((world.folder / "controller.counters.json").read_bytes())}
    counters["newest"] = json.loads(seen)["newest"]
    (world.folder / "controller.counters.json").write_text(json.dumps(counters))
    assert stale_reasons(world) == {"deploy: expired; running services are not affected (expired)"}
    assert world.deploy().seq == 4, "with nothing new to say"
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
