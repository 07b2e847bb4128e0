"""Deploy main now, and wait for the outcome."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from enum import StrEnum
from pathlib import Path

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.nodes.mesh_status import open_readable
from gitmesh.app.nodes.pinned_tags import with_pinned_tags
from gitmesh.app.nodes.site import Site
from gitmesh.app.nodes.sync_rounds import Round, is_deployed, sync_rounds
from gitmesh.app.status import expiry_error, filter_status, status_errors
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.edited_tags import describe_edited_tag
from gitmesh.app.workspace.local_git import git_output, has_uncommitted, last_seen_commit
from gitmesh.app.workspace.mesh_forge import MOVE_TO_BRANCH, reviewed_forge
from gitmesh.app.workspace.origin import fetch_origin_state
from gitmesh.core.model.condition import MAIN, Reason, Severity
from gitmesh.core.model.ids import module_of
from gitmesh.repo.git.run import RepoError
from gitmesh.report.causes import fold_causes, subject_node
from gitmesh.report.overview import Overview, describe_cause
from gitmesh.report.safe import safe
from gitmesh.report.status import APPLIED, MeshStatus

_PARALLEL_REQUESTS = 16


class Outcome(StrEnum):
    """How a sync ended (schemas/synced.json)."""

    HEALTHY = "healthy"
    FAILED = "failed"
    REFUSED = "refused"
    AWAITS_APPROVAL = "awaits-approval"
    INCOMPLETE = "incomplete"
    TIMED_OUT = "timed-out"


def sync_mesh(
    repo: Path | None, names: Sequence[str], minutes: int, on_waiting: Callable[[str], None]
) -> tuple[Outcome, Round]:
    """Return the outcome and the last round. `on_waiting` may receive repeats. Raises `CommandError`."""
    checkout = open_readable(repo)
    _check_pushed(checkout.folder)
    with status_errors(repo), closing(sync_rounds(checkout, names, minutes, on_waiting)) as rounds:
        for round_ in rounds:
            status = round_.status
            if is_deployed(status):
                filter_status(Overview(status, ()), names)  # a new service is unknown until it is deployed
                if status.stale:
                    raise expiry_error(status)
            if outcome := outcome_of(round_):
                if is_deployed(status) and status.commit != last_seen_commit(checkout.folder, MAIN):
                    # Status assumes that main is deployed if it cannot inspect it. Raise that error instead.
                    with fetch_origin_state(checkout.folder):
                        pass
                checkout.fetched()  # later edits are checked against the record in the clone
                _warn_about_edited_tags(status, checkout)
                return outcome, round_
            if round_.main_is(Reason.AWAITS_DEPLOY) and not status.controller:
                on_waiting("no node runs the controller, so CI or a git hook must deploy main")
            for cause in fold_causes(round_.causes):
                if cause.condition.severity is Severity.WAITING:
                    on_waiting(describe_cause(cause) + f" (and {len(cause.alike)} more)" * bool(cause.alike))
    return Outcome.TIMED_OUT, round_


def outcome_of(round_: Round) -> Outcome | None:
    """Return the outcome, or None while a reachable node can still make progress."""
    if round_.main_is(Reason.MAIN_REFUSED):
        return Outcome.REFUSED
    if round_.main_is(Reason.AWAITS_APPROVAL):
        return Outcome.AWAITS_APPROVAL
    conditions = [each.condition for each in round_.causes]
    waits = [
        each
        for each in conditions
        if each.severity is Severity.WAITING and each.reason is not Reason.AWAITS_TAKE_OVER
        if subject_node(each.subject) not in round_.unreachable
    ]
    if waits != conditions:
        # Held services and rotations may never get past a node that is failed, paused or unreachable.
        # A module's rollout is still awaited, because it reports when such a node stops it.
        held = {each.key for each in waits if each.reason is Reason.AWAITS_ROLLOUT and "@" in each.subject}
        waits = [each for each in waits if each.reason is not Reason.ROTATING and each.key not in held]
    if waits or round_.awaited:
        return None
    if any(each.severity.needs_attention for each in conditions):
        return Outcome.FAILED
    return Outcome.INCOMPLETE if conditions else Outcome.HEALTHY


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
        return CommandError("main has unpushed commits and is behind origin", f"git pull --rebase && {push}")
    if head.resolve()[1]:
        return CommandError("main has unpushed commits that would be refused", "gitmesh check")
    return CommandError("main has commits that are not pushed", push)
