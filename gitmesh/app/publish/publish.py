"""Get an edit to origin: commit it, check the commit, then push it or open a pull request."""

from __future__ import annotations

import re
from collections.abc import Collection

from msgspec.structs import replace

from gitmesh.app.checks.check import CheckedMesh, check_checkout
from gitmesh.app.checks.git_hints import mesh_files_among
from gitmesh.app.checks.plaintext_passwords import plaintext_password_warnings
from gitmesh.app.checks.plan import UnresolvedCommitError, plan_checkout
from gitmesh.app.edits.save_edits import COMMIT_AND_SYNC, WriteLog
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.publish.last_edit import uncommitted_edit
from gitmesh.app.publish.pull_requests import PushedBranch, propose_commits
from gitmesh.app.workspace.behind_main import merge_with_deployed
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.mesh_forge import reviewed_forge
from gitmesh.app.workspace.operator_clone import OperatorClone, format_git_output
from gitmesh.app.workspace.origin import moved_origin_error
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.preview import PREVIEW_PURGE_PREFIX
from gitmesh.core.model.refusal import Fix, Refusal
from gitmesh.repo.git.tree import open_tree, unadded_files
from gitmesh.trust.documents import MOVED_REF

_PUSH_ATTEMPTS = 3
_SERVICE_FOLDERS = (
    "assignments/",
    "spreads/",
    "values/",
    "modules/",
    "handed/",
    f"purges.d/{PREVIEW_PURGE_PREFIX}",
)
_PROTECTED = re.compile(r"protected branch|pull request|merge request|GH006|GH013", re.IGNORECASE)
"""Matches a push to a protected branch being rejected by GitHub, GitLab, Gitea or Forgejo."""


class PushFailedError(CommandError):
    """Origin is unreachable, or rejected main for a reason other than branch protection."""


class CommitRefusedError(RefusedError):
    """The commit would not deploy or may expose a password, so it was not pushed."""

    def __init__(self, checked: CheckedMesh) -> None:
        super().__init__("the mesh is refused with this change, so nothing was pushed", "gitmesh check")
        self.checked = checked


def prepare_clone(clone: OperatorClone, *, pull_request: bool = False, with_commits: bool = False) -> None:
    """Update the clone before an edit. Raise CommandError if the edit could not be published.

    Unpushed commits are an obstacle, unless `with_commits` or a `pull_request` for their branch is requested.
    """
    branch = clone.branch()
    if clone.run_git("fetch", "--quiet", "origin", MOVED_REF).returncode == 0:
        raise moved_origin_error(clone.folder, "FETCH_HEAD")
    if branch == "main":
        clone.fast_forward(*(clone.unpushed() if with_commits else ()))
        return

    if _is_squashed(clone):
        raise CommandError(f"the branch {branch} is already merged; nothing was written", "git switch main")
    if pull_request:
        return
    if not reviewed_forge(clone.folder):
        raise CommandError(f"only main is deployed, but this clone is on {branch}", "git switch main")
    if not with_commits and clone.git("rev-list", "-1", "HEAD", "--not", "--remotes=origin"):
        raise CommandError(f"the branch {branch} has commits that are not pushed", "git push -u origin HEAD")


def check_separable(clone: OperatorClone, log: WriteLog, other_work: set[str]) -> None:
    """Raise CommandError if an edit shares a file with `other_work`, which was uncommitted before it."""
    # If the command named no file, any uncommitted file may be the reason why it had nothing to do.
    concerned = {*log.after, *log.up_to_date} or _uncommitted_mesh_files(clone)
    if shared := sorted(concerned & other_work):
        raise CommandError(
            f"nothing was committed, because there are earlier uncommitted changes in {', '.join(shared)}\n"
            "review them with `git diff HEAD`, then deploy all your changes together",
            COMMIT_AND_SYNC,
        )


def publish_edit(
    clone: OperatorClone,
    title: str,
    paths: Collection[str],
    *,
    check: bool = True,
    pull_request: bool = False,
) -> PushedBranch | None:
    """Commit only `paths` and push them. Return the pull request, or None if main has the commit.

    After a refusal, a failed push of main or Ctrl-C, the files are uncommitted again.
    """
    attempts_left = _PUSH_ATTEMPTS
    while True:
        attempts_left -= 1
        try:
            with clone.tentative_commit(title, paths):
                if check:
                    _check_head(clone, is_new=bool(paths))
                return push_or_propose(clone, title, pull_request=pull_request)
        except PushFailedError:
            is_reachable = clone.run_git("fetch", "--quiet", "origin").returncode == 0
            was_overtaken = is_reachable and clone.fast_forward(*clone.unpushed())
            if not (was_overtaken and attempts_left):
                raise


