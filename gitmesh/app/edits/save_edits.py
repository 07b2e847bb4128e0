"""Write all files of an edit or none, and find the remaining refusals and next steps."""

from __future__ import annotations

import shlex
import signal
import stat
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.app.checks.git_hints import stage_command, with_history
from gitmesh.app.checks.literal_references import literal_reference_warnings
from gitmesh.app.checks.outdated_copies import outdated_copy_warnings
from gitmesh.app.checks.plaintext_passwords import AS_HANDED, plaintext_password_warnings, warning_line
from gitmesh.app.edits.allowances import clear_spent_allowances
from gitmesh.app.errors import CommandError, ConcurrentEditError
from gitmesh.app.log import announce_lock_wait
from gitmesh.app.signals import handling_signals
from gitmesh.app.workspace.behind_main import changes_on_branch
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.clone_layout import layout_problem
from gitmesh.app.workspace.deploy_hints import publish_command
from gitmesh.app.workspace.git_advice import fetch_command
from gitmesh.app.workspace.local_git import git_output
from gitmesh.app.workspace.mesh_forge import reviewed_forge
from gitmesh.app.workspace.old_mesh import require_permitted_edit
from gitmesh.core.model.condition import MAIN
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.resolve.undeclared_moves import left_data_warnings, paused_target_warnings
from gitmesh.fsops import RootDir, exclusive_lock
from gitmesh.repo.git.log import is_unignored
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.earlier_names import without_duplicate_pins
from gitmesh.repo.yaml.edit import UneditableError
from gitmesh.text.safe import safe

Changes = Mapping[str, bytes | None]
"""The new content of each file by path. None removes the file."""
AS_SECRET = f"{AS_HANDED}, and supply it with `gitmesh hand`"
EDIT_REFUSED = "the mesh is invalid with this edit, so it is not deployed"


class WriteLog(Struct):
    """The files that a command changed in `folder`, and those that already had the wanted content."""

    folder: Path | None = None
    before: dict[str, bytes | None] = field(default_factory=dict)
    after: dict[str, bytes | None] = field(default_factory=dict)
    up_to_date: set[str] = field(default_factory=set)
    title: str = ""
    """The commit subject, if the command's arguments do not say what changed."""
    is_dry_run: bool = False


_write_log: ContextVar[WriteLog] = ContextVar("write_log")


class DryRunError(Exception):
    """A dry run has reached the point where the command would apply `changes` to `checkout`."""

    def __init__(self, checkout: Checkout, changes: Changes, notes: Sequence[str]) -> None:
        self.checkout, self.changes, self.notes = checkout, changes, notes


def is_dry_run() -> bool:
    return _write_log.get(WriteLog()).is_dry_run


def stop_if_dry_run(checkout: Checkout, changes: Changes, notes: Sequence[str] = ()) -> None:
    """Refuse what an old mesh does not take, and end a dry run.

    Writing and publishing call this; so must a command that has an effect before them.
    """
    require_permitted_edit(checkout, changes)
    if is_dry_run():
        raise DryRunError(checkout, changes, notes)


class MeshEdit(Struct, frozen=True):
    """Changes to the files of `checkout` that are not written yet."""

    checkout: Checkout
    changes: Changes
    about: Sequence[str] = ()
    """The edited assignments. Refusals of these and their modules are reported even if they are not new."""
    notes: Sequence[str] = ()
    """Remarks and remaining manual steps for the operator."""

    def final_changes(self) -> Changes:
        """Return `changes` as they will be written, without duplicate pins or spent allowances."""
        changes = {
            path: blob and _deduplicate_pins(self.checkout, path, blob) for path, blob in self.changes.items()
        }
        if self.checkout.record.dropped:
            after = self.checkout.with_files(changes)
            old, new = self.checkout.mesh.assignments, after.mesh.assignments
            if any(not (new.get(id_) or old[id_]).disposable for id_ in old.keys() ^ new.keys()):
                changes.update(clear_spent_allowances(after))
        return changes


class SavedEdit(Struct, frozen=True, kw_only=True):
    """The result of `save_edit`. `written` is False if the files were already up to date."""

    after: Checkout
    written: bool
    actions: Sequence[tuple[str, str]]
    refusals: Sequence[Refusal]
    notes: Sequence[str]


