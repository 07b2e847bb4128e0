"""A start-first update keeps one healthy version serving at every step."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import suppress
from itertools import count
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import ContainerSpec, Declaration
from gitmesh.core.model.health import Health, HealthState
from gitmesh.host.apply.outcome_log import record_outcomes
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.home import HOME, SWITCHED
from gitmesh.host.node.pause import pause_assignment, pause_here
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import StateStore
from gitmesh.host.operate import boot, restart
from gitmesh.host.pull.reporting.conditions import apply_conditions, container_errors
from gitmesh.host.runtimes.base import text_file
from gitmesh.trust.documents import ReportedPause
from tests.host.apply.converging_nodes import ID, SwitchingNode, SwitchingRuntime, reasons, version
from tests.host.fake_node import SECRETS, record_operations
from tests.host.sample_declaration import (
    DATABASE,
    DECLARATION,
    PASSWORD,
    VALUES,
    rotated,
    with_assignment,
    with_container,
)

pytestmark = pytest.mark.integration


@pytest.fixture
def node(tmp_path: Path) -> Iterator[SwitchingNode]:
    made = SwitchingNode(tmp_path)
    yield made
    made.root.close()


@pytest.mark.parametrize("reaches_limit", [False, True])
def test_update_starts_checks_switches_drains_and_stops(node: SwitchingNode, reaches_limit: bool) -> None:
    node.runtime.busy = True
    node.make_unhealthy(2)
    assert node.pull(2, 100) == ["start web_b"]
    assert node.pull(2, 110) == []
    assert reasons(node.summary) == [Reason.UPDATING]
    assert not node.root.exists(SWITCHED)
    node.make_unhealthy()
    assert node.pull(2, 120) == ["switch web_b", "stop worker", "start worker"]
    assert node.root.read(SWITCHED) == f"{ID}\n".encode()
    assert not node.summary.outcomes[0].drifted
    assert not record_operations(lambda: node.pull(2, 149))
    assert reasons(node.summary) == [Reason.UPDATING]
    node.runtime.busy = reaches_limit
    assert node.pull(2, 150 if reaches_limit else 149) == ["stop web_a"]
    assert reasons(node.summary) == []
    assert not list(node.path.rglob("web_a*"))


def test_unhealthy_release_is_rejected_once(node: SwitchingNode) -> None:
    node.make_unhealthy(2)
    node.pull(2, 100)
    assert node.pull(2, 160) == ["stop web_b"]
    assert node.pull(2, 900) == []
    assert reasons(node.summary) == [Reason.ROLLED_BACK]
    assert not list(node.path.rglob("web_b*"))


def test_crashing_release_is_rejected_early_with_its_output(node: SwitchingNode) -> None:
    node.make_unhealthy(2)
    node.runtime.symptom = Health(HealthState.UNHEALTHY, "exited", Reason.CONTAINER_ENDED, ("ImportError",))
    node.pull(2, 100)
    node.runtime.restarts = (105, 110, 115)
    assert node.pull(2, 116) == ["stop web_b"]
    assert [each.condition.lines for each in apply_conditions(version(2), node.summary)] == [("ImportError",)]


def test_provider_outage_does_not_reject_a_release(node: SwitchingNode) -> None:
    node.make_unhealthy(2)
    node.pull(2, 100)
    node.settle(2, version(2), 500, reachable=False)
    assert node.pull(2, 510) == []


def test_newer_commit_replaces_the_candidate_but_waits_for_a_drain(node: SwitchingNode) -> None:
    node.runtime.busy = True
    node.make_unhealthy(2)
    node.pull(2, 100)
    assert node.pull(3, 101)[:3] == ["stop web_b", "start web_b", "switch web_b"]
    assert node.pull(4, 102) == []
    assert node.pull(4, 131) == ["stop web_a"]
    assert node.pull(4, 132)[:2] == ["start web_a", "switch web_a"]


def test_failed_rotation_keeps_the_old_container_and_its_password(node: SwitchingNode) -> None:
    node.runtime.broken_slot = "web_b"
    for now in (100, 160, 300):
        summary = node.settle(2, version(1), now, rotated(DATABASE, "the next password"))
        assert summary.outcomes[0].deferred
    assert node.runtime.take() == ["start web_b", "stop web_b"]
    assert reasons(summary) == [Reason.ROLLED_BACK]
    assert (node.path / SECRETS / ID / "web_a/password").read_text() == PASSWORD


def test_failing_worker_is_rolled_back_without_an_interruption(node: SwitchingNode) -> None:
    node.runtime.ill = frozenset({("work", "2")})
    node.pull(2, 100)
    assert node.pull(2, 300) == ["start web_a", "switch web_a", "stop worker", "start worker", "stop web_b"]
    assert node.bundle() == "1-x"


def test_container_that_is_down_is_replaced_in_place(node: SwitchingNode) -> None:
    del node.runtime.running[ID]["web_a"]
    assert node.pull(2, 100) == ["stop worker", "start web_a", "start worker"]


@pytest.mark.parametrize("has_switched", [False, True])
@pytest.mark.parametrize(
    ("declaration", "remaining"),
    [
        (version(3, "stop-first"), {"web", "worker"}),
        (with_assignment(version(2), ID, stopped=True), set()),
        (replace(DECLARATION, assignments={}), set()),
    ],
    ids=["stop-first", "stopped", "removed"],
)
def test_both_slots_are_removed_mid_update(
    node: SwitchingNode, declaration: Declaration, remaining: set[str], has_switched: bool
) -> None:
    node.runtime.busy = True
    node.make_unhealthy(*(() if has_switched else (2,)))
    node.pull(2, 100)
    assert reasons(node.settle(3, declaration, 101)) == []
    assert node.runtime.running[ID].keys() == remaining
    assert not list(node.path.rglob("web_*"))


@pytest.mark.parametrize("is_healthy", [True, False])
def test_pull_can_be_killed_at_any_step(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_healthy: bool
) -> None:
    steps_left = -1

    def kill_when_due(operation: str, path: str) -> None:
        nonlocal steps_left
        if operation == "rename":
            steps_left -= 1
            if steps_left == 0:
                raise KeyboardInterrupt

    monkeypatch.setattr(fsops, "fault", kill_when_due)
    serving, other = ("web_b", "web_a") if is_healthy else ("web_a", "web_b")
    for step in count(1):
        (tmp_path / str(step)).mkdir()
        node, steps_left = SwitchingNode(tmp_path / str(step)), step
        node.make_unhealthy(*(() if is_healthy else (2,)))
        for now in (100, 200, 300, 400):
            with suppress(KeyboardInterrupt):
                node.pull(2, now)
            assert node.runtime.runs(ID, node.runtime.serving)
        assert (node.runtime.serving, node.runtime.running[ID].keys()) == (serving, {serving, "worker"})
        assert node.bundle() == ("2-x" if is_healthy else "1-x")
        assert not list(node.path.rglob(f"{other}*"))
        node.root.close()
        if steps_left > 0:
            break
    assert step > 5


def test_failed_restart_does_not_condemn_the_version(node: SwitchingNode) -> None:
    state = StateStore(node.root)
    state.save_assignment(ID, replace(state.applied().assignments[ID], edited=("web_a",)))
    node.runtime.broken_slot = "web_b"
    assert node.pull(1, 100) == ["start web_b"]
    assert node.pull(1, 160) == ["stop web_b"]
    assert reasons(node.summary) == [Reason.APPLY_FAILED]
    assert (node.pull(1, 170), reasons(node.summary)) == ([], [])


@pytest.mark.parametrize(
    ("killed_in", "slot", "password"),
    [
        ("candidate_health", "web_a", PASSWORD),
        ("switch", "web_b", "the next one"),
        ("stop", "web_b", "the next one"),
    ],
)
def test_boot_restores_the_password_of_the_serving_slot(
    node: SwitchingNode, monkeypatch: pytest.MonkeyPatch, killed_in: str, slot: str, password: str
) -> None:
    newest = rotated(DATABASE, "the next one")
    monkeypatch.setattr(node.runtime, killed_in, Mock(side_effect=KeyboardInterrupt))
    with pytest.raises(KeyboardInterrupt):
        node.settle(2, version(2), 100, newest)
    reboot(node, monkeypatch, newest)
    assert (node.path / SECRETS / ID / slot / "password").read_text() == password


def reboot(node: SwitchingNode, monkeypatch: pytest.MonkeyPatch, newest: Values) -> None:
    def last_applied(_: object, secrets_of: str = "", version_of: str = "") -> object:
        values = VALUES if secrets_of == "1-x" else newest
        return fill(node.declared[version_of or node.bundle()], values).assignments

    shutil.rmtree(node.path / "run")
    monkeypatch.setattr(boot, "last_applied", last_applied)
    monkeypatch.setattr(boot, "LocalNode", Mock())
    assert not boot.boot(Mock(root=node.path), 200).failed


@pytest.mark.parametrize("password", [PASSWORD, "the next one"])
def test_one_version_serves_after_a_reboot_at_any_step(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, password: str
) -> None:
    def items(_: object, filled: FilledAssignment) -> object:
        slots = [each for each in filled.containers if each.startswith("web")]
        script = text_file(slots[-1], "", applied=True)
        return {"etc/starts-at-boot": text_file(" ".join(slots), ""), "etc/switch": script}

    def cut_power(operation: str, path: str) -> None:
        if operation == "rename" and next(renames) == step:
            raise KeyboardInterrupt

    def with_cache(number: int) -> Declaration:
        containers = version(number).assignments[ID].containers
        cache = ContainerSpec(containers["web"].image, files=containers["web"].files)
        worker = replace(cache, files={"/password": replace(cache.files["/password"], mode=f"04{number}0")})
        return with_assignment(
            version(number), ID, containers={**containers, "cache": cache, "worker": worker}
        )

    values = VALUES if password == PASSWORD else rotated(DATABASE, password)
    monkeypatch.setattr(SwitchingRuntime, "items", items)
    for step in count():
        (tmp_path / str(step)).mkdir()
        node, renames = SwitchingNode(tmp_path / str(step)), count()
        node.settle(1, with_cache(1), 50)
        with monkeypatch.context() as patch, suppress(KeyboardInterrupt):
            patch.setattr(fsops, "fault", cut_power)
            node.settle(2, with_cache(2), 100, values)
        reboot(node, monkeypatch, values)
        serving = node.root.read("etc/switch").decode()
        assert serving in node.root.read("etc/starts-at-boot").decode()
        restored = node.root.read(f"{SECRETS}/{ID}/{serving}/password").decode()
        assert restored == {"web_a": PASSWORD, "web_b": password}[serving]
        if password == PASSWORD:
            assert node.root.exists(f"{SECRETS}/{ID}/cache/password")
        node.root.close()
        if next(renames) <= step:
            break
    assert step > 5


def test_boot_restores_a_secret_that_only_the_serving_version_uses(
    node: SwitchingNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    reboot(node, monkeypatch, replace(VALUES, secrets={}))
    assert (node.path / SECRETS / ID / "web_a/password").read_text() == PASSWORD


@pytest.mark.parametrize(("now", "reason"), [(110, Reason.UPDATING), (160, Reason.ROLLED_BACK)])
def test_serving_container_is_checked_while_a_change_is_deferred(
    node: SwitchingNode, now: int, reason: Reason
) -> None:
    values = rotated(DATABASE, "the next one")
    node.runtime.broken_slot = "web_b"
    node.settle(2, version(1), 100, values)
    assert reasons(node.settle(2, version(1), now, values)) == [reason]
    node.make_unhealthy(1)
    node.runtime.broken_slot = "web_a"
    assert reasons(node.settle(2, version(1), now + 1, values)) == [reason, Reason.UNHEALTHY]


def test_results_name_the_declared_container(node: SwitchingNode, monkeypatch: pytest.MonkeyPatch) -> None:
    node.pull(2, 100)
    (result,) = node.summary.outcomes
    assert set(result.started) == set(result.stopped) == {"web", "worker"}
    del node.runtime.running[ID]["web_b"]
    monkeypatch.setattr(node.runtime, "start", Mock(side_effect=ContainerError("no memory")))
    node.pull(2, 110)
    (result,) = node.summary.outcomes
    assert (result.unstarted, result.failed) == (("web",), {"container web": "no memory"})


def test_state_has_no_new_keys_once_start_first_is_removed(node: SwitchingNode) -> None:
    node.make_unhealthy(2)
    node.pull(2, 100)
    node.pull(2, 160)
    node.settle(3, version(3, "stop-first"), 200)
    stored = "".join(node.root.read(f"{HOME}/{name}.json").decode() for name in ("applied", "health"))
    assert not [key for key in ("slots", "candidates", "draining", "rejected") if f'"{key}"' in stored]


def test_failure_after_the_switch_names_the_declared_container(node: SwitchingNode) -> None:
    node.pull(2, 100)
    node.make_unhealthy(2)
    node.pull(2, 110)
    node.pull(2, 170)
    (failure,) = node.summary.failing
    assert failure.rolled_back
    assert "web" in failure.why and "web_" not in failure.why


def test_rotation_reaches_the_serving_version_after_a_rejection(node: SwitchingNode) -> None:
    node.make_unhealthy(2)
    node.pull(2, 100)
    node.pull(2, 160)
    for now, reason in ((200, Reason.UPDATING), (210, Reason.UPDATING), (270, Reason.ROLLED_BACK)):
        summary = node.settle(3, version(2), now, rotated(DATABASE, "the next one"))
        assert (node.bundle(), reasons(summary)) == ("1-x", [reason])
        assert (node.path / SECRETS / ID / node.runtime.serving / "password").read_text() == "the next one"


def restart_web(node: SwitchingNode, monkeypatch: pytest.MonkeyPatch, stop_first=None, container="web"):
    local = Mock(root=node.root, state=StateStore(node.root), now=100, applied_ids=lambda: [ID])
    newest = [*node.declared.values()][-1]

    def last_applied(_, version_of=None):
        declaration = node.declared[node.bundle()] if version_of is None else newest
        return fill(declaration, node.values).assignments

    monkeypatch.setattr(restart, "LocalNode", Mock(read=lambda *_: local))
    monkeypatch.setattr(restart, "create_runtime", lambda *_: node.runtime)
    monkeypatch.setattr(restart, "last_applied", last_applied)
    return restart.restart(
        Mock(root=node.path),
        newest,
        ID,
        container=container,
        now=100,
        listener=restart.RestartListener(
            print, lambda step: node.steps.append((step, [*node.runtime.asked]))
        ),
        stop_first=stop_first,
    )


def run_once(node: SwitchingNode, declaration: Declaration) -> None:
    """Let `declaration` be healthy and return to version 1, so that deploying it again is a rollback."""
    summary = node.settle(2, declaration, 10)
    record_outcomes(node.root, fill(declaration, VALUES), summary, (), lambda _: {}, approval=2, now=10)
    node.pull(1, 20)


@pytest.mark.parametrize("is_rejected", [False, True])
def test_stop_first_restart_applies_an_unfinished_rollback(
    node: SwitchingNode, monkeypatch: pytest.MonkeyPatch, is_rejected: bool
) -> None:
    run_once(node, version(2))
    node.runtime.broken_slot = "web_b"
    node.pull(2, 100)
    if is_rejected:
        node.pull(2, 160)
        assert reasons(node.summary) == [Reason.ROLLED_BACK]
    steps = []

    def pull() -> Mock:
        steps.extend(node.pull(2, 170))
        return Mock(conditions=[each.condition for each in apply_conditions(version(2), node.summary)])

    assert restart_web(node, monkeypatch, stop_first=pull).updated_to is not None
    assert steps == ["stop web_b"] * (not is_rejected) + [
        "stop worker",
        "stop web_a",
        "start web_a",
        "start worker",
    ]
    assert ID in node.summary.works and reasons(node.summary) == []
    node.runtime.broken_slot = ""
    assert node.pull(3, 200)[0] == "start web_b", "the next release is start-first again"


@pytest.mark.parametrize("old_version_works", [True, False])
def test_stop_first_restart_rolls_a_broken_version_back_before_it_ends(
    node: SwitchingNode, monkeypatch: pytest.MonkeyPatch, old_version_works: bool
) -> None:
    run_once(node, version(2))
    node.make_unhealthy(2)
    node.pull(2, 100)
    node.pull(2, 160)
    if not old_version_works:
        node.make_unhealthy(1, 2)
    clock = count(170, 20)

    def pull() -> Mock:
        node.pull(2, next(clock))
        conditions = [each.condition for each in apply_conditions(version(2), node.summary)]
        return Mock(conditions=conditions, failed=list(container_errors(node.summary)))

    monkeypatch.setattr(restart, "time", Mock(monotonic=count().__next__))
    with pytest.raises(restart.UpdateFailedError) as failure:
        restart_web(node, monkeypatch, stop_first=pull)
    assert (node.bundle(), failure.value.serves_again) == ("1-x", old_version_works)


def test_rejected_release_is_tried_again_after_a_healthy_deploy(node: SwitchingNode) -> None:
    node.make_unhealthy(2)
    node.pull(2, 100)
    node.pull(2, 160)
    node.make_unhealthy()
    assert not node.settle(3, version(2), 170).works, "an unrelated deploy is no retry"
    node.settle(4, version(1), 180)
    assert ID in node.settle(5, version(2), 190).works and node.bundle() == "5-x"


def test_stop_first_applies_a_release_that_an_older_deploy_rejected(node: SwitchingNode) -> None:
    node.make_unhealthy(2)
    node.pull(2, 100)
    node.pull(2, 160)
    state = StateStore(node.root)
    node.declared["3-x"] = version(1)
    state.save_assignment(ID, replace(state.applied().assignments[ID], bundle="3-x"))
    node.make_unhealthy()
    restart.request_stop_first(state, ID, fill(version(2), VALUES).assignments[ID].digest, ["web"])
    assert ID in node.settle(4, version(2), 170).works


def test_later_release_does_not_inherit_a_stop_first_request(node: SwitchingNode) -> None:
    requested = fill(version(2), VALUES).assignments[ID].digest
    restart.request_stop_first(StateStore(node.root), ID, requested, ["web"])
    node.make_unhealthy(3)
    assert node.pull(3, 100) == ["start web_b"]


@pytest.mark.parametrize("is_rejected", [False, True])
@pytest.mark.parametrize("change", ["image", "command", "secret", "rollback"])
def test_stop_first_applies_only_the_rollback_that_status_suggests(
    node: SwitchingNode, monkeypatch: pytest.MonkeyPatch, change: str, is_rejected: bool
) -> None:
    deployed = version(1 if change == "secret" else 2)
    if change in ("image", "rollback"):
        deployed = with_container(deployed, ID, "web", image="docker.io/app:2@sha256:3")
    run_once(node, deployed if change in ("secret", "rollback") else version(3))
    if change == "secret":
        node.values = rotated(DATABASE, "a wrong one")
    node.runtime.broken_slot = "web_b"
    for now in (100, 160) if is_rejected else (100,):
        summary = node.settle(4, deployed, now, node.values)
    is_suggested = any("--stop-first" in e.condition.message for e in apply_conditions(deployed, summary))
    assert is_suggested == (is_rejected and change == "rollback")
    node.runtime.take()

    def pull() -> Mock:
        node.settle(4, deployed, 170, node.values)
        return Mock(conditions=[])

    outcome = restart_web(node, monkeypatch, stop_first=pull)
    assert outcome.health["web"].works
    announcement, earlier_actions = node.steps[-1]
    assert not earlier_actions
    if change == "rollback":
        assert node.bundle() == "4-x" and "version 2" in announcement
    else:
        assert node.runtime.take() == ["restart web_a"]
        assert node.bundle() == "1-x" and "version 1" in announcement
        assert reasons(node.settle(4, deployed, now + 1, node.values)) == reasons(summary)


def test_rejected_release_can_be_deployed_again_stop_first(node: SwitchingNode) -> None:
    node.runtime.broken_slot = "web_b"
    for now in (100, 160):
        node.pull(2, now)
    node.runtime.take()
    summary = node.settle(3, version(2, "stop-first"), 170)
    actions = node.runtime.take()
    assert ID in summary.works and node.bundle() == "3-x"
    assert actions.index("stop web_a") < actions.index("start web"), actions


def test_restart_after_a_rejected_release_replaces_the_serving_containers(
    node: SwitchingNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    app = version(2).assignments[ID]
    without_worker = replace(app, containers={"web": app.containers["web"]})
    node.make_unhealthy(2)
    for now in (100, 160):
        node.settle(2, replace(DECLARATION, assignments={ID: without_worker}), now)
    node.runtime.take()
    outcome = restart_web(node, monkeypatch, container=None)
    assert node.runtime.take() == ["start web_b", "switch web_b", "stop web_a", "restart worker"]
    assert node.bundle() == "1-x" and outcome.health.keys() == {"web", "worker"}


def test_failure_without_a_change_is_an_outage(node: SwitchingNode) -> None:
    node.make_unhealthy(1)
    node.pull(1, 100)
    node.pull(1, 160)
    (failing,), (error,) = node.summary.failing, container_errors(node.summary)
    assert failing.is_outage and error.message == failing.why


def test_stop_first_restart_needs_no_pull_without_an_update(
    node: SwitchingNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.runtime.broken_slot = "web_b"
    monkeypatch.setattr(restart, "time", Mock(time=count(100, 40).__next__, monotonic=lambda: 0))
    with pytest.raises(restart.OldContainerKeptError):
        restart_web(node, monkeypatch)
    node.runtime.take()
    restart_web(node, monkeypatch, stop_first=pytest.fail)
    assert node.runtime.take() == ["restart web_a"]


def test_restart_fails_if_traffic_cannot_switch(node: SwitchingNode, monkeypatch: pytest.MonkeyPatch) -> None:
    restart_web(node, monkeypatch)
    assert node.runtime.take() == ["start web_b", "switch web_b", "stop web_a"]
    monkeypatch.setattr(node.runtime, "switch", Mock(side_effect=ContainerError("no rules")))
    with pytest.raises(ContainerError, match="no rules"):
        restart_web(node, monkeypatch)


@pytest.mark.parametrize("whole_node", [False, True])
def test_restart_keeps_manual_edits_during_a_pause(
    node: SwitchingNode, monkeypatch: pytest.MonkeyPatch, whole_node: bool
) -> None:
    if whole_node:
        pause_here(node.root, "repair", 200)
    else:
        pause_assignment(node.root, ID, ReportedPause("repair", 200), 100)
    edited = f"{SECRETS}/{ID}/web_a/password"
    node.root.write(edited, b"edited")
    restart_web(node, monkeypatch)
    assert (node.runtime.serving, node.root.read_if_there(edited)) == ("web_a", b"edited")


@pytest.mark.parametrize("deployed", [1, 2])
def test_restart_yields_only_to_a_change_of_its_own_service(
    node: SwitchingNode, monkeypatch: pytest.MonkeyPatch, deployed: int
) -> None:
    def pull_meanwhile(_: float) -> None:
        StateStore(node.root).accept(2, {"deploy.json": b"{}"})
        node.make_unhealthy(2)
        node.settle(2, version(deployed), 100)

    node.make_unhealthy(1)
    monkeypatch.setattr("time.sleep", pull_meanwhile)
    if deployed == 1:
        restart_web(node, monkeypatch)
        assert (node.runtime.serving, node.bundle()) == ("web_b", "2-x")
    else:
        with pytest.raises(ContainerError):
            restart_web(node, monkeypatch)
        assert node.pull(2, 101) == ["start web_b", "stop web_b", "start web_b"]
