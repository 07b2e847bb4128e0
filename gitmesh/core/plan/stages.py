"""Divide the nodes that a change affects into rollout stages (G16). `plan` and `deploy` share this."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import StrEnum
from functools import cache

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.declaration import runs_differently
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.rollout import ModuleRollout, Stage
from gitmesh.core.plan.replica_stages import ReplicatedChange
from gitmesh.core.plan.service_changes import (
    Change,
    Snapshot,
    change_between,
    find_reverts,
    has_new_settings,
    is_relocated,
    newly_needed_providers,
)

_MAX_SAMPLE_NODES = 3


class Bypass(StrEnum):
    """Why a change reaches several nodes at once."""

    REVERT = "revert"
    RELOCATED = "relocated"
    NEEDED = "needed"
    SKIPPED = "skipped"
    REMOVED = "removed"
    NODE_SETTINGS = "node-settings"


class RolloutWarning(StrEnum):
    """An unexpected effect on a held assignment, which can only run one version as a whole."""

    RELEASED_EARLY = "released-early"
    REVERT_DELAYED = "revert-delayed"
    SECRET_REMOVED = "secret-removed"  # noqa: S105 - a warning code


class Deployed(Struct, frozen=True):
    """The `current` deployment with its `rollouts`. `history` returns the earlier ones, oldest first."""

    current: Snapshot
    rollouts: Mapping[str, ModuleRollout] = {}
    history: Callable[[], Sequence[Snapshot]] = tuple

    def releases(self, module: str) -> list[Snapshot]:
        """Return the deployments in which no node was waiting for the module, oldest first."""
        return [each for each in (*self.history(), self.current) if module not in each.rolling]


class RolloutPlan(Struct, frozen=True):
    """The unfinished `rollouts` by module, and the assignments that are `exempt` from the stages.

    The `spared` assignments never received the held change that is being reverted. `node_settings` names
    the changes of the exempt `mesh@NODE` entries.
    """

    rollouts: dict[str, ModuleRollout] = {}
    exempt: dict[str, Bypass] = {}
    warnings: dict[str, RolloutWarning] = {}
    spared: tuple[str, ...] = ()
    node_settings: tuple[str, ...] = ()

    @property
    def held(self) -> list[str]:
        return sorted(f"{module}@{node}" for module, each in self.rollouts.items() for node in each.held)


def may_have_rollouts(mesh: Mesh) -> bool:
    return mesh.rollout is not None or any(each.replicas for each in mesh.assignments.values())


def plan_stages(mesh: Mesh, deployed: Deployed, new: Snapshot, nodes: Iterable[str], seq: int) -> RolloutPlan:
    """Plan the rollouts of deploy `seq`, which changes the declarations of at most `nodes`."""
    changed, edited = set(nodes), dict[str, set[str]]()
    leads = {module_of(id_): id_ for id_, entry in new.record().assignments.items() if entry.replicas}
    plan = _plan_replicas(sorted(leads.values()), deployed, new, changed, seq)
    if mesh.rollout is None:
        return plan
    for id_ in _edited_assignments(deployed.current, new, changed):
        # A stopped service can prove nothing. It stays in an ongoing rollout, because it may have been
        # stopped for failing.
        if (spec := new.spec(id_)) and not spec.stopped:
            edited.setdefault(module_of(id_), set()).add(id_)
    for module in sorted({*edited, *deployed.rollouts} - leads.keys()):
        ongoing = deployed.rollouts.get(module, ModuleRollout(()))
        ids = {*edited.get(module, ()), *(f"{module}@{node}" for node in ongoing.reached + ongoing.held)}
        ids = set(filter(new.spec, ids))
        is_unchanged = module not in (*edited, *mesh.rollout.skip)
        if ids and is_unchanged and _is_revoked(mesh, ongoing.stages[ongoing.current]):
            plan.rollouts[module] = ongoing  # regrouping would release the change to the next stage
            continue
        if len(ids) < 2:
            continue
        if module in mesh.rollout.skip:
            plan.exempt.update(dict.fromkeys(ids, Bypass.SKIPPED))
            continue
        changes, exempt = _classify_changes(module, ids, deployed, new)
        plan.exempt.update(exempt)
        stages = tuple(_group_by_label(mesh, mesh.rollout.labels, changes))
        if changes.keys() & edited.get(module, ()):
            ongoing = ModuleRollout((), since=seq)  # no stage has tested this version
        passed = {node for stage in ongoing.stages[: ongoing.current] for node in stage.nodes}
        untested = [index for index, stage in enumerate(stages[:-1]) if not passed.issuperset(stage.nodes)]
        if untested:
            plan.rollouts[module] = ModuleRollout(stages, untested[0], ongoing.since)
    return plan


def _plan_replicas(
    leads: Iterable[str], deployed: Deployed, new: Snapshot, nodes: set[str], seq: int
) -> RolloutPlan:
    plan = RolloutPlan()
    for lead in leads:
        change = ReplicatedChange(lead, deployed.current, new, nodes)
        ongoing = deployed.rollouts.get(module_of(lead))
        if (rollout := change.rollout(ongoing, seq)) is None:
            continue
        if ongoing is None and change.is_only_relocated():
            plan.exempt.update(dict.fromkeys(change.replicas, Bypass.RELOCATED))
        else:
            plan.rollouts[module_of(lead)] = rollout
    return plan


def with_warnings(plan: RolloutPlan, deployed: Deployed, new: Snapshot) -> RolloutPlan:
    """Add the warnings, by assignment, that an operator should read before deploying `plan`."""
    found, spared = {}, []
    rollouts = (*deployed.rollouts.items(), *plan.rollouts.items())
    replicated = {module for module, each in rollouts if each.is_replicated}  # nothing releases these early
    for module in {*deployed.rollouts, *plan.rollouts} - replicated:
        if not (released := deployed.releases(module)):
            continue
        was_held, held = (
            {f"{module}@{node}" for node in each.get(module, ModuleRollout(())).held}
            for each in (deployed.rollouts, plan.rollouts)
        )
        for id_ in filter(new.spec, was_held | held):
            if id_ in held:
                if released[-1].secrets(id_) - new.secrets(id_):
                    found[id_] = RolloutWarning.SECRET_REMOVED
            elif released[-1].settings(id_) == new.settings(id_):
                spared.append(id_)
            elif plan.exempt.get(id_) is not Bypass.REVERT:
                found[id_] = RolloutWarning.RELEASED_EARLY
        # New, renamed and moved assignments were never held, but start with the held settings.
        untested = {
            (key, value)
            for id_ in was_held
            for key, (_, value) in change_between(
                released[-1].settings(id_), deployed.current.settings(id_)
            ).items()
        }
        for id_ in new.record().assignments.keys() - held if untested else ():
            is_new = module_of(id_) == module and deployed.current.spec(id_) is None
            if (
                is_new
                and (own := new.settings(id_))
                and any(own.get(key) == value for key, value in untested)
            ):
                found[id_] = RolloutWarning.RELEASED_EARLY
        edits = {
            id_: change
            for id_ in was_held & held
            if (change := change_between(deployed.current.settings(id_), new.settings(id_)))
        }
        found |= dict.fromkeys(find_reverts(edits, released) if edits else (), RolloutWarning.REVERT_DELAYED)
    return replace(plan, warnings=found, spared=tuple(sorted(spared)))


def _is_revoked(mesh: Mesh, stage: Stage) -> bool:
    """Return whether all nodes of a labelled stage are revoked and still have its label."""
    nodes = map(mesh.nodes.get, stage.nodes)
    return not stage.is_sample and all(n and n.state == "revoked" and stage.label in n.labels for n in nodes)


def _edited_assignments(old: Snapshot, new: Snapshot, nodes: Iterable[str]) -> Iterator[str]:
    """Yield new and changed assignments, except on new nodes, which have nothing to keep running."""
    for node in nodes:
        if (before := old.assignments(node)) is not None:
            for id_, spec in (new.assignments(node) or {}).items():
                if runs_differently(before.get(id_), spec) and has_new_settings(id_, old, new):
                    yield id_


def _classify_changes(
    module: str, ids: Iterable[str], deployed: Deployed, new: Snapshot
) -> tuple[dict[str, Change], dict[str, Bypass]]:
    """Return the changes to stage, relative to the module's last complete release, and the exemptions."""
    released = deployed.releases(module)
    needed = cache(lambda: set(newly_needed_providers(deployed.current.record(), new.record())))
    changes, exempt = {}, {}
    for id_ in ids:
        running = released[-1].settings(id_) if released else {}
        change = change_between(running, new.settings(id_))
        if not change:
            exempt[id_] = Bypass.REVERT
        elif is_relocated(id_, deployed.current, new):
            exempt[id_] = Bypass.RELOCATED
        elif not running and id_ in needed():
            exempt[id_] = Bypass.NEEDED
        else:
            changes[id_] = change
    exempt |= dict.fromkeys(find_reverts(changes, released) if changes else (), Bypass.REVERT)
    return {id_: change for id_, change in changes.items() if id_ not in exempt}, exempt


