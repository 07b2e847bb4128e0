"""List a service's settings in the form that `gitmesh set` accepts, without secrets (C10)."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress

from msgspec import Struct

from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.arguments import parse_value, require_module
from gitmesh.core.definition.written_values import declared_name
from gitmesh.core.model.container_settings import setting_key, value_layers
from gitmesh.core.model.list_keys import LIST_KEYS
from gitmesh.core.model.mesh import Json, Mesh, Module, ValueLayers
from gitmesh.core.resolve.assignment_schema import is_handed, is_secret_parameter
from gitmesh.credentials.masking import looks_secret, mask_credentials


class ListedSetting(Struct, frozen=True):
    """A `key`, and its `value` as text for the command line. A secret's value is None."""

    key: str
    value: str | None
    file: str


def service_settings(mesh: Mesh, id_: str) -> list[ListedSetting]:
    """Return the settings that apply to a service, including shared ones. Raises CommandError."""
    service = mesh.assignments[id_]
    module, found = require_module(mesh, service.module), dict[str, ListedSetting]()
    for values, at, _ in value_layers(mesh, service):
        for each in _listed(mesh, module, values, at.file):
            found.setdefault(each.key, each)
    for key, list_key in LIST_KEYS.items():
        if entries := list_key.entries(service):
            found.setdefault(key, ListedSetting(key, ",".join(entries), service.at.file))
    return [found[key] for key in sorted(found)]


def shared_settings(mesh: Mesh, name: str, label: str | None, environment: str | None) -> list[ListedSetting]:
    """Return a module's settings for the environment, the label or else the mesh. Raises CommandError."""
    module = require_module(mesh, name)
    layers = mesh.values.get(name, ValueLayers(module.at))
    values = layers.labels.get(label, {}) if label else layers.mesh
    if environment:
        values = layers.environments.get(environment, {})
    return _listed(mesh, module, values, layers.at.file)


def _listed(mesh: Mesh, module: Module, values: Mapping[str, Json], file: str) -> list[ListedSetting]:
    listed = []
    for key, value in sorted(values.items()):
        text = None if _is_supplied(mesh, module, key, value) else _as_text(mesh, module, key, value)
        is_public = declared_name(module, key) in module.exceptions
        if text and not is_public and (looks_secret(key, text) or mask_credentials(text) != text):
            text = None  # written in plain text by mistake
        listed.append(ListedSetting(key, text, file))
    return listed


def _is_supplied(mesh: Mesh, module: Module, key: str, value: Json) -> bool:
    if setting_key(module, key):
        return isinstance(value, dict)
    return (
        is_handed(module.requires[key]) if key in module.requires else is_secret_parameter(mesh, module, key)
    )


def _as_text(mesh: Mesh, module: Module, key: str, value: Json) -> str:
    """Return the plainest text that `parse_value` reads as `value`."""
    plain = ",".join(map(str, value)) if isinstance(value, list) else value
    with suppress(UsageError):
        if isinstance(plain, str) and (
            setting_key(module, key) or parse_value(mesh, module, key, plain) == value
        ):
            return plain
    return json.dumps(value, ensure_ascii=False)
