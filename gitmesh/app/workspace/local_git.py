"""Git operations on the operator's clone that do not contact origin."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Collection, Mapping
from pathlib import Path

from gitmesh.repo.git.run import environment, in_repository


def origin_of(folder: Path) -> str | None:
    """The clone's own `origin`, which is how this person reaches the mesh repo."""
    return git_output(folder, "remote", "get-url", "origin")


def remember_host(folder: Path, key: str, host: str) -> None:
    """Keep in the clone's git config how ssh reached the machine that signs with `key`. By that key, it
    holds when the node is renamed, and not for a machine that somebody else puts in its place."""
    git_output(folder, "config", "--local", "--", f"gitmesh.{key}.host", host)


def remembered_host(folder: Path, key: str) -> str | None:
    """What `remember_host` kept."""
    return git_output(folder, "config", "--local", "--get", f"gitmesh.{key}.host")


def uncommitted(folder: Path, *paths: str) -> bool:
    """Whether a file at or below one of `paths` is new or changed."""
    return (
        git_output(folder, "--no-optional-locks", "status", "--porcelain", "-unormal", "--", *paths)
        is not None
    )


def ever_removed(folder: Path, tip: str, pattern: str) -> bool:
    """Whether a commit up to `tip` removed a file like `pattern`; also where the clone lacks `tip`."""
    listed = ("log", "-1", "--format=%H", "--no-renames", "--diff-filter=D", tip, "--", pattern)
    return git_output(folder, "cat-file", "-t", tip) is None or git_output(folder, *listed) is not None


def versions_since(folder: Path, added: str, path: str) -> list[bytes]:
    """What the file `path` held in the commit that last wrote the file `added`, and in each that changed it
    since, the oldest first; nothing where `added` is not committed as it is."""
    first = None if uncommitted(folder, added) else git_output(folder, "rev-list", "-1", "HEAD", "--", added)
    if first is None:
        return []
    later = git_output(folder, "rev-list", "--reverse", f"{first}..HEAD", "--", path) or ""
    return [committed_text(folder, each, path).encode() for each in (first, *later.split())]


def committed_text(folder: Path, commit: str, path: str) -> str:
    """What the file `path` holds in `commit`, without the white space around it; empty where it is none."""
    return git_output(folder, "cat-file", "blob", f"{commit}:{path}") or ""


def seen_at_origin(folder: Path, branch: str) -> str | None:
    """The commit at which the clone last saw a branch of origin; after a forced fetch, the one before."""
    ref = f"refs/remotes/origin/{branch}"
    last = git_output(folder, "reflog", "show", "-1", "--format=%gs", ref, "--") or ""
    return git_output(
        folder, "rev-parse", "--verify", "--quiet", ref + "@{1}" * last.endswith("forced-update")
    )


def remote_branch_files(folder: Path, branch: str) -> Mapping[str, bytes] | None:
    """The files of a branch of origin as the clone has it; None where it has none. Raises RepoError."""
    from gitmesh.repo.git.objects import read_files

    commit = git_output(
        folder, "rev-parse", "--verify", "--quiet", f"refs/remotes/origin/{branch}^{{commit}}"
    )
    own = state_folder(folder)
    return None if commit is None or own is None else read_files(own.parent, commit)


def pushed_at(folder: Path, commit: str) -> int:
    """When this clone pushed `commit` to main, in seconds; 0 where it did not."""
    form = ("--date=unix", "--format=%H %gd %gs")
    output = git_output(folder, "reflog", "show", "-1", *form, "refs/remotes/origin/main", "--") or ""
    found = re.fullmatch(rf"{commit} \S+@\{{(\d+)\}} update by push", output)
    return int(found[1]) if found else 0


def stage_with_rotations(folder: Path, written: Collection[str]) -> bool:
    """Stage all that was `written` where requests for new values wait to be committed, and say so. They
    belong in one commit: without the requests old values work on, and the requests alone give the new values
    to whoever was to be put out. Where git can't stage them, status says so."""
    pending = uncommitted(folder, "rotations.yaml", "rotations.d")
    return pending and bool(
        git_output(folder, "update-index", "--verbose", "--add", "--remove", "--", *written)
    )


def state_folder(folder: Path) -> Path | None:
    """Where gitmesh keeps what is its own in a clone; None where `folder` is in none."""
    found = git_output(folder, "rev-parse", "--path-format=absolute", "--git-common-dir")
    return None if found is None else Path(found) / "gitmesh"


def git_output(folder: Path, *arguments: str) -> str | None:
    """What git prints; None where it fails or prints nothing."""
    command = [*in_repository(folder), *arguments]
    done = subprocess.run(command, env=environment(None), capture_output=True, text=True, check=False)
    return (done.stdout.strip() or None) if done.returncode == 0 else None
