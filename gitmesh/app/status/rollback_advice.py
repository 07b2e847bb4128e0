"""Name the target of each rollback that a status suggests, so that it is safe to repeat (G6)."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import islice, tee
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.status.published import open_readable
from gitmesh.app.status.service_history import ServiceHistory
from gitmesh.assess.hint import Hint
from gitmesh.assess.history import SHORT_COMMIT, HistoryEntry, HistoryEvent, entries_of_service, with_outcomes
from gitmesh.assess.overview import Overview
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.revision import RevisionPart
from gitmesh.core.model.service_outcomes import MAX_OUTCOMES
from gitmesh.repo.git.approved_commit import FetchOutcome, deployed_commits, fetch_deployed
from gitmesh.repo.git.kept_outcomes import kept_outcomes
from gitmesh.repo.git.transport import RepoError


def with_rollback_targets(overview: Overview, status: MeshStatus, repo: Path | None) -> Overview:
    """Replace each suggested rollback with the explicit command. `status` covers the whole mesh."""
    leads, instead = overview.advised_rollbacks, {}
    with suppress(CommandError, RepoError):  # the rollback itself explains a problem of the clone
        clone = open_readable(repo)
        if fetch_deployed(clone.folder, clone.mesh.branch) is not FetchOutcome.DONE:
            return overview
        tip = f"refs/remotes/origin/{clone.mesh.branch}"
        history, kept = ServiceHistory(clone.folder, tip, clone.record), kept_outcomes(clone.folder, tip)
        on_main = deployed_commits(clone.folder, clone.mesh.branch)
        for lead, listed in zip(leads, tee(history.entries(leads.__contains__), len(leads)), strict=True):
            entries = with_outcomes(islice(entries_of_service(listed, lead), MAX_OUTCOMES), status, kept)
            hints = _ways_back(history, [each for each in entries if each.approval in on_main])
            instead[lead] = hints or [
                Hint(f"gitmesh history {lead}", remark="to find the change that is at fault")
            ]
    return replace(overview, instead_of_rollback=instead)


def _ways_back(history: ServiceHistory, entries: Sequence[HistoryEntry]) -> list[Hint]:
    """Return the commands that lead to the newest earlier healthy entry, if the revisions show any."""
    target = next((each for each in entries[1:] if each.is_healthy), None)
    if target is None:
        return []
    later = entries[: entries.index(target)]
    if any(each.event is HistoryEvent.MOVED or RevisionPart.TRANSFERS in each.parts for each in later):
        return []  # a rollback neither moves nor restores anything
    change = history.change_between(target.service, target.approval, later[0].approval)
    if change.parts == {RevisionPart.SECRETS}:
        return [
            Hint(f"gitmesh hand {each} --sync", remark="to supply the old value") for each in change.supplied
        ]
    is_of_provider = RevisionPart.PROVIDERS in change.parts and RevisionPart.REQUESTS not in change.parts
    if is_of_provider or not change.parts:
        return []
    return [Hint(f"gitmesh rollback {target.service} --to {target.commit[:SHORT_COMMIT]} --sync")]
