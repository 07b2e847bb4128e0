"""Apply the renames of services to the entries of mesh.yaml, and to the modules that call them (G8)."""

from __future__ import annotations

import re
from collections.abc import Mapping

from gitmesh.app.edits.save_edits import edit_errors
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.http_service import SERVICE_ASK, called_name, is_service_contract
from gitmesh.core.model.mesh import Json
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import drop, put

_SERVICE_KEYS = (
    ("allow", "drop"),
    ("backup", "before-release"),
    ("backup", "exclude"),
    ("backup", "schedules"),
    ("previews", "ci", "services"),
    ("rollout", "skip"),
)
"""The lists and maps in mesh.yaml whose entries start with a service's name or ID."""
_SERVICE = re.compile(r"^[^./]+")


def rename_in_mesh_file(blob: bytes, services: Mapping[str, str]) -> bytes:
    """Return mesh.yaml with the new names and IDs that `services` maps the old ones to."""

    def renamed(entry: Json) -> str:
        return _SERVICE.sub(lambda found: services.get(found[0], found[0]), str(entry))

    document, _ = read("mesh.yaml", blob)
    for keys in _SERVICE_KEYS:
        entries = document
        for key in keys:
            entries = entries.get(key) if isinstance(entries, dict) else None
        with edit_errors("mesh.yaml"):
            if isinstance(entries, list) and any(renamed(each) != str(each) for each in entries):
                blob = put(blob, keys, list(dict.fromkeys(map(renamed, entries))))
            for name, value in entries.items() if isinstance(entries, dict) else ():
                if renamed(name) != name:
                    blob = drop(put(blob, [*keys, renamed(name)], value), [*keys, name])
    return blob


def rename_in_callers(checkout: Checkout, old: str, new: str) -> dict[str, bytes]:
    """Return the modules that call `old`, with `service: NEW`. A vendored module gets an override."""
    mesh, changes = checkout.mesh, dict[str, bytes]()
    for module in mesh.defined_modules().values():
        is_local = module.at.file.startswith("modules/")
        path = module.at.file if is_local else f"modules/{module.name}/module.override.yaml"
        for each in module.requires.values():
            if is_service_contract(mesh, each.contract) and called_name(each) == old:
                blob = changes.get(path, checkout.files.get(path, b""))
                with edit_errors(path):
                    changes[path] = put(blob, ["requires", each.name, SERVICE_ASK], new)
    return changes
