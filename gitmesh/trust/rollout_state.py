"""Convert rollouts to and from their compact form in `deploy.json` (G16)."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from string import ascii_lowercase

from gitmesh.core.model.rollout import ModuleRollout, Stage
from gitmesh.trust.documents import ModuleStages, Rollout


def encode_rollouts(rollouts: Mapping[str, ModuleRollout], healthy: int) -> Rollout | None:
    """Return the published form."""
    if not rollouts:
        return None
    modules = {module: each.since for module, each in rollouts.items()}
    reached = {node for each in rollouts.values() for node in each.reached}
    first = tuple(sorted(reached))
    others = tuple(sorted({node for each in rollouts.values() for node in each.held} - reached))
    stages = {}
    for module, each in rollouts.items():
        letters = {node: ascii_lowercase[at] for at, stage in enumerate(each.stages) for node in stage.nodes}
        members = "".join(letters.get(node, ".") for node in first + others).rstrip(".")
        stages[module] = ModuleStages(
            labels=tuple(stage.label for stage in each.stages),
            samples=tuple(at for at, stage in enumerate(each.stages) if stage.is_sample),
            members=re.sub(r"\.+", lambda gap: str(len(gap[0])), members),
            current=each.current,
        )
    return Rollout(first, healthy, modules, others, stages)


def decode_rollouts(rollout: Rollout | None, assignments: Iterable[str]) -> dict[str, ModuleRollout]:
    """Return the rollouts by module. The form of 0.1.0 covers all of a module's `assignments`."""
    if rollout is None:
        return {}
    found, first, runs = {}, set(rollout.first), dict[str, set[str]]()
    for module, _, node in (id_.partition("@") for id_ in assignments):
        runs.setdefault(module, set()).add(node)
    for module, since in rollout.modules.items():
        if each := (rollout.stages or {}).get(module):
            stages = _decode_stages(each, rollout.first + (rollout.others or ()))
            found[module] = ModuleRollout(tuple(stages), each.current, since)
        else:
            nodes = runs.get(module, set())
            early, late = tuple(sorted(nodes & first)), tuple(sorted(nodes - first))
            found[module] = ModuleRollout((Stage("first", early), Stage("", late)), since=since)
    return found


def _decode_stages(stages: ModuleStages, nodes: tuple[str, ...]) -> Iterator[Stage]:
    members, position = dict[str, list[str]](), 0
    for gap, letter in re.findall(r"([0-9]{0,9})([a-z])", stages.members):
        position += int(gap or 0) + 1
        members.setdefault(letter, []).extend(nodes[position - 1 : position])
    for at, (letter, label) in enumerate(zip(ascii_lowercase, stages.labels, strict=False)):
        yield Stage(label, tuple(sorted(members.get(letter, ()))), at in stages.samples)
