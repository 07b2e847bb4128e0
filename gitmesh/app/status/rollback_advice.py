"""Plan the rollbacks that a status would suggest, so that it suggests only those that work (G6)."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import closing, suppress
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.checks.plan import UnresolvedCommitError
from gitmesh.app.edits.lasting_changes import LastingChangeError
from gitmesh.app.edits.rollback import plan_rollback
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.status.published import open_readable
from gitmesh.app.status.service_history import ServiceHistory
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.assess.hint import Hint
from gitmesh.assess.history import HistoryEntry
from gitmesh.assess.overview import Overview
from gitmesh.assess.status import MeshStatus
from gitmesh.repo.git.approved_commit import FetchOutcome, fetch_deployed
from gitmesh.repo.git.transport import RepoError

_MAX_TRIED = 5
"""Each plan resolves the mesh several times, and a status must stay fast when many services fail."""


def all_entries(checkout: Checkout) -> Generator[HistoryEntry, None, None]:
    """Yield the history that the clone has fetched, newest first. Raises RepoError."""
    tip = f"refs/remotes/origin/{checkout.mesh.branch}"
    yield from ServiceHistory(checkout.folder, tip, checkout.record).entries(lambda _: True)


def with_tried_rollbacks(overview: Overview, status: MeshStatus, repo: Path | None) -> Overview:
    """Replace the suggested rollbacks that would not work on origin's main. `status` covers the mesh."""
    instead = {}
    with suppress(CommandError, RepoError):  # the rollback itself explains a problem of the clone
        clone = open_readable(repo)
        if fetch_deployed(clone.folder, clone.mesh.branch) is not FetchOutcome.DONE:
            return overview
        main = open_mesh(clone.folder, "origin/main", like=clone)
        for lead in overview.advised_rollbacks[:_MAX_TRIED]:
            if (hints := _instead_of_rollback(main, lead, status)) is not None:
                instead[lead] = hints
    return replace(overview, instead_of_rollback=instead)


def _instead_of_rollback(main: Checkout, lead: str, status: MeshStatus) -> list[Hint] | None:
    """Return None if the rollback would work and change something."""
    history = Hint(f"gitmesh history {lead}", remark="to find the change that is at fault")
    if lead not in main.mesh.assignments:
        return []  # main has already moved or removed it
    try:
        with closing(all_entries(main)) as entries:  # ends its git process
            planned = plan_rollback(main, lead, None, status, entries)
    except LastingChangeError as error:
        return [Hint(error.command, remark=error.change.purpose) if error.command else history]
    except (RefusedError, UnresolvedCommitError):
        return [history]
    # If a rollback has not helped, the cause is elsewhere, and further ones could undo each other.
    return None if main.differing(planned.edit.changes) and not planned.follows_rollback else [history]
