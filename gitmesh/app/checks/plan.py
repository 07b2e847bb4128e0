"""Compare two versions of the mesh and plan the changes on each node (G2, G4)."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.checks.check import check_checkout
from gitmesh.app.checks.edited_tags import edited_tag_warnings
from gitmesh.app.checks.mesh_warnings import mesh_warnings, replayed_handed_files, reverted_handed_files
from gitmesh.app.checks.outdated_copies import outdated_copy_warnings
from gitmesh.app.checks.plaintext_passwords import plaintext_password_warnings
from gitmesh.app.checks.trust_changes import with_trust_changes
from gitmesh.app.checks.unread_files import with_unread_files
from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.workspace.behind_main import merge_with_deployed
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.git_advice import fetch_command
from gitmesh.core.model.refusal import CANNOT_RUN, Refusal, sort_refusals
from gitmesh.core.plan.mesh_plan import MeshPlan, plan_mesh
from gitmesh.core.plan.stages import may_have_rollouts
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.deploy.resolve_commit import compose_or_refuse
from gitmesh.repo.git.approved_commit import approved_commit, default_base_revision, fetch_deployed
from gitmesh.repo.git.run import query_git
from gitmesh.text.safe import safe

_NOT_FETCHED = "; origin could not be fetched, so part of this plan may already be deployed: git fetch"


class UnresolvedCommitError(Exception):
    """One `side` of a plan, "base" or "head", does not resolve."""

    def __init__(self, side: str, checkout: Checkout, refusals: tuple[Refusal, ...]) -> None:
        super().__init__(side)
        self.side, self.checkout, self.refusals = side, checkout, refusals


class PlannedChange(Struct, frozen=True):
    """The plan from `base` to `head`, with its edited tags and the warnings that only `head` has."""

    base: Checkout
    head: Checkout
    plan: MeshPlan
    warnings: tuple[Refusal, ...]

    def with_all_files(self) -> PlannedChange:
        """Add the risks of the files outside the mesh, which a command's own edit lacks. Raises RepoError."""
        return replace(self, plan=with_unread_files(self.plan, self.base, self.head))

    def require_current_record(self) -> None:
        """Raise CommandError if the plan may lack risks, because the last deployment is unknown."""
        branch = self.head.mesh.branch
        if self.head.fetch_failed or self.head.may_lack_record:
            only_record = shlex.join(("git", "fetch", "origin", f"{branch}:refs/remotes/origin/{branch}"))
            raise CommandError(
                f"the risks cannot be judged, because origin's branch `{branch}` was not fetched",
                # gitmesh's own fetch keeps failing until git has fetched a rewritten main.
                fetch_command(self.head.folder) if self.head.fetch_failed else only_record,
            )


def plan_revisions(
    repo: Path | None, base: str | None, head: str | None, on_progress: Callable[[str], None]
) -> PlannedChange:
    """Plan the change from `base` (default: the deployed commit) to `head` (default: the working tree)."""
    on_progress("reading head")
    new = open_mesh(repo, head, quiet=True)
    if base and (".." in base or base in (f"origin/{new.mesh.branch}", *new.mesh.assignments)):
        message = (
            f"`{base}` is not a commit of the mesh's configuration\n"
            "  omit BASE to compare against the deployed commit"
        )
        raise CommandError(message, "gitmesh plan [BASE [HEAD]]")
    if base is None:
        on_progress("fetching origin")
        new = new if new.refused else new.fetched(_NOT_FETCHED)
    elif reverted_handed_files(new):
        # A revert takes effect only if the value that it replaces was never deployed.
        fetch_deployed(new.folder, new.mesh.branch)
    if base is None and head is None:
        new = merge_with_deployed(new)
    change = plan_checkout(new, base, on_progress).with_all_files()
    if base and _have_diverged(change.base, change.head):
        undone = f"`{base}` has commits that this branch lacks, so the plan shows them as undone"
        warn(safe(f"warning: {undone}; omit both commits to compare as if merged"))
    return change


