"""Plan a change that is not committed yet."""

from __future__ import annotations

from contextlib import suppress

from msgspec import Struct

from gitmesh.app.checks.check import CheckedMesh, check_checkout
from gitmesh.app.checks.plan import UnresolvedCommitError, compare_checkouts, plan_checkout
from gitmesh.app.edits.save_edits import Changes
from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.core.plan.mesh_plan import MeshPlan
from gitmesh.core.plan.risks import Category
from gitmesh.repo.git.run import RepoError


class ChangePlan(Struct, frozen=True):
    """The check of a changed mesh. It has no `plan` if it is refused, or if no earlier version resolves."""

    checked: CheckedMesh
    plan: MeshPlan | None = None
    warnings: tuple[Refusal, ...] = ()

    @property
    def may_lose_data(self) -> bool:
        return self.plan is None or any(each.kind.category is Category.DATA for each in self.plan.risks)


def plan_change(before: Checkout, changes: Changes) -> ChangePlan:
    """Plan `changes` to `before`. If they repair a refused mesh, compare with the deployment instead."""
    after = before.with_files(changes)
    checked, planned = check_checkout(after), None
    if checked.refusals:
        return ChangePlan(checked)
    try:
        planned = compare_checkouts(before, after)
    except UnresolvedCommitError:
        with suppress(UnresolvedCommitError, CommandError, RepoError):
            planned = plan_checkout(after, None)
    if planned is None:
        return ChangePlan(checked)
    return ChangePlan(
        checked, planned.plan, tuple(each for each in planned.warnings if _is_new(each, changes))
    )


def _is_new(warning: Refusal, changes: Changes) -> bool:
    """Leave out the untracked files that the commit will add, and tags that an earlier change edited."""
    if warning.code is Code.IMAGE_DIFFERS:
        return warning.at.file in changes
    return warning.code is not Code.FILE_MISSING
