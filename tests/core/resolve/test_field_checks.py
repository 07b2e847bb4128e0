"""The field check skips repeated reads but finds the same refusals as an exhaustive check."""

from __future__ import annotations

import pytest

from gitmesh.core.model.mesh import ProviderKind
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.resolve.checks.field_checks import check_readable
from gitmesh.core.resolve.fields import UnreadableFieldError
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.repo.load.commit import load
from tests.cases.support import HERE, REFUSED, RESOLVED, mesh_files, record_of

CASES = [*(f"refused/{name}" for name in REFUSED), *(f"resolved/{name}" for name in RESOLVED)]
SERVED = """\
module: far
provides:
  store: {serves: {place: '${here:address}', who: '${consumer:as}'}}
requires:
  here: {host: port, reach: local}
containers:
  far: {image: 'docker.io/library/far:1@sha256:…', publish: [here]}
"""
USES = """\
module: near
requires:
  store: {module: store}
containers:
  near:
    image: docker.io/library/near:1@sha256:…
    env: {PLACE: '${store:place}', WHO: '${store:who}'}
"""


def everything(resolution: Resolution) -> list[Refusal]:
    """Return the refusals from reading every field of every binding."""
    refusals = []
    for (assignment, name), answered in sorted(resolution.bindings.items(), key=lambda item: item[0]):
        if answered.requirement.kind is not ProviderKind.MODULE:
            continue
        fields = answered.contract.fields.items()
        parts = [
            *answered.contract.asks,
            *(part for part, declared in fields if declared.derived is None),
        ]
        for part in parts:
            try:
                resolution.reader.field(assignment, name, part)
            except UnreadableFieldError as unread:
                refusals += [unread.refusal] if unread.refusal is not None else []
    return refusals


@pytest.mark.parametrize("case", CASES)
@pytest.mark.rule("B10")
def test_field_check_matches_exhaustive_check(case: str) -> None:
    mesh, _ = load(mesh_files(HERE / case))
    resolution = resolve(mesh, record_of(HERE / case))
    # A resolution has all the attributes that the check reads from a draft.
    assert check_readable(resolution) == everything(resolution)


@pytest.mark.rule("B10")
@pytest.mark.parametrize("valid", ["store.name: short", ""])
def test_node_and_parameter_errors_are_reported_per_consumer(valid: str) -> None:
    files = {
        "mesh.yaml": "mesh: hellas\nid: 7f0c2b9e41d84a6fb3a1c05d9e2f6a10\n"
        "origin: ssh://git@git.example.org/hellas.git\nmailbox: ssh://git@git.example.org/mail.git\n",
        "contracts/store.yaml": "contract: store\nabout: A place.\n"
        "asks:\n  name: {type: string, maxLength: 5, from: operator, default: a}\nfields:\n"
        "  place: {type: string}\n  who: {type: string}\n",
        "modules/far/module.yaml": SERVED,
        "assignments/athens/far.yaml": "",
        "modules/near/module.yaml": USES,
    }
    for number, node in enumerate(("athens", "delphi", "sparta")):
        files[f"nodes/{node}.yaml"] = f"address: 10.7.0.{number + 1}\n"
        values = "store.name: far too long" if node == "sparta" else valid
        files[f"assignments/{node}/near.yaml"] = f"values: {{{values}}}\n"
    mesh, refusals = load({name: text.encode() for name, text in files.items()})
    assert refusals == []
    resolution = resolve(mesh, record_of(HERE))
    found = check_readable(resolution)
    assert found == everything(resolution)
    assert [each.subject for each in found] == [
        "near@delphi.store",  # a local port is used from another node
        "near@sparta.store.name",  # the parameter is too long
        "near@sparta.store",
    ]
