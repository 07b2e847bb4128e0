"""Check a deploy's files against the size limits of their readers."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from posixpath import dirname
from typing import TYPE_CHECKING

from gitmesh.core.model import size_limits
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, relocate_refusal
from gitmesh.deploy.resolve_commit import compose_or_refuse
from gitmesh.repo.git.lazy_files import entries_of

if TYPE_CHECKING:
    from gitmesh.core.resolve.resolver import Resolution

SHRINK_HINT = "gitmesh check  # it names the largest files"
_WHOLE = "the deploy"
_MAX_NAMED_FILES = 5
_FIXES = (
    Fix("build large files into the container image, or put them in a directory that it mounts"),
    Fix("remove assignments, move them to other nodes or split the mesh"),
)


def describe_oversized(files: Mapping[str, bytes]) -> str:
    """Describe the first limit that `files` exceed, or return an empty string if all fit."""
    return next((message for _, message in _exceeded_limits(files)), "")


def size_refusals(resolution: Resolution, files: Mapping[str, bytes]) -> tuple[Refusal, ...]:
    """Compose the deploy of the mesh's `files`, and refuse its oversized documents, once for each cause."""
    mesh = resolution.mesh
    by_cause: dict[At, Refusal] = {}
    composed, refusals = compose_or_refuse(resolution, files)
    for document, problem in _exceeded_limits(composed):
        inputs = sorted(_input_files(mesh, files, document).items(), key=lambda each: (-each[1][0], each[0]))
        largest = ", ".join(f"{path} ({size:,} bytes)" for path, (size, _) in inputs[:_MAX_NAMED_FILES])
        message, (_, (_, at)) = f"{problem}; the largest files in it are {largest}", inputs[0]
        by_cause.setdefault(at, Refusal(Code.FILE_TOO_LARGE, document, message, at, answers=_FIXES))
    return refusals or tuple(relocate_refusal(each, mesh.dropped_in) for each in by_cause.values())


def _exceeded_limits(files: Mapping[str, bytes]) -> Iterator[tuple[str, str]]:
    """Yield the name of each oversized document, with a description of the problem."""
    entries = entries_of(files)
    sizes = [(path, len(entries[path]), _size_limit(path)) for path in sorted(files)]
    sizes.append((_WHOLE, sum(map(len, entries.values())), size_limits.COMMIT))
    for name, size, limit in sizes:
        if size > limit:
            yield name, f"{name} would have {size:,} bytes, but its readers accept at most {limit:,}"


def _input_files(mesh: Mesh, files: Mapping[str, bytes], document: str) -> dict[str, tuple[int, At]]:
    """Return the size of each mesh file that a document is built from, and the place that includes it."""
    from gitmesh.deploy.size_estimate import file_entries  # imported late: it loads the resolver

    names = document.removesuffix(".json").split("/")
    nodes = {names[1], *names[3:]} if names[0] == "nodes" else mesh.nodes.keys()
    definitions, found = [mesh.at], {}
    for assignment in (each for each in mesh.assignments.values() if each.node in nodes):
        module, values = mesh.modules[assignment.module], mesh.values.get(assignment.source_module)
        definitions += [assignment.at, module.at, *([values.at] if values else [])]
        for each in file_entries(module):
            if each.source:
                path = f"{dirname(mesh.dropped_in.get(each.at, each.at).file)}/{each.source}"
                found[path] = sum(len(module.sources[name]) for name in each.source_files.values()), each.at
    return found | {at.file: (len(files.get(at.file, b"")), at) for at in definitions}


def _size_limit(path: str) -> int:
    match path.split("/"):
        case ["approval.json" | "deploy.json"] | ["shards", _]:
            return min(size_limits.HEAD, size_limits.FILE)
        case ["nodes", _, "declaration.json"]:
            return min(size_limits.DECLARATION, size_limits.FILE)
        case ["nodes", _, _, _] | ["network.json"]:
            return min(size_limits.PART, size_limits.FILE)
        case ["record.json"]:
            return size_limits.RECORD
        case _:
            return size_limits.FILE
