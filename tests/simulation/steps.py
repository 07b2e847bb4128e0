"""Play one step of a schedule, and let the oracle judge it. `schedule.py` describes the steps."""

from __future__ import annotations

import json
import traceback
from collections.abc import Sequence

from tests.simulation.commands import check_advice_syntax, confirm_pauses, play_command, run_gitmesh
from tests.simulation.machines.machines import OPERATOR, TEAMMATE
from tests.simulation.machines.network import Process
from tests.simulation.oracle import plans
from tests.simulation.oracle.comments import (
    GREEN,
    advised_commands,
    check_comment,
    check_revert_is_newest,
    colour_of,
)
from tests.simulation.oracle.history import check_history
from tests.simulation.oracle.ledger import Check, Falsehood
from tests.simulation.oracle.outages import TIMER_SECONDS
from tests.simulation.oracle.status import check_status
from tests.simulation.oracle.truth import CONTROLLER, CONTROLLER_NODE, NODES
from tests.simulation.pull_requests import play_merge, play_revert
from tests.simulation.scene import Scene

_STEP_SECONDS = 2


def play_step(scene: Scene, step: dict) -> None:
    machines, ledger = scene.machines, scene.ledger
    options = {key: value for key, value in step.items() if key != "do"}
    scene.say(json.dumps(step))
    scene.counts[f"step {step['do']}"] += 1
    machines.clock.advance(_STEP_SECONDS)
    with scene.indented():
        errors = []
        try:
            STEPS[step["do"]](scene, **options)
        except Exception as error:  # a traceback is a violation, which can then be shrunk
            errors.append(Falsehood(type(error).__name__, traceback.format_exc(-6)))
        ledger.judge(Check.NO_TRACEBACK, f"`{step['do']}` ran", errors)
        scene.report_news()


def _racing(scene: Scene, actor: str, steps: Sequence[dict]) -> Process:
    """Return a process whose first push is preceded by `steps`."""
    remaining = list(steps)

    def race() -> None:
        while remaining:
            scene.counts["fault competing step"] += 1
            scene.play(remaining.pop(0))

    return Process(actor, before_push=race)


# --- Timers ---


def _can_start(scene: Scene, actor: str, node: str) -> bool:
    """While an actor's last run is suspended before its push, it is out for everybody else."""
    truth = scene.machines.truth
    if is_busy := scene.machines.network.is_busy(actor):
        truth.outages.append((truth.now, actor))
    return node not in truth.off and not is_busy


def _deploy(scene: Scene, before_push: Sequence[dict] = ()) -> None:
    machines = scene.machines
    if not _can_start(scene, CONTROLLER, CONTROLLER_NODE):
        return
    reported, tip = dict(machines.truth.reported), scene.tip
    machines.run_controller(_racing(scene, CONTROLLER, before_push))
    for number, comment in scene.comments().items():
        if comment != scene.judged_comments.get(number, ""):
            scene.judged_comments[number], commit = comment, scene.ledger.main.commits[number]
            scene.say(f"the comment on commit {number} is {colour_of(comment)}")
            check_comment(scene.ledger, commit, comment, reported)
            check_revert_is_newest(scene.ledger, commit, comment, tip)
            check_advice_syntax(scene, f"the comment on commit {number}", advised_commands(comment))
            if colour_of(comment) == GREEN:
                confirm_pauses(scene, commit)


def _pull(scene: Scene, node: str, kill: int | None = None, before_push: Sequence[dict] = ()) -> None:
    machines, truth = scene.machines, scene.machines.truth
    if not _can_start(scene, node, node):
        return
    process, since = _racing(scene, node, before_push), truth.now
    process.points_to_live = kill
    machines.run_pull(process)
    before, after = truth.moments[since].serving, truth.present.serving
    for copy in sorted({*before, *after}):
        if copy.endswith(node) and before.get(copy) is not (new := after.get(copy)):
            scene.say(f"{copy}: {' '.join(vars(new.settings).values()) if new else 'gone'}")
    plans.check_pull(scene.ledger, node, since, is_disturbed=node in scene.disturbed)
    plans.check_pause(scene.ledger, node, since, scene.confirmed_pauses.get(node))
    if process.is_killed:
        scene.disturbed.add(node)
    else:
        scene.disturbed.discard(node)


def _wait(scene: Scene, seconds: int) -> None:
    """Let the clock jump, as if no timer had fired."""
    truth = scene.machines.truth
    scene.machines.clock.advance(seconds)
    if seconds > TIMER_SECONDS:
        truth.outages += [(truth.now, each) for each in (*NODES, CONTROLLER)]


# --- Questions ---


def look_at_status(scene: Scene) -> dict:
    """Return the judged status, which is empty if it could not be read."""
    if not (person := _idle_person(scene)):
        return {}
    status = run_gitmesh(scene, person, ["status"]).document
    if "nodes" not in status:
        return {}
    check_status(scene.ledger, status)
    return status


def _history(scene: Scene, is_settled: bool = False) -> None:
    if person := _idle_person(scene):
        outages = len(scene.machines.truth.outages)
        ending = run_gitmesh(scene, person, ["history", "--limit=1000"])
        is_offline = len(scene.machines.truth.outages) > outages and ending.errors  # and it says so
        if "history" in ending.document and not is_offline:
            check_history(scene.ledger, ending.document["history"], is_settled=is_settled)


def _idle_person(scene: Scene) -> str:
    return next((each for each in (OPERATOR, TEAMMATE) if not scene.machines.network.is_busy(each)), "")


# --- Faults ---


def _power_off(scene: Scene, node: str) -> None:
    """A suspended process cannot lose its machine, so `kill` stands for a power cut during a pull."""
    network = scene.machines.network
    is_busy = network.is_busy(node) or (node == CONTROLLER_NODE and network.is_busy(CONTROLLER))
    if node not in scene.machines.truth.off and not is_busy:
        scene.machines.power_off(node)
        scene.counts["fault power cut"] += 1


def _power_on(scene: Scene, node: str) -> None:
    if node in scene.machines.truth.off:
        scene.machines.power_on(node)


def _reboot(scene: Scene, node: str) -> None:
    _power_off(scene, node)
    _power_on(scene, node)


def _git_faults(scene: Scene, actor: str, fates: str) -> None:
    scene.machines.network.fates[actor] = fates


def _set_forge(scene: Scene, *, is_down: bool) -> None:
    scene.machines.state.is_forge_down = is_down


STEPS = {
    "deploy": _deploy,
    "pull": _pull,
    "wait": _wait,
    "merge": play_merge,
    "revert": play_revert,
    "command": play_command,
    "status": look_at_status,
    "history": _history,
    "power-off": _power_off,
    "power-on": _power_on,
    "reboot": _reboot,
    "git-faults": _git_faults,
    "forge-down": lambda scene: _set_forge(scene, is_down=True),
    "forge-up": lambda scene: _set_forge(scene, is_down=False),
}
