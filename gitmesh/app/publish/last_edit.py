"""Remember a clone's last uncommitted edit, to tell it apart from the operator's other work."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from gitmesh import fsops
from gitmesh.app.edits.save_edits import Changes, WriteLog, write_changes
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.local_git import git_output
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.repo.git.tree import open_tree


class LastEdit(msgspec.Struct, frozen=True):
    """An edit, with digests of its `command` line and of each file `before` and `after` it."""

    command: str
    title: str
    before: dict[str, str]
    after: dict[str, str]


def remember_edit(log: WriteLog, command: str, title: str) -> None:
    if log.folder is None or not log.after or (file := _edit_file(log.folder)) is None:
        return
    edit = LastEdit(command, title, _digests(log.before), _digests(log.after))
    with suppress(OSError):  # the edit then counts as the operator's own work
        fsops.write(file, msgspec.json.encode(edit), 0o600)


def uncommitted_edit(folder: Path, draft: str = "") -> LastEdit | None:
    """Return the last edit, if its files have no other changes. Only `draft` may have earlier ones."""
    if (edit := _read_last_edit(folder)) is None:
        return None
    committed = open_tree(folder, "HEAD").files
    if _matches(edit.after, committed):
        return None
    before = {path: digest for path, digest in edit.before.items() if path != draft}
    return edit if _matches(before, committed) and _matches(edit.after, open_tree(folder).files) else None


@contextmanager
def redoing(clone: OperatorClone, edit: LastEdit) -> Iterator[None]:
    """Undo `edit` so that the block can repeat it. Put it back if the block fails before writing."""
    edited = open_tree(clone.folder).files
    clone.discard(edit.after)
    try:
        yield
    except BaseException:
        checkout = open_mesh(clone.folder, quiet=True)
        if _matches(edit.before, checkout.files):
            write_changes(checkout, {path: edited.get(path) for path in edit.after})
        raise


def _read_last_edit(folder: Path) -> LastEdit | None:
    if (file := _edit_file(folder)) is None:
        return None
    try:
        return msgspec.json.decode(file.read_bytes(), type=LastEdit)
    except (OSError, msgspec.DecodeError):
        return None


def _edit_file(folder: Path) -> Path | None:
    git_folder = git_output(folder, "rev-parse", "--absolute-git-dir")
    return Path(git_folder, "gitmesh-last-edit") if git_folder else None


def _digests(files: Changes) -> dict[str, str]:
    return {path: "" if blob is None else _digest(blob) for path, blob in files.items()}


def _digest(blob: bytes) -> str:
    return hashlib.sha256(blob.replace(b"\r\n", b"\n")).hexdigest()  # git may convert line endings


def _matches(digests: Mapping[str, str], files: Mapping[str, bytes]) -> bool:
    return digests == _digests({path: files.get(path) for path in digests})
