"""This node's part in a staged rollout (G16)."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration, in_consumer_folder
from gitmesh.core.model.ids import module_of
from gitmesh.host.apply.summary import ApplySummary
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.result import FilledDeclaration
from gitmesh.host.node.state import StateStore
from gitmesh.trust.documents import Rollout
from gitmesh.trust.rollout_state import decode_rollouts


def held_assignments(rollout: Rollout | None, declaration: Declaration) -> frozenset[str]:
    """Return the assignments that keep their version until this node's stage is released."""
    rollouts = decode_rollouts(rollout, declaration.assignments)
    modules = {module for module, each in rollouts.items() if declaration.node in each.held}
    return frozenset(id_ for id_ in declaration.assignments if module_of(id_) in modules)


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


def without_assignments(filled: FilledDeclaration, ids: Collection[str]) -> FilledDeclaration:
    return replace(
        filled,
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


def proven_here(rollout: Rollout | None, summary: ApplySummary, node: str, now: int) -> tuple[str, ...]:
    """Return the rollout's modules whose new version was healthy here for long enough."""
    if rollout is None or node not in rollout.first:
        return ()
    works = {id_ for id_, since in summary.works.items() if now - since >= rollout.healthy}
    return tuple(
        sorted(set(map(module_of, works - {*summary.failed_jobs, *summary.held})) & rollout.modules.keys())
    )
