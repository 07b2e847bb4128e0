"""Deploys and vault pulls avoid redundant connections, because each costs an SSH login."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from typing import Any

import pytest

from gitmesh.repo.git import run, transport
from tests.world import DAY, World

pytestmark = pytest.mark.integration


@pytest.fixture
def connections(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The git commands that contacted a remote."""
    seen: list[str] = []

    def run_git(arguments: Sequence[str], url: str, *more: Any) -> subprocess.CompletedProcess[str]:
        if url:
            seen.append(arguments[0])
        return run.run_git(arguments, url, *more)

    monkeypatch.setattr(transport, "run_git", run_git)
    return seen


def test_a_renewal_does_not_fetch_what_it_pushed_itself(world: World, connections: list[str]) -> None:
    for _ in range(2):
        connections.clear()
        assert world.deploy(world.pass_time(DAY)).pushed
    assert connections == ["fetch", "ls-remote", "fetch", "push"], "main, what stands, and the reports"


def test_the_vault_fetches_only_what_changed(world: World, connections: list[str]) -> None:
    for _ in range(3):
        connections.clear()
        world.pull("delphi", world.pass_time(3601))
    assert [each for each in connections if each != "push"] == ["fetch", "ls-remote"]
