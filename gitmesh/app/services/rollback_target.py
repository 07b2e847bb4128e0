"""Choose the entry of a service's history that a rollback returns to (G6)."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import islice

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.edits.earlier_config import EarlierVersion, no_earlier_error, service_differs, version_at
from gitmesh.app.edits.lasting_changes import LastingChange, lasting_changes, lasting_move
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.status.service_history import ServiceHistory
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.local_git import git_output
from gitmesh.assess.history import SHORT_COMMIT, HistoryEntry, HistoryEvent, entries_of_service, with_outcomes
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.model.replicas import all_copies
from gitmesh.core.model.service_outcomes import MAX_OUTCOMES, ConfigResult
from gitmesh.repo.git.approved_commit import deployed_commits
from gitmesh.repo.git.kept_outcomes import kept_outcomes
from gitmesh.repo.git.tree import NoSuchCommitError

_OF_STATE = (HistoryEvent.STOPPED, HistoryEvent.RESUMED)
"""A stopped service stays stopped, so the last change is the one before."""


class RollbackTarget(Struct, frozen=True):
    """The chosen `version`, with its `entry` if the history has one."""

    version: EarlierVersion
    entry: HistoryEntry | None
    later: Sequence[HistoryEntry]
    """The entries since then, newest first."""
    passed: Sequence[HistoryEntry]
    """Those of them that came before the last change."""
    notes: Sequence[str] = ()


class ServicePast:
    """A service's latest `entries` as `history` shows them, and what a return to each would change."""

    def __init__(self, checkout: Checkout, service: Assignment, status: MeshStatus | None) -> None:
        self.checkout, self.service = checkout, service
        tip, record = f"refs/remotes/origin/{checkout.mesh.branch}", checkout.record
        self.history = ServiceHistory(checkout.folder, tip, record)
        self.approvals = deployed_commits(checkout.folder, checkout.mesh.branch)
        siblings = {each.id for each in checkout.assignments_of(service.module)} - {service.id}
        is_deployed = service.id in record.assignments and all_copies(record).get(service.id) in (
            None,
            service.id,
        )
        listed = self.history.entries(lambda id_: module_of(id_) == service.module)
        own = entries_of_service(listed, service.id, siblings, has_moved=not is_deployed)
        judged = with_outcomes(islice(own, MAX_OUTCOMES), status, kept_outcomes(checkout.folder, tip))
        # Nothing has verified the deploy branch, so it must not name a commit that main never had.
        self.entries = [each for each in judged if each.approval in self.approvals]
        self._versions: dict[str, EarlierVersion] = {}

    def version(self, entry: HistoryEntry) -> EarlierVersion:
        """Raises CommandError if the entry's configuration cannot be restored."""
        if entry.commit not in self._versions:
            self._versions[entry.commit] = version_at(
                self.checkout, self.service, entry.commit, any_identity=True
            )
        return self._versions[entry.commit]

    def differs(self, entry: HistoryEntry, other: HistoryEntry | None = None) -> bool:
        """Return whether the entry has another configuration than `other`, or than the working tree."""
        with suppress(CommandError):
            one, two = self.version(entry).restored, self.version(other).restored if other else self.checkout
            if one.files == two.files:
                return False
            return two.revisions is None or service_differs(two, one, self.service.id)
        return True

    def lasting(self, entry: HistoryEntry) -> list[LastingChange]:
        """Return the changes since the entry that no rollback undoes."""
        with suppress(CommandError):
            version = self.version(entry)
            found = lasting_changes(self.checkout, version.earlier, version.restored, self.service)
            return [*lasting_move(self.checkout, version, self.service), *found]
        return []

    def earlier_entries(self) -> list[HistoryEntry]:
        """Return the entries from before the service's last change, which may not be deployed yet."""
        for index, entry in enumerate(self.entries):
            if self.differs(entry) or self.lasting(entry):
                return self.entries[index:]
            # A controller may declare the same commit differently, which is nobody's change.
            if entry.event not in _OF_STATE and self.approvals.get(entry.approval - 1) != entry.commit:
                return self.entries[index + 1 :]
        return []

    def command_for(self, entry: HistoryEntry) -> str:
        return f"gitmesh rollback {self.service.id} --to {entry.commit[:SHORT_COMMIT]}"


def healthy_target(past: ServicePast) -> RollbackTarget:
    """Return the newest earlier entry that is healthy. Raises CommandError and RepoError."""
    earlier = past.earlier_entries()
    healthy = [each for each in earlier if each.is_healthy]
    if earlier:
        _check_last_change(past, earlier[0], healthy)
    if not healthy:
        raise _no_target_error(past, earlier)
    entry = _already_restored(past, earlier, healthy) or healthy[0]
    passed, later = earlier[: earlier.index(entry)], past.entries[: past.entries.index(entry)]
    target = RollbackTarget(past.version(entry), entry, later, passed)
    return target if past.differs(entry) else _repeated(past, target, healthy[healthy.index(entry) :])


