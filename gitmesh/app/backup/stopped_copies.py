"""Check that no copy of a replicated service runs before a dump replaces its database."""

from __future__ import annotations

from pathlib import Path

from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.names import matching_ids
from gitmesh.app.status.published import PublishedMesh, fetch_with_reports
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.data.former_copies import possible_copies
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.repo.git.run import RepoError
from gitmesh.trust.documents import NodeState, RunState
from gitmesh.trust.moved_away import may_run


def require_stopped_copies(published: PublishedMesh, lead: str) -> None:
    """Raise RefusedError, naming each copy that has not reported its stop."""
    if running := [id_ for id_ in possible_copies(published.record, lead) if _may_write(published, id_)]:
        raise RefusedError(
            f"the dump was not loaded, because these copies have not stopped: {', '.join(running)}\n"
            "stop the service first; if a node is lost, remove it with `gitmesh node remove --lost`",
            f"gitmesh stop {module_of(lead)} --sync",
        )


def require_stopped_if_replicated(name: str, repo: Path | None, credentials: Path | None) -> None:
    """Check like `require_stopped_copies` if a service with replicas uses the database `name`.

    For any other database, `--on` must work without origin or a usable clone.
    """
    try:
        checkout = open_mesh(repo, quiet=True)
    except (CommandError, RepoError):
        return
    checkout = checkout.fetched()
    for lead, entry in checkout.record.assignments.items():
        names = {
            f"{lead}.{requirement}": each.name or each.as_ for requirement, each in entry.resources.items()
        }
        is_selected = matching_ids(name, names) or name in names.values()
        if is_selected and (entry.replicas or entry.former_replicas):
            require_stopped_copies(fetch_with_reports(repo, credentials), lead)


def _may_write(published: PublishedMesh, id_: str) -> bool:
    slice_, report = published.slice(node_of(id_)), published.last_report(node_of(id_))
    if slice_ is None or slice_.state is NodeState.REVOKED:
        return False
    if report is None or report.deploy_seq != published.head.deploy.seq:
        return True
    is_stopped = any((each.assignment, each.way) == (id_, RunState.STOPPED) for each in report.stands or ())
    lacks_data = any(
        (each.subject, each.reason) == (id_, Reason.DATA_MISSING) for each in report.conditions or ()
    )
    return not (is_stopped or lacks_data or may_run(report, id_) is False)
