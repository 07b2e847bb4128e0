"""Release jobs run once per release and dataset, while the previous version keeps serving."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from gitmesh.app.remote.access import Route
from gitmesh.cli.commands.restore import restore
from gitmesh.core.model.backup import BackupSet, BackupSettings, BackupSpec
from gitmesh.core.model.codec import encode_document
from gitmesh.core.model.condition import Reason, Severity
from gitmesh.core.model.declaration import CheckSpec, ContainerSpec, Declaration, DirectorySpec, JobSpec
from gitmesh.core.model.failed_run import RunOutput
from gitmesh.core.model.record import EMPTY
from gitmesh.host.apply.converge import converge
from gitmesh.host.apply.release_jobs import ReleaseJobs
from gitmesh.host.backup.restic import BackupCause
from gitmesh.host.backup.state import (
    BackupTask,
    SetState,
    TaskFailure,
    permit_upgrade,
    requested_reason,
    save_state,
    upgrade_request,
)
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.fill.result import FilledAssignment, FilledContainer
from gitmesh.host.node import polling
from gitmesh.host.node.data_lock import dump_lock
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.release_ledger import JobAttempt, forget_job_failures, record_restore
from gitmesh.host.node.state import StateStore
from gitmesh.host.runtimes.podman.release_runner import JobState
from gitmesh.trust import canonical
from tests.host.apply.converging_nodes import RollbackNode
from tests.host.apply.test_rollback import mark_unhealthy
from tests.host.fake_node import record_operations
from tests.host.sample_declaration import APP, DATABASE, DECLARATION, VALUES, rotated, with_assignment

ID = "app@athens"
UPDATE = ["stop web", "start web"]


def release(
    number: int,
    *,
    at: str = "release",
    jobs: tuple[str, ...] = ("migrate",),
    mode: str = "",
    generation: int = 0,
    after: tuple[str, ...] = (),
) -> Declaration:
    web = replace(
        APP.containers["web"],
        image=f"docker.io/app:{number}@sha256:{number}",
        command=("serve", str(number)),
        env={"MODE": mode},
        health={"tcp": 80, "within": "60s"},
        plain={"rollback": "always"},
    )
    job = JobSpec(
        at, "like", "web", replace(web, command=("migrate",), plain={"after": list(after)}), generation
    )
    containers = {"web": web} | dict.fromkeys(after, ContainerSpec("docker.io/cache:1@sha256:c"))
    checks = {"database": CheckSpec("postgres", DATABASE)}
    return with_assignment(
        DECLARATION, ID, containers=containers, jobs=dict.fromkeys(jobs, job), checks=checks
    )


class ReleaseNode(RollbackNode):
    """A node that is its own `ReleaseRunner`. Every job is in the state `result`."""

    result = JobState.SUCCEEDED
    outage = ""
    job: FilledContainer | None = None
    slept = 0.0

    def sleep(self, seconds: float) -> None:
        self.slept += seconds

    def start(self, version: FilledAssignment, attempt: JobAttempt, container: FilledContainer) -> None:
        self.runtime.asked.append(attempt.job)
        self.job = container

    def state(self, attempt: JobAttempt) -> JobState:
        return self.result if self.job else JobState.INTERRUPTED

    def output(self, attempt: JobAttempt) -> RunOutput:
        return RunOutput(("division by zero",))

    def remove(self, attempt: JobAttempt) -> None:
        self.job = None

    def pull(
        self, declaration: Declaration | None = None, values: Values = VALUES, now: int = 0
    ) -> list[str]:
        """Return the jobs and container actions of one pull."""
        if declaration:
            self.declared[f"{len(self.declared) + 1}-x"] = declaration
        name = list(self.declared)[-1]
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(polling, "time", Mock(sleep=self.sleep, monotonic=lambda: self.slept))
            self.summary = converge(
                self.root,
                self.runtime,
                fill(self.declared[name], values),
                lambda bundle, id_: fill(self.declared[bundle], values).assignments.get(id_),
                now=now,
                bundle=name,
                releases=ReleaseJobs(self.root, self.runtime, self, lambda _: self.outage, now),
            )
        return [each for each in self.runtime.take() if each != "start site"]

    def reason(self) -> Reason:
        return self.summary.releases[ID].reason


@pytest.fixture
def node(tmp_path: Path) -> Iterator[ReleaseNode]:
    made = ReleaseNode(tmp_path)
    yield made
    made.root.close()


def test_first_deployment_starts_servers_then_jobs_in_order(node: ReleaseNode) -> None:
    node.outage = "no such database"
    assert sorted(node.pull(release(1, jobs=("b", "a"), after=("cache",)))) == ["start cache", "start db"]
    assert node.reason() is Reason.AWAITS_BACKEND and ID not in node.summary.works
    node.outage = ""
    assert node.pull() == ["a", "b", "start web"]
    assert record_operations(node.pull) == []


def test_failed_first_job_starts_nothing(node: ReleaseNode) -> None:
    node.result = JobState.FAILED
    assert node.pull(release(1)) == ["start db", "migrate"]
    assert node.pull(release(2)) == ["migrate"] and node.reason() is Reason.START_FAILED


def test_only_a_new_release_runs_the_job(node: ReleaseNode) -> None:
    node.pull(release(1, jobs=()))
    for number in (2, 3, 4):
        assert node.pull(release(number)) == ["migrate", *UPDATE]
    for earlier in (release(4, mode="slow"), release(2), release(1), release(4)):
        assert node.pull(earlier) == UPDATE
    assert node.pull(values=rotated(DATABASE, "another password")) == UPDATE


def test_rollback_skips_the_former_init_job(node: ReleaseNode) -> None:
    job_file = f"var/lib/gitmesh/files/{ID}/migrate.job.json"
    node.pull(release(1, at="init"))
    assert node.root.exists(job_file)
    mark_unhealthy(node, release(2))
    node.pull(release(2))
    assert node.pull(now=100) == UPDATE and node.bundle() == "1-x"
    assert not node.root.exists(job_file)


def test_failure_keeps_the_old_version_until_a_retry(node: ReleaseNode) -> None:
    node.pull(release(1))
    before = StateStore(node.root).applied().assignments[ID]
    node.result = JobState.FAILED
    assert node.pull(release(2)) == ["migrate"]
    assert node.pull() == [] and StateStore(node.root).applied().assignments[ID] == before
    assert node.reason() is Reason.RELEASE_FAILED and node.summary.releases[ID].lines
    assert node.summary.outdated_tags == {ID: ("1",)} and "1" in node.summary.releases[ID].message
    values = rotated(DATABASE, "another password")
    assert node.pull(values=values) == UPDATE and node.bundle() == "1-x" and ID in node.summary.works
    assert node.pull(release(2, mode="fixed"), values) == ["migrate"]
    forget_job_failures(node.root)
    node.result = JobState.SUCCEEDED
    assert node.pull(values=values) == ["migrate", *UPDATE]


def test_long_job_outlives_commits_and_rotations(node: ReleaseNode) -> None:
    node.pull(release(1))
    node.result = JobState.RUNNING
    assert node.pull(release(2)) == ["migrate"] and not node.summary.with_old_secrets
    assert node.job is not None and node.job.spec.mounts["/data"].read_only
    values = rotated(DATABASE, "another password")
    assert node.pull(values=values) == UPDATE and node.summary.with_old_secrets == {ID}
    assert node.pull(release(3), values) == [] and node.reason() is Reason.AWAITS_RELEASE
    node.result = JobState.SUCCEEDED
    assert node.pull(values=values) == ["migrate", *UPDATE] and node.bundle() == "3-x"


def test_job_that_failed_in_an_outage_is_repeated(node: ReleaseNode) -> None:
    node.result = JobState.RUNNING
    node.pull(release(1))
    node.result, node.outage = JobState.FAILED, "connection refused"
    assert node.pull() == []
    node.result, node.outage = JobState.SUCCEEDED, ""
    assert node.pull() == ["migrate", "start web"]


def test_job_gets_a_new_server_and_directory(node: ReleaseNode) -> None:
    node.pull(release(1))
    node.result = JobState.RUNNING
    directories = {**APP.directories, "new": DirectorySpec("/var/lib/mesh/app/new", "0:0", "0755")}
    second = with_assignment(release(2, after=("cache",)), ID, directories=directories)
    assert node.pull(second) == ["start cache", "migrate"] and node.root.exists("var/lib/mesh/app/new")
    node.result = JobState.SUCCEEDED
    assert node.pull() == UPDATE


def test_restored_and_fresh_data_are_migrated(node: ReleaseNode) -> None:
    node.pull(release(1))
    for expected in (["stop web", "migrate", "start web"], []):
        record_restore(node.root, ID, "r1")
        assert node.pull() == expected
    assert node.pull(release(1, generation=1)) == ["stop web", "migrate", "start web"]


def test_restored_service_starts_although_its_job_fails(node: ReleaseNode) -> None:
    record_restore(node.root, ID, "r1")
    node.result = JobState.FAILED
    assert node.pull(release(1)) == ["start db", "migrate", "start web"]
    assert node.pull() == [] and node.reason() is Reason.JOB_FAILED
    assert node.pull(release(2)) == ["migrate"] and node.reason() is Reason.RELEASE_FAILED


def test_upgrade_starts_with_its_job_after_the_restore_point(node: ReleaseNode) -> None:
    def missing_point(*_: object) -> None:
        raise ContainerError("no restore point", Reason.AWAITS_BACKUP)

    node.pull(release(1))
    image = release(2).assignments[ID].containers["web"].image
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("gitmesh.host.apply.release_jobs.require_restore_point", missing_point)
        assert node.pull(with_assignment(release(2), ID, upgrade_images=(image,))) == []
    assert node.reason() is Reason.AWAITS_BACKUP and not StateStore(node.root).started_upgrades()
    node.result = JobState.FAILED
    assert node.pull() == ["migrate"]
    assert StateStore(node.root).started_upgrades() == {APP.as_: {image}}


def test_new_node_recognises_an_earlier_release(node: ReleaseNode) -> None:
    node.pull(with_assignment(release(2), ID, release_images=("sha256:1", "sha256:2")))
    assert node.pull(release(1)) == UPDATE


def test_only_a_serving_service_waits_for_its_dump(node: ReleaseNode) -> None:
    with dump_lock(node.root.path, ID):
        assert "migrate" in node.pull(release(1))
        assert node.pull(release(2)) == [] and node.reason() is Reason.AWAITS_RELEASE
    assert node.pull() == ["migrate", *UPDATE]


def test_restore_does_not_admit_a_failed_release(node: ReleaseNode) -> None:
    node.pull(release(1))
    node.result = JobState.FAILED
    node.pull(release(2))
    record_restore(node.root, ID, "r1")
    assert node.pull() == ["migrate"]
    assert node.reason() is Reason.RELEASE_FAILED and node.bundle() == "1-x"


@pytest.mark.parametrize("server", ["athens", "delphi"])
def test_loaded_dump_is_migrated(node: ReleaseNode, monkeypatch: pytest.MonkeyPatch, server: str) -> None:
    database, hosts = Mock(to=f"{ID}.database", server=Mock(node=server)), []

    def ssh(route: Route, arguments: list[str], _: object = None) -> int:
        hosts.append(route.host)
        words = [f"--root={node.root.path}", *arguments[1:]]
        return CliRunner().invoke(restore, words, catch_exceptions=False).exit_code

    replacements = {
        "app.status.published.fetch_published": lambda *_: Mock(
            declarations=lambda: {"athens": release(1)}, record=EMPTY
        ),
        "app.remote.access.this_node": lambda _: None,
        "app.remote.access.local_declaration": lambda _: release(1),
        "app.remote.access.route_to": lambda name, _: Route(name),
        "app.remote.ssh.run_over_ssh": ssh,
        "app.backup.restore_dump.run_over_ssh": ssh,
        "host.data.drivers.database.databases_of": lambda _: [database],
        "cli.commands.restore.restore_database": lambda *_, **__: (
            database,
            Mock(tables=1, remarks=(), kept=None),
        ),
    }
    for name, replacement in replacements.items():
        monkeypatch.setattr(f"gitmesh.{name}", replacement)
    node.pull(release(1))
    assert CliRunner().invoke(restore, ["app", "-"], catch_exceptions=False).exit_code == 0
    assert hosts == (["athens"] if server == "athens" else ["delphi", "athens"])
    assert node.pull() == ["stop web", "migrate", "start web"]


def test_return_to_a_first_image_that_never_migrated_runs_its_job(node: ReleaseNode) -> None:
    node.result = JobState.FAILED
    node.pull(with_assignment(release(1), ID, release_images=("sha256:1",)))
    node.pull(release(2))
    node.result = JobState.SUCCEEDED
    assert node.pull(release(1, mode="fixed")) == ["migrate", "start web"]


def test_every_image_of_a_failed_first_release_stays_new(node: ReleaseNode) -> None:
    def with_tool(number: int) -> Declaration:
        jobs = release(number).assignments[ID].jobs
        tool = JobSpec("release", "like", "web", ContainerSpec("docker.io/tool:1@sha256:t"))
        images = ("sha256:1", "sha256:t")
        return with_assignment(release(number), ID, jobs={**jobs, "seed": tool}, release_images=images)

    node.result = JobState.FAILED
    node.pull(with_tool(1))
    node.pull(with_tool(2))
    node.result = JobState.SUCCEEDED
    assert node.pull(with_tool(1)) == ["migrate", "seed", "start web"]


def test_running_job_is_reported_promptly(node: ReleaseNode) -> None:
    node.result = JobState.RUNNING
    node.pull(release(1))
    assert node.reason() is Reason.AWAITS_RELEASE and 0 < node.slept <= 5


REQUEST = upgrade_request(APP.as_)


def declare_backups(node: ReleaseNode, *, before_release: bool) -> None:
    sets = {ID: BackupSet(passwords=("password",), before_release=before_release)}
    spec = BackupSpec(settings=BackupSettings("rest:http://127.0.0.9"), credential="storage", sets=sets)
    blob = canonical.encode(encode_document(replace(DECLARATION, backup=spec)))
    StateStore(node.root).accept(1, {"declaration.json": blob})


def answer_request(node: ReleaseNode) -> str:
    """Record a point as the backup worker does, and return its reason."""
    state, request = SetState(), node.root.read(REQUEST).decode()
    permit_upgrade(state, request)
    save_state(node.root, APP.as_, state)
    node.root.remove(REQUEST)
    return requested_reason(request)


@pytest.fixture
def released(node: ReleaseNode) -> None:
    """Give the node `backup.before-release` and a first release, which has no data to save."""
    declare_backups(node, before_release=True)
    assert "migrate" in node.pull(release(1)) and not node.root.exists(REQUEST)


@pytest.mark.usefixtures("released")
def test_each_release_waits_for_one_point(node: ReleaseNode) -> None:
    for number in (2, 3):
        assert node.pull(release(number, jobs=("a", "b"))) == node.pull() == []
        assert node.reason() is Reason.AWAITS_BACKUP and ID in node.summary.works
        assert answer_request(node) == "release"
        assert node.pull() == ["a", "b", *UPDATE]
    assert node.pull(release(2, jobs=("a", "b"))) == UPDATE and not node.root.exists(REQUEST)


@pytest.mark.parametrize(
    ("state", "severity"),
    [
        (SetState(failures={BackupTask.BACKUP: TaskFailure(BackupCause.DUMP, "", 2, 0)}), Severity.WAITING),
        (SetState(failures={BackupTask.BACKUP: TaskFailure(BackupCause.DUMP, "", 3, 0)}), Severity.FAILED),
        (SetState(failures={BackupTask.OPEN: TaskFailure(BackupCause.OTHER, "", 3, 0)}), Severity.FAILED),
        (SetState(last_run=1, next_pause=2), Severity.FAILED),
    ],
)
@pytest.mark.usefixtures("released")
def test_job_does_not_run_if_the_point_fails(node: ReleaseNode, state: SetState, severity: Severity) -> None:
    save_state(node.root, APP.as_, state)
    assert node.pull(release(2)) == []
    assert (node.reason(), node.summary.releases[ID].severity) == (Reason.AWAITS_BACKUP, severity)
    declare_backups(node, before_release=False)
    assert node.pull() == ["migrate", *UPDATE]


@pytest.mark.usefixtures("released")
def test_release_that_is_repeated_after_a_restore_gets_a_new_point(node: ReleaseNode) -> None:
    node.pull(release(2))
    answer_request(node)
    assert "migrate" in node.pull()
    record_restore(node.root, ID, "r1")
    assert "migrate" in node.pull(release(1)) and not node.root.exists(REQUEST)
    assert node.pull(release(2)) == [] and node.reason() is Reason.AWAITS_BACKUP


@pytest.mark.usefixtures("released")
def test_irreversible_upgrade_shares_its_point(node: ReleaseNode) -> None:
    image = release(2).assignments[ID].containers["web"].image
    assert node.pull(with_assignment(release(2), ID, upgrade_images=(image,))) == []
    assert answer_request(node) == "upgrade"
    assert node.pull() == ["migrate", *UPDATE]