def _have_diverged(base: Checkout, head: Checkout) -> bool:
    """Return whether each side has commits that the other lacks."""
    commits = query_git(
        head.folder, "rev-list", "--left-right", "--count", f"{base.commit}...{head.commit or 'HEAD'}"
    )
    return commits.returncode == 0 and all(map(int, commits.stdout.split()))


def plan_checkout(
    new: Checkout, base: str | None, on_progress: Callable[[str], None] = lambda _: None
) -> PlannedChange:
    """Plan the change from the revision `base` (default: the deployed commit) to `new`.

    Raises UnresolvedCommitError, CommandError and RepoError.
    """
    deployed = None if base else approved_commit(new.deployed_in or new.folder, new.mesh.branch)
    base = base or deployed or ("origin/main" if new.commit else default_base_revision(new.folder))
    on_progress("reading base")
    old = replace(open_mesh(new.folder, base, like=new), where=new.where)
    return compare_checkouts(old, new, on_progress, is_deployed=base == deployed)


def compare_checkouts(
    old: Checkout,
    new: Checkout,
    on_progress: Callable[[str], None] = lambda _: None,
    *,
    is_deployed: bool = False,
) -> PlannedChange:
    """Plan the change from `old`, which may be the deployed commit, to `new`. Raises like `plan_checkout`."""
    on_progress("resolving base")
    # The deployed commit may fail a check from a newer release, and its fix needs a plan too.
    before = resolve(old.mesh, old.record, validate=False) if is_deployed else old.resolve()[0]
    counted = old.refused if is_deployed and before.complete else old.resolve()[1]
    if {each.code for each in counted} - CANNOT_RUN:
        raise UnresolvedCommitError("base", old, old.resolve()[1])
    # Resolve head with base's allocations, or it could allocate the same port again.
    new = replace(new, record=before.record)
    on_progress("resolving head")
    checked = check_checkout(new, only_plans=True)
    if checked.refusals:
        raise UnresolvedCommitError("head", new, checked.refusals)
    after = checked.resolution
    on_progress("comparing")
    warnings = _warnings_of(new, after)
    if {each.code for each in warnings} & {each.code for each in after.warnings}:
        before = replace(before, warnings=old.resolve()[0].warnings)  # these need the skipped validation
    known = (
        {(each.subject, each.message) for each in _warnings_of(old, before)}
        if warnings and not old.refused
        else set()
    )
    if kept := _ineffective_handed_files(old, new):
        after = new.with_files(kept).resolve()[0]
    added = [each for each in warnings if (each.subject, each.message) not in known]
    new_warnings = sort_refusals([*added, *edited_tag_warnings(new), *outdated_copy_warnings(old, new)])
    published, has_rollouts = None, may_have_rollouts(old.mesh) or may_have_rollouts(new.mesh)
    if has_rollouts and old.commit == approved_commit(new.folder, new.mesh.branch):
        from gitmesh.deploy.snapshots import read_fetched  # lazy: only rollouts need the history

        published = read_fetched(new.folder, new.mesh.branch)
    try:
        plan = plan_mesh(before, after, published)
    except Exception:  # a repair needs to know which side the controller refuses for this error
        for side, checkout, resolution in (("base", old, before), ("head", new, after)):
            if refusals := compose_or_refuse(resolution, checkout.files)[1]:
                raise UnresolvedCommitError(side, checkout, refusals) from None
        raise
    return PlannedChange(old, new, with_trust_changes(plan, old.files, new.files), new_warnings)


def _warnings_of(checkout: Checkout, resolution: Resolution) -> list[Refusal]:
    return [*mesh_warnings(checkout, resolution), *plaintext_password_warnings(checkout.mesh)]


def _ineffective_handed_files(old: Checkout, new: Checkout) -> dict[str, bytes]:
    """Return the `old` content of each handed file whose change leaves the vault's value as it is."""
    if old.mesh.handed == new.mesh.handed:
        return {}
    before, after = replayed_handed_files(old), replayed_handed_files(new)
    return {
        path: old.files[path]
        for path in {*before, *after} & old.files.keys() & new.files.keys()
        if before.get(path, old.files[path]) == after.get(path, new.files[path])
    }
