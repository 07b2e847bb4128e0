"""Check that the files which use a handed secret can represent its value (S21).

The check uses definitions, not declarations, because a mesh with missing secrets does not resolve.
"""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.core.model.container_settings import configured_module
from gitmesh.core.model.file_formats import UnwritableError, render
from gitmesh.core.model.reference import Ref, references
from gitmesh.core.resolve.resolver import Resolution


def why_unwritable(resolution: Resolution, secret: str, value: str) -> str | None:
    """Return which file cannot hold `value` as `secret` and why, without quoting it; None if all can."""
    assignment, _, requirement = secret.partition(".")
    if assignment not in resolution.mesh.assignments:
        return None
    return next(_format_errors(resolution, assignment, Ref(requirement, "value"), value), None)


def _format_errors(resolution: Resolution, id_: str, read: Ref, value: str) -> Iterator[str]:
    """Yield the format errors for `value` at reference `read`, in assignment `id_` and its consumers."""
    mesh = resolution.mesh
    assignment = mesh.assignments[id_]
    module = configured_module(mesh, assignment)
    for usage in module.texts:
        if read not in references(usage.text) or (usage.used and not assignment.opts_into(usage.used)):
            continue
        text = "".join(
            each if isinstance(each, str) else value if each == read else "x" for each in usage.text
        )
        if usage.format is not None:
            key = next(each for each in reversed(usage.at.keys) if isinstance(each, str))
            try:
                render(usage.format, {key: text})
            except UnwritableError as fault:
                yield f"{usage.at.file} uses the value in a format that cannot represent it ({fault})"
        elif usage.served is not None and module.requires[read.requirement].contract == "secret":
            for (consumer, name), binding in resolution.bindings.items():
                if (binding.by, binding.contract.name) == (id_, usage.each):
                    yield from _format_errors(resolution, consumer, Ref(name, usage.served), text)
