"""Inspect one node, install this gitmesh on it, and check its next report."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from enum import StrEnum

from msgspec import Struct

from gitmesh import __version__
from gitmesh.app.errors import CommandError
from gitmesh.app.keys.first_keys import first_root_digest
from gitmesh.app.nodes.install import Obstacle, Survey, installation_steps, machine_obstacles
from gitmesh.app.nodes.preflight import bare_repo
from gitmesh.app.nodes.ufw import UFW_LACKS_IPV6_RULE, ufw_ipv6_step
from gitmesh.app.remote.access import route_in
from gitmesh.app.remote.shell_steps import ShellStep, StepCallback, run_steps
from gitmesh.app.remote.ssh import PROGRAM, LoginRejectedError
from gitmesh.app.remote.waker import START_NEW_PULL
from gitmesh.app.roles.start_steps import SSH_CONFIG, hook_steps
from gitmesh.app.status.mesh_status import status_of
from gitmesh.app.status.published import fetch_with_reports
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.trait import Trait
from gitmesh.host.node.home import SERVICE
from gitmesh.repo.conversions.releases import is_old_format

_SETTLE_SECONDS = 240
"""Longer than the grace periods after which a node reports a broken service or tunnel as failed."""
_POLL_SECONDS = 5
_MANUAL_GUIDE = "`gitmesh help upgrade-guide upgrade-manually`"


class Readiness(StrEnum):
    """Whether a node runs this gitmesh, and if not, whether it can be upgraded (schemas/upgraded.json)."""

    CURRENT = "current"
    OUTDATED = "outdated"
    UNREACHABLE = "unreachable"
    BLOCKED = "blocked"


class NodeHealth(Struct, frozen=True):
    """The version in a node's signed report, or "" without one, and the node's conditions."""

    version: str = ""
    conditions: tuple[Condition, ...] = ()
    page_errors: Mapping[str, int] = {}
    """The server error that each front page has answered without failing, by assignment."""


class InspectedNode(Struct, frozen=True):
    """A node before its upgrade. It has a `survey` only if gitmesh can be installed on it."""

    name: str
    state: Readiness
    version: str
    survey: Survey | None = None
    obstacles: tuple[Obstacle, ...] = ()

    @property
    def needs_ufw_rule(self) -> bool:
        return bool(self.survey and self.survey.one("ufw-ipv6"))


def fetch_health(checkout: Checkout) -> dict[str, NodeHealth]:
    """Return the health of each deployed node. Raises like `collect_status`."""
    published = fetch_with_reports(checkout.folder, None)
    reports = published.reports(published.nodes())
    health = {}
    for status in status_of(published, None).nodes:
        if status.approved:
            report = reports.get(status.node)
            newest = {id_: each[-1] for id_, each in status.outcomes.items() if each}
            errors = {id_: each.site_status for id_, each in newest.items() if each.site_status}
            health[status.node] = NodeHealth(
                report.client if report else "", tuple(status.conditions), errors
            )
    return health


def inspect_node(checkout: Checkout, name: str, health: NodeHealth, script: str = "") -> InspectedNode:
    """Survey the node over SSH, changing nothing. The `script` prints further facts."""
    route = route_in(checkout, name)
    extra_facts = (
        # Only `start` writes this file. A repository that was set up manually may have custom hooks.
        f"test -e {SSH_CONFIG} && test -d {bare_repo(checkout.mesh.name)} && echo 'hooks installed'\n"
        f"{UFW_LACKS_IPV6_RULE} && echo 'ufw-ipv6 missing'\n"
    )
    try:
        survey = Survey.of(route, extra_facts + script)
    except CommandError as error:
        readiness = Readiness.UNREACHABLE
        fix = error.command or route.command_line
        if isinstance(error, LoginRejectedError):  # only the clone that installed a node knows its user
            readiness = Readiness.BLOCKED
            fix += f"  # or add `Host {name}` with its HostName and User to ~/.ssh/config"
        obstacle = Obstacle(error.message, fix)
        return InspectedNode(name, readiness, health.version, obstacles=(obstacle,))

    if obstacles := tuple(_find_obstacles(checkout, name, survey, health)):
        return InspectedNode(name, Readiness.BLOCKED, health.version, obstacles=obstacles)

    needs_changes = survey.needs_gitmesh() or survey.needs_apt() or survey.one("ufw-ipv6")
    is_current = health.version == __version__ and not needs_changes
    return InspectedNode(
        name, Readiness.CURRENT if is_current else Readiness.OUTDATED, health.version, survey
    )


def _find_obstacles(checkout: Checkout, name: str, survey: Survey, health: NodeHealth) -> Iterator[Obstacle]:
    if (survey.one("node"), survey.one("root")) != (name, first_root_digest(checkout.folder)):
        yield Obstacle(
            f"the machine at {survey.host} is not this mesh's node {name}",
            f"add `Host {name}` with the node's HostName to ~/.ssh/config",
        )
        return
    if survey.all("gitmesh") and not survey.all("wheel"):
        yield Obstacle(
            f"{PROGRAM} was installed manually", f"run `rm {PROGRAM}` on the node, or see {_MANUAL_GUIDE}"
        )
    # A transfer's worker runs outside the pull's lock, so two versions would share its journal.
    is_transferring = any(each.reason is Reason.TRANSFERRING for each in health.conditions)
    if is_old_format(checkout.record.formats):  # old nodes cannot read an upgraded party's progress
        is_transferring |= any(name in each.spec.nodes for each in checkout.record.transfers.values())
    if survey.release() and is_transferring:
        yield Obstacle("the node is transferring data", "gitmesh status --watch")
    yield from machine_obstacles(survey)


def install_and_verify(
    checkout: Checkout, name: str, survey: Survey, on_progress: Callable[[str], None], on_step: StepCallback
) -> None:
    """Upgrade the node. Raise `CommandError` unless it then reports this version and no new problem."""

    def announce(step: ShellStep) -> None:
        if step.purpose:
            on_progress(f"{name}: {step.purpose}")
        on_step(step)

    before = fetch_health(checkout).get(name)
    run_steps(_upgrade_steps(checkout, survey), announce)
    if before is None:  # the node cannot report until a deployment includes it
        return

    deadline = time.monotonic() + _SETTLE_SECONDS
    while True:
        after = fetch_health(checkout).get(name, NodeHealth())
        problems = _new_problems(before, after)
        if after.version == __version__ and not problems:
            return
        details = "; ".join(f"{each.subject} {each.message}" for each in problems)
        if any(each.severity.needs_attention for each in problems):
            raise CommandError(
                f"{name} has new problems after its upgrade: {details}", f"gitmesh status {name}"
            )
        details = details or f"it has not reported gitmesh {__version__}"
        if time.monotonic() >= deadline:
            raise CommandError(
                f"{name} is not ready after its upgrade: {details}", f"on {name}: journalctl -u {SERVICE}"
            )
        on_progress(f"waiting for {name} to report that it is ready")
        time.sleep(_POLL_SECONDS)


def _upgrade_steps(checkout: Checkout, survey: Survey) -> Iterator[ShellStep]:
    """Yield the steps. Those after the installation always run, because an interruption may skip them."""
    yield from installation_steps(survey)
    if survey.one("ufw-ipv6"):
        yield ufw_ipv6_step(survey.route)
    if survey.one("hooks"):
        yield from hook_steps(survey.route, bare_repo(checkout.mesh.name), "Update the git hooks.")
    yield ShellStep(
        survey.route,
        # The node's report explains a failed pull.
        f"gitmesh enrol --timer\n({START_NEW_PULL}) || true",
        purpose="Update the systemd units, pull, and check the node's report.",
    )


def _new_problems(before: NodeHealth, after: NodeHealth) -> list[Condition]:
    """Return the conditions that the upgrade may have caused. It may be the fix for the earlier ones."""
    known = {each.key for each in before.conditions}
    new = [each for each in after.conditions if each.key not in known]
    related = (e for e in new if e.reason is not Reason.AWAITS_ROLLOUT and not e.reason.has(Trait.BACKUP))
    return [each for each in related if each.severity is not Severity.PAUSED]
