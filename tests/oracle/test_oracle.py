"""The resolver against a naive oracle, over generated meshes."""

from __future__ import annotations

import dataclasses
import os

import pytest
from hypothesis import event, example, given, settings
from hypothesis import strategies as st

from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code, sort_refusals
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.repo.load.commit import load
from tests.oracle.meshes import (
    GeneratedAssignment,
    GeneratedMesh,
    GeneratedModule,
    GeneratedNode,
    GeneratedRequirement,
    files_of,
    worlds,
)
from tests.oracle.reference_resolver import Prediction, predict

pytestmark = pytest.mark.integration

MESHES = int(os.environ.get("GITMESH_MESHES", "150"))
WITHOUT_SUBJECT = {Code.CYCLE, Code.PROVIDER_CHANGED, Code.DROP_UNSAID}
"""Codes reported once for many subjects. The subject they name is not compared."""


def _resolve(world: GeneratedMesh, record: Record) -> tuple[Resolution, set[tuple[str, str]]]:
    mesh, refusals = load(files_of(world))
    resolution = resolve(mesh, record)
    found = set()
    for each in sort_refusals([*refusals, *resolution.refusals]):
        subject = "" if each.code in WITHOUT_SUBJECT else each.subject
        if each.code is Code.SEAT_UNHELD:
            subject = each.message.split("`")[1]
        found.add((each.code.value, subject))
    return resolution, found


def _assert_agreement(world: GeneratedMesh, said: Prediction, record: Record) -> Resolution:
    resolution, found = _resolve(world, record)
    assert found == said.refused
    providers = {
        key: each.by for key, each in resolution.bindings.items() if each.requirement.kind.value == "module"
    }
    assert providers == said.providers
    assert resolution.ports == said.ports
    if not found:
        event("resolved")
        assert {name: each.as_ for name, each in resolution.record.assignments.items()} == said.identities
        values = {
            key[0]: each.fields["value"] for key, each in resolution.bindings.items() if each.by == "operator"
        }
        assert values == said.values
    for code, _ in found:
        event(code)
    return resolution


@given(worlds())
@settings(max_examples=MESHES, deadline=None)
@pytest.mark.rule("B1")
@pytest.mark.rule("B2")
@pytest.mark.rule("B3")
@pytest.mark.rule("B4")
@pytest.mark.rule("B5")
@pytest.mark.rule("B8")
@pytest.mark.rule("B9")
@pytest.mark.rule("B14")
@pytest.mark.rule("B17")
@pytest.mark.rule("B21")
def test_first_commit_matches_oracle(world: GeneratedMesh) -> None:
    _assert_agreement(world, predict(world), Record())


@st.composite
def _changed(draw: st.DrawFn) -> tuple[GeneratedMesh, GeneratedMesh]:
    """Generate a mesh and a successor that adds, removes or unpins assignments."""
    world = draw(worlds())
    used = sorted(predict(world).providers.items())
    kept = [each for each in world.places if draw(st.integers(0, 9)) > 0]
    new = [each for each in _possible(world) if draw(st.integers(0, 9)) == 9]
    if used:
        # Favour the important cases: a consumer loses its provider or gains one on its own node.
        (consumer, _), provider = draw(st.sampled_from(used))
        if draw(st.booleans()):
            kept = [each for each in kept if each.id != provider]
        else:
            beside = provider.partition("@")[0], consumer.partition("@")[2]
            new += [each for each in _possible(world) if (each.module, each.node) == beside]
    new = list(dict.fromkeys(new))
    names = {each.id for each in (*kept, *new)}
    unpinned: bool = draw(st.booleans())
    kept = [_restrict_pins(world, each, set() if unpinned else names) for each in kept]
    choose = tuple(each for each in world.choose if each[1] in names)
    losing = sorted({each.node for each in world.places if each.id not in names})
    drops = tuple(
        each.name for each in world.machines if draw(st.integers(0, 9)) < (8 if each.name in losing else 1)
    )
    return world, dataclasses.replace(world, places=(*kept, *new), choose=choose, drops=drops)


def _possible(world: GeneratedMesh) -> list[GeneratedAssignment]:
    """Return the assignments that could be added with an empty file."""
    standing = {each.id for each in world.places}
    every = [
        GeneratedAssignment(kind.name, machine.name) for kind in world.kinds for machine in world.machines
    ]
    return [
        each
        for each in every
        if each.id not in standing and each.module != "vault" and _nameless(world.kind(each.module))
    ]


def _nameless(kind: GeneratedModule) -> bool:
    """Return whether the module can be assigned without a public name."""
    return all(want.contract != "delta" or want.optional for want in kind.wants)


def _restrict_pins(world: GeneratedMesh, place: GeneratedAssignment, names: set[str]) -> GeneratedAssignment:
    """Keep only the assignment's pins to `names`, and drop public names that become unused."""
    pins = tuple(pin for pin in place.pins if pin[1] in names)
    optional = {each.name for each in world.kind(place.module).wants if each.optional}
    unused = optional - {*place.uses, *dict(pins)}
    kept = tuple(pair for pair in place.names if pair[0] not in unused)
    return dataclasses.replace(place, pins=pins, names=kept)


def _mesh_with(*ids: str) -> GeneratedMesh:
    """Return a mesh with these assignments, in which app requires base and base requires dns."""
    kinds = (
        GeneratedModule("app", (GeneratedRequirement("store", "alpha"),)),
        GeneratedModule("base", (GeneratedRequirement("zone", "gamma"),), offers=(("alpha", 9),)),
        GeneratedModule("dns", offers=(("gamma", 9),)),
    )
    machines = tuple(GeneratedNode(name, 31000, 31009) for name in ("athens", "delphi", "sparta"))
    return GeneratedMesh(
        machines, kinds, tuple(GeneratedAssignment(id_.split("@")[0], id_.split("@")[1]) for id_ in ids)
    )


@given(_changed())
# A consumer moves while its provider goes, and a provider moves under its consumer.
@example((_mesh_with("base@delphi", "dns@athens"), _mesh_with("base@sparta")))
@example(
    (
        _mesh_with("app@athens", "base@delphi", "dns@athens"),
        _mesh_with("app@athens", "base@sparta", "dns@athens"),
    )
)
@settings(max_examples=MESHES, deadline=None)
@pytest.mark.rule("G1")
@pytest.mark.rule("G3")
@pytest.mark.rule("G8")
@pytest.mark.rule("B17")
@pytest.mark.rule("B21")
def test_second_commit_matches_oracle(meshes: tuple[GeneratedMesh, GeneratedMesh]) -> None:
    before, after = meshes
    prediction = predict(before)
    first, found = _resolve(before, Record())
    if found:
        return
    _assert_agreement(after, predict(after, prediction), first.record)


@given(worlds(), st.data())
@settings(max_examples=MESHES // 2, deadline=None)
@pytest.mark.rule("B17")
@pytest.mark.rule("B14")
@pytest.mark.system
def test_allocations_survive_unrelated_changes(world: GeneratedMesh, data: st.DataObject) -> None:
    first, found = _resolve(world, Record())
    if found:
        return
    gone = data.draw(st.sampled_from(world.places))
    less = dataclasses.replace(
        world,
        places=tuple(each for each in world.places if each is not gone),
        choose=(),
        drops=tuple(each.name for each in world.machines),
    )
    second, _ = _resolve(less, first.record)
    third, _ = _resolve(world, second.record)
    for resolution in (second, third):
        for place in world.places:
            if place is gone:
                continue
            kept, now = first.record.of(place.id), resolution.record.of(place.id)
            assert now.as_ == kept.as_
            assert now.ports == kept.ports
