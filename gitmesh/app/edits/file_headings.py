"""Add a heading comment (`repo.yaml.headings`) for each setting that a command could write to a file."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.edits.save_edits import edit_errors
from gitmesh.app.workspace.arguments import is_pinnable
from gitmesh.core.data.requirements import stateful_requirements
from gitmesh.core.model.connection_limit import limit_settings
from gitmesh.core.model.mesh import Mesh, Module, ProviderKind
from gitmesh.core.model.oidc_client import client_settings
from gitmesh.core.model.route import OPTIONS
from gitmesh.core.resolve.assignment_schema import is_handed, value_schemas
from gitmesh.core.resolve.grants import possible_grants
from gitmesh.repo.conversions.old_controllers import reads_empty_sections
from gitmesh.repo.load.assignments import PLACED
from gitmesh.repo.yaml.edit import with_headings


def add_assignment_headings(draft: AssignmentDraft, module: Module) -> None:
    """Add the missing headings to an assignment's file. Raises CommandError if it cannot be edited."""
    mesh, requires = draft.checkout.mesh, module.requires.values()
    placed = (each for each in requires if each.kind is ProviderKind.HOST and each.contract in PLACED)
    once = {"as": "identity to keep after a move"}
    if stateful_requirements(module, mesh.contracts):
        once |= {"moved": "data that was copied to its new location", "fresh": "data that starts empty"}
    sections = {
        ("holds",): dict.fromkeys(module.seats, "seat"),
        ("pins",): {each.name: each.contract for each in requires if is_pinnable(each)},
        ("uses",): {each.name: "optional" for each in requires if each.optional},
        ("values",): _value_headings(mesh, module),
        ("place",): {each.name: each.contract for each in placed},
        ("grants",): dict.fromkeys(possible_grants(module), "grant"),
        (): once,
    }
    _add_headings(draft, {keys: names for keys, names in sections.items() if names})


def add_values_headings(draft: AssignmentDraft, module: Module) -> None:
    """Add headings to a module's shared values file, for the mesh and each label of its nodes."""
    mesh = draft.checkout.mesh
    values = {key: about for key, about in _value_headings(mesh, module).items() if "." not in key}
    on = {each.node for each in draft.checkout.services_running(module.name)}
    labels = sorted({label for node in mesh.nodes.values() if node.name in on for label in node.labels})
    _add_headings(draft, {("mesh",): values, **{("labels", label): values for label in labels}})


def _add_headings(draft: AssignmentDraft, sections: Mapping[tuple[str, ...], Mapping[str, str]]) -> None:
    """Add heading comments to the draft's `sections`."""
    if reads_empty_sections(draft.checkout.mesh):
        with edit_errors(draft.path):
            for keys, names in sections.items():
                draft.blob = with_headings(draft.blob, keys, names)


def _value_headings(mesh: Mesh, module: Module) -> dict[str, str]:
    found = {}
    for key, schema in value_schemas(mesh, module).items():
        name, _, ask = key.partition(".")
        if ask in OPTIONS and module.requires[name].contract == "route":
            continue  # so many rarely used headings would bury the others
        contract = mesh.contracts.get(module.requires[name].contract)
        if ask in client_settings(contract) | limit_settings(contract):
            continue
        handed = is_handed(module.requires[name])
        kind = schema.get("format") or schema.get("type")
        found[key] = "name of a handed secret" if handed else kind if isinstance(kind, str) else "value"
    return found
