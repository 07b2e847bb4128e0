"""Lose a node, and repair the mesh with only the commands that gitmesh prints."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

from msgspec import to_builtins

from gitmesh.app.edits.data_outcomes import data_outcomes
from gitmesh.app.errors import CommandError
from gitmesh.app.recover.journal import RecoveryPlan
from gitmesh.app.remove_node import lost_run
from gitmesh.cli.commands.recover import _next_steps
from tests.host.backup.storage_servers import PASSWORD, USER
from tests.simulation.command_line import find_command, split_advice
from tests.simulation.coverage import READ_ONLY
from tests.simulation.data.applications import PARTS, SERVICES
from tests.simulation.data.commands import Waiting, ask, discard_edits, run_command
from tests.simulation.data.operations import stopped_services
from tests.simulation.data.oracle import DataCheck, Part, Return, Risk
from tests.simulation.data.scene import DataScene, LostNode
from tests.simulation.machines.clock import START
from tests.simulation.oracle.ledger import Falsehood
from tests.years.operated_mesh import VAULT
from tests.years.service_ledger import Ledger

_COMMAND = r"gitmesh (?:assign|restore|node|purge|move|pin|place|sync|resume) [^`#;\n]*"
_PRINTED = re.compile(rf"(?:^|: )({_COMMAND}(?:; {_COMMAND})*)(?:#.*)?$", re.M)
_USE_A_POINT = re.compile(r"gitmesh backup list (\S+)  # then pass a point's ID")
_MAX_COMMANDS = 8


def lose_node(scene: DataScene, node: str, *, is_cut_off: bool) -> None:
    mesh = scene.mesh
    if scene.lost or node not in mesh.nodes or (node != VAULT and len(mesh.nodes) < 2):
        return
    risks = _announced_risks(scene)
    is_cut_off &= node != VAULT  # `recover` has the operator confirm that the machine is off
    if is_cut_off:
        running = (each for service in SERVICES for each in Ledger(mesh).running(service))
        scene.left_running |= {
            each.assignment.partition("@")[0] for each in running if each.root.name == node
        }
    mesh.lose(node, is_off=not is_cut_off)
    scene.lost = LostNode(node, risks)
    scene.counts["lost node"] += 1


def lose_cluster(scene: DataScene, server: str) -> None:
    """Delete a server's data while its node stays up, and follow the advice of status."""
    mesh, risks = scene.mesh, _announced_risks(scene)
    mesh.servers.pop(server).stop()
    shutil.rmtree(mesh.cluster(server).parent)
    scene.play({"do": "wait", "minutes": 2})
    bring_back(scene)
    scene.ledger.judge_risks(risks, {})


def _announced_risks(scene: DataScene) -> list[Risk]:
    """Status describes the nodes' last reports, so the time since the oldest is not held against it."""
    reported, risks = min(scene.mesh.pulled_at[each] for each in scene.mesh.nodes) - START, []
    for each in _status(scene)["can-lose"]:
        part = _part(each["assignment"], each["requirement"])
        scene.say(f"{part} can lose {each['seconds']} seconds")
        if part in PARTS and each["seconds"] is not None:
            risks.append(Risk(part, reported - each["seconds"], scene.ledger.current(part)))
    return risks


def _status(scene: DataScene) -> dict:
    return ask(scene, "status")


def repair(scene: DataScene) -> None:
    """Run the command that `what-if` prints, and then those that it and status print."""
    if (lost := scene.lost) is None:
        return
    scene.mesh.start_storage()
    scene.play({"do": "deploy"})  # `what-if` describes the deployment
    scene.lost, scene.offered, ledger = None, {}, scene.ledger
    restoring = {each.part for each in ledger.returns if each.is_exact and not each.is_seen}
    for each in ledger.returns:  # the repair may replace a restore
        each.is_seen = True
    commands = _recover(scene) if lost.name == VAULT else _printed_repair(scene, lost.name)
    follow(scene, commands)
    bring_back(scene)
    ledger.judge_risks((each for each in lost.risks if each.part not in restoring), scene.offered)


def _printed_repair(scene: DataScene, node: str) -> list[str]:
    """If no node can take over, the operator adds one."""
    printed = [each for each in ask(scene, "what-if", node)["move"] if not each.startswith("#")]
    if any(" NODE " in each for each in printed):
        new = scene.mesh.add_node()
        return [each.replace(" NODE ", f" {new} ") for each in printed]
    return printed or [f"gitmesh node revoke {node} --lost --sync"]  # it ran nothing


def _read_plan(scene: DataScene, words: list[str]) -> None:
    """Accept the losses that a printed command announces."""
    if words[:2] == ["node", "remove"]:
        for loss in (ask(scene, *words, "--dry-run").get("plan") or {}).get("losses", ()):
            _accept_loss(scene, loss["assignment"], loss["data"], loss["empty"])
    elif "--fresh" in words:  # a server's consumers are empty until their restores
        scene.ledger.returns += [Return(each, scene.now, None, is_exact=False) for each in PARTS]


@contextmanager
def _reading_later_plans(scene: DataScene) -> Iterator[None]:
    """`node remove --lost` shows another plan, and asks again, if a transfer's end has changed the first."""
    preview_loss, shown = lost_run.preview_loss, []

    def read(*arguments):
        preview = preview_loss(*arguments)
        for loss in to_builtins(preview.losses) if shown else ():
            _accept_loss(scene, loss["assignment"], loss["data"], loss["empty"])
        shown.append(preview)
        return preview

    with patch.object(lost_run, "preview_loss", read):
        yield