def _group_by_label(mesh: Mesh, labels: Sequence[str], changes: Mapping[str, Change]) -> Iterator[Stage]:
    """Yield the non-empty stages. A node belongs to the first of `labels` that it has."""
    groups: dict[str, dict[str, Change]] = {label: {} for label in (*labels, "")}
    for id_ in sorted(changes):
        node = mesh.nodes[node_of(id_)]
        groups[next((each for each in labels if each in node.labels), "")][node.name] = changes[id_]
    tested: set[tuple[str | None, ...]] = set()
    for label, group in groups.items():
        traits = {
            node: [trait for key, (_, new) in change.items() for trait in ((key,), (key, new))]
            for node, change in group.items()
        }
        # A value that only one node receives, such as its address, needs no sample.
        counts = Counter(trait for each in traits.values() for trait in each)
        active = [node for node in group if mesh.nodes[node].state == "active"]
        sample: list[str] = []
        for trait, count in counts.most_common() if label != labels[0] else ():
            if count > 1 and trait not in tested and len(sample) < _MAX_SAMPLE_NODES:
                sample.append(next(node for node in (*active, *group) if trait in traits[node]))
                tested.update(traits[sample[-1]])
        tested.update(counts)
        if sample:
            yield Stage(label, tuple(sorted(sample)), is_sample=True)
        if rest := tuple(node for node in group if node not in sample):
            yield Stage(label, rest)
