"""Two controller processes repeatedly race for the deploy branch (S34).

`GITMESH_RACES` sets the number of rounds. `./dev soak` uses 2000.
"""

from __future__ import annotations

import json
import os
import random
import signal
import time
import traceback
from base64 import b64decode
from collections.abc import Callable
from pathlib import Path

import pytest

from gitmesh.deploy.publish import split_by_reader_ref
from gitmesh.repo.git.transport import PushRaceError
from gitmesh.trust import canonical
from gitmesh.trust.documents import WHOLE_REF
from tests.world import DAY, World

RACES = int(os.environ.get("GITMESH_RACES", "12"))
CHANGES, KILLS = 4, 6
"""The intervals, in rounds, at which main changes and a controller is killed."""


class Contender:
    """A controller with its own process and cache, which deploys on request."""

    def __init__(self, world: World, number: int) -> None:
        self._told, tell = os.pipe()
        hear, self._say = os.pipe()
        self.pid = os.fork()
        if self.pid == 0:
            os.close(tell)
            os.close(hear)
            try:
                self._work(world, world.folder / f"contender{number}.git")
            except BaseException:
                # Show the cause of the crash in the test's output.
                os.write(2, traceback.format_exc().encode())
            finally:
                os._exit(1)
        os.close(self._told)
        os.close(self._say)
        self._tell, self._hear = os.fdopen(tell, "w"), os.fdopen(hear)

    def _work(self, world: World, cache: Path) -> None:
        for line in os.fdopen(self._told):
            try:
                said = world.deploy(int(line), cache).seq
            except PushRaceError:
                said = -1
            os.write(self._say, f"{said}\n".encode())

    def begin(self, now: int) -> None:
        """Start a deploy."""
        self._tell.write(f"{now}\n")
        self._tell.flush()

    def ended(self) -> int | None:
        """Wait for the deploy and return its number, -1 if it lost every attempt, or None if killed."""
        line = self._hear.readline()
        return int(line) if line else None

    def end(self) -> None:
        """Kill and reap the process."""
        self._tell.close()
        self._hear.close()
        os.kill(self.pid, signal.SIGKILL)
        os.waitpid(self.pid, 0)


def head(world: World) -> tuple[int, str, str]:
    """Return the current deploy's number, its predecessor's digest and its own digest."""
    payload = b64decode(json.loads(world.files("refs/gitmesh/fresh")["deploy.json"])["payload"])
    said = json.loads(payload)
    return said["seq"], said["prev"], canonical.digest(payload)


def refs_match_branch(world: World) -> bool:
    branch = world.deployed()
    refs = {ref: world.files(ref) for ref in world.refs("refs/gitmesh") if ref != WHOLE_REF}
    return branch == world.files(WHOLE_REF) and refs == split_by_reader_ref(branch)


def kill_after_delay(contender: Contender, chance: random.Random) -> None:
    time.sleep(chance.uniform(0.02, 0.4))
    os.kill(contender.pid, signal.SIGKILL)


@pytest.mark.integration
@pytest.mark.rule("S34")
def test_row_34_each_race_publishes_exactly_one_deploy(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    rng = random.Random(34)
    both = [Contender(world, number) for number in range(2)]
    wins: list[int] = []
    try:
        for number in range(1, RACES + 1):
            wins.append(race(world, both, number, kill_after_delay if number % KILLS == 0 else None, rng))
    finally:
        for each in both:
            each.end()
    assert len(wins) == RACES
    assert world.deploy(world.pass_time(1)).pushed == () and refs_match_branch(world)


def race(
    world: World,
    both: list[Contender],
    number: int,
    kill: Callable[[Contender, random.Random], None] | None,
    chance: random.Random,
) -> int:
    """Race both controllers for a due renewal, and return the resulting deploy number."""
    seq, _, digest = head(world)
    world.pass_time(DAY + 1)
    if number % CHANGES == 0:
        world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], f"git{number}.example.org")
        world.commit_push()
    # Different times make the controllers sign different documents.
    for late, each in enumerate(both):
        each.begin(world.now + late)
    if kill is not None:
        kill(both[1], chance)
    said = [each.ended() for each in both]
    stands, prev, _ = head(world)
    assert stands == seq + 1 and prev == digest, (
        "one deploy upon the last one, and none is skipped or doubled"
    )
    assert set(said) <= {stands, *((None,) if kill else ())}, "the other read again, and found that one"
    if number % CHANGES == 0:
        assert refs_match_branch(world)
        assert f"git{number}.example.org".encode() in world.deployed()["nodes/athens/declaration.json"]
    if kill is not None:
        both[1].end()
        both[1] = Contender(world, 1)
    return stands