def publish_all_changes(clone: OperatorClone) -> tuple[list[str], PushedBranch | None]:
    """Publish uncommitted mesh files and unpushed commits. Return their paths and the pull request."""
    prepare_clone(clone, with_commits=True)
    last = uncommitted_edit(clone.folder)
    paths = sorted(_uncommitted_mesh_files(clone).union(last.after if last else ()))
    if last and paths == sorted(last.after):
        title = last.title
    elif paths:
        title = f"Update {paths[0]}" + (f" and {len(paths) - 1} more" if paths[1:] else "")
    elif subjects := clone.unpushed():
        title = subjects[0]
    else:
        return [], None
    committed = clone.changed_paths("origin/main...HEAD")
    return sorted(committed.union(paths)), publish_edit(clone, title, paths)


def push_or_propose(clone: OperatorClone, title: str, *, pull_request: bool = False) -> PushedBranch | None:
    """Push any new commits. On a protected main or another branch, return their pull request."""
    if not clone.unpushed():
        return None
    if pull_request or clone.branch() != "main" or not push_main(clone):
        return propose_commits(clone, title)
    return None


def push_main(clone: OperatorClone) -> bool:
    """Push main and return True, or return False if main is protected. Raises PushFailedError."""
    done = clone.run_git("push", "--quiet", "origin", "main")
    if done.returncode and not _PROTECTED.search(done.stderr):
        raise PushFailedError(
            f"the push to origin failed:\n{format_git_output(done)}\n"
            "fix the problem, then run the command again"
        )
    return done.returncode == 0


def affected_services(clone: OperatorClone, paths: Collection[str]) -> list[str]:
    """Return the assignments that HEAD changes by editing `paths`, or [] if the whole mesh is concerned."""
    if not paths or not all(path.startswith(_SERVICE_FOLDERS) for path in paths):
        return []
    try:
        change = plan_checkout(open_mesh(clone.folder, "HEAD"), "HEAD^")
    except UnresolvedCommitError:  # the commit fixes a refused main, so it releases earlier changes too
        return []
    assignments = {**change.base.mesh.assignments, **change.head.mesh.assignments}
    # Previews follow their module, but a broken one must not fail that module's release.
    awaited = {id_ for id_, each in assignments.items() if not each.disposable or each.at.file in paths}
    return sorted(change.plan.affected & awaited)


def _check_head(clone: OperatorClone, *, is_new: bool) -> None:
    """Check the commit itself, because uncommitted files can both hide and cause refusals."""
    head = open_mesh(clone.folder, "HEAD").fetched()
    checked = check_checkout(merge_with_deployed(head))
    if checked.refusals:
        raise CommitRefusedError(checked)
    if is_new and (passwords := _added_passwords(head)):
        raise CommitRefusedError(replace(checked, refusals=passwords))


def _added_passwords(head: Checkout) -> tuple[Refusal, ...]:
    """Return refusals for the plaintext passwords that HEAD adds. A warning would come too late."""

    def setting(warning: Refusal) -> tuple[object, ...]:
        return module_of(warning.subject), warning.at.keys  # without the node, which a move changes

    if not (found := plaintext_password_warnings(head.mesh)):
        return ()
    parent = open_mesh(head.folder, "HEAD^", quiet=True)
    known = set(map(setting, plaintext_password_warnings(parent.mesh)))
    added = [each for each in found if setting(each) not in known]
    override = Fix(f"if it is not a secret, commit the change with git, then run `{COMMIT_AND_SYNC}`")
    return tuple(replace(each, answers=(*each.answers, override)) for each in added)


def _uncommitted_mesh_files(clone: OperatorClone) -> set[str]:
    """Return the changed files of the mesh, without untracked strays that may hold secrets."""
    checkout, untracked = open_mesh(clone.folder, quiet=True), unadded_files(clone.folder)
    known = {*checkout.files, *open_tree(clone.folder, "HEAD").files}
    # A catalogue's digest covers even the files that no module reads.
    vendored = [path for path in untracked if path.startswith("catalogue/")]
    return known & {*clone.changed_paths("HEAD"), *mesh_files_among(checkout, untracked), *vendored}


def _is_squashed(clone: OperatorClone) -> bool:
    """Return whether main has this branch's changes but not its commits, so that further edits conflict."""
    clone.git("fetch", "--quiet", "origin", failed="cannot fetch from origin", fix="git fetch")
    edited = clone.changed_paths("origin/main...HEAD")
    return bool(edited) and edited.isdisjoint(clone.changed_paths("origin/main..HEAD"))
