"""Each check notices a planted lie, in a schedule that has no violation without it."""

import json
from dataclasses import replace

import pytest

from gitmesh.assets import asset
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.front_page import PageResponse
from gitmesh.core.model.health import Health, HealthState
from gitmesh.host.node.programs import ContainerError
from tests.simulation.histories import play_history
from tests.simulation.machines import containers
from tests.simulation.machines.machines import Machines
from tests.simulation.oracle.ledger import Check
from tests.simulation.oracle.status_fields import CHECKED, listed_fields
from tests.simulation.oracle.truth import NODES

pytestmark = pytest.mark.integration
ROUND = [{"do": "deploy"}, *({"do": "pull", "node": each} for each in NODES)]
LOOK = [*ROUND, {"do": "wait", "seconds": 30}, *ROUND, *ROUND, {"do": "status"}, {"do": "history"}]


def command(*operation, **options):
    return {"do": "command", "run": list(operation), **options}


def merge(*operation):
    return {"do": "merge", "edits": [list(operation)]}


# --- The lies ---


def change_started_containers(change):
    """The engine reports what gitmesh asked for, but runs `change` of it."""

    def plant(patch):
        as_started = containers._as_started
        patch.setattr(containers, "_as_started", lambda *arguments: change(as_started(*arguments)))

    return plant


def with_settings(**settings):
    return change_started_containers(lambda each: replace(each, settings=replace(each.settings, **settings)))


def report_working_containers_as_failed(patch):
    real, failed = containers._Runtime.health, Health(HealthState.UNHEALTHY, "exited", Reason.CONTAINER_ENDED)

    def health(runtime, filled, name):
        return failed if filled.containers[name].env.get("TITLE") == "t1" else real(runtime, filled, name)

    patch.setattr(containers._Runtime, "health", health)


def break_replica_unnoticed(patch):
    def break_page(each):
        is_updated = (each.node, each.settings.version) == ("sparta", "1.1")
        return replace(each, settings=replace(each.settings, version="1.1-errors")) if is_updated else each

    change_started_containers(break_page)(patch)
    patch.setattr(containers._Runtime, "request_site", lambda *_: PageResponse(200))


def change_words(old, *new):
    def plant(patch):
        run = Machines.run_gitmesh

        def run_other(machines, process, words, stdin=""):
            return run(
                machines, process, [one for each in words for one in (new if each == old else [each])], stdin
            )

        patch.setattr(Machines, "run_gitmesh", run_other)

    return plant


def change_output(name, old, new):
    """Replace text in the JSON of one command."""

    def plant(patch):
        run = Machines.run_gitmesh

        def run_and_lie(machines, process, words, stdin=""):
            done = run(machines, process, words, stdin)
            if words[0] == name:
                done.stdout_bytes = json.dumps(json.loads(done.stdout)).replace(old, new).encode()
            return done

        patch.setattr(Machines, "run_gitmesh", run_and_lie)

    return plant


def together(*plants):
    return lambda patch: [each(patch) for each in plants]


def change_state(id_, old, new):
    return change_output("status", f'"{id_}": {{"state": "{old}"', f'"{id_}": {{"state": "{new}"')


def keep_title_after_its_first_change(patch):
    titles = set()

    def keep(each):
        titles.add(each.settings.title)
        is_kept = each.service == "wiki" and "t1" in titles
        return replace(each, settings=replace(each.settings, title="t1")) if is_kept else each

    change_started_containers(keep)(patch)


def change_comments(old, new):
    def plant(patch):
        read = Machines.comment_on
        patch.setattr(Machines, "comment_on", lambda *arguments: read(*arguments).replace(old, new))

    return plant


def replace_attribute(target, value):
    return lambda patch: patch.setattr(target, value)


def restart_in_every_pull(patch):
    run_pull = Machines.run_pull

    def run_and_restart(machines, process):
        run_pull(machines, process)
        machines.truth.containers |= {
            key: replace(each, token=f"{each.token}!" if each.service == "wiki" else each.token)
            for key, each in machines.truth.containers.items()
            if each.node == process.actor
        }
        machines.truth.record()

    patch.setattr(Machines, "run_pull", run_and_restart)


def claim_an_update(_node, _declaration, id_, *_):
    raise ContainerError(f"{id_} is being updated")


