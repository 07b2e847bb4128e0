"""This node's part in a staged rollout (G16, G20)."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Set
from typing import TypeVar

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import Declaration, in_consumer_folder
from gitmesh.core.model.ids import assignment_of, module_of
from gitmesh.host.apply.summary import ApplySummary
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.result import FilledDeclaration, follows_lead
from gitmesh.host.node.state import StateStore
from gitmesh.trust.documents import Rollout
from gitmesh.trust.rollout_state import decode_rollouts

_SETTLE_SECONDS = 10
"""How long a lead's containers without a health check must run, since a crash at the start takes a moment."""
_Value = TypeVar("_Value")


def held_assignments(rollout: Rollout | None, declaration: Declaration) -> frozenset[str]:
    """Return the assignments that keep their version until their stage, or until a former lead has ended."""
    rollouts = decode_rollouts(rollout, declaration.assignments)
    modules = {module for module, each in rollouts.items() if declaration.node in each.held}
    specs = declaration.assignments.items()
    return frozenset(
        id_ for id_, spec in specs if module_of(id_) in modules or (spec.awaits_lead and not spec.stopped)
    )


class NodeHolds(Struct, frozen=True):
    """The assignments that are `on_hold`. The `unstarted` ones among them have no version to keep."""

    on_hold: frozenset[str]
    unstarted: frozenset[str]

    @classmethod
    def of(
        cls,
        rollout: Rollout | None,
        declaration: Declaration,
        filled: FilledDeclaration,
        applied: Collection[str],
    ) -> NodeHolds:
        followers = {id_ for id_, spec in declaration.assignments.items() if follows_lead(spec)}
        # Every copy must stop before an operator copies the shared data.
        held = held_assignments(rollout, declaration) - followers.intersection(filled.awaiting_data)
        # The older formats cannot distinguish a new service from a new node, which must start its services.
        may_wait = held if rollout and rollout.stages else held & followers
        return cls(held, may_wait.difference(applied))


def with_current_consumers(earlier: Declaration, bundle: OpenedBundle) -> Declaration:
    """Give held providers their newest per-consumer files, so that no revoked consumer keeps its access."""
    newest = bundle.declaration
    for id_ in held_assignments(bundle.verified.deploy.rollout, newest) & earlier.assignments.keys():
        spec = earlier.assignments[id_]
        for name, new in newest.assignments[id_].containers.items():
            if (old := spec.containers.get(name)) and old.folders and old.folders == new.folders:
                files = {path: each for path, each in old.files.items() if not in_consumer_folder(old, path)}
                files |= {path: each for path, each in new.files.items() if in_consumer_folder(new, path)}
                spec = replace(spec, containers={**spec.containers, name: replace(old, files=files)})
        earlier = replace(
            earlier,
            assignments={**earlier.assignments, id_: spec},
            secrets={**newest.secrets, **earlier.secrets},
            answers={**newest.answers, **earlier.answers},
        )
    return earlier


def with_current_roles(earlier: Declaration, bundle: OpenedBundle) -> OpenedBundle:
    """Return `bundle` for filling `earlier`, in which each copy has its newest role.

    That role decides which copy runs the jobs and the `lead-only` containers. Values are delivered under the
    ID of the newest lead, so they are repeated under the ID that the earlier version asks for.
    """
    specs, values = dict(earlier.assignments), bundle.values
    for id_ in specs.keys() & bundle.declaration.assignments.keys():
        old, new = specs[id_], bundle.declaration.assignments[id_]
        lead_only = tuple(sorted({*old.lead_only, *new.lead_only}))
        specs[id_] = replace(old, lead=new.lead, awaits_lead=new.awaits_lead, lead_only=lead_only)
        old_lead, new_lead = old.lead or id_, new.lead or id_
        if old_lead != new_lead and old.as_ == new.as_:
            secrets = _also_under(old_lead, new_lead, values.secrets)
            values = replace(values, secrets=secrets, answers=_also_under(old_lead, new_lead, values.answers))
    return replace(bundle, declaration=replace(earlier, assignments=specs), values=values)


def _also_under(alias: str, owner: str, values: Mapping[str, _Value]) -> dict[str, _Value]:
    owned = (id_ for id_ in values if assignment_of(id_) == owner)
    return {**values, **{alias + id_.removeprefix(owner): values[id_] for id_ in owned}}


def without_assignments(
    filled: FilledDeclaration, ids: Collection[str], applied: Collection[str]
) -> FilledDeclaration:
    """Return `filled` without `ids`. Any that are `applied` under the node's previous name keep running."""
    modules = set(map(module_of, ids))
    return replace(
        filled,
        untouched=filled.untouched.union(id_ for id_ in applied if module_of(id_) in modules),
        assignments={id_: each for id_, each in filled.assignments.items() if id_ not in ids},
        waiting=tuple(each for each in filled.waiting if each.assignment not in ids),
    )


def restart_healthy_periods(state: StateStore, rollout: Rollout, summary: ApplySummary, now: int) -> None:
    """Restart the period of each service with a failed job or restart loop, so that a lull proves nothing."""
    histories = dict(state.run_histories())
    for id_ in summary.works.keys() & {*summary.failed_jobs, *summary.looping}:
        if module_of(id_) in rollout.modules:
            histories[id_] = replace(histories[id_], stands=replace(histories[id_].stands, since=now))
    state.save_run_histories(histories)


def settling_leads(
    rollout: Rollout | None, declaration: Declaration, summary: ApplySummary, now: int
) -> frozenset[str]:
    """Return the updated leads with a container that has no health check and has not run for long enough."""
    found = set()
    for id_ in _updated_leads(rollout, summary, declaration.node):
        if any(each.health is None for each in declaration.assignments[id_].containers.values()):
            restarts = (each.restarts[-1].time for each in summary.restarts if each.assignment == id_)
            if now - max((summary.works[id_], *restarts)) < _SETTLE_SECONDS:
                found.add(id_)
    return frozenset(found)


def proven_here(
    rollout: Rollout | None, summary: ApplySummary, node: str, now: int, *, unanswered: Set[str]
) -> tuple[str, ...]:
    """Return the rollout's modules whose new version was healthy here for long enough, and has answered."""
    if rollout is None or node not in rollout.first:
        return ()
    staged = {module for module, each in decode_rollouts(rollout, ()).items() if not each.is_replicated}
    works = {id_ for id_, since in summary.works.items() if now - since >= rollout.healthy}
    proven = set(map(module_of, works - {*summary.failed_jobs, *summary.held, *unanswered})) & staged
    leads = _updated_leads(rollout, summary, node) - summary.settling
    proven.update(map(module_of, leads - unanswered))
    return tuple(sorted(proven))


def _updated_leads(rollout: Rollout | None, summary: ApplySummary, node: str) -> set[str]:
    """Return the leads that the rollout awaits here, and whose newest version is healthy."""
    rollouts = decode_rollouts(rollout, ()).items()
    leads = {f"{module}@{node}" for module, each in rollouts if each.is_replicated and node in each.reached}
    # A version may start although its release job has failed, if the data is newer than its image.
    started = {id_ for id_, each in summary.releases.items() if each.reason is Reason.JOB_FAILED}
    outdated = (set(summary.held) - started) | {each.assignment for each in summary.failing}
    return leads.intersection(summary.works) - outdated - summary.looping
