"""End a history: stop the faults, follow gitmesh's advice, repair the rest, and expect the mesh to settle."""

from __future__ import annotations

from collections.abc import Iterator

from tests.simulation.command_line import find_command, split_advice
from tests.simulation.commands import follow_advice
from tests.simulation.coverage import READ_ONLY
from tests.simulation.machines.machines import OPERATOR
from tests.simulation.operations import Request
from tests.simulation.oracle.convergence import differences, unfinished_work
from tests.simulation.oracle.effects import lacks_certificate
from tests.simulation.oracle.intent import PREVIEW
from tests.simulation.oracle.ledger import Check, Falsehood
from tests.simulation.oracle.truth import BAD_JOB, CRASHES, ERRORS, INCOMPATIBLE, NODES
from tests.simulation.scene import Scene
from tests.simulation.steps import look_at_status

_PAUSES = (0, 20, 30, 60, 60, 60, 120, 300, 300, 600, 1800, 3600)
"""The seconds before each round. Together they outlast every grace period and back-off."""
_ROUNDS_TO_FAIL = 5
"""After these, every bad change has been reported."""
_MAX_ADVICE = 6


def end_history(scene: Scene) -> None:
    _end_faults(scene)
    _settle(scene, _ROUNDS_TO_FAIL)
    _check_advised_reverts(scene)
    _follow_status_advice(scene)
    if repairs := list(_repairs(scene)):
        scene.play({"do": "merge", "edits": repairs})
    _settle(scene, len(_PAUSES))
    unfinished = list(unfinished_work(scene.ledger, scene.comments()))
    causes = look_at_status(scene)["causes"]
    unfinished += [
        Falsehood(each["reason"], f"status says {each['text']!r}") for each in causes if not unfinished
    ]
    scene.ledger.judge(Check.CONVERGENCE, "the faults have ended and main is repaired", unfinished)
    scene.play({"do": "history", "is_settled": not unfinished})


def _end_faults(scene: Scene) -> None:
    scene.say("The faults end.")
    scene.machines.network.fates.clear()
    scene.machines.state.is_forge_down = False
    for node in sorted(scene.machines.truth.off):
        scene.play({"do": "power-on", "node": node})
    if scene.tip.is_refused:
        scene.play({"do": "merge", "edits": [["break-or-repair-main"]]})
    if scene.tip.paused:
        scene.play({"do": "merge", "edits": [["pause-or-resume", each] for each in sorted(scene.tip.paused)]})


def _settle(scene: Scene, rounds: int) -> None:
    """Run the timers until nothing is left to do. The last round only lets the nodes report that."""
    is_done = False
    for seconds in _PAUSES[:rounds]:
        scene.machines.clock.advance(seconds)
        scene.play({"do": "deploy"})
        for node in reversed(NODES):  # the vault's node first
            scene.play({"do": "pull", "node": node})
        was_done, is_done = is_done, not any(unfinished_work(scene.ledger, scene.comments()))
        if was_done and is_done:
            break


def _check_advised_reverts(scene: Scene) -> None:
    """A revert that a comment has advised brings back what ran before, unless that was broken too."""
    main = scene.ledger.main
    for revert in scene.advised_reverts:
        for service in main.changed_services(revert):
            if main.last_change(service, main.tip) is revert and not any(_broken_parts(scene, service)):
                claim = f"commit {revert.number} is a revert that a comment advised"
                scene.ledger.judge(Check.REVERT_ADVICE, claim, differences(scene.ledger, service))


def _follow_status_advice(scene: Scene) -> None:
    """Run the first command that status suggests for each problem, until it suggests no change.

    A rollback may reach an older configuration that is broken too, so advice fails only if it changes
    nothing, or leads in a circle.
    """
    followed, steps = set(), []
    for _ in range(_MAX_ADVICE):
        causes = look_at_status(scene)["causes"]
        suggested = (each["commands"][0] for each in causes if each["commands"])
        advice = next((each for each in suggested if _is_repair(each) and each not in followed), None)
        if advice is None:
            return
        before = scene.tip
        falsehoods = follow_advice(scene, OPERATOR, advice, Request())
        if scene.tip is before:
            followed.add(advice)
            scene.machines.discard_edits(OPERATOR)
            remaining = [
                each["text"] for each in look_at_status(scene)["causes"] if advice in each["commands"]
            ]
            falsehoods = falsehoods or [
                Falsehood("no-effect", f"it still says {each!r}") for each in remaining
            ]
        elif (step := (before.services, scene.tip.services)) in steps and step[0] != step[1]:
            falsehoods = [*falsehoods, Falsehood("circle", "it has advised the same change before")]
        steps.append((before.services, scene.tip.services))
        scene.ledger.judge(Check.STATUS_ADVICE, f"status advised `{advice}`", falsehoods)
        _settle(scene, _ROUNDS_TO_FAIL)


def _is_repair(advice: str) -> bool:
    """`pull --retry` is only for causes outside the mesh, which the simulation lacks."""
    programs = split_advice(advice)
    return any(
        each[0] == "gitmesh" and find_command(each[1:])[0] not in (*READ_ONLY, "pull") for each in programs
    )


def _broken_parts(scene: Scene, service: str) -> Iterator[str]:
    for name, value in scene.tip.services[service].parts.items():
        if any(marker in str(value) for marker in (CRASHES, ERRORS, INCOMPATIBLE, BAD_JOB)):
            yield name


def _repairs(scene: Scene) -> Iterator[list]:
    """Yield the edits that give every service good values."""
    commits = scene.ledger.main.commits
    for service, intent in scene.tip.services.items():
        broken = {*_broken_parts(scene, service)}
        if service == PREVIEW:
            yield from [["open-or-close-preview", ""]] if "version" in broken else []
            continue
        # The vault deliberately rejects a supplied secret that git has brought back.
        secrets = [each.services[service].settings.secret for each in commits]
        if (
            intent.settings.secret
            and intent.settings.secret != list(dict.fromkeys(filter(None, secrets)))[-1]
        ):
            broken.add("secret")
        fixes = {
            "title": ["set-title", service, "repaired"],
            "version": ["set-image", service, "2.0"],
            "secret": ["supply-secret", service, "licence-repaired"],
            "serves": ["edit-provider", service, "api-repaired"],
            "template": ["edit-template", "template-repaired"],
        }
        yield from (edit for part, edit in fixes.items() if part in broken)
        if lacks_certificate(intent):
            yield ["set-host", service, f"{service}-repaired.example.org"]
