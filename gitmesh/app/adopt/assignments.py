"""Draft the assignments and module edits for adopted containers."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping, Sequence

from gitmesh.app.adopt.matching import is_imported_module
from gitmesh.app.adopt.server import containers_to_stop, database_containers, replaced_redis, source_entries
from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.edits.file_headings import add_assignment_headings
from gitmesh.app.edits.save_edits import AS_SECRET, edit_errors
from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.arguments import parse_value
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.adopt.assignment import Adoption
from gitmesh.core.adopt.inspect_output import RunningContainer
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Json, Mesh, SourceDatabase
from gitmesh.core.model.system_folders import unsafe_place_problem
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.credentials.embedded import holds_password
from gitmesh.repo.yaml.edit import put


def require_handed_secrets(checkout: Checkout, node: str, adoptions: Iterable[Adoption]) -> dict[str, bytes]:
    """Return imported module files, edited so that the operator must supply the secrets their data needs.

    `check` then refuses a commit without those secrets. A module that also runs on another node is left to
    the operator, who knows its keys.
    """
    files: dict[str, bytes] = {}
    for each in adoptions:
        nodes = {one.node for one in checkout.assignments_of(each.module)}
        if each.blockers or nodes - {node} or not is_imported_module(checkout, each.module):
            continue
        path = f"modules/{each.module}/module.yaml"
        for name in each.needed_secrets:
            with edit_errors(path):
                files[path] = put(
                    files.get(path, checkout.files[path]), ["requires", name, "source"], "operator"
                )
    return files


def draft_adopted_assignment(checkout: Checkout, node: str, adoption: Adoption) -> AssignmentDraft:
    """Draft the assignment file. Keep its existing values and note any differences in `adoption`."""
    draft = AssignmentDraft.of(checkout, adoption.module, node)
    existing = checkout.mesh.assignments.get(f"{adoption.module}@{node}")
    module = checkout.mesh.modules[adoption.module]
    if draft.path not in checkout.files:
        add_assignment_headings(draft, module)
    wanted: dict[tuple[str, ...], Json] = {("place", key): value for key, value in adoption.place.items()}
    for name in adoption.uses:
        draft.add("uses", name)
    for key, text in list(adoption.values.items()):
        if holds_password(text):
            del adoption.values[key]
            adoption.notes.append(f"`{key}` appears to contain a password and was not written: {AS_SECRET}")
            continue
        try:
            wanted["values", key] = parse_value(checkout.mesh, module, key, text)
        except UsageError:
            del adoption.values[key]
            adoption.notes.append(
                f"the container has no valid `{key}`, so the assignment's value applies; "
                "change it with `gitmesh set`"
            )
            continue
        if _is_default(checkout, adoption.module, key, wanted["values", key]):
            del wanted["values", key]
    if adoption.as_ is not None:
        wanted["as",] = adoption.as_
    deployed = checkout.record.of(f"{adoption.module}@{node}").places
    for name, path in adoption.place.items():
        is_new = module.requires[name].contract == "directory" and deployed.get(name) != path
        if is_new and (problem := unsafe_place_problem(str(path))):
            adoption.required_steps.append(
                f"`{name}` cannot stay at {path}: {problem}; stop the container, move its data to a "
                f"directory of its own, and run `gitmesh place {adoption.module}@{node} {name} PATH`"
            )
    for keys, value in wanted.items():
        configured = None if existing is None else _configured_value(existing, keys)
        if configured is None:
            draft.put(keys, value)
            if keys[0] == "place" and deployed.get(keys[1], value) != value:
                # Nothing must be transferred from the old location. `fresh` keeps the content of the new one.
                draft.add("fresh", keys[1])
        elif configured != value:
            _note_difference(draft, adoption, ".".join(keys), configured, value)
            # The running value is not kept, so the report must not list it.
            if keys[0] != "as":
                del (adoption.values if keys[0] == "values" else adoption.place)[keys[1]]
    return draft


def _note_difference(
    draft: AssignmentDraft, adoption: Adoption, key: str, configured: Json, found: Json
) -> None:
    """Record in `adoption` that `key` differs from the running value: a required step if it locates data."""
    how = f"to use that value, remove `{key}` from {draft.path} and run this command again"
    is_data = key.startswith("from.") or (key.startswith("place.") and isinstance(found, str))
    message = f"the assignment sets `{key}: {configured}`, but the running service uses {found}; {how}"
    (adoption.required_steps if is_data else adoption.notes).append(message)


def _is_default(checkout: Checkout, module: str, key: str, value: Json) -> bool:
    """Return whether `value` is the default of the module's requirement `key`."""
    requirement = checkout.mesh.modules[module].requires[key.partition(".")[0]]
    return "." not in key and requirement.has_default and requirement.default == value


