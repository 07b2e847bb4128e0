"""Format the stages of a rollout for `plan`, `deploy` and `status`. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.rollout import LEAD_STAGE, REPLICA_STAGE, ModuleRollout, Stage
from gitmesh.text.wording import join_with_and, pluralize

_NAMES = {"": "the remaining nodes", LEAD_STAGE: "the lead", REPLICA_STAGE: "the replicas"}


def stage_lines(rollout: ModuleRollout) -> Iterator[str]:
    """Yield a line such as `stage 2, early (held): 2 nodes, a and b` for each stage."""
    for index, stage in enumerate(rollout.stages):
        name = _stage_name(stage)
        state = "passed" if index < rollout.current else "current" if index == rollout.current else "held"
        why = "; no earlier stage tests this change" if stage.is_sample else ""
        count = pluralize(len(stage.nodes), "node")
        yield f"stage {index + 1}, {name} ({state}): {count}, {join_with_and(stage.nodes)}{why}"


def describe_last_stage(module: str, rollout: ModuleRollout) -> str:
    stage = rollout.stages[-1]
    position = f"stage {len(rollout.stages)}, {_stage_name(stage)}"
    return f"released the last stage of {module} ({position}): {join_with_and(stage.nodes)}"


def _stage_name(stage: Stage) -> str:
    return f"{'sample of ' if stage.is_sample else ''}{_NAMES.get(stage.label, stage.label)}"


def stages_json(module: str, rollout: ModuleRollout) -> dict[str, Json]:
    stages = [{"label": e.label, "sample": e.is_sample, "nodes": list(e.nodes)} for e in rollout.stages]
    return {"module": module, "stage": rollout.current + 1, "stages": stages}
