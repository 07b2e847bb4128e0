"""The only code that commits and pushes a change to an existing mesh.

The commit is built in a temporary worktree, and the clone changes only once origin has the commit. After a
failure or Ctrl-C, the operator's files, index and branches are therefore as they were.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path

from msgspec import Struct

from gitmesh.app.edits.save_edits import Changes, changes_between, is_dry_run, stop_if_dry_run
from gitmesh.app.errors import CommandError
from gitmesh.app.log import if_interrupted, warn
from gitmesh.app.publish.base import Base, unrelated_commits_error
from gitmesh.app.publish.commit_check import CommitRefusedError, check_commit, check_files, new_warnings
from gitmesh.app.publish.committed_change import CommittedChange
from gitmesh.app.publish.pull_requests import PushedBranch, ensure_pull_request, name_proposal
from gitmesh.app.publish.scratch import Scratch, temporary_worktree
from gitmesh.app.workspace.behind_main import merge_with_deployed
from gitmesh.app.workspace.checkout import Checkout, open_mesh, open_settings
from gitmesh.app.workspace.git_advice import require_current_history
from gitmesh.app.workspace.local_git import git_output
from gitmesh.app.workspace.operator_clone import OperatorClone, format_git_output
from gitmesh.fsops import RootDir
from gitmesh.repo.conversions.releases import names_old_release
from gitmesh.repo.git.approved_commit import approved_commit, fetch_deployed
from gitmesh.text.program_errors import compile_phrases

_CONTINUES = "what was pushed is on main, and its deployment continues"
_ON_BRANCH = "this change is only on the branch {}; to open its pull request, run the command again"
_PUSH_ATTEMPTS = 5
_PROTECTED = compile_phrases("protected branch(?:es)?", "(?:pull|merge) requests?", "error: GH0(?:06|13)")
"""Matches a push to a protected branch being rejected by GitHub, GitLab, Gitea or Forgejo."""
_HOST_IS_FULL = re.compile(
    r"remote: .*(?:No space left on device|Disk quota exceeded)|unable to create temporary object directory"
)
_FULL_HOST_ADVICE = (
    "the git host's disk seems to be full, so no change can be pushed, not even a purge\n"
    "on that machine, stop what is filling it, and run: "
    "sudo journalctl --vacuum-size=20M; sudo apt-get clean\n"
    "then run the command again; for more ways to free space, see `gitmesh explain disk-full`"
)
_PUSH_LINK = re.compile(r"^remote: +(https?://\S+/(?:pulls?|compare|merge_requests)/\S+)", re.MULTILINE)


class MeshChange(Struct, frozen=True):
    """The subject and the files of one commit. The working tree may already have the `files`."""

    title: str
    files: Changes
    drafts: Changes = {}
    """Uncommitted versions of `files` that the change supersedes."""
    must_resolve: bool = True
    pull_request: bool = False
    """Whether to open a pull request even if main is not protected."""
    label: str = ""
    """Words by which a later command recognises the pull request, unless it is for the operator's branch."""
    is_reviewed: bool = False
    """Whether the operator has seen and accepted the plan, with its warnings."""
    subject: str = ""
    """What a question calls the change, if it is not the one that the operator asked for."""
    details: str = ""
    """The body of the commit, with which its pull request also starts."""

    @property
    def message(self) -> str:
        return f"{self.title}\n\n{self.details}".rstrip()


Reviewer = Callable[[Base, MeshChange], MeshChange]
"""A function that returns a change as the operator wants it published, or raises CommandError."""
_reviewer: ContextVar[Reviewer] = ContextVar("reviewer")


class PushFailedError(CommandError):
    """Origin is unreachable, or rejected the push for a reason other than the protection of main."""


class _OvertakenError(PushFailedError):
    """The branch has commits that the clone lacks."""


class _ProtectedError(PushFailedError):
    """The branch accepts only pull requests."""


@contextmanager
def reviewing(reviewer: Reviewer) -> Iterator[None]:
    """Pass every change that the block publishes to `reviewer` first."""
    token = _reviewer.set(reviewer)
    try:
        yield
    finally:
        _reviewer.reset(token)


def review_change(base: Base, change: MeshChange) -> MeshChange:
    """End a dry run, or have the change reviewed. Call this before any effect that precedes `publish`."""
    if is_dry_run() or names_old_release(open_settings(base.clone.folder).mesh):
        stop_if_dry_run(*as_edit(base, change))
    reviewer = _reviewer.get(None)
    if reviewer is None or change.is_reviewed or _is_on_origin(base, change):
        return change
    return reviewer(base, change)


def as_edit(base: Base, change: MeshChange) -> tuple[Checkout, Changes]:
    """Return origin's mesh, and what the change and any unpushed commits alter in it."""
    clone = base.clone
    require_separable(base, change)
    check_files(base, change.files)
    fork = git_output(clone.folder, "merge-base", base.commit, "origin/main")
    before = open_mesh(clone.folder, fork or base.commit)
    after = open_mesh(clone.folder, base.commit, like=before).with_files(change.files)
    before, after = merge_with_deployed(before), merge_with_deployed(after)
    return before, changes_between(before, after)


