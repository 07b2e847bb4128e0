"""Find the deployed commit of main from the most recently fetched approval."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from enum import Enum, auto
from functools import lru_cache
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.repo.git.history import changed_paths, files_at
from gitmesh.repo.git.origin_branches import MAIN_NOT_FOUND
from gitmesh.repo.git.ref_files import stored_commit
from gitmesh.repo.git.run import environment, git_command_for, query_git, run_detached

_COMMIT = re.compile("[0-9a-f]{40}|[0-9a-f]{64}")
FETCH_SECONDS = 5.0
"""The interactive fetch timeout, after which `gitmesh plan` uses previously fetched refs."""


class PastApproval(Struct, frozen=True):
    """The approval `seq` of main's `commit`, signed at the Unix time `issued`."""

    seq: int
    commit: str
    issued: int
    at: str = ""
    """The deploy branch's commit that published it."""
    paths: Sequence[str] = ()
    """The nodes' declarations and slices that it changed, and their changed parts."""


class FetchOutcome(Enum):
    DONE = auto()
    FAILED = auto()
    NO_MAIN = auto()
    """Origin has deployments, but no main."""


def fetch_deployed(clone: Path, branch: str) -> FetchOutcome:
    """Fetch main and the deploy branch with the user's git config.

    The fetch is not forced: after origin is restored from a backup, a clone may have the only newer copy.
    """
    # Imported late because many commands never fetch.
    from gitmesh.repo.git.origin_login import origin_connect_seconds, origin_login

    options = ("--quiet", "--atomic", "--refmap=", "--no-tags", "--no-write-fetch-head", "--no-auto-gc")
    refspecs = (f"refs/heads/{each}:refs/remotes/origin/{each}" for each in (branch, "main"))
    command = [*git_command_for(clone.absolute()), "fetch", *options, "origin", *refspecs]
    ssh = {name: value for name, value in os.environ.items() if name.startswith(("GIT_SSH", "GIT_SSL"))}
    unasked = {"GIT_ASKPASS": "", "SSH_ASKPASS_REQUIRE": "never"}
    seconds = FETCH_SECONDS + origin_connect_seconds(clone)
    done = run_detached(command, environment(None) | ssh | origin_login(clone) | unasked, seconds)
    # The branch does not exist before the first deployment.
    if done.returncode == 0 or f"couldn't find remote ref refs/heads/{branch}\n" in done.stderr:
        return FetchOutcome.DONE
    return FetchOutcome.NO_MAIN if MAIN_NOT_FOUND in done.stderr else FetchOutcome.FAILED


def approved_commit(repo: Path, branch: str) -> str | None:
    """Return the source commit of origin's deploy branch, or None before the first deployment.

    A bare repository uses its own branch. Signatures are not verified, because the result is only the
    baseline of a plan.
    """
    if tip := stored_commit(repo, f"refs/remotes/origin/{branch}"):
        return _approved_at_tip(repo, branch, tip)
    return _find_approved_commit(repo, branch)


@lru_cache(maxsize=1)  # each stage of a check asks
def _approved_at_tip(repo: Path, branch: str, _tip: str) -> str | None:
    return _find_approved_commit(repo, branch)


def _find_approved_commit(repo: Path, branch: str) -> str | None:
    for ref in (f"refs/remotes/origin/{branch}", f"refs/heads/{branch}"):
        done = query_git(repo, "cat-file", "blob", f"{ref}:approval.json")
        if done.returncode == 0:
            approval = _read_approval(done.stdout)
            return approval.commit if approval else None
    return None


def past_approvals(repo: Path, tip: str) -> list[PastApproval]:
    """Return the unverified approvals on the deploy branch at `tip`, newest first.

    A missing branch has none. Raises `DamagedRepoError`.
    """
    deploys = (
        query_git(repo, "rev-list", "--first-parent", "--parents", tip, "--").stdout.decode().splitlines()
    )
    with_first_parents = [" ".join(each.split()[:2]) for each in deploys]
    changes = changed_paths(repo, with_first_parents, "approval.json", "nodes")
    approved = {commit: paths for commit, paths in changes.items() if "approval.json" in paths}
    blobs = files_at(repo, [f"{each}:approval.json" for each in approved])
    found = []
    for (at, paths), blob in zip(approved.items(), blobs, strict=True):
        if approval := _read_approval(blob or b""):
            changed = {each for each in paths if each.startswith("nodes/")}
            # Only a declaration tells which services read a changed secret.
            changed |= {f"nodes/{each.split('/')[1]}/declaration.json" for each in changed}
            found.append(replace(approval, at=at, paths=sorted(changed)))
    return found


def deployed_commits(clone: Path, branch: str) -> dict[int, str]:
    """Return the source commits of all fetched approvals by number, newest first.

    Signatures are not verified, so commits that are not on origin's main are left out.
    Raises `DamagedRepoError`.
    """
    on_main = set(query_git(clone, "rev-list", "refs/remotes/origin/main", "--").stdout.decode().split())
    approvals = past_approvals(clone, f"refs/remotes/origin/{branch}")
    return {each.seq: each.commit for each in approvals if each.commit in on_main}


def default_base_revision(repo: Path) -> str:
    """Return the baseline before the first deployment: origin/main, or HEAD if never pushed."""
    done = query_git(repo, "for-each-ref", "--count=1", "refs/remotes/")
    return "origin/main" if done.stdout else "HEAD"


def _read_approval(blob: bytes) -> PastApproval | None:
    """Return an approval's own fields, or None if it is malformed."""
    # Imported lazily: checking a mesh that was never deployed reads no signed documents.
    from gitmesh.trust.envelope import DocumentKind, read_unverified
    from gitmesh.trust.errors import VerificationError

    try:
        payload = read_unverified(blob, DocumentKind.APPROVAL).payload
    except VerificationError:
        return None
    match payload:
        case {"seq": int(seq), "issued": int(issued), "source": {"commit": str(commit)}}:
            return PastApproval(seq, commit, issued) if _COMMIT.fullmatch(commit) else None
        case _:
            return None
