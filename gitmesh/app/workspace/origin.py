"""Reach origin from an operator's clone, and cache the fetched data."""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import TYPE_CHECKING

from gitmesh.app.errors import CommandError
from gitmesh.app.log import announce_lock_wait
from gitmesh.app.workspace.checkout import find_default_mesh
from gitmesh.app.workspace.git_advice import pull_command
from gitmesh.app.workspace.local_git import ORIGIN_CACHE, clone_origin_url, git_output, state_folder
from gitmesh.repo.git.run import Access

if TYPE_CHECKING:
    from gitmesh.deploy.remote_state import Origin, RemoteState

_SSH_OPTIONS = ContextVar[Mapping[str, tuple[str, ...]]]("ssh options by URL")


@contextmanager
def using_ssh_options(by_url: Mapping[str, tuple[str, ...]]) -> Iterator[None]:
    """Add ssh options to every `operator_access` in the block."""
    token = _SSH_OPTIONS.set(by_url)
    try:
        yield
    finally:
        _SSH_OPTIONS.reset(token)


def operator_access(folder: Path, credentials: Path | None) -> Access:
    """Return git access with the `credentials` file, and `folder`'s credential helpers and SSH command."""
    return Access(
        credentials=credentials and credentials.absolute(),
        helpers=folder,
        ssh_by_url=_SSH_OPTIONS.get({}),
        clone=folder,
    )


def open_origin(
    repo: Path | None, url: str | None, credentials: Path | None, now: int, restored: bool
) -> Origin:
    """Return the origin of the clone at `repo` (default: the current mesh); `url` overrides it.

    Fetched data is cached in the clone's git directory. Raises CommandError.
    """
    from gitmesh.deploy.remote_state import Origin

    folder = repo or find_default_mesh() or Path()
    state = state_folder(folder)
    if state is None:
        raise CommandError(f"{folder.resolve()} is not a clone of the mesh repository", "git clone URL")
    url = url or clone_origin_url(folder)
    if url is None:
        raise CommandError(f"{folder.resolve()} has no remote `origin`", "git remote add origin URL")
    access = operator_access(folder, credentials)
    return Origin(
        cache=state / ORIGIN_CACHE,
        url=url,
        now=now,
        access=access,
        restored=restored,
        on_wait=announce_lock_wait,
    )


def moved_origin_error(repository: Path, marker: str) -> CommandError:
    """Return the error for an origin that `forge setup` froze with the commit `marker`."""
    url = git_output(repository, "log", "-1", "--format=%s", marker) or "URL"
    return CommandError(
        "this clone's origin is frozen, because the mesh has moved\n"
        "repeat `gitmesh forge setup` or `gitmesh node remove` if it was interrupted; then update this clone",
        f"git remote set-url origin {shlex.quote(url)} && {pull_command(repository)}",
    )


@contextmanager
def fetch_origin_state(folder: Path) -> Iterator[RemoteState]:
    """Fetch and yield origin's current state, holding the lock on the cache.

    Raises CommandError, VerificationError and RepoError.
    """
    origin = open_origin(folder, None, None, int(time.time()), restored=False)
    with origin.lock():
        yield origin.fetch_state(readers=False)


@contextmanager
def scratch_repo() -> Iterator[Path]:
    """Yield a temporary bare repository to fetch into. Raises RepoError."""
    import tempfile

    from gitmesh.repo.git.transport import init_bare

    with tempfile.TemporaryDirectory(prefix="gitmesh-") as folder:
        cache = Path(folder) / "git"
        init_bare(cache)
        yield cache


def fetch_files(url: str, ref: str, access: Access) -> dict[str, bytes] | None:
    """Fetch the files of a vault ref from `url`, or None if the ref is missing. Raises RepoError."""
    from gitmesh.repo.git.objects import read_files
    from gitmesh.repo.git.transport import fetch

    with scratch_repo() as cache:
        commit = fetch(cache, url, [ref], access=access).get(ref)
        return None if commit is None else read_files(cache, commit, 1 << 26)