def _is_on_origin(base: Base, change: MeshChange) -> bool:
    return not change.files and base.clone.is_ancestor(base.commit, "origin/main")


def publish(base: Base, change: MeshChange) -> PushedBranch | None:
    """Commit and push a change. Return its pull request, or None if origin's main has the change.

    Raises `CommitRefusedError`, `CompetingEditError`, `PushFailedError` and `CommandError`.
    """
    clone, change = base.clone, review_change(base, change)
    if _is_on_origin(base, change):
        if_interrupted(_CONTINUES)
        return None
    require_separable(base, change)
    check_files(base, change.files)
    with temporary_worktree(clone, base.commit) as worktree:
        scratch = Scratch(clone, worktree, base.start)
        scratch.commit(change.message, change.files)
        branch, link = _push_with_retries(base, scratch, change)
        if_interrupted(_CONTINUES if branch == "main" else _ON_BRANCH.format(branch))
        commit = scratch.head

    discard_own_files(clone, change)
    if branch == base.branch:
        _advance_clone(base, commit)
    elif clone.head() == base.commit:  # the pull request has taken any unpushed commits
        clone.replace_head(base.commit, clone.git("merge-base", base.commit, "origin/main"))
    if branch == "main":
        return None
    label = change.label if base.branch == "main" else ""
    own = _pushed_equivalent(clone, branch, commit) if label else commit
    return ensure_pull_request(
        clone.folder, branch, change.title, link, label=label, commit=own, details=change.details
    )


def commit_without_push(base: Base, change: MeshChange) -> None:
    """Check a change and commit it to the current branch. Raises like `publish`."""
    require_separable(base, change)
    check_files(base, change.files)
    with temporary_worktree(base.clone, base.commit) as worktree:
        scratch = Scratch(base.clone, worktree, base.start)
        scratch.commit(change.message, change.files)
        commit = scratch.head
    check_commit(CommittedChange(base.clone, base.start, commit), must_resolve=change.must_resolve)
    discard_own_files(base.clone, change)
    base.clone.fast_forward(commit)


def require_separable(base: Base, change: MeshChange) -> None:
    """Raise CommandError if the operator's work, which may be newer than `base`, is in the change's way."""
    clone = base.clone
    if clone.git("branch", "--show-current") != base.branch:
        message = f"this clone has left the branch {base.branch}; nothing was pushed"
        raise CommandError(message, f"git switch {base.branch}")
    if commits := clone.git("rev-list", "HEAD", "--not", base.commit, "--remotes=origin").split():
        raise unrelated_commits_error(clone, commits)
    uncommitted = clone.uncommitted() & change.files.keys()
    if edited := sorted(path for path in uncommitted if not _is_own_file(clone, path, change)):
        message = f"there are uncommitted changes in {', '.join(edited)}; nothing was pushed"
        raise CommandError(f"{message}\ndeploy or stash them, then run the command again", "git status")
    added = [path for path, content in change.files.items() if content is not None]
    if added and (ignored := clone.run_git("check-ignore", "--", *added).stdout.split()):
        message = f"git ignores {', '.join(ignored)}, which this change needs; nothing was pushed"
        raise CommandError(message, f"git check-ignore --verbose {ignored[0]}")


def discard_own_files(clone: OperatorClone, change: MeshChange) -> None:
    """Remove the change from the working tree, except from files that the operator has edited since."""
    uncommitted = clone.uncommitted() & change.files.keys()
    clone.discard([path for path in uncommitted if _is_own_file(clone, path, change)])


def files_on_disk(folder: Path, paths: Collection[str]) -> dict[str, bytes | None]:
    """Return the working tree's versions of `paths`. Raise CommandError for a symbolic link."""
    for path in paths:
        if (folder / path).is_symlink():
            raise CommandError(f"{path} is a symbolic link; nothing was pushed", "gitmesh check")
    with RootDir(folder) as root:
        return {path: root.read_if_there(path) for path in sorted(paths)}


def _is_own_file(clone: OperatorClone, path: str, change: MeshChange) -> bool:
    """Return whether the file has the change's content or a draft of it. Git may convert line endings."""
    own = [change.files[path], change.drafts.get(path, change.files[path])]
    on_disk = files_on_disk(clone.folder, {path})[path]
    return _with_unix_newlines(on_disk) in map(_with_unix_newlines, own)


def _with_unix_newlines(content: bytes | None) -> bytes | None:
    return content and content.replace(b"\r\n", b"\n")


