"""The estimate that lets `check` skip composing stays above the real sizes, however a mesh grows."""

from __future__ import annotations

import pytest

from benchmarks.synthetic import mesh_files
from gitmesh.core.model import size_limits
from gitmesh.core.model.record import EMPTY
from gitmesh.core.resolve.resolver import resolve
from gitmesh.deploy.content import build_deploy_files
from gitmesh.deploy.size_estimate import estimate_size
from gitmesh.repo.load.commit import load

IMAGE = f"registry.example.org/app:1@sha256:{'0' * 64}"
LONG = "x" * 50_000


def module(name: str, container: str, rest: str = "", assignment: str = "") -> dict[str, str]:
    definition = f"module: {name}\n{rest}\ncontainers:\n  app:\n    image: {IMAGE}\n    {container}\n"
    return {f"modules/{name}/module.yaml": definition, f"assignments/n1/{name}.yaml": assignment}


def files_entry(content: str, count: int) -> str:
    return "files: {" + ", ".join(f"/etc/app/{number}: {content}" for number in range(count)) + "}"


def provider(container: str, value: str) -> dict[str, str]:
    provides = f"provides: {{note: {{serves: {{text: {value}}}}}}}"
    contract = "contract: note\nfields: {text: {type: string}}\n"
    return module("notes", container, provides) | {"contracts/note.yaml": contract}


READS_NOTE = "requires: {note: {module: note}}"
GROWN = {
    "one source in many files": module("big", files_entry("{from: a}", 40)) | {"modules/big/a": LONG},
    "escaped text": module("big", files_entry('"' + "\\x01" * 60_000 + '"', 1)),
    "a value that is read often": module(
        "big",
        files_entry("'${v:value}'", 60),
        "requires: {v: {operator: {type: string}}}",
        f"values: {{v: {LONG}}}",
    ),
    "a served field that is read often": provider("", LONG)
    | module("big", files_entry("'${note:text}'", 60), READS_NOTE),
    "a file for each consumer": provider("files: {'/etc/${consumer:as}': {each: note, from: a}}", "a")
    | {"modules/notes/a": LONG * 10}
    | {path: text for name in "abcde" for path, text in module(f"m{name}", "", READS_NOTE).items()},
}


def resolved(files: dict[str, bytes]):
    mesh, refused = load(files)
    resolution = resolve(mesh, EMPTY)
    assert not refused and not resolution.refusals, [
        each.message for each in (*refused, *resolution.refusals)
    ]
    return resolution


@pytest.mark.parametrize("growth", GROWN)
def test_the_estimate_is_above_the_largest_document(growth: str) -> None:
    files = dict(mesh_files(2, 1, 1)) | {path: text.encode() for path, text in GROWN[growth].items()}
    resolution = resolved(files)
    largest = max(map(len, build_deploy_files(resolution, files).values()))
    assert 300_000 < largest <= estimate_size(resolution, files).document


def test_an_ordinary_mesh_of_1000_nodes_is_not_composed() -> None:
    meshes = [dict(mesh_files(nodes, 10, 12)) for nodes in (10, 20)]
    small, large = (estimate_size(resolved(each), each) for each in meshes)
    assert small.document + 99 * (large.document - small.document) < size_limits.DECLARATION
    assert small.total + 99 * (large.total - small.total) < size_limits.COMMIT
    assert sum(map(len, build_deploy_files(resolved(meshes[0]), meshes[0]).values())) < small.total
