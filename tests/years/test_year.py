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

from gitmesh.core.data.admission import ContentVerdict, classify_content
from gitmesh.core.data.admission_types import DirectoryReason
from gitmesh.deploy import publish
from tests.in_process_git import in_process_git
from tests.world import git
from tests.years.operated_mesh import StuckError
from tests.years.simulated_containers import DataLostError
from tests.years.year import ACTIONS, YEARS, Year

pytestmark = pytest.mark.system

SEED = 3
"""The fixed seed of the 30-day run."""
REAL_GIT_INTERVAL = 10
"""Every nth year uses real git for fetches and pushes."""
MAX_SHRINK_HOURS = 6
IDLE_CHECK_DAYS = 73
"""The interval between checks of an idle mesh."""
MAX_REPO_FILES = 8000
"""An upper bound on the files in a cache repository before it is repacked."""


def _simulate(year: type[Year], number: int, *phases: Phase) -> None:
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
    assert had == ACTIONS.keys() and any(ended)


@pytest.mark.real
@pytest.mark.rule("G8", "D5", "D9")
@pytest.mark.parametrize("manual_moves", [False, True], ids=["automatic", "manual"])
def test_thirty_days_with_twenty_acts_lose_nothing(year: type[Year]) -> None:
    with in_process_git():
        _simulate(type("Month", (year,), {"each_once": True, "left": 20, "days": 30}), SEED, Phase.generate)


@pytest.mark.real
@pytest.mark.rule("G8", "D5", "D9")
@pytest.mark.skipif(not YEARS, reason="a whole year is too slow for each run: ./dev soak has them")
@pytest.mark.parametrize("number", range(1000, 1000 + max(1, YEARS)))
def test_a_year_with_two_hundred_acts_loses_nothing(
    year: type[Year], number: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(engine, "MAX_SHRINKING_SECONDS", MAX_SHRINK_HOURS * 3600)
    with in_process_git() if number % REAL_GIT_INTERVAL else nullcontext():
        _simulate(year, number, Phase.generate, Phase.shrink)


@pytest.mark.real
@pytest.mark.skipif(not YEARS, reason="a thousand deploys are too slow for each run: ./dev soak has them")
def test_three_idle_years_need_no_maintenance(year: type[Year]) -> None:
    """Uses real git, because its leftover files are the likely source of growth."""
    lived = year()
    try:
        for _ in range(3 * 365 // IDLE_CHECK_DAYS):
            lived.house.live(IDLE_CHECK_DAYS)
            lived.house.run("status")  # exits with 1 if action is needed
            lived.holds()
            lived.stays_small()
            for repo in lived.world.folder.glob("nodes/*/var/lib/gitmesh/*.git"):
                files = sum(each.is_file() for each in repo.rglob("*"))
                assert files < MAX_REPO_FILES, f"{repo} has {files} files"
    finally:
        lived.teardown()


@pytest.mark.real
def test_fresh_start_preserves_the_old_data(lived: Year) -> None:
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


def _without_parents(commit: Callable[..., str]) -> Callable[..., str]:
    return lambda cache, files, parents, *more: commit(cache, files, (), *more)


def _accept_missing_data(*given: Any, **named: Any) -> ContentVerdict | DirectoryReason:
    found = classify_content(*given, **named)
    return ContentVerdict.NEW if found is DirectoryReason.MISSING else found


INJECTED_FAULTS: dict[str, tuple[str, Any, Callable[[Year], None], type[AssertionError], str]] = {
    "another key after a move": (
        "gitmesh.vault.secret_renames._match_orphans", lambda *_: {},
        lambda year: year.moves(who=0, to=0, days=1), DataLostError, "another key",
    ),
    "a rewritten branch": (
        "gitmesh.deploy.publish._write_deploy_commit", _without_parents(publish._write_deploy_commit),
        lambda year: year.takes_another_image(who=0, days=1), StuckError, "gitmesh deploy",
    ),
    "an empty folder taken": (
        "gitmesh.core.data.admission.classify_content", _accept_missing_data,
        lambda year: year.a_disk_is_lost_and_found(who=0, mounted=True, days=1),
        DataLostError, "in its database and .. in files",
    ),
    "an empty server called applied": (
        "gitmesh.host.node.consumers.ServedRequirement.may_create", lambda *_: True,
        lambda year: year.a_server_is_emptied(which=0, days=1), DataLostError, "can't read its database",
    ),
}  # fmt: skip
"""For each fault: patch target, replacement, triggering action, expected error and message."""


@pytest.mark.real
@pytest.mark.parametrize("fault", INJECTED_FAULTS)
def test_simulation_detects_an_injected_fault(
    lived: Year, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    place, planted, act, error, output = INJECTED_FAULTS[fault]
    lived.house.doubt = lived.applied_is_whole
    monkeypatch.setattr(place, planted)
    with pytest.raises(error, match=output):
        act(lived)


@pytest.mark.real
def test_a_year_that_fails_prints_its_acts(year: type[Year], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*INJECTED_FAULTS["a rewritten branch"][:2])
    with in_process_git(), pytest.raises(StuckError) as failed:
        _simulate(year, SEED, Phase.generate)
    notes = "\n".join(failed.value.__notes__)
    assert any(f"(act): {name!r}" in notes for name in ACTIONS) and "$ gitmesh deploy" in notes
