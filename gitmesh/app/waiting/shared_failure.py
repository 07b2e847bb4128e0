"""Find the earlier changes that share the failure of a pushed commit, because they were deployed with it."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.status.change_steps import ChangeSteps
from gitmesh.app.waiting.merge_scope import find_scope
from gitmesh.app.waiting.pushed_change import deployment_history, describe_commit, main_before
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.merge_result import MergeScope, is_failure, rollback_command, services_to_roll_back
from gitmesh.assess.verdict import ChangeState, ChangeVerdict, SharedFailure
from gitmesh.repo.git.log import main_line
from gitmesh.repo.git.run import RepoError


def with_shared_failure(verdict: ChangeVerdict, folder: Path) -> ChangeVerdict:
    """Add the changes that may have caused a failure as well. An unreadable history leaves it as it is."""
    if verdict.state is not ChangeState.FAILED or not (verdict.expected.commit and verdict.is_deployed):
        return verdict
    scope = None
    with suppress(RepoError):
        scope = _scope_among_earlier_commits(folder, verdict.expected.commit)
    if scope is None or not scope.together:
        return verdict
    overview = verdict.overview
    problems = (each.condition for each in overview.causes if each not in verdict.selection.earlier)
    failures = list(filter(is_failure, problems))
    leads = services_to_roll_back(scope, failures, verdict.status)
    shared = SharedFailure(
        changes={each: describe_commit(folder, each) for each in scope.together},
        commands=[
            f"{rollback_command(scope, id_)} --sync" for id_ in leads if id_ not in overview.advised_rollbacks
        ],
    )
    return replace(verdict, shared_failure=shared)


def _scope_among_earlier_commits(folder: Path, commit: str) -> MergeScope | None:
    """Return the scope of `commit`, unless it is the first change of its deployment."""
    history = deployment_history(open_mesh(folder, commit, quiet=True).fetched())
    base, approval = main_before(folder, commit), history.first_approval(commit)
    if approval is None or base == commit or (previous := history.commit_before(approval)) in ("", base):
        return None
    boundaries = {*main_line(folder, previous, base), commit, *main_line(folder, commit, approval.commit)}
    changes = ChangeSteps(folder, history, boundaries)
    return find_scope(changes, approval, changes.of_deployment(approval, base, commit), commit)
