"""Check a change before it is pushed: it must resolve, and must not expose a clear credential."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from gitmesh.app.checks.check import CheckedMesh, check_checkout
from gitmesh.app.checks.mesh_warnings import mesh_warnings
from gitmesh.app.checks.new_exposures import new_exposures
from gitmesh.app.checks.plaintext_passwords import warning_line
from gitmesh.app.edits.save_edits import Changes
from gitmesh.app.errors import RefusedError
from gitmesh.app.publish.base import Base
from gitmesh.app.publish.committed_change import CommittedChange
from gitmesh.app.workspace.behind_main import merge_with_deployed
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.local_git import git_output
from gitmesh.core.model.refusal import Code, Fix, Refusal, sort_refusals
from gitmesh.text.safe import safe

_WITH_VALUES = ("assignments/", "spreads/", "values/", "modules/")
_OMIT = Fix(
    "first run the command again without this value, so that the service is assigned; "
    "`gitmesh add` and `release` take a secret variable as --secret env.NAME=FILE"
)


class CommitRefusedError(RefusedError):
    """The commit would not deploy or exposes a credential, so it was not pushed."""

    def __init__(self, checked: CheckedMesh) -> None:
        lines = ["the mesh is refused with this change, so nothing was pushed"]
        for refusal in checked.refusals:
            lines.append(f"{refusal.subject}: {refusal.message} [{refusal.code}]")
            lines += [f"  {answer.text}" for answer in refusal.answers]
        first = checked.refusals[0]
        commands = [answer.command for answer in first.answers if answer.command]
        super().__init__("\n".join(lines), commands[0] if commands else f"gitmesh explain {first.code}")
        self.checked = checked


def check_commit(change: CommittedChange, *, must_resolve: bool) -> CheckedMesh | None:
    """Check the commit itself, because uncommitted files can both hide and cause refusals.

    Return None if it is a proposal that does not resolve.
    """
    checkout = open_mesh(change.clone.folder, change.commit)
    refuse_credentials(checkout, change.paths, change.parent)  # a commit hook may have changed the files
    if must_resolve and not change.clone.is_ancestor("origin/main", change.commit):
        checkout = merge_with_deployed(checkout)
    checked = check_checkout(checkout)
    if checked.refusals and must_resolve:
        raise CommitRefusedError(checked)
    return None if checked.refusals else checked


def new_warnings(checked: CheckedMesh) -> list[str]:
    """Return a line for each warning that origin's main does not have. Unlike a plan, this is quick."""
    after = checked.checkout
    found = sort_refusals(mesh_warnings(after, checked.resolution))
    if not found:
        return []
    main = git_output(after.folder, "rev-parse", "--verify", "origin/main")
    before = open_mesh(after.folder, main or "HEAD", like=after)  # a new mesh is not on origin yet
    resolution, refusals = before.resolve()
    known = (
        set() if refusals else {(each.subject, each.message) for each in mesh_warnings(before, resolution)}
    )
    added = (each for each in found if (each.subject, each.message) not in known)
    return [
        safe(f"warning: {each.subject}: {each.message} [{each.code}]")
        for each in added
        if each.code is not Code.FILE_MISSING
    ]


def check_files(base: Base, files: Changes) -> list[str]:
    """Check `files` like `refuse_credentials` before they are committed, when a hook would fail on them."""
    if not any(path.startswith(_WITH_VALUES) for path in files):
        return []
    after = open_mesh(base.clone.folder, base.commit).with_files(files)
    return refuse_credentials(after, files.keys(), base.start)


def refuse_credentials(after: Checkout, paths: Collection[str], parent: str) -> list[str]:
    """Refuse the clear credentials that `paths` add to `parent`. Return warnings about doubtful values."""
    found = new_exposures(after, paths, [parent])
    if clear := [_with_first_step(each.warning, after, parent) for each in found if each.is_clear]:
        raise CommitRefusedError(CheckedMesh(after, after.resolve()[0], sort_refusals(clear)))
    return [warning_line(each.warning) for each in found]


def _with_first_step(refusal: Refusal, after: Checkout, parent: str) -> Refusal:
    """Add a fix for a new service, which `set` does not know yet."""
    file = refusal.at.file
    if file.startswith("assignments/") and not git_output(after.folder, "cat-file", "-t", f"{parent}:{file}"):
        return replace(refusal, answers=(_OMIT, *refusal.answers))
    return refusal
