"""Translate former requirement names (`was`) to current ones.

This lets a module, especially in a catalogue, rename a requirement without edits to its assignments.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import PurePosixPath
from typing import Any

from msgspec.structs import replace

from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Assignment, Json, Module, ValueLayers
from gitmesh.repo.yaml.document import read

RequirementRenames = Mapping[str, str]
"""Current requirement names by former name."""


def renamed_in(module: Module | None) -> RequirementRenames:
    """Return a module's current requirement names by former name."""
    requires = () if module is None else module.requires.values()
    return {each.was: each.name for each in requires if each.was is not None}


def with_current_names(each: Assignment, names: RequirementRenames) -> Assignment:
    """Return the assignment with former requirement names replaced."""
    if not names:
        return each
    return replace(
        each,
        pins=_keyed(each.pins, names),
        uses=_listed(each.uses, names),
        values=_keyed(each.values, names),
        place=_keyed(each.place, names),
        from_=_keyed(each.from_, names),
        grants=_listed(each.grants, names, ":"),
        fresh=each.fresh if isinstance(each.fresh, bool) else _listed(each.fresh, names),
        moved=each.moved if isinstance(each.moved, bool) else _listed(each.moved, names),
    )


def layers_with_current_names(each: ValueLayers, names: RequirementRenames) -> ValueLayers:
    """Return the shared values with former requirement names replaced."""
    labels = {label: _keyed(values, names) for label, values in each.labels.items()}
    return replace(each, mesh=_keyed(each.mesh, names), labels=labels) if names else each


def current_secret_id(id_: str, modules: Mapping[str, Module]) -> str:
    """Return the secret id with its requirement's current name."""
    assignment, dot, requirement = id_.rpartition(".")
    names = renamed_in(modules.get(module_of(assignment)))
    return f"{assignment}{dot}{names.get(requirement, requirement)}"


def requests_with_current_ids(acts: Mapping[str, Json], modules: Mapping[str, Module]) -> dict[str, Json]:
    """Return the entries of rotations.yaml or reveals.yaml with current secret ids."""

    def of_today(id_: str) -> str:
        return current_secret_id(id_, modules)

    found = {of_today(id_): value for id_, value in acts.items() if of_today(id_) not in acts}
    found |= {id_: value for id_, value in acts.items() if of_today(id_) == id_}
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
    for earlier, today in renamed_in(modules.get(PurePosixPath(path).stem)).items():
        if isinstance(pins, dict) and today in pins:
            blob = drop(blob, ["pins", earlier])
    return blob


def _keyed(entries: Mapping[str, Any], names: RequirementRenames) -> dict[str, Any]:
    """Rename `requirement` and `requirement.ask` keys. An entry under the current name wins."""
    found = {}
    for key, value in entries.items():
        name, dot, ask = key.partition(".")
        today = f"{names.get(name, name)}{dot}{ask}"
        if today == key or today not in entries:
            found[today] = value
    return found


def _listed(keys: Iterable[str], names: RequirementRenames, before: str = "") -> tuple[str, ...]:
    """Rename and deduplicate requirement names, which may follow `separator` as in `access:media`."""
    found = []
    for each in keys:
        kind, colon, name = each.rpartition(before) if before else ("", "", each)
        found.append(f"{kind}{colon}{names.get(name, name)}")
    return tuple(dict.fromkeys(found))
