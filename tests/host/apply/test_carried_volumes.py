"""A volume that becomes a directory keeps its contents, whatever fails or is killed on the way."""

from __future__ import annotations

import itertools
import os
import shutil
import subprocess
from contextlib import suppress
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh import __version__, fsops
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import AssignmentSpec, Declaration, DirectorySpec, JobSpec, MountSpec
from gitmesh.core.model.health import rollback_obstacle
from gitmesh.core.model.plan_steps import Verb
from gitmesh.core.plan.node_plan import plan_node
from gitmesh.host.apply import carried_volumes
from gitmesh.host.apply.converge import converge
from gitmesh.host.apply.release_jobs import ReleaseJobs
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.node.state import APPLIED, FAILED
from gitmesh.host.runtimes.create import create_runtime
from gitmesh.host.runtimes.podman.release_runner import JobState
from gitmesh.host.runtimes.units import is_volume_unit
from tests.host.apply.folder_volumes import PODMAN
from tests.host.fake_node import Node
from tests.host.runtimes.booted.full_declaration import ADDRESS, HOSTS, MESH, box

pytestmark = [pytest.mark.integration, pytest.mark.rule("G8")]
WEB, PLACE, IMAGE = "web@athens", "/var/lib/mesh/web/job-queue", f"example.org/web@sha256:{'1' * 64}"


def declared(mount: MountSpec, **directories: DirectorySpec) -> Declaration:
    containers = {"web": box(IMAGE, mounts={"/data": mount})}
    spec = AssignmentSpec("web_athens", containers=containers, directories=directories)
    return Declaration(
        MESH, "hellas", "athens", ADDRESS, "/var/lib/mesh", HOSTS, {WEB: spec}, gitmesh=__version__
    )


DIRECTORY = DirectorySpec(PLACE, f"{os.getuid()}:{os.getgid()}", "0700")
OLD = declared(MountSpec("volume:web_athens-job-queue", kind="volume"))
NEW = declared(MountSpec(PLACE), **{"job-queue": DIRECTORY})


class Site(Node):
    """A node with podman's real units, whose service has written to its volume, and does so as it stops."""

    def __init__(self, folder, monkeypatch) -> None:
        for name in ("node", "bin", "volumes/hellas.web.job-queue.volume/jobs"):
            (folder / name).mkdir(parents=True)
        super().__init__(folder / "node")
        self.programs, self.directory = folder / "bin", self.path / PLACE.lstrip("/")
        self.volume = folder / "volumes/hellas.web.job-queue.volume"
        self.install("podman", PODMAN.format(volumes=self.volume.parent))
        monkeypatch.setenv("PATH", f"{self.programs}:{os.environ['PATH']}")
        stop = self.runtime.stop

        def flush_and_stop(*names):
            if self.volume.exists():
                (self.volume / "last").write_text("flushed")
            stop(*names)

        self.runtime.items = create_runtime(self.root, NEW, Values(), "podman").items
        self.runtime.stop = flush_and_stop
        assert self.deploy(OLD) == APPLIED
        (self.volume / "jobs/1").write_text("job")
        self.runtime.take()

    def install(self, name: str, script: str) -> None:
        (self.programs / name).write_text(script)
        (self.programs / name).chmod(0o755)

    def deploy(self, declaration: Declaration) -> str:
        return self.apply(declaration, Values())[WEB].result

    def has_volume_unit(self) -> bool:
        return any(is_volume_unit(str(each)) for each in self.path.rglob("*.service"))

    def copied(self) -> dict[str, str]:
        files = (each for each in self.directory.rglob("*") if each.is_file() and each.name != ".gitmesh")
        return {each.name: each.read_text() for each in files}


@pytest.fixture
def site(tmp_path, monkeypatch):
    made = Site(tmp_path, monkeypatch)
    yield made
    made.root.close()


WHOLE = {"1": "job", "last": "flushed"}


@pytest.fixture
def other_disk(monkeypatch):
    monkeypatch.setattr(carried_volumes, "rename_range", str)


def test_one_file_system_needs_no_copy_and_no_space(site, monkeypatch):
    monkeypatch.setattr(carried_volumes, "has_free_space", lambda *_: False)
    inode = (site.volume / "jobs/1").stat().st_ino
    outcome = site.apply(NEW, Values())[WEB]
    assert (outcome.result, outcome.drifted, site.runtime.take()) == (APPLIED, (), ["stop web", "start web"])
    assert site.copied() == WHOLE and (site.directory / "jobs/1").stat().st_ino == inode
    assert not site.has_volume_unit() and not list(site.volume.iterdir())
    assert site.deploy(NEW) == APPLIED and not site.runtime.take()


@pytest.mark.parametrize("disks", [1, 2])
def test_a_pull_can_be_killed_at_any_write(tmp_path, monkeypatch, disks):
    if disks == 2:
        monkeypatch.setattr(carried_volumes, "rename_range", str)
    for survived in itertools.count():
        site = Site(tmp_path / str(survived), monkeypatch)
        fault = Mock(side_effect=itertools.chain([None] * survived, itertools.repeat(KeyboardInterrupt)))
        with monkeypatch.context() as patch, suppress(KeyboardInterrupt):
            patch.setattr(fsops, "fault", fault)
            site.deploy(NEW)
        is_carried = not site.has_volume_unit()
        assert site.deploy(NEW) == APPLIED and site.copied() == WHOLE and not site.has_volume_unit()
        site.root.close()
        if is_carried:
            break


def test_no_automatic_rollback_returns_to_the_volume():
    old, new = OLD.assignments[WEB], NEW.assignments[WEB]
    renamed = replace(new, directories={"jobs": replace(DIRECTORY, was="job-queue")})
    assert rollback_obstacle(old, new) and rollback_obstacle(old, renamed)
    assert not rollback_obstacle(old, replace(old, directories={"other": DIRECTORY}))


