"""Git operations on the operator's clone that do not contact origin."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Collection
from pathlib import Path

from gitmesh.repo.git.run import environment, git_command_for, is_ssh, query_git

STATUS_CACHE, ORIGIN_CACHE = "status.git", "origin.git"
"""The bare repositories in the `state_folder`, for commands that read and that deploy."""


def clone_origin_url(folder: Path) -> str | None:
    """Return origin's URL. A relative path starts at the top of the clone, as it does for git."""
    url = git_output(folder, "remote", "get-url", "origin")
    if url is None or "://" in url or is_ssh(url) or url.startswith(("/", "~")):
        return url
    return str(Path(git_output(folder, "rev-parse", "--show-toplevel") or folder, url).resolve())


def mailbox_url(folder: Path, origin: str, mailbox: str) -> str:
    """Return a mesh's mailbox. If that is its origin, use the clone's URL, which may be an SSH alias."""
    return (clone_origin_url(folder) or origin) if mailbox == origin else mailbox


def remember_host(folder: Path, key: str, host: str) -> None:
    """Store the SSH host of the node that signs with `key` in the clone's git configuration.

    Indexing by key survives a rename, and does not match a replacement machine.
    """
    git_output(folder, "config", "--local", "--", f"gitmesh.{key}.host", host)


def remembered_host(folder: Path, key: str) -> str | None:
    """Return the SSH host that `remember_host` stored for a signing key, or None."""
    return git_output(folder, "config", "--local", "--get", f"gitmesh.{key}.host")


def ever_mentioned(folder: Path, path: str, address: str) -> bool:
    """Return whether a committed version of `path` has had the IPv4 address."""
    pattern = f"(^|[^0-9.]){address.replace('.', '[.]')}([^0-9.]|$)"
    return git_output(folder, "log", "-1", "--format=%H", f"-G{pattern}", "--", path) is not None


def has_uncommitted(folder: Path, *paths: str) -> bool:
    """Return whether a file at or below one of `paths` is new or changed."""
    return (
        git_output(folder, "--no-optional-locks", "status", "--porcelain", "-unormal", "--", *paths)
        is not None
    )


def is_unpublished(folder: Path, *paths: str) -> bool:
    """Return whether one of `paths` has uncommitted edits, or commits that origin's main lacks."""
    unpushed = git_output(folder, "rev-list", "-1", "origin/main..HEAD", "--", *paths)
    return bool(unpushed) or has_uncommitted(folder, *paths)


def ever_removed(folder: Path, tip: str, pattern: str) -> bool:
    """Return whether a commit up to `tip` removed a file matching `pattern`, or the clone lacks `tip`."""
    listed = ("log", "-1", "--format=%H", "--no-renames", "--diff-filter=D", tip, "--", pattern)
    done = query_git(folder, *listed)
    return done.returncode != 0 or bool(done.stdout.strip())


def versions_since(folder: Path, added: str, path: str) -> list[bytes]:
    """Return each version of `path`, oldest first, since the commit that last wrote the file `added`.

    The list is empty if `added` has uncommitted changes.
    """
    first = (
        None if has_uncommitted(folder, added) else git_output(folder, "rev-list", "-1", "HEAD", "--", added)
    )
    if first is None:
        return []
    later = git_output(folder, "rev-list", "--reverse", f"{first}..HEAD", "--", path) or ""
    return [committed_text(folder, each, path).encode() for each in (first, *later.split())]


def committed_text(folder: Path, commit: str, path: str) -> str:
    """Return the stripped content of `path` in `commit`, or "" if it is missing."""
    return git_output(folder, "cat-file", "blob", f"{commit}:{path}") or ""


def committed_bytes(folder: Path, commit: str, path: str) -> bytes | None:
    """Return the exact content of `path` in `commit`, or None if it is missing."""
    shown = query_git(folder, "cat-file", "blob", f"{commit}:{path}")
    return None if shown.returncode else shown.stdout


def last_seen_commit(folder: Path, branch: str) -> str | None:
    """Return the last fetched commit of origin's branch, or the previous one after a forced update."""
    ref = f"refs/remotes/origin/{branch}"
    last = git_output(folder, "reflog", "show", "-1", "--format=%gs", ref, "--") or ""
    return git_output(
        folder, "rev-parse", "--verify", "--quiet", ref + "@{1}" * last.endswith("forced-update")
    )


def pushed_at(folder: Path, commit: str = "") -> int:
    """Return the Unix time at which this clone pushed main (at `commit`, if given), or 0 if it did not."""
    form = ("--date=unix", "--format=%H %gd %gs")
    output = git_output(folder, "reflog", "show", "-1", *form, "refs/remotes/origin/main", "--") or ""
    found = re.fullmatch(rf"{commit}\S* \S+@\{{(\d+)\}} update by push", output)
    return int(found[1]) if found else 0


def stage_with_rotations(folder: Path, written: Collection[str]) -> bool:
    """Stage the `written` files if rotation requests are uncommitted, and return whether it did.

    Both belong in one commit: without the requests old secrets keep working, and the requests alone give the
    new secrets to the party being revoked. If staging fails, `status` reports the files.
    """
    pending = has_uncommitted(folder, "rotations.yaml", "rotations.d")
    return pending and bool(
        git_output(folder, "update-index", "--verbose", "--add", "--remove", "--", *written)
    )


def state_folder(folder: Path) -> Path | None:
    """Return gitmesh's folder in the git directory, or None if `folder` is not in a clone."""
    found = git_output(folder, "rev-parse", "--path-format=absolute", "--git-common-dir")
    return None if found is None else Path(found) / "gitmesh"


def git_output(folder: Path, *arguments: str) -> str | None:
    """Run git and return its stripped output, or None if it fails or prints nothing."""
    command = [*git_command_for(folder), *arguments]
    done = subprocess.run(command, env=environment(None), capture_output=True, text=True, check=False)
    return (done.stdout.strip() or None) if done.returncode == 0 else None


def is_in_sync_with_origin(folder: Path, *unchanged: str) -> bool:
    """Return whether the clone is on main at origin's last fetched commit, with these paths unchanged.

    If so, committing and pushing the paths publishes none of the operator's other work.
    """
    command = ["git", "-C", str(folder), "status", "--porcelain=v2", "--branch", "--", *(unchanged or ["."])]
    lines = subprocess.run(command, capture_output=True, errors="replace", check=False).stdout.splitlines()
    is_clean = not unchanged or all(each.startswith("#") for each in lines)
    return is_clean and {"# branch.head main", "# branch.ab +0 -0"} <= set(lines)
