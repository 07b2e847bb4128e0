"""The next step suggested by `status`, `approve` or `deploy` works in any clone."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from gitmesh.trust.keys import AgeKey
from tests.cli.commands.test_revocation import run, running, world
from tests.cli.commands.test_revocation_races import require_approvals, trust
from tests.cli.mesh_setup import gitmesh
from tests.deploy.operators import renew_root
from tests.trust.ssh_operators import operator
from tests.world import World

pytestmark = pytest.mark.integration

__all__ = ["running", "world"]
DAY = 86400


@pytest.fixture(autouse=True)
def clock(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """Use the world's time for commands and commits."""
    monkeypatch.setattr(time, "time", lambda: float(world.now))
    monkeypatch.setenv("GIT_COMMITTER_DATE", f"{world.now} +0000")


def output_of(world: World, *arguments: str | Path) -> str:
    return gitmesh(*arguments, "--repo", world.mesh).output


def deploy_output(world: World) -> str:
    return gitmesh("deploy", "--root", world.root("delphi"), "--origin", world.origin).output


@pytest.mark.system
def test_expired_approval_suggests_one_command(world: World) -> None:
    require_approvals(world)
    world.pass_time(91 * DAY)
    assert deploy_output(world).count("try: ") == 1


def test_expired_root_is_reported_until_renewed(world: World) -> None:
    require_approvals(world)
    world.now = world.trusted_root().expires + DAY
    assert "trust root has expired" in output_of(world, "trust", "show")
    assert "root 2 has expired" in output_of(world, "approve")
    renew_root(world)
    assert "has expired" not in output_of(world, "approve")


def test_new_controller_key_gets_next_step(world: World) -> None:
    key = world.root("delphi") / "etc/gitmesh/controller/deploy.key"
    key.unlink()
    assert "gitmesh help lost-keys" in deploy_output(world)
    gitmesh("trust", "key", key)
    command = next(line for line in deploy_output(world).splitlines() if "try: " in line).split()
    assert command[1:5] == ["gitmesh", "trust", "deployer", "--set"]
    run(world, *command[2:6])
    world.commit_push()
    assert deploy_output(world).endswith("try: gitmesh trust sign --key FILE\n")


def test_removed_recovery_key_is_reported(world: World) -> None:
    (old,) = world.trusted_root().recovery.age
    trust(world, "recovery", "--add", AgeKey.generate().public_text, "--remove", old)
    world.commit_push()
    world.deploy()
    world.pull("delphi")
    key = world.root("delphi") / "etc/gitmesh/recovery.age"
    done = gitmesh("vault", "recover", "--root", world.root("athens"), "--key", key)
    assert done.exit_code == 1 and "root 2 no longer lists" in done.output


def test_join_flags_new_operator_name(world: World) -> None:
    first, second = (operator(world.folder, name).public_text for name in ("alice", "alise"))
    assert "is a new operator" not in run(world, "trust", "join", "alice", first)
    assert "use their name: alice" in run(world, "trust", "join", "alise", second)
