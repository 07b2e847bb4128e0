"""Allocated ports are stable, and fixed ports must not conflict (B17)."""

from __future__ import annotations

from collections.abc import Iterable

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from gitmesh.core.model.mesh import Assignment, Json, Mesh, Node, ProviderKind, Requirement
from gitmesh.core.model.record import EMPTY, AssignmentRecord, Record
from gitmesh.core.model.refusal import NOWHERE, Code
from gitmesh.core.resolve.ports import PortRequest, allocate_ports
from tests.core.resolve.support import declarations

ATHENS = Node("athens", NOWHERE, "10.7.0.11", first=31000, last=31009, reserved=frozenset({31002}))
MESH = Mesh("hellas", "x", NOWHERE, nodes={"athens": ATHENS})


def port_request(module: str, place: int | None = None, **asks: Json) -> PortRequest:
    """Return a request for the port requirement `p` of `module` on athens."""
    requirement = Requirement("p", ProviderKind.HOST, "port", NOWHERE, {"listens": 80, **asks})
    return PortRequest(
        Assignment(module, "athens", NOWHERE, place={"p": place} if place else {}), requirement
    )


def allocate(each: Iterable[PortRequest], record: Record = EMPTY) -> tuple[dict[str, int], list[str]]:
    """Return the ports by module and the subjects of any refusals."""
    ports, refusals = allocate_ports(MESH, record, sorted(each, key=lambda one: one.key))
    assert {each.code for each in refusals} <= {Code.PORT_HELD}
    return {id_.partition("@")[0]: port for (id_, _), port in ports.items()}, [x.subject for x in refusals]


def recorded(ports: dict[str, int]) -> Record:
    """Return a record that contains the given ports."""
    return Record({f"{name}@athens": AssignmentRecord(name, {"p": port}) for name, port in ports.items()})


@pytest.mark.parametrize(
    ("one", "other", "meet"),
    [
        ({"protocol": "tcp"}, {"protocol": "udp"}, False),
        ({"protocol": "tcp"}, {"protocol": "tcp+udp"}, True),
        ({"protocol": "udp"}, {"protocol": "tcp+udp"}, True),
        ({"reach": "local"}, {"reach": "mesh"}, False),
        ({"reach": "public"}, {"reach": "local"}, True),
        ({"reach": "public"}, {"reach": "mesh"}, True),
        ({"reach": "mesh"}, {"reach": "mesh"}, True),
        ({"reach": "public", "protocol": "udp"}, {"reach": "local", "protocol": "tcp"}, False),
    ],
)
@pytest.mark.rule("B17")
def test_c95_a_port_is_held_by_address_protocol_and_number(
    one: dict[str, str], other: dict[str, str], meet: bool
) -> None:
    for first, second in ((one, other), (other, one)):
        ports, refused = allocate(
            [port_request("a", None, number=53, **first), port_request("b", None, number=53, **second)]
        )
        assert refused == (["b@athens.p"] if meet else [])
        assert ports == ({"a": 53} if meet else {"a": 53, "b": 53})


@pytest.mark.rule("B17")
def test_self_bound_port_conflicts_on_every_address() -> None:
    binds = Requirement("p", ProviderKind.HOST, "port", NOWHERE, {"number": 53, "reach": "local"})
    ports, refused = allocate_ports(
        MESH, Record(), [port_request("a", number=53), PortRequest(Assignment("b", "athens", NOWHERE), binds)]
    )
    assert len(ports) == 1 and [each.code for each in refused] == [Code.PORT_HELD]


@pytest.mark.rule("B10", "B17")
def test_c95_every_conflict_is_in_one_report() -> None:
    """Port ranges are unsupported: a module that needs one uses the host network with a grant."""
    _, refused = allocate(
        [
            port_request("a", number=53),
            port_request("b", number=53),
            port_request("c", number=80),
            port_request("d", place=80),
        ]
    )
    assert refused == ["b@athens.p", "d@athens.p"]


@pytest.mark.rule("B17")
def test_placement_cannot_take_recorded_port() -> None:
    ports, refused = allocate([port_request("a", place=31000), port_request("b")], recorded({"b": 31000}))
    assert ports == {"b": 31000} and refused == ["a@athens.p"]


@pytest.mark.rule("B17")
def test_port_is_kept_after_placement_is_removed() -> None:
    ports, _ = allocate([port_request("a")], recorded({"a": 31007}))
    assert ports == {"a": 31007}


@pytest.mark.parametrize(
    "node",
    [replace(ATHENS, first=32000, last=32009), replace(ATHENS, reserved=frozenset({31007}))],
    ids=["another range", "reserved since"],
)
@pytest.mark.rule("B17")
def test_port_is_kept_when_node_range_changes(node: Node) -> None:
    mesh = Mesh("hellas", "1", NOWHERE, nodes={"athens": node})
    ports, refused = allocate_ports(mesh, recorded({"a": 31007}), [port_request("a"), port_request("b")])
    assert refused == []
    assert ports == {("a@athens", "p"): 31007, ("b@athens", "p"): node.first}


MODULES = st.sets(st.sampled_from("abcdefgh"), max_size=8)


@given(st.lists(MODULES, min_size=1, max_size=6))
@pytest.mark.rule("B17", "B22")
def test_ports_are_stable_as_assignments_change(commits: list[set[str]]) -> None:
    record = Record()
    before: dict[str, int] = {}
    for modules in commits:
        ports, refused = allocate((port_request(each) for each in modules), record)
        assert refused == [] and ports.keys() == modules
        assert len(set(ports.values())) == len(ports), "each has its own"
        assert all(31000 <= each <= 31009 and each != 31002 for each in ports.values())
        for each in modules & before.keys():
            assert ports[each] == before[each], "what stood has not moved"
        new = sorted(ports[each] for each in modules - before.keys())
        free = (each for each in range(31000, 31010) if each != 31002)
        kept = {before[each] for each in modules & before.keys()}
        assert new == [each for each in free if each not in kept][: len(new)], "the lowest free ones"
        before, record = ports, recorded(ports)


@pytest.mark.rule("B17", "B20")
def test_c97_the_port_is_in_the_declaration_and_the_route_names_it() -> None:
    """Ports are declared, not chosen by the engine, so a reboot cannot change them."""
    found = declarations()
    (publish,) = found["athens"].assignments["app@athens"].containers["app"].publish
    (route,) = found["delphi"].assignments["edge@delphi"].provides["route"].consumers
    assert route.asks["upstream"] == f"athens.hellas.internal:{publish.port}"
