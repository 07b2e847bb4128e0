"""Update the operator's clone before a command drafts its change."""

from __future__ import annotations

from contextlib import suppress

from msgspec import Struct

from gitmesh.app.edits.save_edits import is_dry_run
from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.publish.committed_change import CommittedChange, Recogniser
from gitmesh.app.publish.scratch import CompetingEditError, Scratch, temporary_worktree
from gitmesh.app.workspace.behind_main import merge_with
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.git_advice import (
    REBASE,
    local_rewrite_error,
    not_on_main_error,
    require_current_history,
)
from gitmesh.app.workspace.local_git import git_output
from gitmesh.app.workspace.mesh_forge import MOVE_TO_BRANCH, reviewed_forge
from gitmesh.app.workspace.operator_clone import FETCHED_MOVED_REF, OperatorClone
from gitmesh.app.workspace.origin import moved_origin_error
from gitmesh.assess.hint import git_node, new_address_command
from gitmesh.text.safe import safe


class Base(Struct, frozen=True):
    """The `branch` and `commit` from which a command drafts its change.

    `start` differs from `commit` if main has unpushed commits of an earlier run, which follow it. That
    happens when the operator merges a branch on which `add` has committed.
    """

    clone: OperatorClone
    branch: str
    commit: str
    start: str

    @classmethod
    def at_head(cls, clone: OperatorClone) -> Base:
        """Return the clone as it is. Publishing from there includes its unpushed commits."""
        head = clone.head()
        return cls(clone, clone.git("branch", "--show-current"), head, head)

    @property
    def unfinished(self) -> CommittedChange:
        """The change that an earlier run committed, and nobody has pushed. It is usually empty."""
        return CommittedChange(self.clone, self.start, self.commit)

    @property
    def is_simulated(self) -> bool:
        """Whether a dry run has left the clone behind `commit`, to which a real run would fast-forward it."""
        return is_dry_run() and self.clone.head() != self.commit

    def open_working_tree(self, *, quiet: bool = False) -> Checkout:
        """Open the working tree as it is, or would be, at `commit`."""
        tree = open_mesh(self.clone.folder, quiet=quiet)
        return merge_with(tree, self.commit) if self.is_simulated else tree


def prepare_clone(
    clone: OperatorClone,
    is_own: Recogniser | None = None,
    *,
    pull_request: bool = False,
    with_commits: bool = False,
) -> Base:
    """Update the current branch, or raise CommandError if a change to it could not be published.

    Unpushed commits are an obstacle, unless `is_own` recognises them, or `with_commits` or a `pull_request`
    for their branch is requested.
    """
    branch = clone.branch()
    _fetch_with_advice(clone)
    if marker := git_output(clone.folder, "rev-parse", "--verify", "--quiet", FETCHED_MOVED_REF):
        raise moved_origin_error(clone.folder, marker)
    require_current_history(clone.folder)
    if is_dry_run():
        return (
            _simulate_update(clone, is_own) if branch == "main" and not with_commits else Base.at_head(clone)
        )
    if branch == "main" and not with_commits:
        return _follow_main(clone, is_own)

    if branch == "main":
        with suppress(CommandError):  # the publisher merges edits of files that origin has changed too
            clone.fast_forward("origin/main")
    elif _is_squashed(clone):
        raise not_on_main_error(clone.folder, f"the branch {branch} is already merged; nothing was written")
    elif not pull_request:
        if not reviewed_forge(clone.folder):
            raise not_on_main_error(clone.folder, f"only main is deployed, but this clone is on {branch}")
        if not with_commits and clone.git("rev-list", "-1", "HEAD", "--not", "--remotes=origin"):
            raise CommandError(
                f"the branch {branch} has commits that are not pushed", "git push -u origin HEAD"
            )
    return Base.at_head(clone)


def _fetch_with_advice(clone: OperatorClone) -> None:
    try:
        clone.fetch()
    except CommandError as error:
        # An unsupported layout has no suggested command, and no new address would cure it.
        if not error.command or not (node := git_node(open_mesh(clone.folder, quiet=True).mesh)):
            raise
        moved = f"if the address of {node} has changed: {new_address_command(node)}"
        raise CommandError(f"{error.message}\n{moved}", error.command) from None


def update_main(clone: OperatorClone) -> Base:
    """Bring main up to date. Raise CommandError if it has unpushed commits."""
    if clone.branch() != "main":
        raise not_on_main_error(clone.folder)
    clone.fetch()
    require_current_history(clone.folder)
    return _follow_main(clone)


def _follow_main(clone: OperatorClone, is_own: Recogniser | None = None) -> Base:
    unpushed = clone.unpushed()
    head, main = clone.head(), clone.git("rev-parse", "origin/main")
    if not unpushed:
        clone.fast_forward(main)
        return Base(clone, "main", main, main)

    _require_own(clone, unpushed, is_own)
    warn(safe(f"continuing with the unpushed commit of an earlier run: {clone.subject(head)}"))
    if not clone.is_ancestor(main, head):
        head = _rebase_unfinished(clone, head, main)
    return Base(clone, "main", head, main)


def _simulate_update(clone: OperatorClone, is_own: Recogniser | None) -> Base:
    """Return the base that `_follow_main` would reach, without changing the clone."""
    main = git_output(clone.folder, "rev-parse", "--verify", "--quiet", "origin/main")
    if not main or clone.is_ancestor(main, "HEAD"):
        return Base.at_head(clone)
    if unpushed := clone.unpushed():
        _require_own(clone, unpushed, is_own)
        return Base.at_head(clone)  # the plan merges an earlier run's commits with the deployment
    return Base(clone, "main", main, main)


def _require_own(clone: OperatorClone, unpushed: list[str], is_own: Recogniser | None) -> None:
    others = [each for each in unpushed if not (is_own and is_own(CommittedChange(clone, f"{each}^", each)))]
    if others:
        raise unrelated_commits_error(clone, others)


def unrelated_commits_error(clone: OperatorClone, commits: list[str]) -> CommandError:
    listed = "".join(f"\n  {clone.subject(each)}" for each in commits)
    push = "git push" if clone.is_ancestor("origin/main", "HEAD") else f"{REBASE} && git push"
    message = f"main has unrelated commits that are not pushed yet:{listed}"
    if reviewed_forge(clone.folder):
        return CommandError(message, MOVE_TO_BRANCH)
    return local_rewrite_error(clone.folder) or CommandError(message, push)


def _rebase_unfinished(clone: OperatorClone, head: str, main: str) -> str:
    """Move an earlier run's commits on top of origin's main, and return the new head."""
    with temporary_worktree(clone, head) as worktree:
        scratch = Scratch(clone, worktree, clone.git("merge-base", head, main))
        try:
            scratch.follow(main)
        except CompetingEditError as error:
            drop = "git reset --keep origin/main  # drops the commit of the earlier run"
            raise CommandError(error.message, drop) from None
        rebased = scratch.head
    clone.replace_head(head, rebased)
    return rebased


def _is_squashed(clone: OperatorClone) -> bool:
    """Return whether main has this branch's changes but not its commits, so that further edits conflict."""
    edited = clone.changed_paths("origin/main...HEAD")
    return bool(edited) and edited.isdisjoint(clone.changed_paths("origin/main..HEAD"))
