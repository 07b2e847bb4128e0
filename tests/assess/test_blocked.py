"""Status notes about undeclared connections."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.core.model.isolation import MAX_BLOCKED, BlockedConnection
from gitmesh.core.model.record import AssignmentRecord, Record
from tests.assess.test_report_summary import APP, REPORT, read

RECORD = Record(assignments={"store@sparta": AssignmentRecord(as_="store", ports={"sql": 31000})})
BLOCKED = BlockedConnection(APP, "192.0.2.7", 31000, "tcp")


def notes(*blocked: BlockedConnection) -> Sequence[str]:
    status = read(replace(REPORT, blocked=blocked), record=RECORD)
    assert status.assignments == {APP: "applied"}
    assert not status.notes
    return status.remarks.get(APP, ())


@pytest.mark.parametrize(
    ("fields", "setting"),
    [
        ({}, "outbound+=192.0.2.7"),
        ({"node": "sparta"}, "connects+=store@sparta:sql"),
        ({"node": "athens", "protocol": "udp"}, "connects+=node:athens:31000/udp"),
        ({"container_of": "store@athens"}, "connects+=store@athens"),
    ],
)
def test_note_ends_with_the_allowing_command(fields: dict[str, Any], setting: str) -> None:
    (note,) = notes(replace(BLOCKED, **fields))
    assert note.endswith(f"gitmesh set {APP} {setting}")


@pytest.mark.parametrize("field", ["assignment", "address", "protocol", "node", "container_of"])
def test_malformed_fields_never_reach_a_command(field: str) -> None:
    assert not notes(replace(BLOCKED, **{field: "::1%;true"}))


@pytest.mark.parametrize("fields", [{"node": "sparta"}, {"container_of": "store@sparta"}])
@pytest.mark.parametrize("is_bound", [False, True])
def test_connects_crosses_environments_only_to_a_provider(fields: dict[str, Any], is_bound: bool) -> None:
    providers = {"database": "store@sparta"} if is_bound else {}
    staging = AssignmentRecord(as_="app", environment="staging", providers=providers)
    record = Record(assignments={**RECORD.assignments, APP: staging})
    (note,) = read(replace(REPORT, blocked=(replace(BLOCKED, **fields),)), record=record).remarks[APP]
    assert ("connects+=" in note) == is_bound
    assert note.endswith("environment-crossed") != is_bound


def test_notes_are_bounded() -> None:
    assert len(notes(*(replace(BLOCKED, port=port) for port in range(1, 500)))) == MAX_BLOCKED


@pytest.mark.parametrize("node", ["athens", "sparta"])
def test_note_shows_the_address_that_counts_as_a_node(node: str) -> None:
    (note,) = notes(replace(BLOCKED, node=node))
    assert BLOCKED.address in note
