"""An idle vault decrypts nothing, and detects any change at the next pull."""

from __future__ import annotations

import os
from collections.abc import Callable

import pytest

from gitmesh.vault.idle import MAX_IDLE_SECONDS
from gitmesh.vault.store import Store
from tests.vault.helpers import sealed_files, vault_snapshot
from tests.world import DATABASE, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


@pytest.fixture
def opened(world: World, monkeypatch: pytest.MonkeyPatch) -> Callable[[int | None], int]:
    """A function that pulls on an idle vault and returns the number of store files read."""
    for node in ("delphi", "sparta", "athens") * 3:
        world.pull(node)
    world.pull("delphi")
    found: list[str] = []
    for name in ("read", "read_state"):
        read = getattr(Store, name)
        monkeypatch.setattr(Store, name, lambda *given, read=read: found.append("one") or read(*given))

    def pull(now: int | None = None) -> int:
        found.clear()
        world.pull("delphi", now)
        return len(found)

    return pull


@pytest.mark.rule("E1")
def test_idle_vault_reads_no_secret(world: World, opened: Callable[..., int]) -> None:
    before = vault_snapshot(world)
    assert opened() == 0
    assert vault_snapshot(world) == before


@pytest.mark.rule("E1")
@pytest.mark.parametrize("what", ["a confirmation", "a file of the store", "what was sealed", "a deploy"])
def test_any_change_triggers_a_full_run(world: World, opened: Callable[..., int], what: str) -> None:
    match what:
        case "a confirmation":
            world.confirm("sparta", {DATABASE: 1})
        case "a file of the store":
            os.utime(next(world.store().rglob("sparta*")))
        case "what was sealed":
            world.send("refs/gitmesh/sealed/athens", None)
        case "a deploy":
            world.write("rotations.yaml", f"{DATABASE}: 1\n")
            world.commit_push()
            world.deploy(world.pass_time(60))
    assert opened() > 0
    assert "athens" in sealed_files(world)


@pytest.mark.rule("E1")
def test_full_run_follows_an_hour_or_a_backward_clock_jump(world: World, opened: Callable[..., int]) -> None:
    assert opened(world.now + MAX_IDLE_SECONDS - 1) == 0
    assert opened(world.now + MAX_IDLE_SECONDS) > 0
    assert opened(world.now - 60) > 0
