"""The oracle notices false claims, but neither a missing result nor useless advice."""

import pytest

from tests.simulation.commands import run_gitmesh
from tests.simulation.histories import play_history, stored_schedules
from tests.simulation.machines.machines import OPERATOR
from tests.simulation.oracle.comments import PENDING, colour_of

pytestmark = pytest.mark.integration
DEPLOY = {"do": "deploy"}
ROUND = [DEPLOY, *({"do": "pull", "node": each} for each in ("delphi", "sparta", "athens"))]


def merge(*edits):
    return {"do": "merge", "edits": list(edits)}


def refusal_of_rollback(machines, steps):
    scene = play_history(machines, steps, with_ending=False)
    machines.update_clone(OPERATOR)
    return run_gitmesh(scene, OPERATOR, ["rollback", "wiki", "--no-sync"]).document["error"]


def test_a_removal_answers_for_the_sibling_that_is_deployed_with_it(machines):
    add_both = merge(["add-or-remove-caller", "sparta"], ["add-or-remove-caller", "athens"])
    remove_one = merge(["add-or-remove-caller", "athens"])
    steps = [{"do": "power-off", "node": "sparta"}, add_both, remove_one, *ROUND, DEPLOY]
    comment = play_history(machines, steps, with_ending=False).comments()[2]
    assert colour_of(comment) == PENDING and "caller@sparta" in comment


def test_rollback_advises_no_edit_once_a_revert_is_deployed(machines):
    crash = merge(["edit-provider", "finder", "api-1-crashes"])
    error = refusal_of_rollback(machines, [crash, *ROUND * 4, {"do": "revert", "back": 1}, DEPLOY])
    assert not error.get("command") and "gitmesh sync wiki@athens" in error["message"]


def test_rollback_to_another_provider_leaves_a_replaced_secret_to_its_own_command(machines):
    (stored,) = (
        each for each in stored_schedules() if each.name == "provider-advice-circles-after-a-new-pin"
    )
    first = merge(["pin-provider"], ["supply-secret", "wiki", "licence-1"])
    scene = play_history(machines, [first, *stored.steps[1:]], with_ending=False)
    machines.update_clone(OPERATOR)
    stated = run_gitmesh(scene, OPERATOR, ["rollback", "wiki", "--no-sync"]).document["rollback"]
    assert stated["served"] and any("gitmesh hand " in each for each in stated["warnings"])


def test_comment_says_that_a_refused_main_holds_a_new_lead(machines):
    replicate = {"do": "command", "run": ["set-replicas", "shop", ["sparta"]]}
    break_main = {**merge(["break-or-repair-main"]), "unchecked": True}
    steps = [replicate, merge(["move", "shop", "sparta"]), DEPLOY, break_main, *ROUND * 2, DEPLOY]
    comment = play_history(machines, steps, with_ending=False).comments()[2]
    assert colour_of(comment) == PENDING and "main is refused" in comment


def test_rollback_advises_the_secret_if_nothing_else_differs(machines):
    supply = merge(["supply-secret", "wiki", "licence-1"])
    crash = merge(["edit-provider", "finder", "api-1-crashes"], ["supply-secret", "wiki", "licence-2"])
    undo = {"do": "command", "run": ["rollback", "finder"]}
    error = refusal_of_rollback(machines, [supply, *ROUND * 2, crash, *ROUND * 3, undo])
    assert error["command"].startswith("gitmesh hand ")
