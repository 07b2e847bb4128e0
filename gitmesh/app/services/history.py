"""Read the history of one or all services from the operator's clone."""

from __future__ import annotations

from itertools import islice
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.names import matching_ids, select_ids
from gitmesh.app.status.mesh_status import status_if_readable
from gitmesh.app.status.published import open_readable
from gitmesh.app.status.service_history import ServiceHistory
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.git_advice import fetch_command
from gitmesh.app.workspace.local_git import git_output
from gitmesh.assess.history import HistoryEntry, with_outcomes
from gitmesh.core.model.replicas import lead_of
from gitmesh.repo.git.approved_commit import approved_commit
from gitmesh.repo.git.kept_outcomes import kept_outcomes


class HistoryPage(Struct, frozen=True):
    """The newest `entries`, and whether the limit left out older ones."""

    entries: list[HistoryEntry]
    has_more: bool


def read_history(repo: Path | None, name: str | None, limit: int) -> HistoryPage:
    """Return up to `limit` entries of `NAME[@NODE]`, or of all services. Raises CommandError, RepoError."""
    checkout = open_readable(repo)
    # The reports come first, so that none is about a deployment that the history lacks.
    status = status_if_readable(checkout)
    checkout = checkout.fetched()
    if not approved_commit(checkout.folder, checkout.mesh.branch):
        if checkout.fetch_failed:
            message = "origin could not be fetched, and this clone has no deployments"
            raise CommandError(message, fetch_command(checkout.folder))
        raise CommandError("the mesh is not deployed yet", "gitmesh sync")
    tip = f"refs/remotes/origin/{checkout.mesh.branch}"
    history = ServiceHistory(checkout.folder, tip, checkout.record)
    name = name and lead_of(checkout.mesh, name)
    wanted = history.entries(lambda id_: name is None or bool(matching_ids(name, [id_])))
    found = list(islice(wanted, limit + 1))
    if name is not None and not found:
        select_ids(name, checkout.mesh.assignments, "service", fix="gitmesh history")
    entries = with_outcomes(
        map(history.with_commits, found[:limit]), status, kept_outcomes(checkout.folder, tip)
    )
    _warn_about_gaps(checkout, has_reports=status is not None)
    return HistoryPage(entries, has_more=len(found) > limit)


def _warn_about_gaps(checkout: Checkout, *, has_reports: bool) -> None:
    if checkout.fetch_failed:
        from gitmesh.app.workspace.known_deployments import describe_unfetched_history  # lazy: only offline

        gap = describe_unfetched_history(checkout.folder, checkout.mesh.branch, checkout.files)
        warn(f"warning: {gap}: {fetch_command(checkout.folder)}")
    if not has_reports:
        warn("warning: the nodes' reports could not be read, so outcomes are unknown: gitmesh status")
    if git_output(checkout.folder, "rev-parse", "--is-shallow-repository") == "true":
        warn("warning: this shallow clone may lack earlier deployments and commits: git fetch --unshallow")
