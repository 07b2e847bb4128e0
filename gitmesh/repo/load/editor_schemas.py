"""Generate a mesh's editor schemas and the file patterns that they apply to.

A YAML language server selects schemas only by file name, so each module gets its own assignment schema
(docs/how-to/write-modules.md).
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from pathlib import PurePosixPath

from msgspec import Struct

from gitmesh.core.contract.json_schema import DIALECT
from gitmesh.core.model.mesh import Assignment, Json, Mesh, Schema
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import At
from gitmesh.core.resolve import mesh_schema as rules
from gitmesh.core.resolve.assignment_schema import assignment_schema, spread_schema, values_schema
from gitmesh.core.resolve.candidates import loaded_cleanly
from gitmesh.repo.load.drop_ins import SHARED
from gitmesh.repo.load.mesh_file import time_zones
from gitmesh.repo.load.module import read_module
from gitmesh.repo.load.override import OVERRIDE
from gitmesh.repo.yaml.document import check, read
from gitmesh.repo.yaml.validate import schema

FOLDER = ".gitmesh/schemas"
"""The output directory, which git ignores."""
SETTINGS = ".vscode/settings.json"
_KEY = "yaml.schemas"

_PLAIN = {
    "mesh": "mesh.yaml",
    "contract": "contracts/*.yaml",
    "module": "modules/*/module.yaml",
    "node": "nodes/*.yaml",
    "rotations": "rotations.yaml",
    "purges": "purges.yaml",
    "reveals": "reveals.yaml",
    "catalogue": "catalogue.yaml",
    "seats": "seats.yaml",
}
"""File patterns for the kinds whose files all share one schema."""


class EditorSchema(Struct, frozen=True):
    """A schema, its output path and the pattern of the files that it validates."""

    path: str
    files: str
    schema: Mapping[str, Json]

    @property
    def blob(self) -> bytes:
        return (json.dumps(self.schema, indent=2, ensure_ascii=False) + "\n").encode()


def editor_schemas(mesh: Mesh) -> list[EditorSchema]:
    """Return a schema for each kind of file. Refused modules get the generic assignment schema."""
    contracts, chosen, acts = (
        rules.contract_name_schema(mesh),
        rules.choose_schema(mesh),
        rules.secret_request_rules(mesh),
    )
    zones = rules.one_of(time_zones(), "expected a time zone such as Europe/Berlin")
    requires = {"additionalProperties": rules.rule_at(["module"], contracts)}
    provides = {"propertyNames": contracts, "properties": {name: {} for name in mesh.contracts}}
    more: dict[str, Schema] = {
        "mesh": {"properties": {"choose": chosen, "timezone": zones, "domain": {"format": "hostname"}}},
        "module": {"properties": {"requires": requires, "provides": provides}},
        "choose": chosen,
        "rotations": acts,
        "reveals": acts,
    }
    schemas = [
        _combine_schemas(kind, files, schema(kind), more.get(kind, {})) for kind, files in _PLAIN.items()
    ]
    schemas += [
        _combine_schemas(f"{kind}.d", f"{kind}.d/*.yaml", schema(kind), more.get(kind, {})) for kind in SHARED
    ]
    schemas.append(_combine_schemas("spread", "spreads/*.yaml", spread_schema(schema("spread"), mesh)))
    existing = _valid_assignments(mesh)
    for name in _all_module_names(mesh):
        assignment, values, module_schemas = schema("assignment"), schema("values"), []
        if module := mesh.modules.get(name):
            assignment, values = (
                assignment_schema(assignment, mesh, module),
                values_schema(values, mesh, module),
            )
            others = (each for each in existing if each.module != name)
            module_schemas = [
                rules.provided_uses_rule(mesh, module),
                *rules.unique_name_rules(mesh, module, others),
            ]
        schemas.append(
            _combine_schemas(f"assignment/{name}", f"assignments/*/{name}.yaml", assignment, *module_schemas)
        )
        schemas.append(_combine_schemas(f"values/{name}", f"values/{name}.yaml", values))
    return schemas


def file_schemas(mesh: Mesh, record: Record, files: Mapping[str, bytes]) -> Iterator[EditorSchema]:
    """Yield additional schemas for single files. A language server applies all matching schemas."""

    def file_schema(name: str, file: str, *parts: Schema) -> EditorSchema:
        return _combine_schemas(
            f"file/{name}", file, {"$schema": DIALECT, "title": file, **parts[0]}, *parts[1:]
        )

    for name, node in mesh.nodes.items():
        yield file_schema(f"node.{name}", node.at.file, rules.unique_address_rule(mesh, name))
    existing = _valid_assignments(mesh)
    for own in (each for each in existing if each.spread is None):
        alike = (each for each in existing if each.module == own.module and each is not own)
        near = (each for each in existing if each.node == own.node and each is not own)
        if free := [
            *rules.unique_name_rules(mesh, mesh.modules[own.module], alike),
            *rules.unique_port_rules(mesh, record, own, near),
        ]:
            # yaml-language-server does not find a schema with an `@` in its name.
            yield file_schema(f"assignment.{own.node}.{own.module}", own.at.file, *free)
    for name in _all_module_names(mesh):
        # Reread the file, because the mesh omits modules with the very errors to be highlighted.
        file = f"modules/{name}/module.yaml"
        written, _ = read(file, files.get(file, b""))
        if written and not check("module", file, written) and f"modules/{name}/{OVERRIDE}" not in files:
            yield file_schema(
                f"module.{name}",
                file,
                rules.known_references_schema(mesh, read_module(file, written, {})[0], written),
            )


def _combine_schemas(name: str, files: str, general: Schema, *more: Schema) -> EditorSchema:
    parts = [*general.get("allOf", ()), *filter(None, more)]
    document = {**general, "allOf": parts} if parts else general
    return EditorSchema(f"{FOLDER}/{name}.json", files, rules.with_patterns(document))


def _valid_assignments(mesh: Mesh) -> list[Assignment]:
    return [each for each in mesh.assignments.values() if loaded_cleanly(mesh, each)]


def _all_module_names(mesh: Mesh) -> list[str]:
    broken = {each.removeprefix("modules/") for each in mesh.broken if each.startswith("modules/")}
    return sorted(mesh.modules.keys() | broken)


def schema_of_file(mesh: Mesh, path: str) -> Mapping[str, Json] | None:
    """Return the schema for a repository path, or None if gitmesh does not read that file."""
    match PurePosixPath(path).parts:
        case ["assignments", node, name] if name.removesuffix(".yaml") in mesh.modules:
            return schema_of_assignment(mesh, name.removesuffix(".yaml"), node)
        case ["catalogue", _, *inside] if inside:
            path = "/".join(inside)
    return next((each.schema for each in editor_schemas(mesh) if _matches_glob(path, each.files)), None)


def _matches_glob(path: str, pattern: str) -> bool:
    return path.count("/") == pattern.count("/") and PurePosixPath(path).match(pattern)


def schema_of_assignment(mesh: Mesh, module: str, node: str) -> Mapping[str, Json]:
    """Return the schema for an existing or new assignment of a known module to `node`."""
    new = Assignment(module, node, At(f"assignments/{node}/{module}.yaml"))
    existing = mesh.assignments.get(new.id, new)
    return assignment_schema(schema("assignment"), mesh, mesh.modules[module], existing)


def with_schemas(settings: bytes | None, schemas: Iterable[EditorSchema]) -> bytes | None:
    """Return VS Code settings with `yaml.schemas` updated, or the same bytes if already current.

    Returns None if the settings are not a plain JSON object, because rewriting would lose comments.
    """
    try:
        current = {} if settings is None else json.loads(settings)
    except ValueError:
        return None
    if not isinstance(current, dict) or not isinstance(current.get(_KEY, {}), dict):
        return None
    others = {path: files for path, files in current.get(_KEY, {}).items() if not path.startswith(FOLDER)}
    wanted = {**current, _KEY: {**{each.path: each.files for each in schemas}, **others}}
    if settings is not None and wanted == current:
        return settings
    return (json.dumps(wanted, indent=2, ensure_ascii=False) + "\n").encode()
