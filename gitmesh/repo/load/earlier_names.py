"""Translate former requirement names (`was`) to current ones.

This lets a module, especially in a catalogue, rename a requirement without edits to its assignments.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from pathlib import PurePosixPath
from typing import Any

from msgspec.structs import replace

from gitmesh.core.model.ids import NAME, module_of
from gitmesh.core.model.mesh import Assignment, Json, Module, ValueLayers
from gitmesh.repo.yaml.document import read

RequirementRenames = Mapping[str, str]
"""Current requirement names by former name."""


def requirement_renames(module: Module | None) -> RequirementRenames:
    """Return a module's current requirement names by former name."""
    requires = () if module is None else module.requires.values()
    return {each.was: each.name for each in requires if each.was is not None}


def with_current_names(each: Assignment, names: RequirementRenames) -> Assignment:
    """Return the assignment with former requirement names replaced."""
    if not names:
        return each
    return replace(
        each,
        pins=_rename_keys(each.pins, names),
        uses=_rename_items(each.uses, names),
        without=_rename_items(each.without, names),
        values=_rename_keys(each.values, names),
        place=_rename_keys(each.place, names),
        from_=_rename_keys(each.from_, names),
        grants=_rename_items(each.grants, names, ":"),
        fresh=each.fresh if isinstance(each.fresh, bool) else _rename_items(each.fresh, names),
        moved=each.moved if isinstance(each.moved, bool) else _rename_items(each.moved, names),
    )


def layers_with_current_names(each: ValueLayers, names: RequirementRenames) -> ValueLayers:
    """Return the shared values with former requirement names replaced."""
    labels = {label: _rename_keys(values, names) for label, values in each.labels.items()}
    environments = {name: _rename_keys(values, names) for name, values in each.environments.items()}
    return replace(each, mesh=_rename_keys(each.mesh, names), labels=labels, environments=environments)


def current_secret_id(id_: str, modules: Mapping[str, Module]) -> str:
    """Return the secret id with its requirement's current name."""
    assignment, dot, requirement = id_.rpartition(".")
    names = requirement_renames(modules.get(module_of(assignment)))
    return f"{assignment}{dot}{names.get(requirement, requirement)}"


def requests_with_current_ids(requests: Mapping[str, Json], modules: Mapping[str, Module]) -> dict[str, Json]:
    """Return rotation or reveal requests with former requirement names in their secret ids replaced."""

    def of_today(id_: str) -> str:
        return current_secret_id(id_, modules)

    found = {of_today(id_): value for id_, value in requests.items() if of_today(id_) not in requests}
    found |= {id_: value for id_, value in requests.items() if of_today(id_) == id_}
    if "abandon" in found:
        found["abandon"] = [of_today(id_) for id_ in found["abandon"]]
    if "cut-off" in found:
        found["cut-off"] = {of_today(id_): nodes for id_, nodes in found["cut-off"].items()}
    return found


def without_duplicate_pins(path: str, blob: bytes, modules: Mapping[str, Module]) -> bytes:
    """Return an assignment file without former-name pins that also exist under the current name.

    Such pins are ignored, but would apply again if the rename were reverted. Raises `UneditableError`.
    """
    from gitmesh.repo.yaml.edit import drop  # lazy: loads the slow YAML parser

    document = read("", blob)[0] if path.startswith("assignments/") else None
    pins = document.get("pins") if isinstance(document, dict) else None
    for earlier, current in requirement_renames(modules.get(PurePosixPath(path).stem)).items():
        if isinstance(pins, dict) and current in pins:
            blob = drop(blob, ["pins", earlier])
    return blob


def _rename_keys(entries: Mapping[str, Any], names: RequirementRenames) -> dict[str, Any]:
    """Rename `requirement` and `requirement.ask` keys. An entry under the current name wins."""
    found = {}
    for key, value in entries.items():
        name, dot, ask = key.partition(".")
        # A container setting such as `web.env.TZ` names no requirement.
        current = key if dot and not re.fullmatch(NAME, ask) else f"{names.get(name, name)}{dot}{ask}"
        if current == key or current not in entries:
            found[current] = value
    return found


def _rename_items(keys: Iterable[str], names: RequirementRenames, separator: str = "") -> tuple[str, ...]:
    """Rename and deduplicate requirement names, which may follow `separator` as in `access:media`."""
    found = []
    for each in keys:
        kind, colon, name = each.rpartition(separator) if separator else ("", "", each)
        found.append(f"{kind}{colon}{names.get(name, name)}")
    return tuple(dict.fromkeys(found))
