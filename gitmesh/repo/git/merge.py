"""Three-way merge a single file with git, as a rebase would."""

from __future__ import annotations

import subprocess
from pathlib import Path

from gitmesh.repo.git.run import environment


class MergeConflictError(Exception):
    """Both sides changed the same lines, or one side changed a file that the other removed."""

    def __init__(self, marked: bytes) -> None:
        self.marked = marked
        """The merged text with conflict markers. Empty for a binary file."""


def merge_file(
    base: bytes | None, ours: bytes | None, theirs: bytes | None, labels: tuple[str, ...] = ()
) -> bytes | None:
    """Merge both sides' changes. None means a missing file. Raises `MergeConflictError`, `OSError`.

    `labels` name ours, the base and theirs in conflict markers.
    """
    if theirs in (base, ours):
        return ours
    if ours == base:
        return theirs
    import tempfile  # lazy: slow to import and rarely needed

    sides = {"ours": ours, "base": base, "theirs": theirs}
    with tempfile.TemporaryDirectory(prefix="gitmesh-merge-") as folder:
        for name, blob in sides.items():
            Path(folder, name).write_bytes(blob or b"")
        command = ["git", "merge-file", "--stdout", *(f"-L{each}" for each in labels), *sides]
        done = subprocess.run(command, cwd=folder, env=environment(), capture_output=True, check=False)
    if done.returncode or None in sides.values():
        raise MergeConflictError(done.stdout)
    return done.stdout
