"""Play the teammate's pull requests: edit, pass the required check, and merge as one commit."""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Mapping
from dataclasses import replace

from tests.simulation.commands import edit_files, judge_rollback, run_gitmesh
from tests.simulation.machines.machines import TEAMMATE
from tests.simulation.operations import OPERATIONS
from tests.simulation.oracle.commands import check_edit
from tests.simulation.oracle.comments import advised_revert
from tests.simulation.oracle.intent import SERVICES, Commit
from tests.simulation.oracle.ledger import Check, Falsehood
from tests.simulation.oracle.plans import check_plan
from tests.simulation.scene import Scene


def play_merge(scene: Scene, edits: list[list], unchecked: bool = False) -> None:
    if scene.machines.network.is_busy(TEAMMATE):
        return None
    scene.machines.update_clone(TEAMMATE)
    made, supplied = [], {}
    for name, *arguments in edits:
        if request := OPERATIONS[name].request(scene.tip, *arguments):
            ending = edit_files(scene, TEAMMATE, request)
            if ending is None or ending.exit_code == 0:
                made.append((name, request, ending))
                supplied |= request.supplied
    if not made:
        return scene.machines.discard_edits(TEAMMATE)
    name, request, ending = made[0]
    if commit := _merge(scene, "Change the mesh", supplied, unchecked=unchecked):
        scene.counts.update(f"operation {each}" for each, _, _ in made)
        if len(made) > 1:
            scene.counts["several edits"] += 1
        elif name == "rollback":
            judge_rollback(scene, request.words[1], replace(ending, pushed=commit))
        else:
            check_edit(scene.ledger, commit, request.wish, f"commit {commit.number} was made by {name}")
    return None


def play_revert(scene: Scene, back: int) -> None:
    commits = scene.ledger.main.commits
    if scene.machines.network.is_busy(TEAMMATE) or len(commits) <= back:
        return
    commit = commits[-back]
    advice = advised_revert(scene.comments().get(commit.number, ""))
    scene.machines.update_clone(TEAMMATE)
    falsehoods = []
    try:
        scene.machines.git(TEAMMATE, *shlex.split(advice or f"git revert {commit.id}")[1:], "--no-commit")
    except subprocess.CalledProcessError as error:
        scene.machines.discard_edits(TEAMMATE)
        if back > 1:  # it conflicts with a later change, which its reader would resolve by hand
            return
        falsehoods.append(Falsehood("git-fails", f"git answers {error.stderr!r}"))
    if advice:
        scene.ledger.judge(Check.REVERT_ADVICE, f"a comment advised `{advice}`", falsehoods)
    files = [each.stem for each in scene.machines.clone_of(TEAMMATE).glob("assignments/*/*.yaml")]
    if any(files.count(each) > 1 for each in SERVICES):  # the oracle knows one lead for each service
        scene.machines.discard_edits(TEAMMATE)
        return
    if revert := _merge(scene, "Revert a change", {}, unchecked=False):
        scene.counts["revert"] += 1
        scene.advised_reverts += [revert] if advice else []


def _merge(scene: Scene, title: str, supplied: Mapping[str, str], *, unchecked: bool) -> Commit | None:
    """Merge the clone's edits, unless there are none or the required check fails."""
    machines = scene.machines
    plan = run_gitmesh(scene, TEAMMATE, ["plan"])
    # The oracle knows only one way in which main can be refused.
    is_bypassed = unchecked and {each["code"] for each in plan.document.get("refusals", ())} == {
        "handed-missing"
    }
    if (plan.exit_code and not is_bypassed) or not machines.squash_merge(TEAMMATE, title):
        machines.discard_edits(TEAMMATE)
        return None
    commit = scene.follow_main(supplied)
    scene.requests[commit.number] = machines.record_merge(title)
    if plan.exit_code == 0:
        check_plan(scene.ledger, commit, plan.document)
    return commit
