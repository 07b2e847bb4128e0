"""The JSON result of editing commands matches its frozen schema."""

from __future__ import annotations

import json

import jsonschema
import pytest

from gitmesh.assets import asset
from gitmesh.core.model.refusal import At, Code, Refusal
from gitmesh.report.results.edit_result import ACTIONS, edit_result_json

SCHEMA = jsonschema.Draft202012Validator(json.loads((asset("schemas") / "edited.json").read_text()))


@pytest.mark.parametrize("action", ACTIONS)
def test_resolved_edit_matches_schema(action: str) -> None:
    found = edit_result_json([("assignments/athens/gitea.yaml", action)], [], {}, ["copy its directory"])
    SCHEMA.validate(found)
    assert found == {
        "v": 1,
        "changes": [{"file": "assignments/athens/gitea.yaml", "action": action}],
        "result": "resolved",
        "refusals": [],
        "notes": ["copy its directory"],
    }


@pytest.mark.rule("B10")
def test_edit_lists_remaining_refusals() -> None:
    refusals = [Refusal(Code.SCHEMA, each, "wrong", At("a.yaml", (each,))) for each in ("one", "two")]
    found = edit_result_json([("a.yaml", "changed")], refusals, {"a.yaml": b"one: 1\ntwo: 2\n"})
    SCHEMA.validate(found)
    assert found["result"] == "refused"
    assert [(each["subject"], each["at"]["line"]) for each in found["refusals"]] == [("one", 1), ("two", 2)]


def test_unknown_action_raises() -> None:
    with pytest.raises(ValueError, match="added, changed, removed, unchanged"):
        edit_result_json([("a.yaml", "edited")], [], {})


def test_schema_rejects_refused_result_without_refusals() -> None:
    with pytest.raises(jsonschema.ValidationError):
        SCHEMA.validate(edit_result_json([], [], {}) | {"result": "refused"})
