"""Find the changes that share the result of a pushed commit, because they were deployed with it."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.status.change_steps import ChangeSteps, overlap
from gitmesh.app.waiting.merge_scope import find_scope, with_listed_commits
from gitmesh.app.waiting.pushed_change import deployment_history, describe_commit, main_before
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.assess.expectation import Expectation
from gitmesh.assess.merge_result import (
    MergeScope,
    is_failure,
    rollback_command,
    services_to_roll_back,
    with_changes_across_calls,
)
from gitmesh.assess.verdict import ChangeState, ChangeVerdict, SharedFailure
from gitmesh.repo.git.log import main_line
from gitmesh.repo.git.run import RepoError


def with_shared_failure(verdict: ChangeVerdict, folder: Path) -> ChangeVerdict:
    """Add the changes that may have caused a failure as well. An unreadable history leaves it as it is."""
    if verdict.state is not ChangeState.FAILED or not (verdict.expected.commit and verdict.is_deployed):
        return verdict
    scope, commit = MergeScope(), verdict.expected.commit
    with suppress(RepoError):
        main = open_mesh(folder, commit, quiet=True).fetched()
        scope = _scope_among_other_commits(main, commit)
    overview = verdict.overview
    problems = (each.condition for each in overview.causes if each not in verdict.selection.earlier)
    failures = list(filter(is_failure, problems))
    scope = with_changes_across_calls(scope, failures, verdict.status)
    if not scope.together:
        return verdict
    leads = services_to_roll_back(scope, failures, verdict.status)
    with suppress(RepoError):
        scope = with_listed_commits(scope, leads, deployment_history(main))
    shared = SharedFailure(
        changes={each: describe_commit(folder, each) for each in scope.together},
        commands=[
            f"{rollback_command(scope, id_)} --sync" for id_ in leads if id_ not in overview.advised_rollbacks
        ],
    )
    return replace(verdict, shared_failure=shared)


def inherited_services(main: Checkout, expected: Expectation) -> list[str]:
    """Return the services of the changes that the commit supersedes, unless `expected` covers them.

    `main` must have fetched the commit's deployment. Raises `RepoError`.
    """
    if not (expected.commit and expected.names):
        return []
    scope, named = (
        _scope_among_other_commits(main, expected.commit),
        {*expected.names} - {*expected.only_serving},
    )
    return [id_ for id_ in scope.services if scope.together and not overlap([id_], named)]


def _scope_among_other_commits(main: Checkout, commit: str) -> MergeScope:
    """Return the scope of `commit`, or an empty one if it was deployed alone."""
    folder, history = main.folder, deployment_history(main)
    base, approval = main_before(folder, commit), history.first_approval(commit)
    previous = history.commit_before(approval) if approval else ""
    if not (approval and previous) or base == commit or (previous, approval.commit) == (base, commit):
        return MergeScope()
    boundaries = {*main_line(folder, previous, base), commit, *main_line(folder, commit, approval.commit)}
    changes = ChangeSteps(folder, history, boundaries)
    return find_scope(changes, approval, changes.of_deployment(approval, base, commit), commit)