def save_edit(edit: MeshEdit) -> SavedEdit:
    """Write an edit and find the refusals that it caused or left unfixed. Raises like `write_changes`."""
    checkout, changes = edit.checkout, edit.final_changes()
    actions = file_actions(checkout, changes)
    effective = checkout.differing(changes)
    after = checkout.with_files(effective) if effective else checkout
    notes = [*edit.notes, *_edit_warnings(after, effective)]
    notes += literal_reference_warnings(checkout.mesh, after.mesh)
    notes += (
        f"warning: {each.subject}: {each.message}; {_first_answer(each)}"
        for each in outdated_copy_warnings(checkout, after)
    )
    after.require_settings()  # an edit that repairs mesh.yaml is allowed
    stop_if_dry_run(checkout, effective, edit.notes)
    write_changes(checkout, effective)
    _write_log.get(WriteLog()).up_to_date.update(changes.keys() - effective.keys())
    remaining = _remaining_refusals(checkout, after, set(changes), edit.about)
    without_record = (
        {each.message for each in _refusals_with_history(replace(after, record=EMPTY))}
        if remaining
        else set()
    )
    if any(each.message not in without_record for each in remaining):
        fetch = fetch_command(checkout.folder)
        notes = [*notes, f"the refusals depend on the record ({after.where}); to update it: {fetch}"]
    return SavedEdit(
        after=after,
        written=bool(effective),
        actions=actions,
        refusals=remaining,
        notes=notes if effective else (),
    )


def _edit_warnings(after: Checkout, changes: Changes) -> Iterator[str]:
    """Yield warnings in the changed files: passwords, abandoned data and blocked moves."""
    mesh = after.mesh
    yield from (warning_line(each) for each in plaintext_password_warnings(mesh) if each.at.file in changes)
    for each in (
        *left_data_warnings(mesh, after.record),
        *paused_target_warnings(mesh, after.record, int(time.time())),
    ):
        if each.at.file in changes:
            yield f"warning: {each.message}; {_first_answer(each)}"


def _first_answer(warning: Refusal) -> str:
    return ": ".join(filter(None, (warning.answers[0].text, warning.answers[0].command)))


def exposed_input_warnings(checkout: Checkout, inputs: Iterable[Path]) -> list[str]:
    """Return a warning if `git add` would stage any of the `inputs` that secrets were read from."""
    found = [
        str(each) for each in dict.fromkeys(inputs) if each.is_file() and is_unignored(checkout.folder, each)
    ]
    how = "before `git add`, move each file out of the mesh repository or list it in .gitignore"
    return [safe(f"warning: {', '.join(found)} may contain plaintext secrets: {how}")] if found else []


def can_publish(checkout: Checkout) -> bool:
    """Return whether a push from this clone's branch deploys the mesh or opens a pull request."""
    folder = checkout.folder
    branch = git_output(folder, "branch", "--show-current")
    is_pushed = git_output(folder, "rev-parse", "--verify", f"refs/remotes/origin/{MAIN}")
    is_deployable = branch == MAIN and is_pushed and "trust/1.root.json" in checkout.files
    return bool(is_deployable or (branch and reviewed_forge(folder)))


def adds_plaintext_password(before: Checkout, after: Checkout) -> bool:
    if not (found := plaintext_password_warnings(after.mesh)):
        return False
    known = {each.subject for each in plaintext_password_warnings(before.mesh)}
    return any(each.subject not in known for each in found)


def next_step(after: Checkout, actions: Sequence[tuple[str, str]], *, is_new: bool = True) -> str:
    """Return the last line of an edit, with how to fix or deploy it, or else how to commit it."""
    folder = after.folder
    is_elsewhere = not Path.cwd().is_relative_to(folder.resolve())
    start = f"next: cd {shlex.quote(str(folder))} && " if is_elsewhere else "next: "
    if after.resolve()[1]:
        return safe(f"{EDIT_REFUSED}; {start}gitmesh check")
    start = f"{'the edit' if is_new else 'an earlier edit'} is not deployed yet; {start}"
    if layout_problem(folder):
        return safe(f"{start}gitmesh check")
    if can_publish(after):
        note = "  # opens a pull request if main is protected" if reviewed_forge(folder) else ""
        return safe(f"{start}{publish_command(enters_clone=True)}{note}")
    if not git_output(folder, "branch", "--show-current"):
        return safe(f"{start}gitmesh check")
    stage = stage_command(after, [path for path, action in actions if action == "added"])
    return safe(f"{start}gitmesh check && {stage} && git commit -m 'Update the mesh'")


@contextmanager
def edit_errors(path: str) -> Iterator[None]:
    """Convert UneditableError (invalid or unsupported YAML in `path`) to CommandError."""
    try:
        yield
    except UneditableError as error:
        raise CommandError(f"{path}: {error}", "gitmesh check") from error


def _deduplicate_pins(checkout: Checkout, path: str, blob: bytes) -> bytes:
    with edit_errors(path):
        return without_duplicate_pins(path, blob, checkout.mesh.modules)


def file_actions(checkout: Checkout, changes: Changes) -> list[tuple[str, str]]:
    """Return (path, action) pairs, with actions from `report.results.edit_result.ACTIONS`."""
    return [(path, file_action(checkout.files.get(path), blob)) for path, blob in changes.items()]


