"""Date a node's wait from the first deployment that it missed, so that later ones do not restart it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from gitmesh.app.workspace.fetch_cache import with_fetch_cache
from gitmesh.core.model import size_limits
from gitmesh.repo.git.history import files_at, first_parents
from gitmesh.repo.git.run import Access, RepoError
from gitmesh.repo.git.transport import fetch
from gitmesh.trust.canonical import digest
from gitmesh.trust.documents import Deploy, Report
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import VerificationError

_MAX_DEPLOYS = 20
"""Enough history to tell whether a wait is overdue."""


class MissedDeploy(Struct, frozen=True):
    """An earlier deployment, with one node's unverified declaration."""

    issued: int
    declaration: bytes


HistoryReader = Callable[[Deploy, Report], Sequence[MissedDeploy]]
"""Returns the deployments between the reported and the current one, newest first."""


def unanswered_since(
    current: Deploy, report: Report, history: HistoryReader | None, *, staggered: bool
) -> int:
    """Return the time of the first deployment that the node should have reported."""
    since = current.issued
    if history is None or report.paused or report.issued >= since or report.deploy_seq >= current.seq - 1:
        return since
    with suppress(RepoError, VerificationError):  # the status is still useful without the history
        for past in history(current, report):
            is_unchanged = report.applied is not None and report.applied.sha256 == digest(past.declaration)
            if staggered and is_unchanged:
                break
            since = min(since, past.issued)
    return since


def read_missed(cache: Path, tip: str, current: Deploy, report: Report) -> list[MissedDeploy]:
    """Read the missed deployments from a repository that has the deploy branch at `tip`."""
    commits = first_parents(cache, tip)[:_MAX_DEPLOYS]
    deploys = files_at(cache, [f"{each}:deploy.json" for each in commits])
    declarations = files_at(cache, [f"{each}:nodes/{report.node}/declaration.json" for each in commits])
    missed, wanted = [], current.prev
    for blob, declaration in zip(deploys, declarations, strict=True):
        deploy = read_unverified(blob or b"", DocumentKind.DEPLOY, size_limits.HEAD)
        # The chain of digests from the signed current deployment authenticates each time.
        if deploy.digest == wanted and deploy.payload["seq"] > report.deploy_seq and declaration:
            missed.append(MissedDeploy(deploy.payload["issued"], declaration))
            wanted = deploy.payload["prev"]
    return missed


def fetch_missed(
    clone: Path, origin: str, ref: str, current: Deploy, report: Report, *, access: Access
) -> list[MissedDeploy]:
    """Like `read_missed`, but from the clone's shallow cache, which is deepened if necessary."""
    depth = min(current.seq - report.deploy_seq, _MAX_DEPLOYS)

    def read(cache: Path) -> list[MissedDeploy]:
        with suppress(RepoError):  # a temporary cache is empty
            if len(first_parents(cache, ref)) >= depth:
                return read_missed(cache, ref, current, report)
        fetch(cache, origin, [ref], access=access, depth=_MAX_DEPLOYS)
        return read_missed(cache, ref, current, report)

    return with_fetch_cache(clone, read)
