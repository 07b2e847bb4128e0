"""Detect that origin has lost commits or deployments that this clone saw earlier.

If the nodes were restored from the same snapshot as origin, as in a one-machine mesh, no report shows this.
"""

from __future__ import annotations

from pathlib import Path

from gitmesh.app.workspace.local_git import committed_text, last_seen_commit
from gitmesh.repo.git.log import is_ancestor
from gitmesh.trust.document_bytes import from_payload
from gitmesh.trust.documents import Deploy
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import RESTORE_GUIDE, VerificationError

SeenHistory = tuple[Deploy | None, str | None]


def seen_history(folder: Path, branch: str) -> SeenHistory:
    """Return the deployment and the commit of main that the clone last saw."""
    return _last_seen_deploy(folder, branch), last_seen_commit(folder, "main")


def lost_history_warnings(folder: Path, history: SeenHistory, deploy: Deploy, main: str) -> list[str]:
    """Return a warning if origin, at `deploy` and the commit `main`, lacks history that the clone saw."""
    seen, commit = history
    if seen is not None and seen.seq >= deploy.seq and seen != deploy:
        missing = f"deploy {seen.seq}"
    elif commit not in (None, main) and is_ancestor(folder, main, str(commit)):
        missing = f"commit {commit:.12} of main"
    else:
        return []
    return [
        f"origin no longer has {missing}, which this clone saw earlier. If origin was restored from a backup "
        "or snapshot, do not push yet: newer services would start with no data and new keys. See "
        f"{RESTORE_GUIDE}"
    ]


def _last_seen_deploy(folder: Path, branch: str) -> Deploy | None:
    """Return the deployment that the clone last saw, if any. Unverified: a forgery only causes a warning."""
    commit = last_seen_commit(folder, branch)
    if commit is None:
        return None
    try:
        signed = committed_text(folder, commit, "deploy.json").encode()
        return from_payload(Deploy, read_unverified(signed, DocumentKind.DEPLOY).payload)
    except VerificationError:
        return None