RETITLE = ("set-title", "wiki", "t1")
CRASH = ("set-title", "wiki", "t1-crashes")
OF_SUCCESS = [Check.STATUS_HEALTHY, Check.STATUS_FACTS, Check.HISTORY_OUTCOME, Check.CONVERGENCE]
CASES = {
    "caller keeps a former address": (
        [
            command("add-or-remove-caller", "sparta"),
            command("move", "shop", "delphi"),
            command("set-replicas", "shop", ["athens"]),
        ],
        change_started_containers(
            lambda each: (
                replace(each, settings=replace(each.settings, api="http://delphi:31000"))
                if each.service == "caller"
                else each
            )
        ),
        [Check.CONVERGENCE],
    ),
    "command ignores a setting": (
        [command(*RETITLE), *LOOK],
        with_settings(title="t0"),
        [Check.COMMAND_SUCCESS, Check.COMMAND_FACTS, *OF_SUCCESS],
    ),
    "merge ignores a release": (
        [merge("set-image", "wiki", "1.1"), *LOOK],
        with_settings(version="1.0"),
        [Check.GREEN_COMMENT, Check.COMMENT_FACTS],
    ),
    "command fails without a cause": (
        [command(*RETITLE), *LOOK],
        report_working_containers_as_failed,
        [Check.COMMAND_FAILURE, Check.STATUS_FAILURE, Check.HISTORY_OUTCOME],
    ),
    "merge fails without a cause": (
        [merge(*RETITLE), *LOOK],
        report_working_containers_as_failed,
        [Check.RED_COMMENT, Check.REVERT_ADVICE],
    ),
    "sync hides a failed preview": (
        [
            command("open-or-close-preview", "1.1"),
            merge("open-or-close-preview", "1.1-crashes"),
            *ROUND,
            command("sync"),
        ],
        change_output("sync", '"subject": "blog-pr-1@', '"subject": "other@'),
        [Check.COMMAND_SUCCESS],
    ),
    "comment invents a copy beside a node that has just gone off": (
        [
            {"do": "merge", "edits": [["set-replicas", "shop", ["sparta"]]]},
            {"do": "deploy"},
            {"do": "pull", "node": "athens"},
            {"do": "power-off", "node": "athens"},
            *ROUND * 3,
        ],
        change_comments("2 copies", "3 copies"),
        [Check.COMMENT_FACTS],
    ),
    "comment gives up": (
        [merge(*RETITLE), *ROUND],
        change_comments("⏳", "⏭"),
        [Check.SUPERSEDED_COMMENT],
    ),
    "comment denies its effect": (
        [merge(*RETITLE), *ROUND],
        change_comments("### ⏳", "### ✅ This change affects no service."),
        [Check.GREEN_COMMENT],
    ),
    "new caller gives up for an unrelated change": (
        [merge("add-or-remove-caller", "sparta"), merge("set-title", "shop", "t1"), *ROUND],
        change_comments("⏳", "⏭"),
        [Check.SUPERSEDED_COMMENT],
    ),
    "refused change gives up without a repair": (
        [{**merge("break-or-repair-main"), "unchecked": True}, *ROUND],
        change_comments("❌", "⏭"),
        [Check.SUPERSEDED_COMMENT],
    ),
    "change gives up for the service of another in its deployment": (
        [merge("set-title", "shop", "t1"), merge(*RETITLE), merge("set-title", "shop", "t2"), *ROUND],
        change_comments("⏳ Deploying `wiki", "⏭ Deploying `wiki"),
        [Check.SUPERSEDED_COMMENT],
    ),
    "changes share a failure without a cause": (
        [merge("set-image", "wiki", "1.1"), merge(*RETITLE), *LOOK],
        report_working_containers_as_failed,
        [Check.RED_COMMENT],
    ),
    "older change advises a revert": (
        [merge(*CRASH), merge("set-title", "shop", "t1"), *LOOK],
        change_comments("To return", "To undo"),
        [Check.REVERT_ADVICE],
    ),
    "merge ignores its own preview": (
        [command("open-or-close-preview", "1.1"), merge("open-or-close-preview", "1.2"), *LOOK],
        change_started_containers(
            lambda each: (
                replace(each, settings=replace(each.settings, version="1.1"))
                if each.service == "blog-pr-1"
                else each
            )
        ),
        [Check.GREEN_COMMENT],
    ),
    "restart invents an update": (
        [command("restart", "wiki")],
        replace_attribute("gitmesh.host.operate.restart._restart_start_first", claim_an_update),
        [Check.COMMAND_FAILURE],
    ),
    "replica breaks": (
        [command("set-replicas", "shop", ["sparta"]), command("set-image", "shop", "1.1")],
        break_replica_unnoticed,
        [Check.ROLLOUT, Check.PLANNED_START],
    ),
    "paused node restarts": (
        [command("pause-or-resume", "athens"), *ROUND],
        restart_in_every_pull,
        [Check.PAUSE, Check.PLANNED_START],
    ),
    "restart does nothing": (
        [command("restart", "wiki")],
        replace_attribute("tests.simulation.machines.containers._Runtime.restart", lambda *_: None),
        [Check.RESTART],
    ),
    "pull raises": (
        ROUND,
        replace_attribute("tests.simulation.machines.machines.glance", None),
        [Check.NO_TRACEBACK],
    ),
    "edit changes more": (
        [command(*RETITLE)],
        change_words("title=t1", "title=t1", "web.name=other.example.org"),
        [Check.EDIT],
    ),
    "plan hides a restart": ([merge(*RETITLE)], change_output("plan", '"recreate"', '"keep"'), [Check.PLAN]),
    "status has a field that nobody reads": (
        [{"do": "status"}],
        change_output("status", '"why":', '"is-live": true, "why":'),
        [Check.STATUS_FACTS],
    ),
    "status calls a return to an earlier value applied": (
        [command(*RETITLE), command("set-title", "wiki", "t0"), *LOOK],
        keep_title_after_its_first_change,
        [Check.STATUS_FACTS],
    ),
    "status repeats a repaired failure": (
        [command(*CRASH), command(*RETITLE), *LOOK],
        change_state("wiki@athens", "applied", "failed"),
        [Check.STATUS_FACTS],
    ),
    "status counts a replica that never started": (
        [command("pause-or-resume", "sparta"), merge("set-replicas", "shop", ["sparta"]), *LOOK],
        replace_attribute("gitmesh.assess.status.NodeStatus.confirms_serving", lambda *_: True),
        [Check.STATUS_FACTS],
    ),
    "history omits a service": (
        [command(*RETITLE)],
        change_output("history", "wiki@", "other@"),
        [Check.HISTORY_COMPLETE],
    ),
    "rollback goes too far": (
        [command("set-image", "wiki", "1.1"), command(*RETITLE), command("rollback", "wiki")],
        change_words("rollback", "rollback", "--to=HEAD~2"),
        [Check.ROLLBACK],
    ),
    "rollback calls a reported version unconfirmed": (
        [command("set-image", "wiki", "1.1"), *ROUND, command(*RETITLE), command("rollback", "wiki")],
        together(
            change_words("rollback", "rollback", "--to=HEAD~2"),
            change_output("rollback", '"unconfirmed": []', '"unconfirmed": ["HEAD~"]'),
        ),
        [Check.ROLLBACK],
    ),
    "rollback hides that it undoes a served value": (
        [
            command("edit-provider", "finder", "api-1"),
            command("rollback", "finder"),
        ],
        change_output("rollback", '"undone": [', '"undone": [], "ignored": ['),
        [Check.ROLLBACK],
    ),
    "refusal lacks its advice": (
        [command("move", "wiki", "sparta"), command("rollback", "wiki")],
        change_output("rollback", '"error"', '"ignored"'),
        [Check.ROLLBACK_REFUSAL],
    ),
    "error gives useless advice": (
        [command("move", "wiki", "sparta"), command("rollback", "wiki")],
        change_output("rollback", "gitmesh move wiki@sparta athens", "gitmesh move wiki@sparta nowhere"),
        [Check.ERROR_ADVICE],
    ),
    "advice has an unknown option": (
        [command(*CRASH)],
        change_output("set", "--sync", "--synchronise"),
        [Check.ADVICE_SYNTAX],
    ),
    "status gives useless advice": (
        [command(*CRASH)],
        change_output("status", "rollback wiki@athens --to ", "set wiki title=t1-crashes  # "),
        [Check.STATUS_ADVICE],
    ),
}
OF_ENDING = {
    Check.CONVERGENCE,
    Check.STATUS_ADVICE,
    Check.REVERT_ADVICE,
    Check.HISTORY_COMPLETE,
    Check.COMMENT_FACTS,
}
"""The lies of other checks show without the ending, which takes most of a history's time."""


@pytest.mark.parametrize("case", CASES)
def test_planted_lie_is_noticed(machines, case):
    steps, plant, checks = CASES[case]
    with_ending = not OF_ENDING.isdisjoint(checks)
    assert play_history(machines, steps, with_ending=with_ending).ledger.violations == []
    with pytest.MonkeyPatch.context() as patch:
        plant(patch)
        scene = play_history(machines, steps, with_ending=with_ending)
    assert {*checks} <= {each.check for each in scene.ledger.violations}, "\n".join(scene.trace)


def test_every_check_has_a_planted_lie():
    assert {check for _, _, checks in CASES.values() for check in checks} == {*Check}


def test_the_listed_fields_of_status_are_those_of_its_schema():
    parts = json.loads((asset("schemas") / "status.json").read_text())["$defs"]
    parts["replicated"] = parts["status"]["properties"]["replicated"]["items"]
    parts["cause"]["properties"] |= parts["condition"]["properties"]
    assert {each: listed_fields(each) for each in CHECKED} == {e: {*parts[e]["properties"]} for e in CHECKED}
