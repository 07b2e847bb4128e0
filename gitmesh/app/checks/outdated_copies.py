"""Warn about the files that keep a value which a change replaces, such as the former domain."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.model.refusal import At, Code, Fix, Refusal
from gitmesh.core.model.wording import first_and_more
from gitmesh.core.plan.former_values import FormerValues, ReplacedValue, former_values
from gitmesh.repo.yaml.document import read

_SETTINGS = ("mesh.yaml", "nodes/", "assignments/", "spreads/", "values/")
_DEFINITIONS = ("/module.yaml", "/module.override.yaml")
_PROSE = ("about", "reason", "exceptions")
_FORMER_NAMES = (".aliases", ".redirects")
"""The route parameters in which a former host name stays on purpose."""


def outdated_copy_warnings(before: Checkout, after: Checkout) -> list[Refusal]:
    """Return a warning for each value in `after` that contains something that only `before` had.

    The copies are not rewritten, because only the operator knows whether one should follow.
    """
    if "mesh.yaml" in before.mesh.broken | after.mesh.broken:
        return []
    former = former_values(before.mesh, after.mesh)
    if not former.old_values():
        return []
    found = list(_mesh_name_warnings(before.mesh.name, after.mesh))
    for path, blob in after.files.items():
        if path.startswith(_SETTINGS) or (path.startswith("modules/") and path.endswith(_DEFINITIONS)):
            found += _setting_warnings(after.mesh, former, path, blob)
        elif path.startswith("modules/"):
            _, made = former.update(blob.decode("latin-1"))
            found += [_warning(At(path), made, None)] if made else []
    return found


def _mesh_name_warnings(old: str, mesh: Mesh) -> Iterator[Refusal]:
    """Yield a warning for each thing outside the repository that is named after the mesh's `old` name."""
    if old == mesh.name:
        return
    move_keys = Fix("rename it on each operator's machine", f"mv ~/.gitmesh/{old} ~/.gitmesh/{mesh.name}")
    kept = {"the default folder of the root and recovery keys keeps the former name": move_keys}
    keep_name = Fix(f"to avoid that, keep `mesh: {old}`")
    loaded = (id_ for id_ in mesh.assignments if module_of(id_) in mesh.modules)
    requirements = ((id_, each) for id_ in loaded for each in mesh.modules[module_of(id_)].requires.values())
    if volumes := [f"{id_}.{each.name}" for id_, each in requirements if each.contract == "volume"]:
        kept[f"volumes are named after the mesh, so these start empty: {first_and_more(volumes)}"] = keep_name
    if mesh.origin.endswith(f"/{old}.git") and any("mesh-git" in e.holds for e in mesh.assignments.values()):
        kept[f"`upgrade` and `node remove` will look for the repository {mesh.name}.git, not {old}.git"] = (
            keep_name
        )
    for message, fix in kept.items():
        yield Refusal(Code.NAME_WRITTEN_OUT, "mesh.yaml", message, mesh.at.child("mesh"), answers=(fix,))


def _setting_warnings(mesh: Mesh, former: FormerValues, path: str, blob: bytes) -> Iterator[Refusal]:
    from gitmesh.report.plans.values import ValueFilter  # imported late, because few edits get here

    text = blob.decode("latin-1")
    if not (former.update(text)[1] or any(each in text for each in former.settings)):
        return
    settings = list(_settings(At(path), read(path, blob)[0]))
    named = [(str(at.keys[-1]), each) for at, value in settings for each in _items(value)]
    values = ValueFilter(named)
    for at, value in settings:
        key, items = str(at.keys[-1]), _items(value)
        # An alias of the former host name is wanted, but one under the former domain is not.
        applied = replace(former, hosts={}) if key.endswith(_FORMER_NAMES) else former
        updates = [applied.update(each) for each in items]
        if not (made := [each for _, replacements in updates for each in replacements]):
            continue
        if any(values.text(each) != each for each in items):
            yield _warning(at, made, None)
        else:
            updated = [each for each, _ in updates]
            written = updated[0] if isinstance(value, str) else _list_text(updated)
            yield _warning(at.of_value(), made, _set_command(mesh, at, written))


def _settings(at: At, value: Json) -> Iterator[tuple[At, str | list[str]]]:
    """Yield each text and each list of texts in a document."""
    is_text_list = isinstance(value, list) and all(isinstance(each, str) for each in value)
    if at.keys and (isinstance(value, str) or is_text_list):
        yield at, value
    elif isinstance(value, dict | list):
        for key, each in value.items() if isinstance(value, dict) else enumerate(value):
            if key not in _PROSE:
                yield from _settings(at.child(key), each)


def _items(value: str | list[str]) -> list[str]:
    return [value] if isinstance(value, str) else value


def _list_text(items: Sequence[str]) -> str:
    return json.dumps(items) if any("," in each for each in items) else ",".join(items)


def _set_command(mesh: Mesh, at: At, text: str) -> str | None:
    """Return the command that writes `text` at `at`, or None if only an editor can."""
    folders = at.file.removesuffix(".yaml").split("/")
    match (*folders, *at.keys):
        case ("assignments", node, name, "values", key) | ("assignments", node, name, "outbound" as key):
            owner = [f"{name}@{node}"]
        case ("values", name, "mesh", key):
            owner = [str(name), "--mesh"]
        case ("values", name, "labels" | "environments" as layer, selected, key):
            owner = [str(name), f"--{str(layer).removesuffix('s')}", str(selected)]
        case _:
            return None
    is_settable = name in mesh.modules and text.isprintable()
    return shlex.join(("gitmesh", "set", *owner, f"{key}={text}")) if is_settable else None


def _warning(at: At, made: Sequence[ReplacedValue], command: str | None) -> Refusal:
    distinct = list(dict.fromkeys(made))
    place = f"`{'.'.join(map(str, at.keys))}`" if at.keys else "this file"
    kept = " and ".join(f"`{each.old}`, the former {each.meaning}" for each in distinct)
    new = " and ".join(f"`{each.new}`" for each in distinct)
    fix = Fix(f"unless that is intended, change it to {new}", command)
    hidden = replace(at, shown=False)  # the rest of the line may be a credential, such as a webhook's path
    return Refusal(Code.NAME_WRITTEN_OUT, at.file, f"{place} keeps {kept}", hidden, answers=(fix,))
