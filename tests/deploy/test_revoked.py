"""Revoking a node blocks no deploy, moves nothing, and invalidates its messages (G14)."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import sort_refusals
from gitmesh.core.resolve.resolver import resolve
from gitmesh.deploy.slices import build_slices
from gitmesh.repo.load.commit import load
from tests.whole_documents import declaration_blob


def build_deploy(
    files: Mapping[str, bytes], record: Record
) -> tuple[Record, dict[str, bytes], dict[str, Json]]:
    """Resolve valid files, and return the record, encoded declarations and slices."""
    mesh, refusals = load(files)
    resolution = resolve(mesh, record)
    assert sort_refusals([*refusals, *resolution.refusals]) == ()
    declarations = build_declarations(resolution)
    blobs = {node: declaration_blob(each) for node, each in declarations.items()}
    return resolution.record, blobs, build_slices(resolution, declarations, blobs)


def example_files(folder: Path) -> dict[str, bytes]:
    """Return the example mesh with a second gitea on delphi."""
    files = {
        str(each.relative_to(folder)): each.read_bytes() for each in folder.rglob("*.*") if each.is_file()
    }
    gitea = files["assignments/athens/gitea.yaml"]
    files["assignments/delphi/gitea.yaml"] = gitea.replace(b"git.example.org", b"code.example.org")
    return files


@pytest.mark.parametrize("node", ["athens", "sparta"])
@pytest.mark.rule("G14", "B17")
def test_revoking_is_never_refused_and_moves_nothing(example_mesh: Path, node: str) -> None:
    files = example_files(example_mesh)
    record, declared, approved = build_deploy(files, Record())
    files[f"nodes/{node}.yaml"] += b"state: revoked\n"
    again, after, told = build_deploy(files, record)
    assert again == record, "its assignments stand, and so do providers, ports and identities"
    expected = {name: json.loads(blob) for name, blob in declared.items()}
    for each in expected.values():
        del each["exposure"][node]  # the other nodes stop probing its public ports
    assert {name: json.loads(blob) for name, blob in after.items()} == expected, (
        "nothing is recreated anywhere"
    )
    assert told[node]["state"] == "revoked"
    assert told[node]["secrets"].keys() == approved[node]["secrets"].keys(), "what it received stays listed"


@pytest.mark.rule("G14")
def test_logins_of_a_revoked_node_are_cut_off(example_mesh: Path) -> None:
    files = example_files(example_mesh)
    for said in (b"", b"state: revoked\n"):
        files["nodes/athens.yaml"] += said
        _, _, told = build_deploy(files, Record())
        for of in (told["sparta"]["secrets"], told["delphi"]["secrets"]):
            set_there = {id_: each for id_, each in of.items() if "apply" in each.get("role", "")}
            cut = {id_: each["cut_off"] for id_, each in set_there.items() if "cut_off" in each}
            its = {id_ for id_ in set_there if "@athens." in id_}
            assert cut == ({each: ["athens"] for each in its} if said else {})


@pytest.mark.rule("G14", "F4")
def test_answers_of_a_revoked_node_are_ignored(example_mesh: Path) -> None:
    files = example_files(example_mesh)
    _, _, approved = build_deploy(files, Record())
    assert "athens" in approved["delphi"]["answers_from"]
    files["nodes/athens.yaml"] += b"state: revoked\n"
    _, _, told = build_deploy(files, Record())
    assert "athens" not in told["delphi"]["answers_from"]
    assert approved["delphi"]["answers_from"].keys() - told["delphi"]["answers_from"].keys() == {"athens"}


@pytest.mark.rule("G7", "B22")
def test_a_paused_node_changes_its_slice_alone(example_mesh: Path) -> None:
    files = example_files(example_mesh)
    record, declared, approved = build_deploy(files, Record())
    files["nodes/athens.yaml"] += b"state: {paused: {reason: a new disk, until: '2027-01-31'}}\n"
    again, after, told = build_deploy(files, record)
    assert (again, after) == (record, declared)
    assert [each for each in told if told[each] != approved[each]] == ["athens"]
