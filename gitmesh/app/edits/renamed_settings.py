"""Apply the renames of services to the entries of mesh.yaml, and to the modules that call them (G8)."""

from __future__ import annotations

import re
from collections.abc import Mapping

from gitmesh.app.edits.save_edits import edit_errors
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.http_service import SERVICE_ASK, called_name, is_service_contract
from gitmesh.core.model.mesh import Json, Mesh, Module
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
    """Return the modules that call `old`, with `service: NEW`."""
    changes: dict[str, bytes] = {}
    for module in checkout.mesh.defined_modules().values():
        calls = _called_services(checkout.mesh, module)
        changes |= _put_services(checkout, module, {name: new for name, each in calls.items() if each == old})
    return changes


def keep_renamed_calls(current: Checkout, restored: Checkout, name: str) -> dict[str, bytes]:
    """Return the `restored` module `name` with today's names for the called services that no longer exist."""
    now, then = current.mesh.modules.get(name), restored.mesh.modules.get(name)
    if now is None or then is None:
        return {}
    wanted, earlier = _called_services(current.mesh, now), _called_services(restored.mesh, then)
    changed = (key for key in wanted.keys() & earlier.keys() if wanted[key] != earlier[key])
    renamed = sorted(key for key in changed if not current.services_running(earlier[key]))
    return _put_services(restored, then, {key: wanted[key] for key in renamed})


def _called_services(mesh: Mesh, module: Module) -> dict[str, str]:
    calls = (each for each in module.requires.values() if is_service_contract(mesh, each.contract))
    return {each.name: called_name(each) for each in calls}


def _put_services(checkout: Checkout, module: Module, services: Mapping[str, str]) -> dict[str, bytes]:
    """Return the file that sets the service of each requirement. A vendored module gets an override."""
    is_local = module.at.file.startswith("modules/")
    path = module.at.file if is_local else f"modules/{module.name}/module.override.yaml"
    blob = checkout.files.get(path, b"")
    with edit_errors(path):
        for name, service in services.items():
            blob = put(blob, ["requires", name, SERVICE_ASK], service)
    return {path: blob} if services else {}
