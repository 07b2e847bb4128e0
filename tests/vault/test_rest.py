"""An idle vault decrypts nothing, and detects any change at the next pull."""

from __future__ import annotations

import os
from collections.abc import Callable

import pytest

from gitmesh.vault.idle import LONGEST
from gitmesh.vault.store import Store
from tests.vault.vaulted import output, sealed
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
def test_with_nothing_new_no_secret_is_opened(world: World, opened: Callable[..., int]) -> None:
    before = output(world)
    assert opened() == 0
    assert output(world) == before


@pytest.mark.rule("E1")
@pytest.mark.parametrize("what", ["a confirmation", "a file of the store", "what was sealed", "a deploy"])
def test_whatever_is_new_is_looked_at(world: World, opened: Callable[..., int], what: str) -> None:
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
    assert "athens" in sealed(world)


@pytest.mark.rule("E1")
def test_an_hour_later_and_by_a_clock_that_was_put_back_it_looks_again(
    world: World, opened: Callable[..., int]
) -> None:
    assert opened(world.now + LONGEST - 1) == 0
    assert opened(world.now + LONGEST) > 0
    assert opened(world.now - 60) > 0