def test_after_a_revert_neither_side_is_overwritten(site):
    assert site.deploy(NEW) == site.deploy(OLD) == APPLIED
    (site.volume / "2").write_text("later job")
    site.runtime.take()
    assert site.deploy(NEW) == FAILED
    assert not site.runtime.take() and site.has_volume_unit() and site.copied() == WHOLE

    shutil.rmtree(site.directory / "jobs")  # the printed fix
    (site.directory / "last").unlink()
    assert site.deploy(NEW) == APPLIED and site.copied() == {"2": "later job", "last": "flushed"}


@pytest.mark.parametrize("end", ["finishes", "fails", "reverted", "rebooted", "restored"])
def test_a_long_copy_outlives_its_pull(site, monkeypatch, other_disk, end):
    job = site.programs / "job"  # the script of the running unit
    site.install("systemd-run", f'#!/bin/sh\nshift 5; printf %s "$1" >> {job}\n')
    monkeypatch.setattr(carried_volumes, "has_systemd", lambda _: True)
    monkeypatch.setattr(carried_volumes, "unit_state", lambda _: "active" if job.exists() else "inactive")
    monkeypatch.setattr(carried_volumes, "systemctl", lambda *_, **__: job.unlink())
    monkeypatch.setattr(carried_volumes, "_WAIT_SECONDS", 0)

    def finish():
        subprocess.run(["sh", job], check=False)
        job.unlink()

    def reasons():
        return set(site.apply(NEW, Values())[WEB].reasons.values())

    assert reasons() == {Reason.AWAITS_JOB}
    script = job.read_text()
    (site.directory / "last").write_text("part")
    assert reasons() == {Reason.AWAITS_JOB} and job.read_text() == script and site.copied()
    assert site.runtime.take() == ["stop web"] and site.has_volume_unit()

    if end == "restored":
        job.unlink()
        (site.directory / ".gitmesh").write_text("another marker")
        assert reasons() == {Reason.APPLY_FAILED} and site.copied() == {"last": "part"}
        return
    if end == "fails":
        site.install("cp", "#!/bin/sh\necho full >&2; exit 1\n")
        finish()
        assert reasons() == {Reason.APPLY_FAILED} and not site.copied()
        (site.programs / "cp").unlink()
    elif end == "reverted":
        assert site.deploy(OLD) == APPLIED and not job.exists() and not site.copied()
    elif end == "rebooted":
        job.unlink()
    assert reasons() == {Reason.AWAITS_JOB}
    finish()
    assert site.deploy(NEW) == APPLIED and site.copied() == WHOLE and not site.has_volume_unit()


def test_release_job_finds_the_contents_in_the_directory(site):
    spec = NEW.assignments[WEB]
    job = JobSpec("release", "like", "web", replace(spec.containers["web"], command=("migrate",)))
    bundles = {"1-x": OLD, "2-x": replace(NEW, assignments={WEB: replace(spec, jobs={"migrate": job})})}
    runner, found = Mock(state=lambda _: JobState.SUCCEEDED), []
    runner.start = lambda *_: found.append(site.copied())
    for name, declaration in bundles.items():
        converge(
            site.root,
            site.runtime,
            fill(declaration, Values()),
            lambda bundle, id_: fill(bundles[bundle], Values()).assignments[id_],
            now=0,
            bundle=name,
            releases=ReleaseJobs(site.root, site.runtime, runner, lambda _: "", 0),
        )
    assert found == [WHOLE] and site.runtime.take() == ["stop web", "start web"]


def test_old_version_keeps_running_if_the_copy_cannot_fit(site, monkeypatch, other_disk):
    monkeypatch.setattr(carried_volumes, "has_free_space", lambda *_: False)
    assert site.deploy(NEW) == FAILED and not site.runtime.take() and site.has_volume_unit()


@pytest.mark.parametrize("fault", ["copy fails", "still in use", "killed"])
def test_nothing_starts_on_an_incomplete_copy(site, monkeypatch, other_disk, fault):
    users = site.volume.with_name("users")
    if fault == "still in use":
        users.write_text("hellas.web.nightly.job\n")
    else:
        site.install("cp", f"#!/bin/sh\necho part > {site.directory}/partial; exit 1\n")
    if fault == "killed":
        with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):
            patch.setattr(carried_volumes, "_await_copy", lambda *_: 1 / 0)
            site.deploy(NEW)
    else:
        assert site.deploy(NEW) == FAILED and not site.copied()
    assert site.runtime.take() == ["stop web"] and site.has_volume_unit()
    assert not list(site.path.rglob("hellas.web.web.service")), "a reboot would start it"

    for each in (users, site.programs / "cp"):
        each.unlink(missing_ok=True)
    assert site.deploy(NEW) == APPLIED and site.copied() == WHOLE


@pytest.mark.parametrize(
    ("new", "is_deleted"),
    [
        (NEW, False),
        (declared(MountSpec(PLACE), jobs=replace(DIRECTORY, was="job-queue")), False),
        (declared(MountSpec(PLACE), jobs=DIRECTORY), True),
    ],
    ids=["same name", "renamed", "another name"],
)
def test_plan_says_whether_the_contents_are_deleted(site, new, is_deleted):
    def deletes(declaration):
        return Verb.DROP_VOLUME in {step.verb for each in plan_node(OLD, declaration) for step in each.steps}

    assert site.deploy(new) == APPLIED
    assert deletes(new) == is_deleted == (not site.copied())
    assert deletes(replace(new, gitmesh="0.7.0")), "a node of that release copies nothing"
