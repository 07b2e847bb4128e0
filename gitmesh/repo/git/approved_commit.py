"""Find the deployed commit of main from the most recently fetched approval."""

from __future__ import annotations

import os
import re
from pathlib import Path

from gitmesh.repo.git.history import files_at
from gitmesh.repo.git.run import environment, git_command_for, query_git, run_detached

_COMMIT = re.compile("[0-9a-f]{40}|[0-9a-f]{64}")
FETCH_SECONDS = 5.0
"""The interactive fetch timeout, after which `gitmesh plan` uses previously fetched refs."""


def fetch_deployed(clone: Path, branch: str) -> bool:
    """Fetch main and the deploy branch with the user's git config, and return whether that worked.

    The fetch is not forced: after origin is restored from a backup, a clone may have the only newer copy.
    """
    options = ("--quiet", "--atomic", "--refmap=", "--no-tags", "--no-write-fetch-head", "--no-auto-gc")
    refspecs = (f"refs/heads/{each}:refs/remotes/origin/{each}" for each in (branch, "main"))
    command = [*git_command_for(clone.absolute()), "fetch", *options, "origin", *refspecs]
    ssh = {name: value for name, value in os.environ.items() if name.startswith(("GIT_SSH", "GIT_SSL"))}
    unasked = {"GIT_ASKPASS": "", "SSH_ASKPASS_REQUIRE": "never"}
    done = run_detached(command, environment(None) | ssh | unasked, FETCH_SECONDS)
    # The branch does not exist before the first deployment.
    return done.returncode == 0 or f"couldn't find remote ref refs/heads/{branch}\n" in done.stderr


def approved_commit(repo: Path, branch: str) -> str | None:
    """Return the source commit of origin's deploy branch, or None before the first deployment.

    A bare repository uses its own branch. Signatures are not verified, because the result is only the
    baseline of a plan.
    """
    for ref in (f"refs/remotes/origin/{branch}", f"refs/heads/{branch}"):
        done = query_git(repo, "cat-file", "blob", f"{ref}:approval.json")
        if done.returncode == 0:
            source = _approval_source(done.stdout)
            return source[1] if source else None
    return None


def deployed_commits(clone: Path, branch: str) -> dict[int, str]:
    """Return the source commits of all fetched approvals by number, newest first.

    Signatures are not verified, so commits that are not on origin's main are left out.
    Raises `DamagedRepoError`.
    """
    history = ("rev-list", "--first-parent", f"refs/remotes/origin/{branch}", "--", "approval.json")
    deploys = query_git(clone, *history).stdout.decode().split()
    on_main = set(query_git(clone, "rev-list", "refs/remotes/origin/main", "--").stdout.decode().split())
    approvals = files_at(clone, [f"{each}:approval.json" for each in deploys])
    sources = filter(None, (_approval_source(blob) for blob in approvals if blob))
    return {seq: commit for seq, commit in sources if commit in on_main}


def default_base_revision(repo: Path) -> str:
    """Return the baseline before the first deployment: origin/main, or HEAD if never pushed."""
    done = query_git(repo, "for-each-ref", "--count=1", "refs/remotes/")
    return "origin/main" if done.stdout else "HEAD"


def _approval_source(blob: bytes) -> tuple[int, str] | None:
    """Return an approval's number and source commit, or None if it is malformed."""
    # Imported lazily: checking a mesh that was never deployed reads no signed documents.
    from gitmesh.trust.envelope import DocumentKind, read_unverified
    from gitmesh.trust.errors import VerificationError

    try:
        payload = read_unverified(blob, DocumentKind.APPROVAL).payload
    except VerificationError:
        return None
    match payload:
        case {"seq": int(seq), "source": {"commit": str(commit)}} if _COMMIT.fullmatch(commit):
            return seq, commit
        case _:
            return None