def _push_with_retries(base: Base, scratch: Scratch, change: MeshChange) -> tuple[str, str | None]:
    """Check and push the commit, again after each competing push. Return like `_push_or_propose`."""
    clone, upstream = base.clone, f"refs/remotes/origin/{base.branch}"
    deploy_branch = open_settings(clone.folder).mesh.branch
    # The check needs the current record. If the clone has that of main, a push reveals any newer main.
    is_direct = base.branch == "main" and not change.pull_request
    approved = approved_commit(clone.folder, deploy_branch)
    skips_fetch = is_direct and approved == base.start and clone.is_ancestor(upstream, base.start)
    attempts_left, has_warned = _PUSH_ATTEMPTS, change.is_reviewed
    while True:
        attempts_left -= 1
        if not skips_fetch:
            fetch_deployed(clone.folder, deploy_branch)
        require_current_history(clone.folder, quiet=True)
        if seen := git_output(clone.folder, "rev-parse", "--verify", upstream):
            scratch.follow(seen)
        commit = scratch.head
        try:
            checked = check_commit(
                CommittedChange(clone, scratch.start, commit), must_resolve=change.must_resolve
            )
            for line in () if has_warned or checked is None else new_warnings(checked):
                warn(line)
            has_warned = True
            return _push_or_propose(base, commit, change)
        except CommitRefusedError:
            # A later deployment of the same commit may have confirmed the end of a move.
            if not skips_fetch:
                raise
        except PushFailedError as error:
            fetched = clone.run_git("fetch", "--quiet", "origin")
            if fetched.returncode and isinstance(error, _OvertakenError):
                problem = f"origin has new commits, which could not be fetched:\n{format_git_output(fetched)}"
                raise PushFailedError(f"{problem}\nnothing was pushed; run the command again") from None
            was_overtaken = git_output(clone.folder, "rev-parse", "--verify", upstream) != seen
            if not (was_overtaken and attempts_left > 0):
                raise
        skips_fetch = False


def _push_or_propose(base: Base, commit: str, change: MeshChange) -> tuple[str, str | None]:
    """Return the branch that received `commit`, and the page that origin suggests for its pull request."""
    clone = base.clone
    if base.branch != "main":
        link = _push(clone, commit, base.branch)
        clone.run_git("branch", "--quiet", f"--set-upstream-to=origin/{base.branch}")
        return base.branch, link
    if clone.is_ancestor(commit, "origin/main"):  # someone else made the same change
        return "main", None
    if not change.pull_request:
        try:
            return "main", _push(clone, commit, "main")
        except _ProtectedError:
            pass

    branch = name_proposal(clone, commit, change.title)
    # A branch of that name has the same change, and possibly later corrections.
    tracking = f"refs/remotes/origin/{branch}"
    fetched = clone.run_git("fetch", "--quiet", "origin", f"+refs/heads/{branch}:{tracking}")
    existing = None if fetched.returncode else clone.git("rev-parse", tracking)
    link = None if existing else _push(clone, commit, branch)
    if not git_output(clone.folder, "branch", "--list", branch):
        clone.git("branch", "--no-track", branch, existing or commit)
    clone.run_git("branch", "--quiet", f"--set-upstream-to=origin/{branch}", branch)
    return branch, link


def _pushed_equivalent(clone: OperatorClone, branch: str, commit: str) -> str:
    """Return the branch's tip if an earlier run pushed the same change there, or else `commit`."""
    tip = git_output(clone.folder, "rev-parse", "--verify", f"refs/remotes/origin/{branch}") or commit
    theirs, ours = (clone.git("rev-parse", f"{each}^@", f"{each}^{{tree}}") for each in (tip, commit))
    return tip if theirs == ours else commit


def _push(clone: OperatorClone, commit: str, branch: str) -> str | None:
    """Push by commit ID, because the operator may add commits to a branch at any time."""
    if_interrupted(f"the push to {branch} may have succeeded; try: gitmesh status")
    done = clone.run_git("push", "--quiet", "origin", f"{commit}:refs/heads/{branch}")
    if done.returncode:
        error = _OvertakenError if "(fetch first)" in done.stderr else PushFailedError
        error = _ProtectedError if _PROTECTED.search(done.stderr) else error
        advice = "fix the problem, then run the command again"
        if _HOST_IS_FULL.search(done.stderr):
            advice = _FULL_HOST_ADVICE
        raise error(f"the push to origin failed:\n{format_git_output(done)}\n{advice}")
    return next(iter(_PUSH_LINK.findall(done.stderr)), None)


def _advance_clone(base: Base, commit: str) -> None:
    """Move the clone's branch to the pushed commit, which may include rebased commits of an earlier run."""
    clone = base.clone
    if clone.git("branch", "--show-current") != base.branch:
        raise CommandError(f"the change is pushed, but this clone has left the branch {base.branch}")
    try:
        if clone.head() == base.commit and not clone.is_ancestor(base.commit, commit):
            clone.replace_head(base.commit, commit)
        else:
            clone.fast_forward(commit)
    except CommandError as error:
        raise CommandError(f"the change is pushed, but {error.message}", error.command) from None
