"""Play the steps of a schedule. The applications write after each."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from tests.simulation.data import repair
from tests.simulation.data.applications import SERVICES
from tests.simulation.data.commands import ask, discard_edits, run_command
from tests.simulation.data.operations import MOVES, OPERATIONS, assignment_of, server_of
from tests.simulation.data.scene import DataScene
from tests.world import DAY, git

_MAX_ROUNDS = 14
_PAUSES = {6: 100, 9: 400, 12: 2000}
"""The rounds of `settle` before which failures get the time for their next try."""
STEPS: dict[str, Callable[[DataScene, dict], None]] = {}


def step(function: Callable[[DataScene, dict], None]) -> Callable[[DataScene, dict], None]:
    STEPS[function.__name__.replace("_", "-")] = function
    return function


def play_step(scene: DataScene, given: dict) -> None:
    scene.counts[f"step {given['do']}"] += 1
    if given["do"] not in ("command", "round"):
        scene.say(" ".join(map(str, given.values())))
    STEPS[given["do"]](scene, given)


@step
def deploy(scene: DataScene, _: dict) -> None:
    """The ending notices a refusal that lasts."""
    if refusals := scene.mesh.run_controller().refusals:
        scene.say(f"    refused: {[each.message for each in refusals]}")


@step
def pull(scene: DataScene, given: dict) -> None:
    if given["node"] in scene.mesh.nodes:
        scene.mesh.pull(given["node"])
        scene.tick()


@step
def round(scene: DataScene, _: dict) -> None:
    """Deploy, and pull on each node that has something to do."""
    scene.tick(5)
    scene.play({"do": "deploy"})
    for node in scene.mesh.busy_nodes():
        scene.play({"do": "pull", "node": node})


@step
def settle(scene: DataScene, _: dict) -> None:
    with scene.indented():
        for number in range(2 if scene.has_fault else _MAX_ROUNDS):
            if number in _PAUSES:
                scene.mesh.world.pass_time(_PAUSES[number])
                scene.mesh.upload()
            scene.play({"do": "round"})
            if scene.mesh.is_at_rest:
                scene.is_unfinished = False
                break


@step
def wait(scene: DataScene, given: dict) -> None:
    """Let minutes pass with writes and uploads, after which every node pulls."""
    for _ in range(given["minutes"] * 2):
        scene.tick(29)
    for node in list(scene.mesh.nodes):
        scene.mesh.pull(node)


@step
def next_day(scene: DataScene, _: dict) -> None:
    """Skip a day without writes, so that the scheduled backups are due."""
    scene.mesh.uploads = dict.fromkeys(scene.mesh.uploads, 0)
    scene.mesh.upload()
    scene.mesh.world.pass_time(DAY)
    scene.mesh.upload()
    scene.play({"do": "deploy"})
    for node in list(scene.mesh.nodes):
        scene.play({"do": "pull", "node": node})


@step
def mark(scene: DataScene, _: dict) -> None:
    """Remember a second with a write."""
    scene.marks.append(scene.tick())
    scene.tick()


@step
def back_up(scene: DataScene, given: dict) -> None:
    id_ = assignment_of(scene, given["service"])
    if id_.partition("@")[2] in scene.mesh.nodes:
        scene.mesh.back_up(id_, expect=range(256))
        scene.say(f"    exit code {scene.mesh.exit_code}")
        scene.play({"do": "pull", "node": id_.partition("@")[2]})


@step
def storage_down(scene: DataScene, _: dict) -> None:
    scene.mesh.stop_storage()


@step
def storage_up(scene: DataScene, _: dict) -> None:
    scene.mesh.start_storage()


@step
def lose(scene: DataScene, given: dict) -> None:
    repair.lose_node(scene, given["node"], is_cut_off=given.get("cut_off", False))
    scene.tick()


@step
def lose_cluster(scene: DataScene, given: dict) -> None:
    repair.lose_cluster(scene, server_of(scene, given["service"]))


def _repair(scene: DataScene, _: dict) -> None:
    if scene.lost:
        repair.repair(scene)
        discard_edits(scene)
        if scene.mesh.is_at_rest:
            scene.ledger.judge_next_command("the repair", [*_refusals_of_another_move(scene)])


STEPS["repair"] = _repair


@step
def command(scene: DataScene, given: dict) -> None:
    name, *arguments = given["run"]
    named = [each for each in arguments if (scene.mesh.world.mesh / f"nodes/{each}.yaml").exists()]
    is_lost = [each for each in named if each not in scene.mesh.nodes]
    if is_lost and not (scene.lost and [scene.lost.name] == is_lost):
        return
    during = given.get("during", ())
    if name == "upgrade":  # in one deployment with the server's move, it is the documented manual upgrade
        scene.play({"do": "deploy"})
        during = [{"do": "deploy"}, *during]
    discard_edits(scene)
    scene.tick()
    if (words := OPERATIONS[name](scene, *arguments)) is None:
        return
    scene.say(f"{name} {' '.join(map(str, arguments))}")
    outcome = run_command(scene, words, during=during, detach=given.get("detach", False))
    scene.counts[f"operation {name}"] += outcome.has_pushed
    if outcome.has_pushed and name in MOVES[:3]:
        scene.last_move = git(scene.mesh.world.mesh, "rev-parse", "HEAD")
    scene.is_unfinished |= outcome.has_pushed and outcome.exit_code != 0
    if name in MOVES and outcome.exit_code == 0 and not scene.is_unfinished:
        scene.ledger.judge_next_command(name, [*_refusals_of_another_move(scene)])


def _refusals_of_another_move(scene: DataScene) -> Iterator[str]:
    for id_ in {find(scene, each) for each in SERVICES for find in (assignment_of, server_of)}:
        for node in [each for each in scene.mesh.nodes if not id_.endswith(f"@{each}")]:
            yield from (
                each["code"] for each in ask(scene, "move", id_, node, "--dry-run").get("refusals", ())
            )
