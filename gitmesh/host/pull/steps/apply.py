"""Step 5: apply the admitted declaration, and roll back changes that fail."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration
from gitmesh.host.apply.converge import converge
from gitmesh.host.apply.kept_volumes import protected_volumes, settle_kept_volumes
from gitmesh.host.apply.lead_jobs import jobless_replicas, remove_lead_jobs
from gitmesh.host.apply.release_jobs import ReleaseJobs
from gitmesh.host.apply.summary import ApplySummary
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.result import FilledDeclaration
from gitmesh.host.node.clock import format_utc
from gitmesh.host.node.memory import secrets_on_disk_warnings
from gitmesh.host.node.pause import pause_assignment, paused_assignments
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.node_network import address_remarks, apply_wireguard, prepare_network, settle_network
from gitmesh.host.pull.node_rollout import (
    NodeHolds,
    restart_healthy_periods,
    settling_leads,
    without_assignments,
)
from gitmesh.host.pull.provider_readiness import provider_problem
from gitmesh.host.pull.pull_result import Notes
from gitmesh.host.pull.reporting.surroundings import reaches_providers
from gitmesh.host.pull.steps.admit import AdmitResult, earlier_bundles
from gitmesh.host.runtimes.base import SECRETS, Runtime
from gitmesh.host.runtimes.create import create_runtime
from gitmesh.host.runtimes.podman.release_runner import SystemdReleaseRunner
from gitmesh.trust.documents import ApplyFailure


class ApplyStepResult(Struct, frozen=True):
    """The apply summary, the runtime used, and the assignments present afterwards (`runs`)."""

    summary: ApplySummary
    runtime: Runtime
    runs: tuple[str, ...]
    notes: Notes
    replicas: tuple[str, ...] = ()
    """The replicas that have no job installed or running."""


def apply(node: LocalNode, admitted: AdmitResult, clock: Callable[[], int] | None) -> ApplyStepResult:
    """Apply the assignments, and the network that they need. `clock` returns the time after slow work."""
    bundle, declaration = admitted.bundle, admitted.bundle.declaration
    runtime = create_runtime(node.root, declaration, bundle.values, node.installed.runtime)
    notes = apply_wireguard(node, declaration)  # first, because containers bind to this address
    notes.remarks += runtime.prepare()
    holds = NodeHolds.of(
        bundle.verified.deploy.rollout, declaration, admitted.declaration, node.applied_ids()
    )
    # A former lead must lose its jobs even if it cannot be updated.
    job_errors = remove_lead_jobs(node.root, runtime, declaration.assignments)
    notes.failed += [ApplyFailure(id_, why) for id_, why in job_errors.items()]

    prepare_network(node, runtime, declaration)  # or a private port would be open while its service starts
    notes.remarks += address_remarks(node, declaration) if runtime.starts_containers else ()
    summary = _converge_services(node, admitted, runtime, holds, clock)
    network = settle_network(node, runtime, declaration)  # the services that left have now freed their ports
    notes.remarks += settle_kept_volumes(node.root, declaration, bundle.verified.approval)

    summary = _follow_rollout(node, bundle, runtime, summary, holds)
    on_disk = secrets_on_disk_warnings(node.installed.root, node.installed.root / SECRETS)
    notes.failed += network.failed
    notes.remarks += (*network.remarks, *summary.remarks, *on_disk)
    replicas = jobless_replicas(node.root, declaration.assignments) - job_errors.keys()
    return ApplyStepResult(summary, runtime, node.applied_ids(), notes, tuple(sorted(replicas)))


def _converge_services(
    node: LocalNode,
    admitted: AdmitResult,
    runtime: Runtime,
    holds: NodeHolds,
    clock: Callable[[], int] | None,
) -> ApplySummary:
    """Update every service that neither a rollout nor a pause holds, and roll back those that fail."""
    declaration, has_containers = admitted.bundle.declaration, runtime.starts_containers
    paused = {
        id_: f"paused on its node until {format_utc(each.until)}: {each.reason}"
        for id_, each in paused_assignments(node.root, node.now).items()
    }
    startable = without_assignments(admitted.declaration, holds.unstarted, node.applied_ids())
    protected = protected_volumes(node.root, declaration, admitted.bundle.verified.approval)
    startable = replace(startable, protected=protected)
    problem, releases = partial(provider_problem, declaration, admitted.bundle.values), None
    if has_containers:
        runner = SystemdReleaseRunner(node.root, declaration)
        releases = ReleaseJobs(node.root, runtime, runner, problem, node.now)
    summary = converge(
        node.root,
        runtime,
        _preserve_renamed(node, declaration, startable),
        earlier_bundles(node, admitted.bundle).assignment,
        now=node.now,
        bundle=node.state.accepted_name(),
        on_hold=holds.on_hold,
        paused=paused,
        clock=clock,
        releases=releases,
        provider_problem=lambda version: problem(version) if has_containers else "",
        reaches_providers=lambda spec: not has_containers or reaches_providers(declaration, spec),
    )
    for id_ in summary.stopped.intersection(paused):  # or the pause would block the commit that resumes it
        pause_assignment(node.root, id_, None, node.now)
    return summary


def _follow_rollout(
    node: LocalNode, bundle: OpenedBundle, runtime: Runtime, summary: ApplySummary, holds: NodeHolds
) -> ApplySummary:
    """Return `summary` with the services that a rollout holds, and the leads that it still watches."""
    rollout = bundle.verified.deploy.rollout
    if rollout is not None:
        restart_healthy_periods(node.state, rollout, summary, node.now)
    summary = _with_all_holds(summary, holds, bundle.declaration)
    if not runtime.starts_containers:
        return summary
    return replace(summary, settling=settling_leads(rollout, bundle.declaration, summary, node.now))


def _with_all_holds(summary: ApplySummary, holds: NodeHolds, declaration: Declaration) -> ApplySummary:
    """Add the unstarted assignments, and the new leads that run their newest version without its jobs."""
    leads = {id_ for id_ in holds.on_hold if declaration.assignments[id_].awaits_lead}
    return replace(summary, held=(*summary.held, *sorted((holds.unstarted | leads) - set(summary.held))))


def _preserve_renamed(
    node: LocalNode, declaration: Declaration, filled: FilledDeclaration
) -> FilledDeclaration:
    """Return `filled`, preserving container-less assignments whose directory a waiting one will use.

    After a rename, their records distinguish a continuing wait for data from a reverted move (G8).
    """
    waiting = (declaration.assignments[each.assignment] for each in filled.waiting)
    places = {each.location for spec in waiting for each in spec.directories.values()}
    renamed = {
        id_
        for id_, each in node.state.applied().assignments.items()
        if not each.containers and any(one.location in places for one in each.directories.values())
    }
    return replace(filled, untouched=filled.untouched | (renamed - filled.declared))
