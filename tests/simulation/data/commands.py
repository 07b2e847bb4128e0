"""Run a command while the mesh goes on, and tell the oracle what it has announced."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from tests.simulation.command_line import accepts_option
from tests.simulation.data.applications import PARTS
from tests.simulation.data.oracle import Part, Return
from tests.simulation.data.scene import DataScene
from tests.simulation.machines.clock import START
from tests.world import git

REFUSED = (2, 3)
_MAX_WAITS, _MAX_WAITS_WITH_FAULT = 25, 2
_RESTORE_PLAN = re.compile(
    r"^(\w+)@\w+ returns to .* \((?:replayed from .*|\w+ point (\w+))\)\n(?:.*\n)*?  replaces: ([^;]+);",
    re.MULTILINE,
)
_CANCELLED = re.compile(r"^  cancels the unfinished restore of: ([^;]+);", re.MULTILINE)


@dataclass(frozen=True)
class Outcome:
    """A command `is_interrupted` if the operator has stopped waiting for it."""

    exit_code: int
    output: str
    has_pushed: bool
    is_interrupted: bool

    @property
    def document(self) -> dict:
        """Return the JSON document among the command's messages, or an empty one."""
        start = f"\n{self.output}".find("\n{")
        return {} if start < 0 else json.JSONDecoder().raw_decode(self.output[start:])[0]


def ask(scene: DataScene, *words: str) -> dict:
    """Return the document of a command that changes nothing."""
    output = scene.mesh.run(*words, "--format=json", expect=(0, 1, *REFUSED))
    return Outcome(scene.mesh.exit_code, output, has_pushed=False, is_interrupted=False).document


def run_command(
    scene: DataScene, words: Sequence[str], *, during: Sequence[dict] = (), detach: bool = False
) -> Outcome:
    """Each pause plays a step of `during`. After those, the timers run, or the operator presses Ctrl-C."""
    mesh, began, before = scene.mesh, scene.now, _main(scene)
    options = [
        each for each in ("--yes", "--format=json") if accepts_option(words, each) and each not in words
    ]
    scene.say(f"$ gitmesh {shlex.join(words)}")
    with scene.indented():
        with Waiting(scene, during, detach=detach) as waiting:
            output = mesh.run(*words, *options, expect=range(256))
        outcome = Outcome(mesh.exit_code, output, _main(scene) != before, waiting.is_interrupted)
        scene.say(f"exit code {outcome.exit_code}{', interrupted' * outcome.is_interrupted}")
        if outcome.exit_code or words[0] == "restore":
            scene.say(output)
    if "--no-sync" not in words:
        discard_edits(scene)
    if words[0] == "restore" and outcome.has_pushed:
        _note_restore(scene, words, outcome, began)
    return outcome


class Waiting:
    """While this context lasts, a command's pauses advance the mesh."""

    def __init__(self, scene: DataScene, during: Sequence[dict] = (), *, detach: bool = False) -> None:
        self._scene, self._steps, self._detach = scene, list(during), detach
        self._rounds = self._rounds_with_fault = 0
        self.is_interrupted = False

    def __enter__(self) -> Waiting:
        self._scene.mesh.on_wait = self._wait
        return self

    def __exit__(self, *_: object) -> None:
        self._scene.mesh.on_wait = None

    def _wait(self) -> None:
        scene = self._scene
        if self._steps:
            scene.play(self._steps.pop(0))
            return
        self._rounds += 1
        self._rounds_with_fault += scene.has_fault
        if self._detach or self._rounds > _MAX_WAITS or self._rounds_with_fault > _MAX_WAITS_WITH_FAULT:
            self.is_interrupted = True
            raise KeyboardInterrupt
        scene.play({"do": "round"})


def discard_edits(scene: DataScene) -> None:
    git(scene.mesh.world.mesh, "fetch", "-q", "origin")
    git(scene.mesh.world.mesh, "reset", "-q", "--hard", "origin/main")
    git(scene.mesh.world.mesh, "clean", "-fdq")


def _main(scene: DataScene) -> str:
    return scene.mesh.world.refs("refs/heads/main")["refs/heads/main"]


def _note_restore(scene: DataScene, words: Sequence[str], outcome: Outcome, began: int) -> None:
    """An interrupted restore prints no document, so read its plan."""
    restores = list(_planned_restores(scene, words, outcome.output, began))
    for names in _CANCELLED.findall(outcome.output):
        cancelled = {Part(each.part.service, name) for each in restores for name in names.split(", ")}
        for each in scene.ledger.returns:
            each.is_seen |= each.part in cancelled
    scene.ledger.returns += restores
    if outcome.exit_code == 0 and outcome.document["result"] == "running":
        scene.tick()
        if not scene.has_fault:
            scene.ledger.judge_restored(restores, "false-success", "the restore has reported success")


def _planned_restores(scene: DataScene, words: Sequence[str], output: str, began: int) -> Iterator[Return]:
    plan = _RESTORE_PLAN.search(output)
    assert plan, output
    service, point, names = plan.groups()
    if point:
        (time,) = {time for id_, time in scene.mesh.point_times.items() if id_.startswith(point)}
    else:
        time = int(datetime.fromisoformat(words[words.index("--at") + 1]).timestamp())
    scene.counts[f"restore from {'a point' if point else 'the log'}"] += 1
    for name in names.split(", "):
        if Part(service, name) in PARTS:
            yield Return(Part(service, name), began, time - START, is_exact=True)
