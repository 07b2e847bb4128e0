"""A mesh lives for years without losing anything, whatever people and machines do to it.

Thirty days with twenty acts pass in each run; `GITMESH_YEARS=20` lets so many years pass, with two hundred
acts each, and three in which nobody does anything. A year that fails prints its acts, cut down to the fewest,
and the name of its test has its seed.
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
"""Of the thirty days, which are the same each time."""
REAL_GIT = 10
"""In one year of so many each fetch and push is git's own."""
HOURS = 6
"""So long one year's failure may be cut down."""
APART = 73
"""Days between two looks at a mesh that is left alone."""
FILES = 8000
"""More than a repository of gitmesh's own has before it is packed anew."""


def _live(year: type[Year], number: int, *phases: Phase) -> None:
    """Its acts, chosen by a seed, among which is every kind."""
    had: set[str] = set()
    ended = []

    class Counted(year):
        def teardown(self) -> None:
            had.update(self.had)
            ended.append(not self.left)
            super().teardown()

    steps = 1 + year.left  # its beginning is one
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
    """With git's own fetches and pushes, since what they leave behind is what would grow."""
    lived = year()
    try:
        for _ in range(3 * 365 // APART):
            lived.house.live(APART)
            lived.house.run("status")  # which ends with 1 where somebody has to do something
            lived.holds()
            lived.stays_small()
            for repo in lived.world.folder.glob("nodes/*/var/lib/gitmesh/*.git"):
                files = sum(each.is_file() for each in repo.rglob("*"))
                assert files < FILES, f"{repo} has {files} files"
    finally:
        lived.teardown()


@pytest.mark.real
def test_the_way_out_that_begins_anew_keeps_what_was_there(lived: Year) -> None:
    """The years leave it out, since their applications never give up their data."""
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


# --- faults that are made on purpose -------------------------------------------------------------------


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
"""By fault: what is replaced by what, the act that meets it, and how the year fails then."""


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
