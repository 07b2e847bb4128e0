"""A plan predicts the container actions that apply performs."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration, MountSpec
from gitmesh.core.model.plan_steps import Verb
from gitmesh.core.plan.node_plan import AssignmentPlan, RequestedVersion, plan_node
from tests.host.fake_node import Node, overwrite
from tests.host.sample_declaration import ADMIN, DATABASE, DECLARATION, rotated, with_container

RELOADS = with_container(DECLARATION, "app@athens", "web", plain={"reload": {"signal": "HUP"}})
_FILES = RELOADS.assignments["app@athens"].containers["web"].files
_SCRIPT = {**_FILES, "/opt/run.sh": replace(_FILES["/opt/run.sh"], content="eA==")}
PAIRS = {
    "nothing": (DECLARATION, DECLARATION),
    "everything new": (replace(DECLARATION, assignments={}), DECLARATION),
    "everything left": (DECLARATION, replace(DECLARATION, assignments={})),
    "image": (DECLARATION, with_container(DECLARATION, "store@athens", "db", image="x")),
    "mount": (
        DECLARATION,
        with_container(DECLARATION, "app@athens", "web", mounts={"/d": MountSpec("volume:a")}),
    ),
    "content": (DECLARATION, with_container(DECLARATION, "app@athens", "web", files=_SCRIPT)),
    "content, reloaded": (RELOADS, with_container(RELOADS, "app@athens", "web", files=_SCRIPT)),
}


@pytest.mark.rule("E8")
@pytest.mark.rule("G2")
@pytest.mark.parametrize("name", PAIRS)
def test_plan_matches_apply(name: str, tmp_path: Path) -> None:
    old, new = PAIRS[name]
    node = Node(tmp_path)
    node.apply(old)
    node.runtime.take()
    outcomes = node.apply(new)
    assert sorted(node.runtime.take()) == sorted(_planned_calls(old, new))
    assert {
        (each.assignment, *said) for each in outcomes.values() for said in each.why.items()
    } == _planned_reasons(plan_node(old, new))
    node.root.close()


@pytest.mark.rule("E8")
@pytest.mark.rule("G2")
@pytest.mark.parametrize("secret", [DATABASE, ADMIN])
def test_rotation_plan_matches_apply(secret: str, tmp_path: Path) -> None:
    planned = plan_node(DECLARATION, DECLARATION, after={secret: RequestedVersion(1)})
    node = Node(tmp_path)
    node.apply(DECLARATION)
    outcomes = node.apply(DECLARATION, rotated(secret, "GMCANARYnew value"))
    assert {
        (each.assignment, *said) for each in outcomes.values() for said in each.why.items()
    } == _planned_reasons(planned)
    node.root.close()


def _planned_reasons(planned: tuple[AssignmentPlan, ...]) -> set[tuple[str, str, tuple[str, ...]]]:
    """Return (assignment, container, reasons) for each planned recreate or reload."""
    verbs = (Verb.RECREATE, Verb.RELOAD)
    return {
        (each.assignment, step.subject, step.why)
        for each in planned
        for step in each.steps
        if step.verb in verbs
    }


def _planned_calls(old: Declaration, new: Declaration) -> list[str]:
    """Return the runtime calls that the plan predicts."""
    asked = []
    for each in plan_node(old, new):
        for step in each.steps:
            if step.verb in (Verb.STOP, Verb.RECREATE):
                asked.append(f"stop {step.subject}")
            if step.verb in (Verb.START, Verb.RECREATE):
                asked.append(f"start {step.subject}")
            if step.verb is Verb.RELOAD:
                asked.append(f"reload {step.subject} HUP")
    return asked


@pytest.mark.rule("E3")
def test_drift_turns_a_reload_into_a_recreate(tmp_path: Path) -> None:
    node = Node(tmp_path)
    node.apply(RELOADS)
    overwrite(tmp_path / "run/gitmesh/secrets/app@athens/web/etc/app.json", "edited")
    new = with_container(RELOADS, "app@athens", "web", files=_SCRIPT)
    outcome = node.apply(new)["app@athens"]
    assert outcome.started == ("web",) and outcome.why == {"web": ("drifted", "content /opt/run.sh")}
    node.root.close()
