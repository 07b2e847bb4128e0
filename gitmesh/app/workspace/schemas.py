"""Look up the JSON Schemas of a mesh's files, and write them for editors."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from gitmesh.app.errors import CommandError, UsageError, did_you_mean, unknown_name_error
from gitmesh.app.names import candidates_hint, matching_ids, select_id
from gitmesh.app.workspace.arguments import check_node_exists, known_services, require_module
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.core.contract.json_schema import contract_schema
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.fsops import RootDir
from gitmesh.repo.load import editor_schemas
from gitmesh.repo.yaml import validate


def find_schema(repo: Path | None, subject: str, name: str | None) -> Mapping[str, Json]:
    """Return the schema of a file kind, assignment or file, or of the contract `name`. Raises UsageError."""
    if name is not None:
        if subject != "contract":
            raise UsageError("only `contract` takes a second argument", "gitmesh schema contract NAME")
        return _find_contract_schema(open_mesh(repo).mesh, name)
    if subject in validate.KINDS:
        return validate.schema(subject)
    if "@" in subject:
        return _find_assignment_schema(open_mesh(repo).mesh, subject)
    if "/" in subject or subject.endswith(".yaml"):
        found = editor_schemas.schema_of_file(open_mesh(repo).mesh, subject)
        if found is None:
            raise UsageError(f"`{subject}` is not a file that gitmesh reads", "gitmesh schema")
        return found
    services = known_services(repo)
    if matching_ids(subject, services):
        return _find_assignment_schema(open_mesh(repo).mesh, select_id(subject, services, "service"))
    hint = did_you_mean(subject, validate.KINDS) or (candidates_hint(subject, services) if services else "")
    raise UsageError(f"unknown file kind or service `{subject}`{hint}", "gitmesh schema")


def _find_contract_schema(mesh: Mesh, name: str) -> Mapping[str, Json]:
    if name in mesh.contracts:
        return contract_schema(mesh.contracts[name])
    if f"contracts/{name}" in mesh.broken:
        raise CommandError(f"contract `{name}` is invalid", "gitmesh check")
    raise unknown_name_error("contract", name, mesh.contracts, mesh.broken)


def _find_assignment_schema(mesh: Mesh, id_: str) -> Mapping[str, Json]:
    module, _, node = id_.partition("@")
    require_module(mesh, module)
    check_node_exists(mesh, node)
    return editor_schemas.schema_of_assignment(mesh, module, node)


def write_schemas(checkout: Checkout) -> list[editor_schemas.EditorSchema]:
    """Write and return the current schemas, and remove those of modules that no longer exist."""
    schemas = editor_schemas.editor_schemas(checkout.mesh)
    schemas += editor_schemas.file_schemas(checkout.mesh, checkout.record, checkout.files)
    with RootDir(checkout.folder) as root:
        for each in schemas:
            root.write(each.path, each.blob)
        for path in _existing_schema_paths(root) - {each.path for each in schemas}:
            root.remove(path)
    return schemas


def _existing_schema_paths(root: RootDir) -> set[str]:
    folders = [
        editor_schemas.FOLDER,
        *(f"{editor_schemas.FOLDER}/{each}" for each in ("assignment", "values", "file")),
    ]
    names = {f"{folder}/{name}" for folder in folders for name in root.entries(folder)}
    return {each for each in names if each.endswith(".json")}


def register_schemas(folder: Path, schemas: list[editor_schemas.EditorSchema]) -> bool | None:
    """List the schemas in the editor's settings, and return whether that changed the file.

    Return None and leave the file alone if it is not plain JSON, for example because it has comments.
    """
    with RootDir(folder) as root:
        before = root.read_if_there(editor_schemas.SETTINGS)
        after = editor_schemas.with_schemas(before, schemas)
        if after is None:
            return None
        if after != before:
            root.write(editor_schemas.SETTINGS, after)
        return after != before