def _check_last_change(past: ServicePast, previous: HistoryEntry, healthy: Sequence[HistoryEntry]) -> None:
    """Raise RefusedError if the change since `previous` is one that a rollback would have to skip."""
    is_restorable = past.differs(previous)
    obstacles = [each for each in past.lasting(previous) if each.is_essential or not is_restorable]
    if healthy and healthy[0] is not previous:
        # The commands must lead to the healthy entry, or two bad versions would advise each other.
        texts = {
            each.text for each in obstacles if not each.is_move
        }  # it did not work before the move either
        obstacles = [each for each in past.lasting(healthy[0]) if each.text in texts]
    if obstacles:
        raise _refusal(past, obstacles, healthy)


def _already_restored(
    past: ServicePast, earlier: Sequence[HistoryEntry], healthy: Sequence[HistoryEntry]
) -> HistoryEntry | None:
    """Return the entry to which the service has just returned from `healthy[0]`, unless that has failed."""
    if earlier[0] is not past.entries[0] and past.entries[0].result is ConfigResult.FAILED:
        return None
    if past.lasting(healthy[0]):  # more than a rollback has happened since
        return None
    before = next((each for each in healthy[1:] if past.differs(each, healthy[0])), None)
    return before if before and not past.differs(before) else None


def _repeated(past: ServicePast, target: RollbackTarget, healthy: Sequence[HistoryEntry]) -> RollbackTarget:
    """Return a target that changes nothing, if the service has returned to it. Else raise RefusedError."""
    obstacles = past.lasting(healthy[0])
    undone = next(filter(past.differs, target.passed), None)
    is_deployed = past.checkout.deployed_commit() == git_output(past.checkout.folder, "rev-parse", "HEAD")
    is_settled = is_deployed and past.entries[0].is_healthy
    if undone is None and not (
        obstacles or is_settled or service_differs(past.checkout, target.version.earlier, past.service.id)
    ):
        raise RefusedError(
            f"main already has the last healthy version; wait for it with `gitmesh sync {past.service.id}`\n"
            "to return to an earlier configuration, pass --to COMMIT"
        )
    if undone is None:
        old, new = (each.commit[:SHORT_COMMIT] for each in (healthy[0], past.entries[0]))
        diff = f"git diff {old} {new} -- ':/' ':/!handed'"  # the vault takes no supplied secret back
        elsewhere = LastingChange("it was not an edit of its configuration", "to see the edits", diff)
        raise _refusal(past, obstacles or [elsewhere], healthy)
    older = next(filter(past.differs, healthy), None)
    further = past.command_for(older) if older else f"gitmesh rollback {past.service.id} --to COMMIT"
    notes = [
        f"{past.service.id} is already rolled back; to go further back, run: {further}",
        f"to deploy the configuration that was undone, run: {past.command_for(undone)}",
    ]
    return replace(target, version=replace(target.version, restored=past.checkout), notes=notes)


def _refusal(
    past: ServicePast, obstacles: Sequence[LastingChange], healthy: Sequence[HistoryEntry]
) -> RefusedError:
    first, *others = obstacles
    lines = [f"a rollback cannot undo the last change of {past.service.id}: {first.text}", *map(str, others)]
    entry = next(filter(past.differs, healthy), None)
    commit = entry.commit[:SHORT_COMMIT] if entry else "COMMIT"
    lines.append(f"to keep that, and return to an earlier configuration, pass --to {commit}")
    if first.command:
        lines.append(f"{first.purpose}:")
    return RefusedError("\n".join(lines), first.command)


def _no_target_error(past: ServicePast, earlier: Sequence[HistoryEntry]) -> CommandError:
    if git_output(past.checkout.folder, "rev-parse", "--is-shallow-repository") == "true":
        return CommandError("this shallow clone lacks the earlier deployments", "git fetch --unshallow")
    if not earlier:
        return no_earlier_error(past.service)
    return RefusedError(
        f"no earlier deployment of {past.service.id} is known to have been healthy\n"
        f"to choose one anyway, pass --to COMMIT; the previous one is {earlier[0].commit[:SHORT_COMMIT]}",
        f"gitmesh history {past.service.module}",
    )


def target_at(past: ServicePast, revision: str) -> RollbackTarget:
    """Return the version at `revision`, even if it has failed. Raises CommandError and RepoError."""
    try:
        version = version_at(past.checkout, past.service, revision, any_identity=True)
    except NoSuchCommitError as error:
        raise NoSuchCommitError(
            f"{error.message}\n--to takes a value from the COMMIT column of the history, not a VERSION",
            f"gitmesh history {past.service.module}",
        ) from None
    commit = version.earlier.commit
    since = (git_output(past.checkout.folder, "rev-list", f"{commit}..HEAD", "--") or "").split()
    later = [each for each in past.entries if each.commit in since]
    was_deployed = commit in past.approvals.values()
    entry = next((each for each in past.entries if was_deployed and each not in later), None)
    notes = [f"that configuration has failed before ({entry.reason})"] if entry and entry.reason else []
    return RollbackTarget(version, entry, later, later[1:], notes)
