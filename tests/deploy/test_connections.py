"""Deploys and vault pulls avoid redundant connections, because each costs an SSH login."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from typing import Any

import pytest

from gitmesh.repo.git import run, transport
from gitmesh.repo.git.ref_listing import is_listing
from tests.world import DAY, World

pytestmark = pytest.mark.integration


@pytest.fixture
def connections(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The git commands that contacted a remote."""
    seen: list[str] = []

    def run_git(arguments: Sequence[str], url: str, *more: Any) -> subprocess.CompletedProcess[str]:
        if url:
            seen.append("list" if is_listing(arguments) else arguments[0])
        return run.run_git(arguments, url, *more)

    monkeypatch.setattr(transport, "run_git", run_git)
    return seen


def test_a_renewal_reads_main_and_its_deploy_together(world: World, connections: list[str]) -> None:
    for _ in range(2):
        connections.clear()
        assert world.deploy(world.pass_time(DAY)).pushed
    assert connections == ["fetch", "fetch", "push"], "main with the deploy refs, and the reports"


def test_the_vault_fetches_only_what_changed(world: World, connections: list[str]) -> None:
    for _ in range(3):
        connections.clear()
        world.pull("delphi", world.pass_time(3601))
    assert [each for each in connections if each != "push"] == ["fetch", "list"]


def test_deploy_obeys_a_limit_on_refs_per_push_and_resumes(world):
    hook, broken = world.bare / "hooks/pre-receive", world.bare / "broken"
    hook.parent.mkdir(exist_ok=True)
    hook.write_text("""#!/bin/sh
        cat >pushed
        if test -e broken && test $(wc -l <pushed) -le 2 && grep -q gitmesh/fresh pushed; then exit 1; fi
        test $(wc -l <pushed) -le 2 && exit 0
        echo '- Pushes can not update more than 2 branches or tags.'; exit 1
    """)
    hook.chmod(0o755)
    before = world.pull("athens").seq
    world.edit("assignments/sparta/postgres.yaml", ["place"], {"sql": 31500})
    world.commit_push()
    broken.touch()
    with pytest.raises(run.PushDeclinedError):
        world.deploy()
    assert world.pull("athens").seq == before
    broken.unlink()
    assert world.deploy().seq == world.pull("athens").seq == before + 1
