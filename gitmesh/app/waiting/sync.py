"""Deploy main now, and wait for the outcome."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from gitmesh.app.checks.edited_tags import describe_edited_tag
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.log import warn
from gitmesh.app.nodes.site import Site
from gitmesh.app.publish.pull_requests import unmerged_requests
from gitmesh.app.status.mesh_status import open_readable
from gitmesh.app.status.pinned_tags import with_pinned_tags
from gitmesh.app.status.query import expiry_error, filter_status, status_errors
from gitmesh.app.waiting.await_deployment import Outcome, await_deployment
from gitmesh.app.waiting.sync_rounds import Goal, Round, is_deployed
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.local_git import git_output, has_uncommitted, last_seen_commit
from gitmesh.app.workspace.mesh_forge import MOVE_TO_BRANCH, reviewed_forge
from gitmesh.app.workspace.origin import fetch_origin_state
from gitmesh.assess.overview import Overview
from gitmesh.assess.status import APPLIED, MeshStatus
from gitmesh.core.model.condition import MAIN
from gitmesh.core.model.ids import module_of
from gitmesh.repo.git.run import RepoError
from gitmesh.text.safe import safe

_PARALLEL_REQUESTS = 16


def sync_mesh(
    repo: Path | None,
    names: Sequence[str],
    minutes: int,
    on_waiting: Callable[[str], None],
    *,
    judges_change: bool = False,
) -> tuple[Outcome, Round]:
    """Return the outcome and the last round. Raises `CommandError`."""
    checkout = open_readable(repo)
    _check_pushed(checkout.folder)
    with status_errors(repo):
        result = await_deployment(checkout, Goal(names, judges_change=judges_change), minutes, on_waiting)
        status = result.last.status
        checkout.fetched()  # later edits are checked against the record in the clone
        if is_deployed(status):  # a new service is unknown until then
            _check_names(checkout.folder, status, names)
            if status.stale:
                raise expiry_error(status)
            if status.commit != last_seen_commit(checkout.folder, MAIN):
                # Status assumes that main is deployed if it cannot inspect it. Raise that error instead.
                with fetch_origin_state(checkout.folder):
                    pass
        _warn_about_edited_tags(status, checkout)
    if requests := unmerged_requests(checkout.folder):
        warn(safe(f"note: open pull requests are not deployed until they are merged: {' '.join(requests)}"))
    return result.outcome, result.last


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


def unreachable_sites(repo: Path | None, status: MeshStatus) -> dict[str, str]:
    """Request the sites behind the operator's proxy, which no node checks. Return errors by assignment.

    They do not fail the sync: the proxy may have its own login page, or be closed to this machine.
    """
    try:
        deployed = open_mesh(repo, status.commit)
    except RepoError:  # the clone could not fetch that commit
        deployed = open_readable(repo)
    if not deployed.mesh.behind_proxy:
        return {}
    resolution, _ = deployed.resolve()
    running = {id_ for node in status.nodes for id_, state in node.assignments.items() if state == APPLIED}
    with ThreadPoolExecutor(_PARALLEL_REQUESTS) as pool:
        visits = {}
        for id_ in sorted(running & resolution.mesh.assignments.keys()):
            if (site := Site.of(resolution, id_)) and site.edge_url:
                visits[id_] = pool.submit(site.visit)
    probes = {id_: visit.result() for id_, visit in visits.items()}
    return {id_: error for id_, probe in probes.items() if (error := probe.problem or probe.unforwarded)}


def _warn_about_edited_tags(status: MeshStatus, checkout: Checkout) -> None:
    services = with_pinned_tags(status, checkout).services
    by_module = {module_of(id_): facts for id_, facts in services.items()}
    for module, facts in sorted(by_module.items()):
        for image, earlier in facts.pinned_tags.items():
            problem = safe(describe_edited_tag(image, earlier))
            warn(f"warning: {problem}\n  try: gitmesh image pin {module}")


def _check_pushed(folder: Path) -> None:
    """Raise `CommandError` for unpushed commits on main, and warn about other work that origin lacks."""
    if git_output(folder, "rev-list", "-1", "origin/main..HEAD", "--"):
        if git_output(folder, "branch", "--show-current") == MAIN:
            raise _unpushed_error(folder)
        warn("warning: only origin's main is deployed, not the commits on this branch")
    if has_uncommitted(folder):
        warn("warning: this clone has uncommitted changes, which are not deployed")


def _unpushed_error(folder: Path) -> CommandError:
    """Return an error that suggests a push only if origin is likely to accept it."""
    if reviewed_forge(folder):
        return CommandError("main has commits that are not on the forge", MOVE_TO_BRANCH)
    head, push = open_mesh(folder, "HEAD").fetched(), "git push && gitmesh sync"
    if git_output(folder, "rev-list", "-1", "HEAD..origin/main", "--"):
        pull = "git pull --rebase" + " --autostash" * has_uncommitted(folder)
        return CommandError("main has unpushed commits and is behind origin", f"{pull} && {push}")
    if head.resolve()[1]:
        return CommandError("main has unpushed commits that would be refused", "gitmesh check")
    return CommandError("main has commits that are not pushed", push)
