"""Find the services that a merged change answers for, in the deployment that first had it."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec.structs import replace

from gitmesh.app.status.change_steps import ChangeStep, ChangeSteps, overlap, split_at
from gitmesh.app.status.service_history import ServiceHistory
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.history import HistoryEvent
from gitmesh.assess.merge_result import MergeScope
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.replicas import copy_ids
from gitmesh.core.model.revision import Revision, RevisionPart, altered_revisions
from gitmesh.core.model.schedule import RELEASE
from gitmesh.deploy.remote_state import first_deploy_of_approval
from gitmesh.repo.git.approved_commit import PastApproval

_Altered = dict[str, frozenset[RevisionPart]]


def find_scope(
    changes: ChangeSteps, approval: PastApproval, steps: Sequence[ChangeStep], commit: str
) -> MergeScope:
    """Return the scope of `commit`, which none of the `steps` of its deployment supersedes.

    Raises `RepoError`.
    """
    (*earlier, own), later = split_at(steps, commit)
    names, together = _with_superseded(own, earlier)
    old, new = next(changes.history.revisions_around([approval]))
    altered, taken_over = altered_revisions(old, new), {one for each in later for one in each.altered}
    deployed = {
        id_: each for id_, each in altered.items() if overlap([id_], names) and not overlap([id_], taken_over)
    }
    entries = changes.history.entries(lambda _: True, after=approval.seq - 1)
    events = {each.service: each.event for each in entries if each.approval == approval.seq}
    before, after = (open_mesh(changes.repo, each).mesh for each in (own.base, commit))

    parts = _under_new_leads(deployed, events)
    if parts and together:
        parts |= _undone(own.subjects.services, parts, after)
    for id_ in parts:
        if _hosts(old, module_of(id_)) == _hosts(new, module_of(id_)):  # a move only changes their key
            parts[id_] -= {RevisionPart.HOSTS}
    renewed = [id_ for id_ in parts if id_ in old and id_ in new and new[id_].renews_secret(old[id_])]
    nodes = {name for name, node in after.nodes.items() if node.at.file in own.edited}
    if not own.altered:
        nodes |= {path.split("/")[1] for path in own.published.intersection(approval.paths)}
    return MergeScope(
        approval=approval.seq,
        deploy=first_deploy_of_approval(changes.repo, approval.at),
        time=approval.issued,
        commit=commit,
        previous=changes.history.commit_before(approval),
        together=together,
        others={
            id_: _commits_altering(id_, [*earlier, *later])
            for id_ in sorted(altered.keys() - deployed.keys())
        },
        services={id_: events.get(id_, HistoryEvent.CHANGED) for id_ in parts},
        parts=parts,
        renewed=[] if together else renewed,  # another of the changes may have requested it
        copies=sorted({id_ for lead in deployed for id_ in _copies(lead, old, after)}),
        nodes=sorted(nodes),
        files=sorted(own.subjects.files),
        migrating=[id_ for id_ in parts if id_ in after.assignments and _has_release_job(after, id_)],
        supplied=sorted(name for name, file in after.handed.items() if before.handed.get(name, file) != file),
        paused=next(_newly_paused(before, after), ""),
    )


def with_listed_commits(scope: MergeScope, leads: Collection[str], history: ServiceHistory) -> MergeScope:
    """Find the services' previous entries, which may be far back in the history. Raises `RepoError`."""
    listed = {}
    for lead in leads:
        if entry := next((e for e in history.entries(lead.__eq__) if e.approval < scope.approval), None):
            listed[lead] = entry.commit
    return replace(scope, listed=listed)


def _with_superseded(own: ChangeStep, earlier: Sequence[ChangeStep]) -> tuple[set[str], list[str]]:
    """Return the services of a step and of the earlier ones that share its result, and those commits."""
    names, together = set(own.subjects.services), list(own.commits[:-1])
    for step in reversed(earlier):
        if overlap(step.subjects.services, names):
            names.update(each for each in step.subjects.services if module_of(each) not in step.previews)
            together[:0] = step.commits
    return names, together


def _commits_altering(id_: str, steps: Sequence[ChangeStep]) -> list[str]:
    return [commit for each in steps if overlap([id_], each.altered) for commit in each.commits]


def _under_new_leads(deployed: _Altered, events: Mapping[str, HistoryEvent]) -> _Altered:
    """Name each moved service only by its new lead."""
    moved = {module_of(id_): id_ for id_, event in events.items() if event is HistoryEvent.MOVED}
    found: _Altered = {}
    for id_, parts in deployed.items():
        has_left = id_ not in events and RevisionPart.COPIES in parts
        if lead := moved.get(module_of(id_)) if has_left else id_:
            found[lead] = found.get(lead, frozenset()) | parts
    return found


def _undone(names: Collection[str], deployed: _Altered, after: Mesh) -> _Altered:
    """Return the services in which a change only undoes an undeployed one. Its success covers them too."""
    undone = {each for each in names if not overlap([each], deployed)}
    return {id_: frozenset() for id_ in sorted(after.assignments) if overlap([id_], undone)}


def _hosts(revisions: Mapping[str, Revision], name: str) -> set[str]:
    return {
        str(one) for id_, each in revisions.items() if module_of(id_) == name for one in each.hosts.values()
    }


def _copies(lead: str, old: Mapping[str, Revision], after: Mesh) -> Iterator[str]:
    yield from old[lead].copies if lead in old else ()
    yield from copy_ids(after.assignments[lead]) if lead in after.assignments else ()


def _has_release_job(mesh: Mesh, id_: str) -> bool:
    module = mesh.modules.get(mesh.assignments[id_].module)
    return module is not None and any(each.schedule == RELEASE for each in module.jobs.values())


def _newly_paused(before: Mesh, after: Mesh) -> Iterator[str]:
    paused = {name for name, node in before.nodes.items() if node.pause}
    return (name for name, node in sorted(after.nodes.items()) if node.pause and name not in paused)