def _configured_value(assignment: object, keys: Sequence[str]) -> Json:
    """Return the assignment's value at the YAML path `keys`, or None if it is unset."""
    if keys == ("as",):
        return getattr(assignment, "as_", None)
    return getattr(assignment, keys[0]).get(keys[1])


def add_database_sources(
    draft: AssignmentDraft,
    resolution: Resolution,
    node: str,
    *,
    adoption: Adoption,
    adopted: Sequence[Adoption],
    running: Sequence[RunningContainer],
) -> None:
    """Add a `from` entry for each database that must be copied because its server is not its new provider."""
    mesh, containers = resolution.mesh, adoption.containers.values()
    module = mesh.modules[adoption.module]
    taken = [one for each in adopted for one in each.containers.values()]
    old_redis = [each for each in replaced_redis(module, containers, running) if each not in taken]
    is_stopped = False
    for name, server in database_containers(mesh, module, containers, running):
        binding = resolution.bindings.get((f"{module.name}@{node}", name))
        becomes = [f"{each.module}@{node}" for each in adopted if server in each.containers.values()]
        if becomes and (binding is None or binding.by in becomes):
            draft.drop(["from", name])
            continue
        is_stopped = True
        if not draft.has_entry("from", name):
            stop = (
                [each.name for each in containers]
                if becomes
                else containers_to_stop(containers, server, running)
            )
            stop += [each.name for each in old_redis]
            entries = {
                "node": node,
                **source_entries(mesh, module, adoption.containers, name, server),
                "stop": stop,
            }
            for key, value in entries.items():
                draft.put(["from", name, key], value)
        elif (
            configured := awaited_databases(mesh, f"{module.name}@{node}").get(name)
        ) and configured.container != server.name:
            _note_difference(draft, adoption, f"from.{name}", configured.container, server.name)
        elif configured and (more := [each.name for each in containers if each.name not in configured.stop]):
            draft.put(["from", name, "stop"], [*more, *configured.stop])  # stopped during the last adoption
    for each in old_redis:
        end = f"; once the new Redis is running: {each.engine} rm -f {shlex.quote(each.name)}"
        adoption.notes.append(
            f"the mesh's Redis replaces {each.name}, whose keys are not copied{'' if is_stopped else end}"
        )


def awaited_databases(mesh: Mesh, id_: str) -> Mapping[str, SourceDatabase]:
    """Return the databases whose copy the assignment waits for, by requirement."""
    return mesh.assignments[id_].awaited if id_ in mesh.assignments else {}


def note_database_copies(resolution: Resolution, node: str, adopted: Sequence[Adoption]) -> set[str]:
    """Add notes about databases that must be copied. Return the modules that adopted services depend on."""
    bindings, ids = resolution.bindings, {f"{each.module}@{node}": each for each in adopted}
    for id_, adoption in ids.items():
        awaited = awaited_databases(resolution.mesh, id_)
        adoption.notes += [
            f"`{name}` will be a copy of the database `{each.database}` in {each.container}; the "
            "service waits for that copy"
            for name, each in awaited.items()
        ]
        units = (each.labels.get("PODMAN_SYSTEMD_UNIT") for each in adoption.containers.values() if awaited)
        adoption.notes += [
            f"stop {each} before the copy, or systemd will restart the old container"
            for each in units
            if each
        ]
        for requirement, called in adoption.resource_names.items():
            binding = bindings.get((id_, requirement))
            if binding is not None and binding.by not in ids and requirement not in awaited:
                adoption.required_steps.append(
                    f"`{requirement}` will be provided by {binding.by}; copy `{called}` there, or "
                    "adopt its current server"
                )
    return {module_of(each.by) for (id_, _), each in bindings.items() if id_ in ids and each.by != id_}
