"""Write all files of an edit or none, and find the remaining refusals and next steps."""

from __future__ import annotations

import signal
import stat
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.errors import CommandError, ConcurrentEditError
from gitmesh.app.log import announce_lock_wait
from gitmesh.app.signals import handling_signals
from gitmesh.app.workspace.behind_main import changes_on_branch
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.clear_passwords import AS_HANDED, passwords_in_clear
from gitmesh.app.workspace.git_hints import add_command, with_history
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.resolve.grants import own_folder_warnings
from gitmesh.core.resolve.undeclared_moves import left_data_warnings, paused_target_warnings
from gitmesh.fsops import RootDir, exclusive_lock
from gitmesh.repo.git.log import unignored
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.earlier_names import without_duplicate_pins
from gitmesh.repo.yaml.edit import UneditableError
from gitmesh.report.safe import safe

Changes = Mapping[str, bytes | None]
"""The new content of each file by path. None removes the file."""
AS_SECRET = f"{AS_HANDED}, and supply it with `gitmesh hand`"


class Edit(Struct, frozen=True):
    """Changes to the files of `checkout` that are not written yet."""

    checkout: Checkout
    changes: Changes
    about: Sequence[str] = ()
    """The edited assignments. Refusals of these and their modules are reported even if they are not new."""
    notes: Sequence[str] = ()
    """Remarks and remaining manual steps for the operator."""

    def final_changes(self) -> Changes:
        """Return `changes` as they will be written, without duplicate pins."""
        return {
            path: blob and _deduplicated(self.checkout, path, blob) for path, blob in self.changes.items()
        }


class SavedEdit(Struct, frozen=True, kw_only=True):
    """The result of `save_edit`. `written` is False if the files were already up to date."""

    after: Checkout
    written: bool
    actions: Sequence[tuple[str, str]]
    refusals: Sequence[Refusal]
    notes: Sequence[str]


def save_edit(edit: Edit) -> SavedEdit:
    """Write an edit and find the refusals that it caused or left unfixed. Raises the errors of `write`."""
    checkout, changes = edit.checkout, edit.final_changes()
    actions = file_actions(checkout, changes)
    real = checkout.differing(changes)
    after = checkout.with_files(real) if real else checkout
    notes = [*edit.notes, *_warnings(after, real)]
    after.with_settings()  # an edit that repairs mesh.yaml is allowed
    write(checkout, real)
    rest = _left(checkout, after, set(changes), edit.about)
    anyway = {each.message for each in _refusals(replace(after, record=EMPTY))} if rest else set()
    if any(each.message not in anyway for each in rest):
        notes = [*notes, f"the refusals depend on the record ({after.where}); to update it: git fetch"]
    return SavedEdit(
        after=after, written=bool(real), actions=actions, refusals=rest, notes=notes if real else ()
    )


def _warnings(after: Checkout, changes: Changes) -> Iterator[str]:
    """Yield warnings in the changed files: passwords, system paths, abandoned data and blocked moves."""
    mesh = after.mesh
    for each in (
        *passwords_in_clear(mesh),
        *own_folder_warnings(mesh),
        *left_data_warnings(mesh, after.record),
        *paused_target_warnings(mesh, after.record, int(time.time())),
    ):
        if each.at.file in changes:
            answer = ": ".join(filter(None, (each.answers[0].text, each.answers[0].command)))
            yield f"warning: {each.message}; {answer}"


def exposed_inputs(checkout: Checkout, inputs: Iterable[Path]) -> list[str]:
    """Return a warning if `git add` would stage any of the `inputs` that secrets were read from."""
    found = [
        str(each) for each in dict.fromkeys(inputs) if each.is_file() and unignored(checkout.folder, each)
    ]
    how = "before `git add`, move each file out of the mesh repository or list it in .gitignore"
    return [safe(f"warning: {', '.join(found)} may contain plaintext secrets: {how}")] if found else []


def next_step(after: Checkout, actions: Sequence[tuple[str, str]]) -> str:
    """Return the "next:" line after an edit. It adds new files, which `git diff` and `commit -a` skip."""
    added = [path for path, action in actions if action == "added"]
    if not added:
        return "next: git diff, gitmesh check"
    return safe(f"next: {add_command(after, added)}, git diff --staged, gitmesh check")


