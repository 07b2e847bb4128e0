"""Tell which services each change of main has altered, and find the later change that supersedes it.

Only revisions are compared. Nothing asks whether an edit has survived later ones, which files cannot answer.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.status.service_history import ServiceHistory
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.deploy_files import deploy_files, deployed_files
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.model.record import Record
from gitmesh.core.model.revision import Revision, RevisionPart, altered_revisions, read_revisions
from gitmesh.repo.git.approved_commit import PastApproval
from gitmesh.repo.git.log import main_line
from gitmesh.repo.git.tree import changed_files
from gitmesh.repo.load.last_record import record_at


def overlap(some: Collection[str], others: Collection[str]) -> bool:
    """Return whether both have the same service. Each item is a lead's ID, or a name for all of its leads."""
    return any(each in others or module_of(each) in others for each in some) or any(
        module_of(each) in some for each in others
    )


class ChangeSubjects(Struct, frozen=True):
    """The `services` that a change answers for, or its `files` if it alters only nodes."""

    services: frozenset[str] = frozenset()
    files: frozenset[str] = frozenset()

    def is_altered_by(self, step: ChangeStep) -> bool:
        return overlap(self.services, step.altered) or bool(self.files & step.edited)


class ChangeStep(Struct, frozen=True):
    """A move of main from `base` to the last of `commits`. The others were refused, and have no revisions."""

    base: str
    commits: Sequence[str]
    edited: frozenset[str]
    published: frozenset[str]
    """The paths of the deployment's files that differ."""
    altered: frozenset[str]
    """The leads whose revisions differ, or their names if they gain or lose copies."""
    previews: frozenset[str]
    subjects: ChangeSubjects


class ChangeSteps:
    """Splits the deployments in `history` into steps, which may end at any of the commits in `boundaries`."""

    def __init__(self, repo: Path, history: ServiceHistory, boundaries: Collection[str]) -> None:
        self.repo, self.history, self._boundaries = repo, history, boundaries
        self._known: dict[tuple[str, str], list[ChangeStep]] = {}

    def of_deployment(self, approval: PastApproval, base: str, commit: str) -> list[ChangeStep]:
        """Return the steps of the deployment that first had the change from `base` to `commit`."""
        previous = self.history.commit_before(approval) or base
        if (previous, approval.commit) == (base, commit):  # nothing needs to be resolved
            return [self._step(base, [commit], self._altered_in(approval), approval.paths)]
        return self.between(previous, approval.commit, record_at(self.repo, f"{approval.at}^"))

    def between(self, first: str, last: str, record: Record) -> list[ChangeStep]:
        """Return the steps from the deployed commit `first`, which has left this `record`, to `last`."""
        if (first, last) not in self._known:
            inner = [each for each in main_line(self.repo, first, last)[:-1] if each in self._boundaries]
            self._known[first, last] = list(self._compare(first, [*inner, last], record))
        return self._known[first, last]

    def superseding_deployment(self, subjects: ChangeSubjects, after: int) -> str:
        """Return the first commit that has altered `subjects` since the approval `after`, or ""."""
        for approval in reversed(self.history.approvals):
            previous = self.history.commit_before(approval)
            if approval.seq <= after or not self._may_alter(subjects, previous, approval):
                continue
            steps = self.between(previous, approval.commit, record_at(self.repo, f"{approval.at}^"))
            if commit := _first_altering(subjects, steps):
                return commit
        return ""

    def _may_alter(self, subjects: ChangeSubjects, previous: str, approval: PastApproval) -> bool:
        """Look without resolving a commit. A rollout's next stage differs too, but is no later change."""
        earlier = (each for each in self.history.approvals if each.seq < approval.seq)
        if next(earlier, approval).commit == approval.commit:
            return False
        if subjects.files:
            return not subjects.files.isdisjoint(changed_files(self.repo, previous, approval.commit))
        return overlap(subjects.services, self._altered_in(approval))

    def _altered_in(self, approval: PastApproval) -> set[str]:
        return _altered_services(*next(self.history.revisions_around([approval])))

    def _compare(self, base: str, commits: Sequence[str], record: Record) -> Iterator[ChangeStep]:
        old, pending = deployed_files(self._open(base, record)), []
        allocated, so_far = record, set[str]()
        for commit in commits:
            pending.append(commit)
            checkout = self._open_after(commit, allocated, record)
            new = deploy_files(checkout)
            if not new and commit != commits[-1]:
                continue
            if old and new:
                altered = _altered_services(read_revisions(old), read_revisions(new))
            else:  # without revisions, no service is known to be the same
                altered = {module_of(each.id) for each in self._assignments(base, commit)}
            published = [path for path in old.keys() | new.keys() if old.get(path) != new.get(path)]
            so_far |= altered
            # A repair of main releases everything that it has held up, so it answers for all of that.
            yield self._step(base, pending, so_far if pending[1:] else altered, published)
            base, old, pending, allocated = commit, new, [], checkout.resolve()[0].record

    def _open_after(self, commit: str, allocated: Record, deployed: Record) -> Checkout:
        """Keep the ports of earlier steps, unless only their undeployed data would refuse the commit."""
        checkout = self._open(commit, allocated)
        return (
            replace(checkout, record=deployed)
            if allocated is not deployed and checkout.resolve()[1]
            else checkout
        )

    def _open(self, commit: str, record: Record) -> Checkout:
        return replace(open_mesh(self.repo, commit), record=record)

    def _assignments(self, *commits: str) -> list[Assignment]:
        return [each for commit in commits for each in open_mesh(self.repo, commit).mesh.assignments.values()]

    def _step(
        self, base: str, commits: Sequence[str], names: Collection[str], published: Collection[str]
    ) -> ChangeStep:
        edited, altered = frozenset(changed_files(self.repo, base, commits[-1])), frozenset(names)
        previews = [each for each in self._assignments(base, commits[-1]) if each.disposable]
        # A preview runs unfinished code, so a change does not answer for one that only follows its template.
        following = {module_of(each.id) for each in previews if each.at.file not in edited}
        own = frozenset(each for each in altered if module_of(each) not in following)
        files = edited if published and not altered else frozenset()
        return ChangeStep(
            base=base,
            commits=commits,
            edited=edited,
            published=frozenset(published),
            altered=altered,
            previews=frozenset(module_of(each.id) for each in previews),
            subjects=ChangeSubjects(own or altered, files),
        )


def _altered_services(old: Mapping[str, Revision], new: Mapping[str, Revision]) -> set[str]:
    """A move or another lead changes a service's ID, so only its name connects it with other changes."""
    altered = altered_revisions(old, new).items()
    return {module_of(id_) if RevisionPart.COPIES in parts else id_ for id_, parts in altered}


def split_at(steps: Sequence[ChangeStep], commit: str) -> tuple[Sequence[ChangeStep], Sequence[ChangeStep]]:
    """Return the steps up to the one that has `commit`, and the later ones."""
    end = next((index for index, each in enumerate(steps, 1) if commit in each.commits), len(steps))
    return steps[:end], steps[end:]


def superseding_step(steps: Sequence[ChangeStep], commit: str) -> str:
    """Return the commit among `steps` that repairs `commit`, or alters its subjects again, or else ""."""
    (*_, own), later = split_at(steps, commit)
    return own.commits[-1] if own.commits[-1] != commit else _first_altering(own.subjects, later)


def _first_altering(subjects: ChangeSubjects, steps: Sequence[ChangeStep]) -> str:
    return next((each.commits[-1] for each in steps if subjects.is_altered_by(each)), "")
