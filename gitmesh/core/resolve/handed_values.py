"""Check that the files which use a handed secret can represent its value (S21).

The check uses definitions, not declarations, because a mesh with missing secrets does not resolve.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import cache

from gitmesh.core.model.container_settings import configured_module
from gitmesh.core.model.file_formats import UnwritableError, as_one_line, env_line, render
from gitmesh.core.model.mesh import Module, TextPosition
from gitmesh.core.model.reference import Ref, references
from gitmesh.core.resolve.resolver import Resolution

_MAX_ENV_LINE_BYTES = 64 * 1024
"""podman rejects an env-file with a longer line."""
_CHANGE_MODULE = (
    "supply another value, or change the module (if the Compose files contain this value, import them again "
    "with --yes)"
)


def why_unwritable(resolution: Resolution, values: Mapping[str, str]) -> str | None:
    """Return the first of the `values`, by secret ID, that a file cannot hold, with the reason and the fix.

    The result quotes no value, and is None if all fit.
    """
    mesh = resolution.mesh
    modules = cache(lambda id_: configured_module(mesh, mesh.assignments[id_]))
    for secret, value in values.items():
        id_, _, requirement = secret.partition(".")
        if id_ in mesh.assignments:
            for problem in _format_errors(resolution, modules, id_, Ref(requirement, "value"), value):
                return f"{secret}: {problem}"
    return None


def fits_multiline_variable(name: str, value: str) -> bool:
    """Return whether `value` has several lines, and a node can pass it in the variable `name`."""
    if "\n" not in value or name.endswith("_FILE"):
        return False
    try:
        _check_env_file_value(name, as_one_line(value))
    except UnwritableError:
        return False
    return True


def _format_errors(
    resolution: Resolution, modules: Callable[[str], Module], id_: str, read: Ref, value: str
) -> Iterator[str]:
    """Yield the format errors for `value` at reference `read`, in assignment `id_` and its consumers."""
    mesh = resolution.mesh
    assignment, module = mesh.assignments[id_], modules(id_)
    for usage in module.texts:
        if read not in references(usage.text) or (usage.used and not assignment.opts_into(usage.used)):
            continue
        text = "".join(
            each if isinstance(each, str) else value if each == read else "x" for each in usage.text
        )
        if usage.format is not None:
            key = next(each for each in reversed(usage.at.keys) if isinstance(each, str))
            try:
                if usage.place is TextPosition.ENV_FILE:
                    is_many = module.requires[read.requirement].asks.get("lines") == ("many",)
                    line = as_one_line(text) if is_many and "\n" in text else text
                    _check_env_file_value(key, line)
                else:
                    render(usage.format, {key: text})
            except UnwritableError as fault:
                problem = f"{usage.at.file} uses the value in a format that cannot represent it: {fault}"
                is_setting = usage not in mesh.modules[assignment.module].texts
                yield problem if is_setting else f"{problem}\n{_CHANGE_MODULE}"
        elif usage.served is not None and module.requires[read.requirement].contract == "secret":
            for (consumer, name), binding in resolution.bindings.items():
                if (binding.by, binding.contract.name) == (id_, usage.each):
                    yield from _format_errors(resolution, modules, consumer, Ref(name, usage.served), text)


def _check_env_file_value(name: str, text: str) -> None:
    """Raise `UnwritableError` unless a node can pass `text` to podman."""
    if len(env_line(name, text, strict=False).encode()) > _MAX_ENV_LINE_BYTES:
        raise UnwritableError(f"{name}: podman limits a variable to {_MAX_ENV_LINE_BYTES >> 10} KiB")
