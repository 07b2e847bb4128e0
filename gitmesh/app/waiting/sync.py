"""Deploy main now, and wait for the outcome."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.checks.edited_tags import describe_edited_tag
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.log import warn
from gitmesh.app.nodes.site import Site, expect_sites
from gitmesh.app.publish.edit_scope import uncommitted_mesh_files
from gitmesh.app.publish.pull_requests import unmerged_requests
from gitmesh.app.status.pinned_tags import with_pinned_tags
from gitmesh.app.status.published import open_readable
from gitmesh.app.status.query import expiry_error, filter_status, status_errors
from gitmesh.app.waiting.await_deployment import await_deployment
from gitmesh.app.waiting.pushed_change import sites_of, tolerating_earlier_failures, with_commit
from gitmesh.app.waiting.shared_failure import inherited_services
from gitmesh.app.waiting.sync_rounds import Polling
from gitmesh.app.workspace.checkout import Checkout, find_mesh_folder, open_mesh
from gitmesh.app.workspace.clone_layout import warn_about_layout
from gitmesh.app.workspace.deploy_hints import PUSH_AND_SYNC, publish_command
from gitmesh.app.workspace.git_advice import PULL, local_rewrite_error, require_current_history
from gitmesh.app.workspace.local_git import git_output, has_uncommitted, last_seen_commit
from gitmesh.app.workspace.mesh_forge import MOVE_TO_BRANCH, reviewed_forge
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.expectation import Expectation
from gitmesh.assess.overview import Overview
from gitmesh.assess.status import MeshStatus
from gitmesh.assess.verdict import ChangeState, ChangeVerdict
from gitmesh.core.model.condition import MAIN
from gitmesh.core.model.ids import module_of
from gitmesh.text.safe import safe
from gitmesh.text.wording import join_with_and

_LISTED_FILES = 2


class SyncRequest(Struct, frozen=True, kw_only=True):
    """A sync of `names`, or of the whole mesh. With None, it only waits until main is deployed."""

    names: Sequence[str] | None = ()
    is_pushed: bool = False
    """Whether the command has published the clone's commit, which is then expected."""
    image: str = ""
    """An image that the commit must still run, even if an earlier one pinned it."""
    paused: str = ""
    """A node that main is meant to pause."""
    tolerates_earlier: bool = False
    only_serving: Collection[str] = ()
    awaits_reporting_nodes: bool = False


def sync_mesh(
    repo: Path | None, request: SyncRequest, minutes: int, on_waiting: Callable[[str], None]
) -> ChangeVerdict:
    """Deploy main, and return the verdict on its health. Raises `CommandError`."""
    checkout = open_readable(repo)
    _check_pushed(checkout.folder)
    with status_errors(repo):
        verdict = _await_request(checkout, request, minutes, on_waiting)
        main = checkout.fetched()  # later edits are checked against the record in the clone
        if verdict.is_done and (inherited := inherited_services(main, verdict.expected)):
            names, only_serving = (
                [*verdict.expected.names, *inherited],
                {*request.only_serving} - {*inherited},
            )
            wider = replace(request, names=names, only_serving=only_serving)
            verdict = _await_request(checkout, wider, minutes, on_waiting)
        status = verdict.status
        if verdict.is_deployed and verdict.state is not ChangeState.SUPERSEDED:
            _check_names(checkout.folder, status, request.names or ())  # a new service is unknown until then
            if status.stale:
                raise expiry_error(status)
        _warn_about_edited_tags(status, checkout)
    if requests := unmerged_requests(checkout.folder):
        warn(safe(f"note: open pull requests are not deployed until they are merged: {' '.join(requests)}"))
    return verdict


def _await_request(
    checkout: Checkout, request: SyncRequest, minutes: int, on_waiting: Callable[[str], None]
) -> ChangeVerdict:
    expected, sites = _expect(checkout, request)
    return await_deployment(checkout, expected, minutes, on_waiting, Polling(sites=sites))


