"""A mesh loses no data over years of random operator actions and machine failures.

By default, 30 days with 20 actions are simulated. `GITMESH_YEARS=20` runs 20 years of 200 actions each, and
three idle years. A failing year prints a minimal list of actions, and its test id contains the seed.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import HealthCheck, Phase, seed, settings
from hypothesis.internal.conjecture import engine
from hypothesis.stateful import run_state_machine_as_test

from gitmesh.core.model.marker import ContentVerdict, classify_content
from gitmesh.deploy import publish
from tests.in_process_git import in_process_git
from tests.world import git
from tests.years.household import Stuck
from tests.years.played import Lost
from tests.years.year import ACTS, YEARS, Year

pytestmark = pytest.mark.system

SEED = 3
"""The fixed seed of the 30-day run."""
REAL_GIT = 10
"""Every nth year uses real git for fetches and pushes."""
HOURS = 6
APART = 73
"""The interval between checks of an idle mesh."""
FILES = 8000
"""An upper bound on the files in a cache repository before it is repacked."""


def _live(year: type[Year], number: int, *phases: Phase) -> None:
    """Run one simulation with seed `number`, and assert that every kind of action occurred."""
    had: set[str] = set()
    ended = []

    class Counted(year):
        def teardown(self) -> None:
            had.update(self.had)
            ended.append(not self.left)
            super().teardown()

    steps = 1 + year.left  # initialisation is a step
    once = settings(
        max_examples=1, stateful_step_count=steps, phases=phases, database=None, deadline=None,
        suppress_health_check=list(HealthCheck), print_blob=False,
    )  # fmt: skip
    run_state_machine_as_test(seed(number)(Counted), settings=once)
    assert had == ACTS.keys() and any(ended)


@pytest.mark.real
@pytest.mark.rule("G8", "D5", "D9")
def test_thirty_days_with_twenty_acts_lose_nothing(year: type[Year]) -> None:
    with in_process_git():
        _live(type("Month", (year,), {"each_once": True, "left": 20, "days": 30}), SEED, Phase.generate)


@pytest.mark.real
@pytest.mark.rule("G8", "D5", "D9")
@pytest.mark.parametrize("number", range(1000, 1000 + YEARS))
def test_a_year_with_two_hundred_acts_loses_nothing(
    year: type[Year], number: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(engine, "MAX_SHRINKING_SECONDS", HOURS * 3600)
    with in_process_git() if number % REAL_GIT else nullcontext():
        _live(year, number, Phase.generate, Phase.shrink)


@pytest.mark.real
@pytest.mark.skipif(not YEARS, reason="a thousand deploys are too slow for each run: ./dev soak has them")
def test_three_years_need_no_hand(year: type[Year]) -> None:
    """Uses real git, because its leftover files are the likely source of growth."""
    lived = year()
    try:
        for _ in range(3 * 365 // APART):
            lived.house.live(APART)
            lived.house.run("status")  # exits with 1 if action is needed
            lived.holds()
            lived.stays_small()
            for repo in lived.world.folder.glob("nodes/*/var/lib/gitmesh/*.git"):
                files = sum(each.is_file() for each in repo.rglob("*"))
                assert files < FILES, f"{repo} has {files} files"
    finally:
        lived.teardown()


@pytest.mark.real
def test_the_way_out_that_begins_anew_keeps_what_was_there(lived: Year) -> None:
    """The random simulation never abandons data, so it does not cover this fix."""
    before = lived.software[1]
    lived.house.gives_up = True
    lived.rename_module(who=1)
    lived.house.merge("another one")
    anew = replace(before, id="our-tasks@sparta").at(lived.world)
    anew.keep("new")
    assert anew.kept() == {"new"} and anew.secrets()[anew.key] != before.key
    lived.holds()
    assert not before.runs

    git(lived.world.mesh, "revert", "--no-commit", "HEAD")
    lived.house.gives_up = False
    lived.done(days=1)
    assert before.runs, "and `done` found its rows, its files and its first key"


# --- Injected faults ---


def _rewritten(commit: Callable[..., str]) -> Callable[..., str]:
    return lambda cache, files, parents, *more: commit(cache, files, (), *more)


def _taken(*given: Any, **named: Any) -> ContentVerdict:
    found = classify_content(*given, **named)
    return ContentVerdict.BEGINS if found is ContentVerdict.GONE else found


PLANTED: dict[str, tuple[str, Any, Callable[[Year], None], type[AssertionError], str]] = {
    "another key after a move": (
        "gitmesh.vault.secret_renames._sources", lambda *_: {},
        lambda year: year.moves(who=0, to=0, days=1), Lost, "another key",
    ),
    "a rewritten branch": (
        "gitmesh.deploy.publish._commit", _rewritten(publish._commit),
        lambda year: year.takes_another_image(who=0, days=1), Stuck, "gitmesh deploy",
    ),
    "an empty folder taken": (
        "gitmesh.host.apply.directory_checks.classify_content", _taken,
        lambda year: year.a_disk_is_lost_and_found(who=0, mounted=True, days=1),
        Lost, "in its database and .. in files",
    ),
    "an empty server called applied": (
        "gitmesh.host.node.consumers.ServedRequirement.may_begin", lambda *_: True,
        lambda year: year.a_server_is_emptied(which=0, days=1), Lost, "can't read its database",
    ),
}  # fmt: skip
"""For each fault: patch target, replacement, triggering action, expected error and message."""


@pytest.mark.real
@pytest.mark.parametrize("fault", PLANTED)
def test_a_fault_that_was_planted_is_found(lived: Year, fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    place, planted, act, error, said = PLANTED[fault]
    lived.house.doubt = lived.applied_is_whole
    monkeypatch.setattr(place, planted)
    with pytest.raises(error, match=said):
        act(lived)


@pytest.mark.real
def test_a_year_that_fails_prints_its_acts(year: type[Year], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*PLANTED["a rewritten branch"][:2])
    with in_process_git(), pytest.raises(Stuck) as failed:
        _live(year, SEED, Phase.generate)
    notes = "\n".join(failed.value.__notes__)
    assert any(f"(act): {name!r}" in notes for name in ACTS) and "$ gitmesh deploy" in notes
