"""Play schedules, and shrink and store those that violate a check."""

from __future__ import annotations

import copy
import json
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from tests.simulation.ending import end_history
from tests.simulation.machines.machines import Machines
from tests.simulation.oracle.truth import NO_CERTIFICATE
from tests.simulation.scene import Scene
from tests.simulation.steps import play_step

SCHEDULES = Path(__file__).with_name("schedules")
_LISTS = ("before_push", "during", "edits")
_OPTIONS = ("kill", "git", "no_ssh", "unchecked", "cut_off")


@dataclass(frozen=True)
class StoredSchedule:
    """A file in `schedules`. While the product has the `violations`, `open_fault` says what is wrong."""

    name: str
    violations: list[str]
    steps: list[dict]
    open_fault: str = ""

    def save(self, folder: Path = SCHEDULES) -> Path:
        """Write the file, with one line for each step."""
        steps = ",\n".join(f"    {json.dumps(each)}" for each in self.steps)
        head = (
            f'  "open_fault": {json.dumps(self.open_fault)},\n  "violations": {json.dumps(self.violations)}'
        )
        file = folder / f"{self.name}.json"
        file.write_text(f'{{\n{head},\n  "steps": [\n{steps}\n  ]\n}}\n')
        return file


def stored_schedules(folder: Path = SCHEDULES) -> list[StoredSchedule]:
    return [
        StoredSchedule(each.stem, **json.loads(each.read_text())) for each in sorted(folder.glob("*.json"))
    ]


def open_violations(folder: Path = SCHEDULES) -> set[str]:
    """Return the violations that a strict expected failure already shows."""
    return {name for each in stored_schedules(folder) if each.open_fault for name in each.violations}


class _FoundError(BaseException):
    """The history has shown the violation at which it stops."""


def play_history(
    machines: Machines, steps: list[dict], *, until: str = "", with_ending: bool = True
) -> Scene:
    """Play the steps and the ending, or stop at the violation `until`."""
    scene = Scene(machines, play_step)

    def play_or_stop(step: dict) -> None:
        play_step(scene, step)
        if has_violation(scene, until) and not machines.network.processes:
            raise _FoundError

    scene.play = play_or_stop
    with suppress(_FoundError):
        for step in steps:
            scene.played += 1
            scene.play(step)
        if with_ending:
            end_history(scene)
    scene.report_news()
    scene.counts.update(f"fault {each}" for each in _bad_changes(scene))
    return scene


def _bad_changes(scene: Scene) -> Iterator[str]:
    """Yield each kind of bad change that has reached a node."""
    truth = scene.ledger.truth
    started = set(truth.started_since(0))
    occurred = {
        "crash": any(each.settings.crashes_on(each.node) for each in started),
        "failing page": any(each.is_alive and not each.answers for each in started),
        "broken call": any(each.broken_calls for each in truth.moments),
        "failing release job": truth.failed_jobs,
        "no certificate": any(NO_CERTIFICATE in host for each in truth.moments for host in each.routes),
    }
    return (name for name, has_occurred in occurred.items() if has_occurred)


def has_violation(scene: Scene, name: str) -> bool:
    return any(each.name == name for each in scene.ledger.violations)


def shrink(
    machines: Machines, steps: list[dict], violation: str, play: Callable = play_history
) -> list[dict]:
    """Return a short schedule with the same violation."""
    scene = play(machines, steps, until=violation, with_ending=False)
    needs_ending = not has_violation(scene, violation)

    def fails(trial: list[dict]) -> bool:
        scene = play(machines, trial, until=violation, with_ending=needs_ending)
        return has_violation(scene, violation)

    return shrink_while(steps[: scene.played], fails)


def shrink_while(steps: list[dict], fails: Callable[[list[dict]], bool]) -> list[dict]:
    """Delete ever smaller runs of steps, and then their parts, as long as the result `fails`."""
    size = len(steps) // 2
    while size:
        end = len(steps)
        while end > 0:
            start = max(end - size, 0)
            if fails(trial := steps[:start] + steps[end:]):
                steps = trial
            end = start
        size //= 2
    while (smaller := _delete_parts(steps, fails)) != steps:
        steps = smaller
    return steps


def _delete_parts(steps: list[dict], fails: Callable[[list[dict]], bool]) -> list[dict]:
    """Try each part once. A deletion renumbers the parts, so one pass can miss some."""
    kept = 0
    while (trial := next(islice(_without_one_part(steps), kept, None), None)) is not None:
        if fails(trial):
            steps = trial
        else:
            kept += 1
    return steps


def _without_one_part(steps: list) -> Iterator[list]:
    """Yield the list without one option or item, at any depth. Large parts come first."""
    for index, step in enumerate(steps):
        if isinstance(step, dict):
            for key in (each for each in (*_LISTS, *_OPTIONS) if each in step):
                variants = (
                    [] if key == "edits" else [{name: each for name, each in step.items() if name != key}]
                )
                if key in _LISTS:
                    variants += ({**step, key: each} for each in _without_one_part(step[key]) if each)
                yield from (copy.deepcopy([*steps[:index], each, *steps[index + 1 :]]) for each in variants)
    yield from (steps[:index] + steps[index + 1 :] for index in range(len(steps)))