def file_action(before: bytes | None, blob: bytes | None) -> str:
    if blob is None:
        return "unchanged" if before is None else "removed"
    if before is None:
        return "added"
    return "unchanged" if before == blob else "changed"


def write_changes(checkout: Checkout, changes: Changes) -> None:
    """Write all changes or none: Ctrl-C is delayed, and an error restores the earlier files.

    Removals come last, so that no setting is ever missing. Raises OSError, ConcurrentEditError if a file
    changed since it was read, and CommandError if main changed it and this branch is behind.
    """
    stop_if_dry_run(checkout, changes)
    changes, before = changes_on_branch(checkout, changes), {**checkout.files, **checkout.on_branch}
    with (
        exclusive_lock(checkout.folder, announce_lock_wait),
        _deferring_signals(),
        RootDir(checkout.folder) as root,
    ):
        _check_unchanged_on_disk(root, before, changes)
        done: list[str] = []
        try:
            for path in sorted(changes, key=lambda each: changes[each] is None):
                _write_or_remove(root, path, changes[path])
                done.append(path)
        except OSError:
            for path in reversed(done):
                with suppress(OSError):  # report the first error
                    _write_or_remove(root, path, before.get(path))
            raise
        log = _write_log.get(WriteLog())
        log.folder = checkout.folder
        for path in done:
            if changes[path] != before.get(path):
                log.before.setdefault(path, before.get(path))
                log.after[path] = changes[path]


@contextmanager
def recording_writes(*, is_dry_run: bool = False) -> Iterator[WriteLog]:
    """Yield a log of what `write_changes` changes during the block."""
    token = _write_log.set(WriteLog(is_dry_run=is_dry_run))
    try:
        yield _write_log.get()
    finally:
        _write_log.reset(token)


def changes_between(before: Checkout, after: Checkout) -> dict[str, bytes | None]:
    """Return the changes that turn `before` into `after`, including deletions."""
    return before.differing({**dict.fromkeys(before.files), **after.files})


def name_change(title: str) -> None:
    """Set the subject of the commit that publishes the files of the current command."""
    _write_log.get(WriteLog()).title = title


def _write_or_remove(root: RootDir, path: str, blob: bytes | None) -> None:
    """Write `blob`, keeping the file's mode. For None, remove the file and any emptied parent folders."""
    if blob is not None:
        found = root.stat(path)
        root.write(path, blob, 0o644 if found is None else stat.S_IMODE(found.st_mode))
        return
    root.remove(path)
    folder = path.rpartition("/")[0]
    with suppress(OSError):  # a leftover empty folder is harmless
        while folder and root.remove_directory(folder):
            folder = folder.rpartition("/")[0]


def _check_unchanged_on_disk(root: RootDir, read: Changes, changes: Changes) -> None:
    """Raise ConcurrentEditError if a file in `changes` no longer has the content that was `read`."""
    for path in changes:
        current = root.read_if_there(path)
        # Confirm with the tree reader, which may normalise the file's bytes or ignore the file.
        before = read.get(path)
        if current != before and open_tree(root.path).files.get(path) != before:
            raise ConcurrentEditError(path)


@contextmanager
def _deferring_signals() -> Iterator[None]:
    """Delay SIGINT and SIGTERM until the block ends. A signal mask would cover only this thread."""
    received: list[int] = []
    try:
        with handling_signals((signal.SIGINT, signal.SIGTERM), lambda number, _: received.append(number)):
            yield
    finally:
        for number in received:
            signal.raise_signal(number)


def _refusals_with_history(checkout: Checkout) -> tuple[Refusal, ...]:
    """Return the refusals as `check` reports them, using git history to blame the later of two claims."""
    return with_history(checkout, checkout.resolve()[1])


def _remaining_refusals(
    before: Checkout, after: Checkout, paths: set[str], about: Sequence[str]
) -> list[Refusal]:
    """Return the refusals that are new, or that concern the edited `paths` or the assignments `about`."""
    refusals = _refusals_with_history(after)
    others = {each for each in refusals if not _concerns_edit(each, paths, about)}
    known = {(each.code, each.subject) for each in _refusals_with_history(before)} if others else set()
    return [each for each in refusals if each not in others or (each.code, each.subject) not in known]


def _concerns_edit(refusal: Refusal, paths: set[str], about: Sequence[str]) -> bool:
    return refusal.at.file in paths or any(
        f"{refusal.subject}.".startswith(f"{id_}.") or is_of_module(refusal, module_of(id_)) for id_ in about
    )


def is_of_module(refusal: Refusal, module: str) -> bool:
    """Return whether the refusal is located in the module's folder, including a vendored one."""
    return f"/modules/{module}/" in f"/{refusal.at.file}/"
