"""Read files from many commits in bulk with the git command."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import IO

from gitmesh.repo.git.run import DamagedRepoError, environment, git_command_for, query_git


def first_parents(repo: Path, tip: str) -> tuple[str, ...]:
    """Return the commit ids along the first parents of `tip`, newest first. Raises `DamagedRepoError`."""
    return _git_output_lines(repo, "rev-list", "--first-parent", tip)


def removed_files(repo: Path, tip: str, pattern: str) -> Iterator[bytes]:
    """Yield the last content of files matching `pattern` deleted up to `tip`. Raises `DamagedRepoError`."""
    listed = ["--first-parent", "--no-renames", "--diff-filter=D", "--raw", "--no-abbrev", "--format="]
    lines = _git_output_lines(repo, "log", *listed, tip, "--", pattern)
    return filter(None, files_at(repo, [line.split()[2] for line in lines if line.startswith(":")]))


def versions(repo: Path, tip: str, *paths: str) -> Iterator[bytes]:
    """Yield every version of the files under `paths` up to `tip`. Raises `DamagedRepoError`."""
    listed = ["--full-history", "-m", "--root", "--no-renames", "--diff-filter=AM", "--raw", "--no-abbrev"]
    lines = _git_output_lines(repo, "log", *listed, "--format=", tip, "--", *paths)
    return filter(None, files_at(repo, sorted({line.split()[3] for line in lines if line.startswith(":")})))


def _git_output_lines(repo: Path, *arguments: str) -> tuple[str, ...]:
    command = [*git_command_for(repo), *arguments]
    done = subprocess.run(command, env=environment(), capture_output=True, text=True, check=False)
    if done.returncode:
        raise _incomplete_history_error(repo)
    return tuple(done.stdout.splitlines())


def changed_paths(repo: Path, commits: Sequence[str], *within: str) -> dict[str, list[str]]:
    """Return the paths that each commit changed, in order. Merges and commits without changes are left out.

    Write `COMMIT PARENT` to compare a merge with that parent. Raises `DamagedRepoError`.
    """
    options = ("--stdin", "-r", "-z", "--root", "--raw", "--no-renames")
    given = "".join(f"{each}\n" for each in commits).encode()
    done = query_git(repo, "diff-tree", *options, "--", *within, given=given)
    if done.returncode:
        raise _incomplete_history_error(repo)
    found: dict[str, list[str]] = {}
    commit, fields = "", iter(done.stdout.decode(errors="replace").split("\0")[:-1])
    for each in fields:
        if each.startswith(":"):
            found.setdefault(commit, []).append(next(fields))
        else:
            commit = each
    return found


def blob_ids_at(repo: Path, commits: Sequence[str], path: str) -> Iterator[str | None]:
    """Yield the blob id of `path` in each commit, or None if absent. Raises `DamagedRepoError`."""
    for _, header in _cat_file_batch(repo, "--batch-check", [f"{commit}:{path}" for commit in commits]):
        yield header[0] if header[1:2] == ["blob"] else None


def blob_sizes(repo: Path, blobs: Sequence[str]) -> Iterator[int]:
    """Yield each blob's size in bytes. Raises `DamagedRepoError`, also if one is missing."""
    for _, header in _cat_file_batch(repo, "--batch-check", blobs):
        if header[1:2] != ["blob"]:
            raise _incomplete_history_error(repo)
        yield int(header[2])


def files_at(repo: Path, object_names: Sequence[str]) -> Iterator[bytes | None]:
    """Yield the content of each `commit:path` or blob id, or None if absent. Raises `DamagedRepoError`."""
    for out, header in _cat_file_batch(repo, "--batch", object_names):
        yield out.read(int(header[2]) + 1)[:-1] if len(header) == 3 else None


def _cat_file_batch(
    repo: Path, batch_option: str, object_names: Sequence[str]
) -> Iterator[tuple[IO[bytes], list[str]]]:
    """Yield (output stream, header fields) per object from one process. Missing objects have no fields."""
    if not object_names:
        return
    from tempfile import TemporaryFile  # lazy: slow to import and rarely needed

    command = [*git_command_for(repo), "cat-file", batch_option]
    with TemporaryFile() as given:
        given.write("".join(f"{each}\n" for each in object_names).encode())
        given.seek(0)
        with subprocess.Popen(
            command, env=environment(), stdin=given, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
        ) as git:
            assert git.stdout is not None
            for _ in object_names:
                line = git.stdout.readline().decode()
                if not line:
                    raise _incomplete_history_error(repo)
                yield git.stdout, [] if line.endswith(" missing\n") else line.split()


def _incomplete_history_error(repo: Path) -> DamagedRepoError:
    return DamagedRepoError(f"{repo} has an incomplete history", f"git --git-dir={repo} fsck --full")