@contextmanager
def edit_errors(path: str) -> Iterator[None]:
    """Convert UneditableError (invalid or unsupported YAML in `path`) to CommandError."""
    try:
        yield
    except UneditableError as wrong:
        raise CommandError(f"{path}: {wrong}", "gitmesh check") from wrong


def _deduplicated(checkout: Checkout, path: str, blob: bytes) -> bytes:
    with edit_errors(path):
        return without_duplicate_pins(path, blob, checkout.mesh.modules)


def file_actions(checkout: Checkout, changes: Changes) -> list[tuple[str, str]]:
    """Return (path, action) pairs, with actions from `report.edit_result.ACTIONS`."""
    return [(path, _action(checkout.files.get(path), blob)) for path, blob in changes.items()]


def _action(before: bytes | None, blob: bytes | None) -> str:
    if blob is None:
        return "unchanged" if before is None else "removed"
    if before is None:
        return "added"
    return "unchanged" if before == blob else "changed"


def write(checkout: Checkout, changes: Changes) -> None:
    """Write all changes or none: Ctrl-C is delayed, and an error restores the earlier files.

    Removals come last, so that no setting is ever missing. Raises OSError, ConcurrentEditError if a file
    changed since it was read, and CommandError if main changed it and this branch is behind.
    """
    changes, before = changes_on_branch(checkout, changes), {**checkout.files, **checkout.on_branch}
    with (
        exclusive_lock(checkout.folder, announce_lock_wait),
        _uninterrupted(),
        RootDir(checkout.folder) as root,
    ):
        _check_same(root, before, changes)
        done: list[str] = []
        try:
            for path in sorted(changes, key=lambda each: changes[each] is None):
                _put(root, path, changes[path])
                done.append(path)
        except OSError:
            for path in reversed(done):
                with suppress(OSError):  # report the first error
                    _put(root, path, before.get(path))
            raise


def _put(root: RootDir, path: str, blob: bytes | None) -> None:
    if blob is not None:
        found = root.stat(path)
        root.write(path, blob, 0o644 if found is None else stat.S_IMODE(found.st_mode))
        return
    root.remove(path)
    folder = path.rpartition("/")[0]
    with suppress(OSError):  # a leftover empty folder is harmless
        while folder and root.remove_directory(folder):
            folder = folder.rpartition("/")[0]


def _check_same(root: RootDir, read: Changes, changes: Changes) -> None:
    for path in changes:
        current = root.read_if_there(path)
        # Confirm with the tree reader, which may normalise the file's bytes or ignore the file.
        before = read.get(path)
        if current != before and open_tree(root.path).files.get(path) != before:
            raise ConcurrentEditError(path)


@contextmanager
def _uninterrupted() -> Iterator[None]:
    """Delay SIGINT and SIGTERM until the block ends. A signal mask would cover only this thread."""
    came: list[int] = []
    try:
        with handling_signals((signal.SIGINT, signal.SIGTERM), lambda number, _: came.append(number)):
            yield
    finally:
        for number in came:
            signal.raise_signal(number)


def _refusals(checkout: Checkout) -> tuple[Refusal, ...]:
    """Return the refusals as `check` reports them, using git history to blame the later of two claims."""
    return with_history(checkout, checkout.resolve()[1])


def _left(before: Checkout, after: Checkout, paths: set[str], about: Sequence[str]) -> list[Refusal]:
    """Return the refusals that are new, or that concern the edited `paths` or the assignments `about`."""
    refusals = _refusals(after)
    others = {each for each in refusals if not _is_about(each, paths, about)}
    known = {(each.code, each.subject) for each in _refusals(before)} if others else set()
    return [each for each in refusals if each not in others or (each.code, each.subject) not in known]


def _is_about(refusal: Refusal, paths: set[str], about: Sequence[str]) -> bool:
    return refusal.at.file in paths or any(
        f"{refusal.subject}.".startswith(f"{id_}.") or is_of_module(refusal, module_of(id_)) for id_ in about
    )


def is_of_module(refusal: Refusal, module: str) -> bool:
    """Return whether the refusal is located in the module's folder, including a vendored one."""
    return f"/modules/{module}/" in f"/{refusal.at.file}/"
