"""Unhealthy versions are rolled back, remembered and not retried, without blocking other work."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.core.model.condition import Reason, Severity, escalate_overdue
from gitmesh.core.model.declaration import ContainerSpec, Declaration, JobSpec
from gitmesh.core.model.health import AssignmentHealth, Health, HealthSample, HealthState, awaits_sibling
from gitmesh.host.apply.history import forget_failures
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import StateStore
from gitmesh.host.pull.reporting.conditions import apply_conditions
from gitmesh.trust.documents import ApplyFailure
from tests.host.apply.converging_nodes import HealthRuntime, RollbackNode
from tests.host.fake_node import PASSWORD_FILE, record_operations
from tests.host.sample_declaration import DATABASE, DECLARATION, STATS, VALUES, rotated, with_container

pytestmark = pytest.mark.integration

PORT = {"health": {"tcp": 80, "within": "60s"}}
FIRST = with_container(DECLARATION, "app@athens", "web", **PORT)
SECOND = with_container(FIRST, "app@athens", "web", command=("serve", "--new"))
THIRD = with_container(FIRST, "app@athens", "web", command=("serve", "--newer"))


@pytest.fixture
def node(tmp_path: Path) -> Iterator[RollbackNode]:
    made = RollbackNode(tmp_path)
    yield made
    made.root.close()


def mark_unhealthy(node: RollbackNode, *declarations: Declaration) -> None:
    commands = [each.assignments["app@athens"].containers["web"].command for each in declarations]
    node.runtime.ill = frozenset(tuple(map(str, each)) for each in commands)


@pytest.mark.rule("E4", "G6")
def test_unhealthy_deploy_is_rolled_back_and_not_retried(node: RollbackNode) -> None:
    node.settle(1, FIRST, 0)
    mark_unhealthy(node, SECOND)
    assert node.settle(2, SECOND, 100).starting == {"app@athens": 100}
    assert node.settle(2, SECOND, 159).failing == ()
    node.runtime.take()
    done = node.settle(2, SECOND, 160)
    (failing,) = done.failing
    assert (failing.assignment, failing.deploy, failing.rolled_back) == ("app@athens", 2, True)
    assert failing.why == "container web: HTTP 503 at /up"
    assert node.runtime.take() == ["stop web", "start web"] and node.bundle() == "1-x"
    for now in (220, 9999):
        assert node.settle(2, SECOND, now).failing == (failing,)
    # A later deploy with the same assignment does not trigger a retry.
    assert node.settle(3, SECOND, 99999).failing == (failing,)
    assert node.runtime.take() == []
    mark_unhealthy(node)
    assert node.settle(4, THIRD, 100_000).failing == () and node.bundle() == "4-x"
    assert node.runtime.take() == ["stop web", "start web"]


@pytest.mark.rule("E4", "S7")
def test_start_deadline_resets_after_clock_correction(node: RollbackNode) -> None:
    mark_unhealthy(node, FIRST)
    year = 400 * 86_400
    assert node.settle(1, FIRST, year).starting == {"app@athens": year}
    assert node.settle(1, FIRST, 100).starting == {"app@athens": 100}
    assert node.settle(1, FIRST, 159).failing == ()
    assert node.settle(1, FIRST, 160).failing


@pytest.mark.rule("E4")
def test_start_deadline_counts_from_container_start(node: RollbackNode) -> None:
    mark_unhealthy(node, FIRST)
    assert node.settle(1, FIRST, 100, took=3600).starting == {"app@athens": 3700}, "its image came slowly"
    assert node.settle(1, FIRST, 3759).failing == ()
    assert node.settle(1, FIRST, 3760).failing


@pytest.mark.rule("E4")
def test_boot_or_retry_resets_the_start_deadline(node: RollbackNode) -> None:
    mark_unhealthy(node, FIRST)
    node.settle(1, FIRST, 0)
    shutil.rmtree(node.path / "run")
    assert node.settle(1, FIRST, 1000, took=500).starting == {"app@athens": 1500}, "the machine was off"
    assert node.settle(1, FIRST, 1560).failing
    forget_failures(StateStore(node.root), 2000)
    assert node.settle(1, FIRST, 2000, took=500).starting == {"app@athens": 2500}


@pytest.mark.rule("E1")
def test_with_nothing_new_nothing_is_written(node: RollbackNode) -> None:
    node.settle(1, FIRST, 0)
    assert record_operations(lambda: node.settle(1, FIRST, 60)) == []
    mark_unhealthy(node, SECOND)
    for now in (100, 160):
        node.settle(2, SECOND, now)
    assert record_operations(lambda: node.settle(2, SECOND, 220)) == []


@pytest.mark.rule("G6")
def test_rollback_uses_the_newest_secret(node: RollbackNode) -> None:
    node.settle(1, FIRST, 0)
    mark_unhealthy(node, SECOND)
    newest = rotated(DATABASE, "GMCANARYnewest")
    node.settle(2, SECOND, 100, newest)
    assert node.settle(2, SECOND, 160, newest).failing[0].rolled_back
    assert node.bundle() == "1-x"
    assert (node.path / PASSWORD_FILE).read_bytes() == b"GMCANARYnewest"
    # The rolled-back version also receives later rotations.
    node.settle(2, SECOND, 200, rotated(DATABASE, "GMCANARYnewer", version=3))
    assert (node.path / PASSWORD_FILE).read_bytes() == b"GMCANARYnewer"


@pytest.mark.rule("G11")
def test_a_newer_deploy_ends_the_wait_for_an_older_one(node: RollbackNode) -> None:
    node.settle(1, FIRST, 0)
    mark_unhealthy(node, SECOND)
    node.settle(2, SECOND, 100)
    node.runtime.take()
    done = node.settle(3, THIRD, 101)
    assert node.runtime.take() == ["stop web", "start web"]
    assert (done.failing, done.starting, node.bundle()) == ((), {}, "3-x")


@pytest.mark.rule("E4", "G9")
def test_crash_loop_fails_without_endless_redeploys(node: RollbackNode) -> None:
    node.runtime.broken.add("web")
    for now in range(0, 3600, 30):
        done = node.settle(1, FIRST, now)
    assert node.runtime.take().count("start web") == 3, "its time is 60 seconds, and it was tried each 30"
    (failing,) = done.failing
    assert "could not be pulled" in failing.why and not failing.rolled_back and failing.no_rollback_reason
    assert {each.assignment for each in done.outcomes if each.result == "applied"} == {
        "store@athens",
        "site@athens",
    }


@pytest.mark.rule("G10", "G9")
def test_failed_job_is_reported_without_restarting_containers(node: RollbackNode) -> None:
    node.settle(1, FIRST, 0)
    node.runtime.take()
    node.runtime.jobs = {"nightly": "it failed"}
    done = node.settle(1, FIRST, 9000)
    errors = [each.error for each in apply_conditions(FIRST, done)]
    assert errors == [ApplyFailure("app@athens", "job nightly: it failed")]
    assert (done.failing, node.runtime.take(), done.works["app@athens"]) == ((), [], 0)
    node.runtime.jobs = {}
    assert not list(apply_conditions(FIRST, node.settle(1, FIRST, 9060)))


@pytest.mark.rule("E4")
def test_briefly_healthy_version_is_not_a_rollback_target(node: RollbackNode) -> None:
    node.settle(1, FIRST, 0)
    assert node.settle(2, SECOND, 100).works["app@athens"] == 100
    mark_unhealthy(node, SECOND)
    for now in (130, 190):
        done = node.settle(2, SECOND, now)
    assert done.failing[0].rolled_back and node.bundle() == "1-x"
    node.settle(3, THIRD, 300)
    node.settle(3, THIRD, 360)
    mark_unhealthy(node, SECOND, THIRD)
    for now in (400, 460):
        done = node.settle(3, THIRD, now)
    assert "no earlier working version" in done.failing[0].no_rollback_reason, "it had worked for its time"


@pytest.mark.rule("E4")
@pytest.mark.parametrize("changes", [{}, {"image": "docker.io/app:2@sha256:9"}])
def test_rollback_keeps_a_healthy_change_made_just_before(
    node: RollbackNode, changes: dict[str, object]
) -> None:
    good, bad = (with_container(each, "app@athens", "web", **changes) for each in (SECOND, THIRD))
    mark_unhealthy(node, bad)
    node.settle(1, FIRST, 0)
    node.settle(2, good, 100)
    node.settle(3, bad, 110)
    assert node.settle(3, bad, 170).failing[0].rolled_back and node.bundle() == "2-x"


@pytest.mark.rule("E4")
def test_recovered_assignment_is_healthy_again(node: RollbackNode) -> None:
    mark_unhealthy(node, FIRST)
    for now in (0, 60):
        done = node.settle(1, FIRST, now)
    assert done.failing and done.running >= {"app@athens"}
    mark_unhealthy(node)
    assert node.settle(1, FIRST, 900).works["app@athens"] == 900
    assert node.settle(1, FIRST, 960).failing == ()


@pytest.mark.rule("E4")
def test_boot_retries_a_failed_assignment(node: RollbackNode) -> None:
    node.runtime.broken.add("web")
    for now in (0, 60):
        node.settle(1, FIRST, now)
    node.runtime.take()
    shutil.rmtree(node.path / "run")
    done = node.settle(1, FIRST, 1000)
    assert node.runtime.take() == ["start web"] and done.failing == ()
    assert (node.path / PASSWORD_FILE).exists()


@pytest.mark.rule("E4")
@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"image": "docker.io/app:2@sha256:9"}, "may have migrated its data"),
        ({"plain": {"rollback": "never"}}, "rollback: never"),
    ],
)
def test_image_change_or_rollback_never_prevents_rollback(
    node: RollbackNode, changes: dict[str, object], why: str
) -> None:
    node.settle(1, FIRST, 0)
    migrated = with_container(SECOND, "app@athens", "web", **changes)
    mark_unhealthy(node, SECOND)
    for now in (100, 160, 220):
        done = node.settle(2, migrated, now)
    assert why in done.failing[0].no_rollback_reason and not done.failing[0].rolled_back
    assert node.bundle() == "2-x" and node.runtime.take()[-2:] == ["stop web", "start web"]


@pytest.mark.rule("E4")
def test_failed_rollback_does_not_loop(node: RollbackNode) -> None:
    node.settle(1, FIRST, 0)
    mark_unhealthy(node, FIRST, SECOND)
    for now in range(100, 3600, 60):
        done = node.settle(2, SECOND, now)
    assert "also fails" in done.failing[0].no_rollback_reason
    assert node.runtime.take().count("start web") == 3


@pytest.mark.rule("B11")
def test_waiting_assignment_keeps_running_and_regains_secrets(node: RollbackNode) -> None:
    node.settle(1, FIRST, 0)
    node.runtime.take()
    web = FIRST.assignments["app@athens"].containers["web"]
    site = DECLARATION.assignments["site@athens"].containers["site"].files["/srv/site.yaml"]
    waits = with_container(FIRST, "app@athens", "web", files={**web.files, "/etc/site.yaml": site})
    without = replace(VALUES, answers={})
    assert STATS in VALUES.answers
    shutil.rmtree(node.path / "run")
    done = node.settle(2, waits, 100, without)
    assert node.runtime.take() == [] and "app@athens" in done.running
    assert (node.path / PASSWORD_FILE).exists()
    node.settle(2, waits, 160)
    assert node.runtime.take() == ["stop web", "start web"]


@pytest.mark.rule("G16")
def test_rollout_hold_still_delivers_new_secrets(node: RollbackNode) -> None:
    node.settle(1, FIRST, 0)
    node.runtime.take()
    changed = with_container(SECOND, "store@athens", "db", command=("x",))
    done = node.settle(2, changed, 100, rotated(DATABASE, "GMCANARYrotated"), held=("app@athens",))
    assert done.held == ("app@athens",) and node.bundle() == "1-x"
    assert (node.path / PASSWORD_FILE).read_bytes() == b"GMCANARYrotated"
    assert "app@athens" in done.works, "a contract without a login check confirms the rotation by health"
    assert "start db" in node.runtime.take(), "everything else of the deploy is begun"
    assert node.settle(3, changed, 160).held == () and node.bundle() == "3-x"


def test_health_is_not_judged_if_placement_failed(node: RollbackNode) -> None:
    (node.path / "var/lib/mesh/app").mkdir(parents=True)
    (node.path / "var/lib/mesh/app/data").symlink_to("/etc")
    for now in (0, 600):
        done = node.settle(1, FIRST, now)
    assert done.failing == () and "app@athens" not in StateStore(node.root).run_histories()
    assert StateStore(node.root).run_histories()["store@athens"].stands.state is AssignmentHealth.WORKS


@pytest.mark.rule("G6")
def test_recent_failed_versions_are_remembered(node: RollbackNode) -> None:
    node.settle(1, FIRST, 0)
    several = [with_container(FIRST, "app@athens", "web", command=("serve", str(each))) for each in range(10)]
    mark_unhealthy(node, *several)
    for number, each in enumerate(several):
        node.settle(2 + number, each, 1000 * number + 100)
        assert node.settle(2 + number, each, 1000 * number + 160).failing[0].rolled_back
    node.runtime.take()
    assert node.settle(50, several[-2], 20_000).failing[0].rolled_back and node.runtime.take() == []


def test_removed_assignment_is_forgotten(node: RollbackNode) -> None:
    node.settle(1, FIRST, 0)
    store = FIRST.assignments["store@athens"]
    node.settle(2, replace(FIRST, assignments={"store@athens": store}), 100)
    assert set(StateStore(node.root).run_histories()) == {"store@athens"}


@pytest.mark.rule("G10")
def test_init_job_failure_without_a_rollback_fails_at_once(node: RollbackNode) -> None:
    """On a first start or after a boot, the job may only have run before its database was ready."""

    def severities(seq: int, declaration: Declaration, now: int) -> list[Severity]:
        app = declaration.assignments["app@athens"]
        app = replace(app, jobs={"migrate": JobSpec("init", "host", None, ContainerSpec(""))})
        declared = replace(declaration, assignments={**declaration.assignments, "app@athens": app})
        found = (each.condition for each in apply_conditions(declared, node.settle(seq, declared, now)))
        return [each.severity for each in found if each.reason is Reason.START_FAILED]

    never = with_container(SECOND, "app@athens", "web", plain={"rollback": "never"})
    for seq, declaration, severity in ((1, FIRST, Severity.WAITING), (2, never, Severity.FAILED)):
        mark_unhealthy(node, declaration)
        node.runtime.jobs = {"migrate": "it failed"}
        assert severities(seq, declaration, seq * 1000) == [severity]
        mark_unhealthy(node)
        node.runtime.jobs = {}
        assert severities(seq, declaration, seq * 1000 + 10) == []


@pytest.mark.rule("E4", "G10")
def test_failed_image_change_asks_for_manual_rollback(node: RollbackNode) -> None:
    node.settle(1, FIRST, 0)
    node.runtime.broken.add("web")
    assert not node.settle(2, SECOND, 50).remarks, "this one is rolled back automatically"
    upgraded = with_container(SECOND, "app@athens", "web", image="docker.io/app:2@sha256:9")
    for now in (100, 160, 220):
        (remark,) = node.settle(3, upgraded, now).remarks
        assert remark.startswith("app@athens: ") and "gitmesh rollback app@athens" in remark
    node.runtime.broken.clear()
    assert not node.settle(4, FIRST, 300).remarks


EXITED = Health(HealthState.UNHEALTHY, "exited with status 1", Reason.CONTAINER_ENDED)


def deploy_crashing(node: RollbackNode, declaration: Declaration) -> None:
    node.settle(1, FIRST, 0)
    mark_unhealthy(node, declaration)
    node.runtime.symptom = EXITED
    node.settle(2, declaration, 100)
    node.runtime.restarts = (105, 110, 115)


def test_rollback_of_a_running_container_keeps_its_output_and_its_providers_refusal(node):
    node.settle(1, FIRST, 0)
    mark_unhealthy(node, SECOND)
    node.settle(2, SECOND, 100)
    node.refusal = "too many connections"
    (found,) = apply_conditions(SECOND, node.settle(2, SECOND, 160))
    assert (found.condition.reason, found.condition.lines) == (Reason.ROLLED_BACK, ("serve", "--new"))
    node.refusal = ""  # the rollback has closed them
    assert "too many connections" in node.settle(2, SECOND, 220).failing[0].why


def test_crash_loop_is_rolled_back_before_its_timeout(node: RollbackNode) -> None:
    deploy_crashing(node, SECOND)
    node.runtime.restarts = (95, 105, 110)
    assert not node.settle(2, SECOND, 111).failing, "the first restart preceded the change"
    node.runtime.restarts = (105, 110, 115)
    assert node.settle(2, SECOND, 116).failing[0].rolled_back and node.bundle() == "1-x"


@pytest.mark.parametrize(("rollback", "severity"), [("always", Severity.WAITING), ("never", Severity.FAILED)])
def test_slow_crash_loop_is_a_wait_while_its_rollback_is_pending(
    node: RollbackNode, rollback: str, severity: Severity
) -> None:
    crashing = with_container(SECOND, "app@athens", "web", plain={"rollback": rollback})
    deploy_crashing(node, crashing)
    node.runtime.restarts = (120, 140)
    (found,) = apply_conditions(crashing, node.settle(2, crashing, 150))
    assert escalate_overdue(found.condition, 150).severity is severity


def test_crash_loop_keeps_the_rollback_exceptions(node: RollbackNode) -> None:
    never = with_container(SECOND, "app@athens", "web", plain={"rollback": "never"})
    deploy_crashing(node, never)
    assert not node.settle(2, never, 116).failing
    assert not node.settle(2, never, 160).failing[0].rolled_back and node.bundle() == "2-x"


def test_change_is_not_blamed_while_a_provider_is_down(node: RollbackNode) -> None:
    deploy_crashing(node, SECOND)
    for now in (116, 900):
        assert not node.settle(2, SECOND, now, reachable=False).failing
    node.runtime.restarts = (945, 950, 955)
    assert not node.settle(2, SECOND, 960).failing, "the provider may have returned a second ago"
    node.runtime.restarts = (965, 970, 975)
    assert node.settle(2, SECOND, 976).failing[0].rolled_back


@pytest.mark.parametrize("reason", [Reason.CONTAINER_ENDED, Reason.START_FAILED])
def test_only_a_sibling_that_starts_normally_excuses_failures(reason: Reason) -> None:
    web, starting = HealthSample("web", replace(EXITED, reason=reason), 60), Health(HealthState.STARTING)
    assert awaits_sibling([web, HealthSample("db", starting, 60)], 100)
    assert not awaits_sibling([web, HealthSample("db", starting, 60, (80,))], 100)
    assert not awaits_sibling([web, HealthSample("db", Health(HealthState.HEALTHY), 60)], 100)


class FailingJobRuntime(HealthRuntime):
    """A runtime whose init job fails if the app has limits, as on a node without the memory cgroup."""

    def start(self, filled: FilledAssignment, container: str) -> None:
        self.jobs = {"migrate": "it failed"} if "limits" in filled.containers[container].spec.plain else {}
        if self.jobs:
            raise ContainerError("an init job failed", Reason.START_FAILED)
        super().start(filled, container)


def deploy_failing_job(node: RollbackNode, **changes: object) -> Declaration:
    node.runtime = FailingJobRuntime(node.root)
    node.settle(1, FIRST, 0)
    limited = with_container(FIRST, "app@athens", "web", plain={"limits": {"memory": "900m"}}, **changes)
    jobs = {"migrate": JobSpec("init", "host", None, ContainerSpec(""))}
    app = replace(limited.assignments["app@athens"], jobs=jobs)
    limited = replace(limited, assignments={**limited.assignments, "app@athens": app})
    node.settle(2, limited, 100)
    return limited


@pytest.mark.rule("E4", "G16")
def test_failing_init_job_is_rolled_back_before_the_health_timeout(node: RollbackNode) -> None:
    limited = deploy_failing_job(node)
    (retrying,) = apply_conditions(limited, node.settle(2, limited, 114))
    done = node.settle(2, limited, 115)
    assert node.bundle() == "1-x" and "web" in node.runtime.running["app@athens"]
    assert retrying.condition.severity is Severity.WAITING, "sync waits for the rollback"
    (final,) = apply_conditions(limited, done)
    assert final.condition.reason is Reason.ROLLED_BACK
    assert retrying.error and final.error and "app@athens" not in done.works, "a rollout stops on these"


def test_failing_init_job_keeps_an_image_that_may_have_migrated_data(node: RollbackNode) -> None:
    upgraded = deploy_failing_job(node, image="docker.io/app:2@sha256:9")
    assert not node.settle(2, upgraded, 115).failing
    assert not node.settle(2, upgraded, 160).failing[0].rolled_back


@pytest.mark.parametrize("reason", [Reason.START_FAILED, Reason.PORT_TAKEN])
def test_container_that_cannot_be_created_is_rolled_back_early(node: RollbackNode, reason: Reason) -> None:
    deploy_crashing(node, SECOND)
    node.runtime.symptom, node.runtime.restarts = replace(EXITED, reason=reason), ()
    (retrying,) = apply_conditions(SECOND, node.settle(2, SECOND, 114))
    assert escalate_overdue(retrying.condition, 114).severity is Severity.WAITING, "sync and pulls continue"
    assert node.settle(2, SECOND, 115).failing[0].rolled_back


def test_database_upgrade_is_not_undone_even_by_a_later_failure(node: RollbackNode) -> None:
    first = with_container(FIRST, "app@athens", "web", image="app:1.1", mounts={})
    upgrade = with_container(SECOND, "app@athens", "web", image="app:1.2", mounts={})
    patch = with_container(THIRD, "app@athens", "web", image="app:1.2.1", mounts={})
    migrating = replace(upgrade.assignments["app@athens"], upgrade_images=("app:1.2",))
    upgrade = replace(upgrade, assignments={**upgrade.assignments, "app@athens": migrating})
    node.settle(1, first, 0)
    mark_unhealthy(node, upgrade, patch)
    for seq, declaration in ((2, upgrade), (3, patch)):
        node.settle(seq, declaration, seq * 100)
        (failing,) = node.settle(seq, declaration, seq * 100 + 60).failing
        assert not failing.rolled_back and node.bundle() == f"{seq}-x"
