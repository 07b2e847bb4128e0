"""Check a commit before it is pushed: it must resolve, and must not expose a password."""

from __future__ import annotations

from msgspec.structs import replace

from gitmesh.app.checks.check import CheckedMesh, check_checkout
from gitmesh.app.checks.plaintext_passwords import plaintext_password_warnings
from gitmesh.app.edits.save_edits import COMMIT_AND_SYNC
from gitmesh.app.errors import RefusedError
from gitmesh.app.publish.committed_change import CommittedChange
from gitmesh.app.workspace.behind_main import merge_with_deployed
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.core.model.refusal import At, Fix, Refusal
from gitmesh.repo.yaml.document import read

_OMIT = Fix(
    "first run the command again without this value, so that the service is assigned; "
    "`gitmesh add` and `release` take a secret variable as --secret env.NAME=FILE"
)
_OVERRIDE = Fix(f"if it is not a secret, edit the file, commit it with git, and run `{COMMIT_AND_SYNC}`")


class CommitRefusedError(RefusedError):
    """The commit would not deploy or may expose a password, so it was not pushed."""

    def __init__(self, checked: CheckedMesh) -> None:
        lines = ["the mesh is refused with this change, so nothing was pushed"]
        for refusal in checked.refusals:
            lines.append(f"{refusal.subject}: {refusal.message} [{refusal.code}]")
            lines += [f"  {answer.text}" for answer in refusal.answers]
        first = checked.refusals[0]
        commands = [answer.command for answer in first.answers if answer.command]
        super().__init__("\n".join(lines), commands[0] if commands else f"gitmesh explain {first.code}")
        self.checked = checked


def check_commit(change: CommittedChange, *, must_resolve: bool) -> None:
    """Check the commit itself, because uncommitted files can both hide and cause refusals."""
    checkout = open_mesh(change.clone.folder, change.commit)
    if passwords := _introduced_passwords(change, checkout):
        raise CommitRefusedError(CheckedMesh(checkout, checkout.resolve()[0], passwords))
    if not must_resolve:
        return
    if not change.clone.is_ancestor("origin/main", change.commit):
        checkout = merge_with_deployed(checkout)
    checked = check_checkout(checkout)
    if checked.refusals:
        raise CommitRefusedError(checked)


def _introduced_passwords(change: CommittedChange, after: Checkout) -> tuple[Refusal, ...]:
    """Return refusals for the plaintext passwords that git does not have yet. A warning would be too late."""
    found = [each for each in plaintext_password_warnings(after.mesh) if each.at.file in change.paths]
    if not found:
        return ()
    # A move or a rename takes a known password to another file.
    before = change.before
    known = [
        _setting_at(each.at, before.files[each.at.file]) for each in plaintext_password_warnings(before.mesh)
    ]
    introduced = []
    for warning in found:
        setting = _setting_at(warning.at, after.files[warning.at.file])
        if setting not in known and not _was_committed(change, warning.at, setting):
            is_new_service = (
                warning.at.file.startswith("assignments/") and warning.at.file not in before.files
            )
            first = (_OMIT,) if is_new_service else ()
            introduced.append(replace(warning, answers=(*first, *warning.answers, _OVERRIDE)))
    return tuple(introduced)


def _was_committed(change: CommittedChange, at: At, setting: object) -> bool:
    """Return whether an earlier version of the file had the setting, which a rollback or restore returns."""
    is_assignment = at.file.startswith("assignments/")
    pattern = f"assignments/*/{at.file.rpartition('/')[2]}" if is_assignment else at.file
    listing = ("log", "--format=", "--raw", "--no-abbrev", "--no-renames", "--diff-filter=AM")
    for line in change.clone.git(*listing, change.parent, "--", pattern).splitlines():
        if line.startswith(":"):
            earlier = change.clone.run_git("cat-file", "blob", line.split()[3]).stdout
            if _setting_at(at, earlier.encode()) == setting:
                return True
    return False


def _setting_at(at: At, blob: bytes) -> object:
    """Return the last key of the location, and its value in the YAML file `blob`."""
    value = read(at.file, blob)[0]
    for key in at.keys:
        if isinstance(value, dict):
            value = value.get(str(key))
        elif isinstance(value, list) and isinstance(key, int):
            value = value[key] if key < len(value) else None
    return at.keys[-1:], value
