"""Play a schedule of data operations, and its ending."""

from __future__ import annotations

from pathlib import Path

from tests.simulation.data import repair
from tests.simulation.data.machines import DataMachines
from tests.simulation.data.scene import DataScene
from tests.simulation.data.steps import play_step
from tests.simulation.histories import has_violation

SCHEDULES = Path(__file__).with_name("schedules")


def play_history(
    machines: DataMachines, steps: list[dict], *, until: str = "", with_ending: bool = True
) -> DataScene:
    """Play the steps and the ending, or stop at the violation `until`."""
    with machines.copy() as mesh:
        scene = DataScene(mesh)
        scene.play = lambda step: play_step(scene, step)
        try:
            scene.tick()
            for step in steps:
                scene.played += 1
                scene.play(step)
                scene.ledger.review()
                scene.report_news()
                if has_violation(scene, until):
                    return scene
            if with_ending:
                _end_history(scene)
        except Exception as error:
            error.add_note("\n".join(scene.trace))
            raise
        scene.report_news()
    return scene


def _end_history(scene: DataScene) -> None:
    """End the faults. Every service must then work, and the last restore of each part have happened."""
    scene.say("The faults end.")
    scene.mesh.start_storage()
    if scene.lost:
        repair.repair(scene)
    else:
        repair.bring_back(scene)
    last = {each.part: each for each in scene.ledger.returns if each.is_exact}
    stopped = repair.stopped_services(scene)
    unread = [each for each in last.values() if each.part.service not in stopped]
    scene.ledger.judge_restored(unread, "never-ends", "the restore was accepted")