def _recover(scene: DataScene) -> list[str]:
    steps: list[str] = []

    def review(folder: Path, plan: RecoveryPlan) -> None:
        steps.extend(each for each in _next_steps(folder, plan) if "# after fixing" in each)
        for service in plan.services:
            data = to_builtins(data_outcomes(service, scene.mesh.world.now))
            _accept_loss(scene, service.id, data, service.fresh)

    scene.say("$ gitmesh recover")
    scene.counts["recovery"] += 1
    with scene.indented(), Waiting(scene):
        try:
            scene.mesh.recover(review)
        except CommandError as error:
            scene.say(f"{error.message}\n{error.command}")
            steps += _PRINTED.findall(error.message)
        except KeyboardInterrupt:
            scene.ledger.judge(DataCheck.REPAIR, "`recover` has begun", [Falsehood("hangs", "it never ends")])
    discard_edits(scene)
    return steps


def _accept_loss(scene: DataScene, id_: str, data: Iterable[dict], empty: Iterable[str]) -> None:
    returns = [Return(_part(id_, name), scene.now, None, is_exact=False) for name in empty]
    for each in data:
        for part in (_part(id_, name) for name in each["names"] if each["source"] != "current"):
            scene.say(f"plan: {part} returns to {each['time'] - START}, from its {each['source']}")
            returns.append(Return(part, scene.now, each["time"] - START, is_exact=False))
            # Rows return to the time of their files, unless the operator chooses the latest.
            scene.offered[part] = scene.now if each["survived"] else max(each["later"] - START, 0)
            scene.counts[f"repair from {'the log' if each['source'] == 'log' else 'a point'}"] += 1
    scene.ledger.returns += returns


def _part(id_: str, name: str) -> Part:
    return Part(id_.partition("@")[0], name)


def follow(scene: DataScene, commands: Iterable[str]) -> None:
    """Run the commands, and those that a failed one prints."""
    waiting, done = [*commands], []
    while waiting and len(done) < _MAX_COMMANDS:
        if (command := waiting.pop(0)) in done:
            continue
        done.append(command)
        for words in split_advice(command):
            if words[1:3] == ["node", "remove"] and "--lost" in words:  # answers the terminal's question
                words = [*words, *(f"--rewind-database={each}" for each in SERVICES)]
            _read_plan(scene, words[1:])
            with _reading_later_plans(scene):
                outcome = run_command(scene, words[1:])
            if error := outcome.document.get("error"):
                printed = [*_PRINTED.findall(error["message"]), error.get("command") or ""]
                waiting += filter(_changes_something, map(str.strip, printed))


def bring_back(scene: DataScene) -> None:
    """Let the mesh settle, follow the advice of status, and check that every service works."""
    followed: set[str] = set()
    for _ in range(_MAX_COMMANDS):
        scene.play({"do": "settle"})
        causes = _status(scene)["causes"]
        for each in causes:
            scene.say(f"status: {each['severity']}: {each['text']} {each['commands']}")
        suggested = [*_after_failed_replays(scene, causes), *_advice(scene, causes)]
        advice = next((each for each in suggested if each not in followed), None)
        if advice is None:
            break
        followed.add(advice)
        follow(scene, [advice])
    expected = [each for each in PARTS if each.service not in stopped_services(scene)]
    scene.ledger.judge_services(
        expected, scene.tick(), [each["text"] for each in causes if _is_problem(each)]
    )
    scene.ledger.review()


def _after_failed_replays(scene: DataScene, causes: list[dict]) -> Iterator[str]:
    """A restore must be refused at once. If a node gives it up instead, status says to use a point."""
    for cause in causes:
        if found := _USE_A_POINT.search(cause["text"]):
            kind = "before-handover" if "had no database" in cause["text"] else "replay-fails"
            scene.ledger.judge(DataCheck.RESTORE, "a restore was accepted", [Falsehood(kind, cause["text"])])
            yield f"gitmesh restore {found[1]} --only database --at latest"


def _is_problem(cause: dict) -> bool:
    return cause["severity"] == "failed"


def _advice(scene: DataScene, causes: list[dict]) -> Iterator[str]:
    for cause in filter(_is_problem, causes):
        for node in re.findall(r"^gitmesh what-if (\w+)", "\n".join(cause["commands"]), re.MULTILINE):
            if node not in scene.mesh.nodes:
                yield from _printed_repair(scene, node)
        commands = (_with_storage_key(scene, each) for each in cause["commands"])
        yield from [each for each in commands if _changes_something(each)][:1]


def _with_storage_key(scene: DataScene, command: str) -> str:
    if "--storage-key FILE" not in command:
        return command
    (file := scene.mesh.world.folder / "storage.key").write_text(f"{USER}:{PASSWORD}")
    return command.replace("--storage-key FILE", f"--storage-key {file} --wait=0")


def _changes_something(command: str) -> bool:
    """Commands for a node's own shell are not followed."""
    programs = split_advice(command) if command.startswith("gitmesh ") else []
    return any(find_command(each[1:])[0] not in (*READ_ONLY, "pull", "backup run") for each in programs)
