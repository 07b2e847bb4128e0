"""Validate the environment variables and limits that an operator sets under `values`."""

from __future__ import annotations

import re
from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.core.definition.podman_limits import limit_problem
from gitmesh.core.definition.variables import container_parts, secret_files
from gitmesh.core.model.container_settings import Setting, setting_targets, settings_of
from gitmesh.core.model.file_formats import UnwritableError, env_line
from gitmesh.core.model.mesh import Assignment, EnvFile, Module, ProviderKind
from gitmesh.core.model.reference import references
from gitmesh.core.model.refusal import Code, Refusal, drop_fix
from gitmesh.core.resolve.resolution_draft import ResolutionDraft

_MAX_ARGUMENT_BYTES = 128 * 1024
"""Linux's limit for one argument, including its final NUL."""
_LIMIT_FORMS = {
    "memory": ("[1-9][0-9]{0,14}[bkmgtBKMGT]?", "a size such as `512m` or `2g`"),
    "cpus": (r"[0-9]{1,4}(\.[0-9]{1,3})?", "a number of processors, such as 2 or '0.5'"),
    "nofile": ("[1-9][0-9]{0,9}", "a number of open files"),
}


def check_settings(draft: ResolutionDraft) -> list[Refusal]:
    """Return one refusal per invalid setting, even if many assignments share it."""
    found = {}
    for assignment in draft.demand.assignments:
        for each in settings_of(draft.mesh, assignment):
            if (assignment.id, each.requirement.name) not in draft.bindings:
                continue  # it has its own refusal
            if problem := setting_problem(draft.mesh.modules[assignment.module], each, assignment):
                fix = drop_fix("change or remove the setting")
                subject, at = f"{assignment.id}.{each.key.text}", replace(each.at, shown=False)
                found[at] = Refusal(Code.VALUE_TYPE, subject, problem, at, answers=(fix,))
    return list(found.values())


def setting_problem(module: Module, setting: Setting, assignment: Assignment | None = None) -> str | None:
    """Return why the setting is invalid, or None. Optional requirements count if `assignment` uses them."""
    key, value = setting.key, setting.value
    if key.section == "limits":
        pattern, expected = _LIMIT_FORMS[key.name]
        if not re.fullmatch(pattern, str(setting.limit)):
            return f"expected {expected}"
        return limit_problem(key.name, setting.limit)
    if setting.secret is None:
        if not isinstance(value, str | int):
            return "expected text, or `{secret: NAME}` with the name of a handed secret"
        try:
            line = env_line(key.name, value, strict=False)
        except UnwritableError as fault:
            return str(fault)
        if len(f"--env={line}".encode(errors="replace")) > _MAX_ARGUMENT_BYTES:
            return f"Linux limits a variable to {_MAX_ARGUMENT_BYTES >> 10} KiB; mount the text as a file"
    return next(_wiring_conflicts(module, setting, assignment), None)


def _wiring_conflicts(module: Module, setting: Setting, assignment: Assignment | None) -> Iterator[str]:
    """Describe each variable or file that the module fills and that the setting would replace."""
    key, is_file = setting.key, setting.is_file
    option = _without_file_suffix(key.name)  # images read NAME and NAME_FILE as the same option
    for container in setting_targets(module, key):
        files = secret_files(container) if is_file else ()
        paths = {(path,) for name, path, _ in files if name != key.name}
        for part in container_parts(container):
            if part.used and not (assignment and assignment.opts_into(part.used)):
                continue
            for name, value in (*part.of.env.items(), *part.of.env_file.items()):
                if _without_file_suffix(name) != option:
                    continue
                if read := references(value.text if isinstance(value, EnvFile) else value):
                    source = module.requires[read[0].requirement]
                    instead = f"; set `{source.name}` instead" * (source.kind is ProviderKind.OPERATOR)
                    yield (
                        f"the container `{container.name}` gets `{name}` from the requirement "
                        f"`{source.name}`, so it cannot be overridden{instead}"
                    )
            path = f"/run/secrets/{key.name.lower()}"
            if is_file and (path,) in {*paths, *part.of.files}:
                yield f"the container `{container.name}` already has the file {path}"


def _without_file_suffix(name: str) -> str:
    return name.removesuffix("_FILE").rstrip("_")
