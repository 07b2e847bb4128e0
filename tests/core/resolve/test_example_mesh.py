"""Compare the example mesh's resolution with the reference resolution, listing each difference."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.mesh import Mesh, ProviderKind
from gitmesh.core.model.record import Record
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.repo.load.commit import load


def loaded(example_mesh: Path) -> Mesh:
    """Load the example mesh without its documentation and reference declarations."""
    files = {
        str(each.relative_to(example_mesh)): each.read_bytes()
        for each in sorted(example_mesh.rglob("*"))
        if each.is_file() and each.suffix != ".md" and "declarations" not in each.parts
    }
    mesh, refusals = load(files)
    assert refusals == []
    return mesh


@pytest.fixture(scope="module")
def resolution(example_mesh: Path) -> Resolution:
    found = resolve(loaded(example_mesh), Record())
    assert found.refusals == ()
    return found


def _rows(folder: Path, heading: str) -> list[list[str]]:
    text = (folder / "RESOLUTION.md").read_text()
    block = text.partition(heading)[2].partition("```\n")[2].partition("```")[0]
    return [[cell.strip() for cell in line.split(" | ")] for line in block.strip().split("\n")]


@pytest.mark.rule("B1")
@pytest.mark.rule("B15")
@pytest.mark.rule("B17")
def test_bindings_match_reference(resolution: Resolution, example_mesh: Path) -> None:
    rows = _rows(example_mesh, "## Requirement")
    differences = {}
    seen = set()
    for assignment, requirement, contract, by, value in rows:
        seen.add((assignment, requirement))
        answered = resolution.bindings.get((assignment, requirement))
        if answered is None:
            found = "optional, not used"
        elif answered.requirement.kind is ProviderKind.MODULE:
            found = f"{answered.by}: {answered.rule}"
        elif contract == "port":
            found = f"{answered.fields['port']} ({answered.rule})"
        elif "location" in answered.fields:
            location = answered.fields["location"]
            found = f"{location} (placed)" if answered.rule == "placed" else str(location)
        else:
            found = "-"
        expected = _expected(contract, by, value)
        if found != expected:
            differences[f"{assignment}.{requirement}"] = (found, expected)
    assert seen == {
        *resolution.bindings,
        ("immich@athens", "gpu"),
    }, "the same requirements, and the one that is optional and not used"
    assert differences == {}


def _expected(contract: str, by: str, value: str) -> str:
    if contract in ("port", "directory", "access"):
        return value
    if contract == "volume":
        return "volume:immich_athens-models"
    if contract in ("machine", "facts", "value"):
        return "-"
    if contract == "device":
        return value
    return f"{by}: {value.partition(';')[0]}"


@pytest.mark.rule("C2")
def test_secrets_match_reference(resolution: Resolution, example_mesh: Path) -> None:
    rows = _rows(example_mesh, "## Secret")
    declarations = build_declarations(resolution)
    differences = {}
    for id_, made, takes, recipients, rotation in rows:
        secret = resolution.secrets[id_]
        nodes = {node for node, each in declarations.items() if id_ in each.secrets}
        found = (secret.kind, secret.takes, nodes, secret.rotation)
        named = set(re.findall(r"(?:^|, )([a-z]+) \(", recipients))
        expected = (made.split()[0], takes, named, rotation)
        if found != expected:
            differences[id_] = (found, expected)
    assert {row[0] for row in rows} == resolution.secrets.keys()
    assert (
        differences
        == {
            # As in the reference, the secret goes to the node whose host job reads it, here as a file.
        }
    )


@pytest.mark.rule("B14")
def test_shortened_identities_match_reference(resolution: Resolution) -> None:
    kept = resolution.record.assignments
    assert kept["paperless-ngx@athens"].as_ == "paperless_ng_68608"
    assert kept["node-exporter@athens"].as_ == "node_exporte_387da"
    assert kept["gitea@athens"].as_ == "gitea_athens"


@pytest.mark.rule("B22")
def test_the_record_is_a_fixed_point(resolution: Resolution) -> None:
    again = resolve(resolution.mesh, resolution.record)
    assert again.refusals == ()
    assert again.record == resolution.record
    assert build_declarations(again) == build_declarations(resolution)
