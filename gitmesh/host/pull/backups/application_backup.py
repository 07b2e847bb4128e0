"""The backup tasks of an application, which use its data as it was last applied on this node."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from urllib.parse import quote

from msgspec.structs import replace

from gitmesh.core.data.handover import OUTCOMES
from gitmesh.core.model.backup import AT_STOP, DAY, BackupStatus, Manifest, Point
from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.schedule import seconds
from gitmesh.core.model.transfer import Storage, TransferPhase
from gitmesh.fsops import exclusive_lock
from gitmesh.host.backup.dumps import find_omissions
from gitmesh.host.backup.job import BackupJob
from gitmesh.host.backup.pause import paused_containers
from gitmesh.host.backup.points import expire_points, list_points, repository_of, retained_points
from gitmesh.host.backup.restic import Repository
from gitmesh.host.backup.state import (
    BackupTask,
    next_backup,
    permit_upgrade,
    requested_reason,
    save_state,
    upgrade_request,
)
from gitmesh.host.backup.take import PointRequest, take_point
from gitmesh.host.backup.verify import trust_note, verify_point
from gitmesh.host.data.journal import load_journals, load_receipts
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.data_lock import data_lock, is_fenced
from gitmesh.host.node.home import HOME, BusyError
from gitmesh.host.node.programs import has_systemd, runs_release_job
from gitmesh.host.pull.backups.point_inputs import await_image, checked_path
from gitmesh.host.pull.last_applied import last_applied
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import Notes
from gitmesh.host.pull.steps.verify import reopen


def without_pulls(node: LocalNode) -> AbstractContextManager[None]:
    """Block pulls. Without systemd, backups run inside the pull, which already holds this lock."""
    return exclusive_lock(node.root.path / HOME) if has_systemd(node.root.path) else nullcontext()


class ApplicationBackup(BackupJob):
    """The backups of the assignment `id_`."""

    def __init__(self, node: LocalNode, bundle: OpenedBundle, id_: str) -> None:
        assert bundle.declaration.backup is not None
        self._node, self._set = node, bundle.declaration.backup.sets[id_]
        self._declared = bundle.declaration.assignments[id_]
        super().__init__(node.root, bundle, id_, self._declared.as_, self._set.passwords)
        self._generation, self.scheduled = len(self._set.passwords), self._set.scheduled
        self.dumps = self._set.databases.values()
        if self._declared.stopped:
            has_failed = BackupTask.BACKUP in self.state.failures and self.state.status.due > 0
            self.scheduled = self.scheduled and (has_failed or self._lacks_final_point())
        # A finished transfer stays declared until a later deployment, which may need an approval.
        journals = load_journals(node.root).values()
        done = {each.transfer.id for each in journals if each.progress.phase is TransferPhase.DONE}
        transfers = {each.id for each in bundle.declaration.transfers.values() if each.as_ == self.identity}
        copies = {each.id for each in bundle.declaration.transfers.values() if each.copy_of == id_}
        ended = {each.transfer.id for each in journals if each.progress.phase in OUTCOMES}
        self._in_transfer = bool(transfers - done or copies - ended)
        self._restored, refused = 0, set()
        for each in (*load_receipts(node.root), *journals):
            if each.transfer.as_ != self.identity or not each.transfer.has_source(Storage.POINT):
                continue
            if each.progress.phase is TransferPhase.DONE and each.started <= node.now:
                self._restored = max(self._restored, each.started)
            elif each.progress.phase is TransferPhase.ABORTED and each.transfer.writer:
                refused.add(each.transfer.id)  # the application keeps running on its old data
        self._awaits_transfer = bool(transfers - done - refused)

    def _lacks_point_after_restore(self) -> bool:
        """Return whether the newest point holds data that a restore has since replaced."""
        points = self.state.status.points
        if not points or not self._set.scheduled:
            return False
        return all(each.time < self._restored for each in points)

    def _lacks_final_point(self) -> bool:
        """Return whether a stopped service has unsaved data. Further points would only expire older ones."""
        applied = self._node.state.applied().assignments.get(self.name)
        if applied is None or not self._has_worked():
            return False
        return not applied.stopped or all(each.time < applied.since for each in self.state.status.points)

    def _has_worked(self) -> bool:
        """Return whether the data is worth saving: the service ran on it, or received it while stopped."""
        if history := self._node.state.run_histories().get(self.name):
            return bool(history.worked)
        applied = self._node.state.applied().assignments.get(self.name)
        return applied is not None and applied.stopped and bool(applied.bundle)

    def follow_stop(self, now: int) -> None:
        """Suspend or restart the saved schedule, so that no backup counts as missed during a stop."""
        status = self.state.status
        if self.state.opened and self.scheduled != bool(status.due):
            is_first = all(each.generation != self._generation for each in status.points)
            due = now if is_first else next_backup(self.spec.settings.schedule, now)
            self.state.status = replace(status, due=due if self.scheduled else 0)
            self.state.failures.pop(BackupTask.BACKUP, None)
            save_state(self.root, self.identity, self.state)

    def should_stop(self) -> bool:
        blocks_transfer = self._awaits_transfer and self.state.running == BackupTask.BACKUP
        is_for_upgrade = self.root.exists(upgrade_request(self.identity))
        return super().should_stop() or (blocks_transfer and not is_for_upgrade)

    def backup_due(self) -> int | None:
        if self.root.exists(upgrade_request(self.identity)):
            return self.state.next_pause
        if self._lacks_point_after_restore():
            return 0
        return self.state.status.due if self.scheduled and self._has_worked() else None

    def due_times(self) -> dict[BackupTask, int]:
        times = super().due_times()
        if self._in_transfer:  # a restore may be reading an expired point
            times.pop(BackupTask.PRUNE, None)
        if not any(each.generation == self._generation for each in self.state.status.points):
            times.pop(BackupTask.VERIFY, None)
            times.pop(BackupTask.PRUNE, None)
        return times

    def perform(self, task: BackupTask, now: int, *, manual: bool) -> None:
        match task:
            case BackupTask.OPEN:
                self._open(now)
            case BackupTask.BACKUP:
                with data_lock(self.root.path, self.identity):
                    self._back_up(now, manual=manual)
            case BackupTask.VERIFY:
                self._verify(now)
            case BackupTask.PRUNE:
                self._prune(now)

    def repository(self, generation: int) -> Repository:
        password = self.secret(self._set.passwords[generation - 1])
        return repository_of(self.storage(), self.identity, generation, password)

    def refresh(self) -> None:
        """List the points into `state`. Raises `BackupError`."""
        self.state.status = replace(self.state.status, points=self._list())

    def _list(self) -> tuple[Point, ...]:
        generations = range(1, self._generation + 1)
        return tuple(point for each in generations for point in list_points(self.repository(each), each))

    def _open(self, now: int) -> None:
        self.repository(self._generation).ensure()
        points, before = self._list(), self.state.status
        own = [each for each in points if each.generation == self._generation and each.time < now + DAY]
        due = next_backup(self.spec.settings.schedule, min(now, own[-1].time)) if own else now
        status = before if set(own) & set(before.points) else BackupStatus()
        self.state.status = replace(status, points=points, due=due if self.scheduled else 0)
        self.state.next_pause = 0  # `max-pause` may have changed

    def _back_up(self, now: int, *, manual: bool) -> None:
        upgrade, status = self.root.read_if_there(upgrade_request(self.identity)), self.state.status
        if (
            is_fenced(self.root.path, self.identity)
            or self._declared.moving
            or (self._awaits_transfer and not upgrade)
        ):
            raise BusyError("its data is being moved or restored")
        reason = AT_STOP if self._declared.stopped else "schedule"
        if self._lacks_point_after_restore():
            reason = "restore"
        if manual:
            reason, self.state.next_pause = "manual", 0
        if self._declared.stopped and self._set.scheduled:
            # Until the point exists, the report shows it as due, and a failure is retried.
            self.state.status = replace(status, due=min(status.due or now, now))
        self.await_stopped_servers(manual=manual)
        with without_pulls(self._node):
            self._check_no_release_job()
            request = self._request(now, requested_reason(upgrade.decode()) if upgrade else reason)
        for spec, _ in request.databases.values() if self.in_containers else ():
            if spec.image:
                self._fetch_image(spec.image)
        self.state.omitted = dict(_omissions(request))
        point = take_point(self.root, self.repository(self._generation), request)
        due = next_backup(self.spec.settings.schedule, point.time)
        has_namesake = any(each.id.startswith(point.id) for each in status.points)
        points = self._list() if has_namesake else (*status.points, point)  # a listing tells them apart
        self.state.status = replace(status, points=points, due=due if self.scheduled else 0)
        self.state.next_pause = due if point.fallback else 0
        if upgrade and not point.fallback:
            permit_upgrade(self.state, upgrade.decode())
            save_state(self.root, self.identity, self.state)  # or a pull could repeat the request
            self.root.remove(upgrade_request(self.identity))

    def _check_no_release_job(self) -> None:
        if runs_release_job(self.root.path, self.name):  # its locks would block the dump
            raise BusyError("its release job is running")

    def _applied_spec(self) -> AssignmentSpec:
        """Return the applied version, which differs from the declared one while an upgrade waits."""
        applied = self._node.state.applied().assignments.get(self.name)
        if applied and applied.stopped:  # its logins may have changed since, and a point needs none of them
            if declaration := self._node.applied_declaration(self.name):
                return declaration.assignments[self.name]
        elif filled := last_applied(self._node).get(self.name):
            return filled.spec
        raise BusyError("it has not started on this node")

    def _request(self, now: int, reason: str) -> PointRequest:
        node, chosen, spec = self._node, self._set, self._applied_spec()
        applied = node.state.applied().assignments[self.name]
        source = reopen(node, node.state.accepted(applied.bundle or None) or {}, Notes(), older_root=True)
        commit = source.verified.approval.source.commit if source else ""
        folders = {
            name: checked_path(self.root, self.bundle.declaration.mesh, spec, name)
            for name in spec.directories
            if name in chosen.directories or name not in self._declared.directories
        }
        earlier = [each.time for each in self.state.status.points if each.generation == self._generation]
        scans = [self.state.scanned] if self.state.scanned else earlier  # 0.3.0 recorded no scans
        # Nothing waits for a stopped service, so it always gets a consistent point.
        max_pause = DAY if applied.stopped else seconds(self.spec.settings.max_pause)
        return PointRequest(
            manifest=Manifest(
                assignment=self.name,
                commit=commit,
                images={name: each.image for name, each in spec.containers.items()},
                directories=folders,
                was={name: each.was for name, each in spec.directories.items() if each.was},
            ),
            point=Point(generation=self._generation, time=now, id="", reason=reason, commit=commit),
            exclude={name: chosen.directories.get(name, ()) for name in folders},
            databases={name: (each, self.secret(each.password)) for name, each in chosen.databases.items()},
            keys={name: self.secret(id_) for name, id_ in chosen.keys.items()},
            previous=max((each for each in scans if each <= time.time()), default=0),
            on_scan=self._record_scan,
            pause=partial(self._pause, applied.digest),
            max_pause=max_pause,
            in_containers=self.in_containers,
            scratch=self.scratch,
            key_spool=self.key_spool,
            live=chosen.live,
            may_pause=bool(applied.stopped) or now >= self.state.next_pause,
            on_overrun=partial(self._postpone_pauses, now - time.monotonic()),
        )

    def _record_scan(self, scanned: int) -> None:
        self.state.scanned = scanned
        save_state(self.root, self.identity, self.state)

    def _postpone_pauses(self, clock_offset: float) -> None:
        """Keep retries from pausing the application again before the next scheduled backup."""
        now = int(time.monotonic() + clock_offset)
        self.state.next_pause = next_backup(self.spec.settings.schedule, now)
        save_state(self.root, self.identity, self.state)

    @contextmanager
    def _pause(self, digest: str) -> Iterator[None]:
        """Pause the containers. No pull runs meanwhile, so nothing checks their health or replaces them."""
        with without_pulls(self._node):
            applied = self._node.state.applied().assignments.get(self.name)
            if applied is None or applied.digest != digest:
                raise BusyError("a deployment changed it during the backup")
            self._check_no_release_job()
            prefix, limit = (
                f"{self.bundle.declaration.name}.{module_of(self.name)}.",
                seconds(self.spec.settings.max_pause),
            )
            with paused_containers(self.root, prefix, limit) if self.in_containers else nullcontext():
                yield

    def _verify(self, now: int) -> None:
        points = self.state.status.points
        point = max((each for each in points if each.time < now + DAY), default=points[-1])
        scratch = self.root.path.absolute() / self.scratch
        fetch = self._fetch_image if self.in_containers else None
        budget, cursor = self.spec.settings.verify_bytes, self.state.verify_cursor
        listed = self._list()
        generations = {each.generation for each in listed} - {point.generation}
        others = [self.repository(each) for each in sorted(generations)]
        result = verify_point(
            self.repository(point.generation),
            point,
            scratch,
            fetch,
            budget=budget,
            cursor=cursor,
            others=others,
        )
        self.state.status = replace(
            self.state.status, points=listed, verified=now, read_only=not result.restored
        )
        self.state.verified_point, self.state.verify_cursor = point.id, result.cursor
        self.state.restore_notes = tuple(map(trust_note, result.need_trust))

    def _prune(self, now: int) -> None:
        points = self.state.status.points
        # A point from a wrong clock must not make the others look old.
        kept = retained_points((each for each in points if each.time < now + DAY), self.spec.settings.keep)
        kept.update(each for each in points if each.time >= now + DAY)
        expired = {each for each in points if each not in kept and each.id != self.state.verified_point}
        for generation in sorted({self._generation, *(each.generation for each in expired)}):
            expire_points(self.repository(generation), generation, expired)
        self.state.status = replace(self.state.status, points=tuple(sorted(set(points) - expired)))

    def _fetch_image(self, image: str) -> None:
        await_image(self._node, self.bundle, image)


def _omissions(request: PointRequest) -> Iterator[tuple[str, str]]:
    """Yield what the dumps lose. The application chooses the names, so bound and escape them for reports."""
    for requirement, source in request.databases.items():
        for name, why in sorted(find_omissions(*source).items())[:20]:
            yield f"{requirement}.{quote(name)}", why
