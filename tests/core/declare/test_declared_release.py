"""The gitmesh release in mesh.yaml appears in every declaration and in the plan."""

from __future__ import annotations

import pytest

from gitmesh.core.model.plan_steps import Step, Verb
from gitmesh.core.model.record import from_json, to_json
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.node_plan import plan_node
from tests.core.resolve.support import MESH_YAML, declarations, resolved
from tests.formats import with_release


def naming(said: str) -> dict[str, str | None]:
    """Return a change that sets the release in mesh.yaml."""
    return {"mesh.yaml": f"{with_release(MESH_YAML, None)}gitmesh: {said}\n"}


@pytest.mark.rule("G2")
def test_release_is_declared_to_every_node() -> None:
    plain, said = declarations(), declarations(naming("1.4.0"))
    assert {each.gitmesh for each in said.values()} == {"1.4.0"}
    for node, declaration in said.items():
        (planned,) = plan_node(plain[node], declaration)
        assert planned.assignment == f"mesh@{node}"
        assert planned.steps == (Step(Verb.CHANGE_NODE, "gitmesh", ("to 1.4.0",)),)
        assert len(plan_node(declaration, plain[node])) == 1


@pytest.mark.parametrize("said", ["latest", "'1'", "'>=1.0'", "'1.0 --index-url=x'", "v1.0.0", "'1.0,!=1.1'"])
def test_release_must_be_an_exact_version(said: str) -> None:
    _, refusals = resolved(naming(said))
    assert [each.code for each in refusals] == [Code.SCHEMA]
    assert "expected a release of gitmesh, such as `'1.4.0'`" in refusals[0].message


def test_record_names_the_release() -> None:
    resolution, _ = resolved(naming("1.4.0"))
    assert to_json(resolution.record, "id")["gitmesh"] == "1.4.0"
    assert from_json(to_json(resolution.record, "id")) == resolution.record
