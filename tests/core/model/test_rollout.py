"""Staged rollout of changed modules (G16)."""

from __future__ import annotations

import pytest

from gitmesh.core.model.rollout import next_rollout, nodes_by_module

RUNS = nodes_by_module(["web@athens", "web@sparta", "db@sparta", "edge@athens"])


@pytest.mark.rule("G16")
@pytest.mark.parametrize(
    ("standing", "changed", "found"),
    [
        ({}, {"web"}, {"web": 7}),
        ({"web": 4}, set(), {"web": 4}),
        ({"web": 4}, {"web"}, {"web": 7}),
        ({}, {"db"}, {}),
        ({}, {"edge"}, {}),
        ({"gone": 4}, {"gone"}, {}),
    ],
    ids=["begins", "goes-on", "begins-anew", "on-none-of-the-first", "on-the-first-alone", "nowhere"],
)
def test_next_rollout_tracks_pending_modules(
    standing: dict[str, int], changed: set[str], found: dict[str, int]
) -> None:
    assert next_rollout(standing, changed, RUNS, ["athens"], 7) == found