def _expect(checkout: Checkout, request: SyncRequest) -> tuple[Expectation, dict[str, Site]]:
    """Return the expectation and its sites. They follow from origin's main, whatever the clone has."""
    clone = OperatorClone(checkout.folder)
    # A command that had nothing to push may run on another branch.
    commit = clone.head() if request.is_pushed and clone.is_ancestor("HEAD", "origin/main") else ""
    if not commit:
        checkout.fetched()  # the clone may lack a merged pull request
    revision = commit or last_seen_commit(checkout.folder, MAIN)
    main = open_mesh(checkout.folder, revision, like=checkout) if revision else checkout
    if request.names is None:
        return Expectation(commit=commit, concerning=(), awaits_timers=False), {}
    sites = sites_of(main, request.names)
    expected = Expectation(
        names=request.names,
        healthy=True,
        sites=expect_sites(sites),
        paused=request.paused,
        only_serving=request.only_serving,
        awaits_timers=False,
        awaits_reporting_nodes=request.awaits_reporting_nodes,
    )
    if request.tolerates_earlier:
        expected = tolerating_earlier_failures(expected, main.mesh)
    return with_commit(expected, main, commit, request.image) if commit else expected, sites


def _check_names(folder: Path, status: MeshStatus, names: Sequence[str]) -> None:
    """Raise `UsageError` for an unknown name. A removed service stays known, to wait for its removal."""
    try:
        filter_status(Overview(status, ()), names)
    except UsageError:
        log = git_output(
            folder, "log", "--name-only", "--format=", "origin/main", "--", "assignments", "spreads"
        )
        files = map(Path, (log or "").split())
        former = {name for each in files for name in (each.stem, f"{each.stem}@{each.parent.name}")}
        filter_status(Overview(status, ()), [each for each in names if each not in former])


def _warn_about_edited_tags(status: MeshStatus, checkout: Checkout) -> None:
    services = with_pinned_tags(status, checkout).services
    by_module = {module_of(id_): facts for id_, facts in services.items()}
    for module, facts in sorted(by_module.items()):
        for image, earlier in facts.pinned_tags.items():
            problem = safe(describe_edited_tag(image, earlier))
            warn(f"warning: {problem}\n  try: gitmesh image pin {module}")


def unpublished_work(repo: Path | None) -> str:
    """Return a clause about the clone's work that a sync does not deploy, or ""."""
    folder = find_mesh_folder(repo, None)
    paths = sorted(uncommitted_mesh_files(OperatorClone(folder))) if has_uncommitted(folder) else []
    edits = f"your uncommitted edits to {join_with_and(paths, _LISTED_FILES)}" if paths else ""
    if git_output(folder, "rev-list", "-1", "origin/main..HEAD", "--"):
        # A squash merge may have deployed their content.
        return "this branch has commits that are not on main" + (edits and f", and {edits} are not deployed")
    return edits and f"{edits} are not deployed until you run `{publish_command()}`"


def _check_pushed(folder: Path) -> None:
    """Raise `CommandError` for unpushed commits on main."""
    warn_about_layout(folder)
    is_ahead = git_output(folder, "rev-list", "-1", "origin/main..HEAD", "--")
    if is_ahead and git_output(folder, "branch", "--show-current") == MAIN:
        raise _unpushed_error(folder)


def _unpushed_error(folder: Path) -> CommandError:
    """Return an error that suggests a push only if origin is likely to accept it."""
    OperatorClone(folder).fetch()  # a push may otherwise restore commits that origin has just discarded
    require_current_history(folder)
    if reviewed_forge(folder):
        return CommandError("main has commits that are not on the forge", MOVE_TO_BRANCH)
    head, push = open_mesh(folder, "HEAD").fetched(), PUSH_AND_SYNC
    if git_output(folder, "rev-list", "-1", "HEAD..origin/main", "--"):
        behind = CommandError("main has unpushed commits and is behind origin", f"{PULL} && {push}")
        return local_rewrite_error(folder) or behind
    if head.resolve()[1]:
        return CommandError("main has unpushed commits that would be refused", "gitmesh check")
    return CommandError("main has commits that are not pushed", push)
