"""Take the final restore point of a removed application, on the node where it ran."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import nullcontext

from msgspec.structs import replace

from gitmesh.core.model.backup import DAY, REMOVAL, BackupSet, DumpSpec, FinalStatus, Manifest, Point
from gitmesh.core.model.ids import node_of
from gitmesh.host.backup.job import BackupJob
from gitmesh.host.backup.points import repository_of
from gitmesh.host.backup.restic import BackupError
from gitmesh.host.backup.state import BackupTask, load_state, save_state
from gitmesh.host.backup.take import PointRequest, take_point
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.accepted_declaration import load_accepted_declaration
from gitmesh.host.node.data_lock import data_lock
from gitmesh.host.node.home import BusyError
from gitmesh.host.node.state import FinalSource
from gitmesh.host.pull.backups.point_inputs import await_image, checked_path
from gitmesh.host.pull.backups.removed_backup import STATE_PREFIX
from gitmesh.host.pull.final_sources import applied_as
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import Notes
from gitmesh.host.pull.steps.verify import reopen
from gitmesh.trust.secret import Secret


class FinalBackup(BackupJob):
    """The final point of the identity `application`. Its secrets come from the bundle before the removal."""

    scheduled = False

    def __init__(self, node: LocalNode, bundle: OpenedBundle, application: str) -> None:
        assert bundle.declaration.backup is not None
        self._node, self.application = node, application
        self.declared = bundle.declaration.backup.final[application]
        self._source = node.state.final_sources().get(application)
        state = f"{STATE_PREFIX}{self.declared.request}-{application}"
        super().__init__(node.root, bundle, f"final-{application}", state)
        self.dumps = self.declared.databases.values()

    @property
    def status(self) -> FinalStatus:
        point = max(self.state.status.points, default=None)
        is_pending = point is None and self._source is not None
        return FinalStatus(self.declared.assignment, self.declared.request, is_pending, point)

    def backup_due(self) -> int | None:
        return 0 if self.status.pending and not applied_as(self._node.state, self.application) else None

    def due_times(self) -> dict[BackupTask, int]:
        if not self.has_secrets or self.backup_due() is None:
            return {}
        failure = self.state.failures.get(BackupTask.BACKUP)
        return {BackupTask.BACKUP: failure.retry if failure else 0}

    def perform(self, task: BackupTask, now: int, *, manual: bool) -> None:
        if task is not BackupTask.BACKUP or self.state.status.points:
            return
        if self._source is None or self.backup_due() is None:
            raise BusyError("it has not run and stopped on this node")
        self.await_stopped_servers(manual=manual)
        with data_lock(self.root.path, self.application):
            regular = load_state(self.root, self.application)
            later = (each.time + 1 for each in regular.status.points if each.time < now + DAY)
            point = self._take(self._source, max((now, *later)))  # it must sort as the newest point
            # If the application returns, it must list its points again.
            save_state(self.root, self.application, replace(regular, opened=False))
        self.state.status = replace(self.state.status, points=(point,))

    def _take(self, source: FinalSource, now: int) -> Point:
        earlier = self._reopen(source, source.declared)
        chosen = earlier.declaration.backup and earlier.declaration.backup.sets.get(source.assignment)
        if not chosen:
            raise BackupError(f"it was removed before its backups were set up; {self._abandon_hint}")
        manifest = self._describe(source, chosen, earlier)
        generation = len(chosen.passwords)
        request = PointRequest(
            manifest=manifest,
            point=Point(generation=generation, time=now, id="", reason=REMOVAL, commit=manifest.commit),
            exclude={name: chosen.directories.get(name, ()) for name in manifest.directories},
            databases=self._databases(chosen, earlier),
            keys={name: self._earlier_secret(earlier, id_) for name, id_ in chosen.keys.items()},
            previous=0,
            pause=nullcontext,
            max_pause=DAY,
            in_containers=self.in_containers,
            scratch=self.scratch,
            key_spool=self.key_spool,
            live=chosen.live,
            on_uploaded=self._check_still_requested,
        )
        for spec, _ in request.databases.values() if self.in_containers else ():
            if spec.image:
                await_image(self._node, earlier, spec.image)
        password = self._earlier_secret(earlier, chosen.passwords[-1])
        repository = repository_of(self.storage(), self.application, generation, password)
        repository.ensure()
        return take_point(self.root, repository, request)

    def _describe(self, source: FinalSource, chosen: BackupSet, earlier: OpenedBundle) -> Manifest:
        """Describe the version that last ran, which is older than the declared one after a rollback."""
        id_, ran = source.assignment, self._reopen(source, source.applied)
        spec, declared = ran.declaration.assignments[id_], earlier.declaration.assignments[id_].directories
        return Manifest(
            assignment=id_,
            commit=ran.verified.approval.source.commit,
            images={name: each.image for name, each in spec.containers.items()},
            directories={
                name: checked_path(self.root, ran.declaration.mesh, spec, name)
                for name in spec.directories
                if name in chosen.directories or name not in declared
            },
            was={name: each.was for name, each in spec.directories.items() if each.was},
        )

    def _databases(self, chosen: BackupSet, earlier: OpenedBundle) -> Mapping[str, tuple[DumpSpec, Secret]]:
        """Return each database at its server's current address, with the login from before the removal."""
        found = {}
        for name, dump in chosen.databases.items():
            if name not in self.declared.databases:
                restore = f"gitmesh restore {dump.provider} --at latest"
                problem = f"the server of `{name}` was removed too; run: {restore}"
                raise BackupError(f"{problem}; or {self._abandon_hint}")
            found[name] = self.declared.databases[name], self._earlier_secret(earlier, dump.password)
        return found

    def _reopen(self, source: FinalSource, bundle: str) -> OpenedBundle:
        node = replace(self._node, installed=replace(self._node.installed, node=node_of(source.assignment)))
        opened = reopen(node, node.state.accepted(bundle) or {}, Notes(), older_root=True)
        if opened is None:
            raise BackupError(f"its last deployment no longer passes verification; {self._abandon_hint}")
        return opened

    def _earlier_secret(self, earlier: OpenedBundle, id_: str) -> Secret:
        if id_ not in earlier.values.secrets:
            raise BackupError(f"it was removed before the vault delivered {id_}; {self._abandon_hint}")
        return earlier.values.secrets[id_].value

    def _check_still_requested(self) -> None:
        """Discard the uploads if a purge or a new assignment may have changed the data meanwhile."""
        state = self._node.state
        current = load_accepted_declaration(state, state.accepted_name())
        declared = current and current.backup and current.backup.final.get(self.application)
        if not declared or declared.request != self.declared.request:
            raise BusyError("a deployment withdrew the request")

    @property
    def _abandon_hint(self) -> str:
        return f"to give up its last writes, run: gitmesh purge {self.declared.request}"
