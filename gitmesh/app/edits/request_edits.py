"""Edit rotation, purge, reveal and provider requests so that branches merge cleanly."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.app.edits.save_edits import edit_errors
from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import At
from gitmesh.repo.conversions.old_controllers import reads_drop_ins
from gitmesh.repo.load.drop_ins import SHARED, DropInEntry, Keys, effective_entries, entries, places
from gitmesh.repo.load.earlier_names import current_secret_id
from gitmesh.repo.yaml.document import check, read
from gitmesh.repo.yaml.edit import drop, put


def request_changes(checkout: Checkout, kind: str, changes_: Mapping[Keys, Json]) -> dict[str, bytes | None]:
    """Return the file changes that set entries of a `kind`, such as "rotations". Raises CommandError.

    A value of None removes its entry, and emptied files are removed.
    """
    existing = _read_entries(checkout, kind)
    changed: dict[str, bytes] = {}

    def edit(file: str, keys: Keys, value: Json, listed: bool) -> None:
        above = map(str, SHARED[kind].keys if file == SHARED[kind].file else ())
        blob = changed.get(file, checkout.files.get(file, b""))
        with edit_errors(file):
            changed[file] = _edit_entry(blob, (*above, *keys), value, listed)

    for keys, value in changes_.items():
        same = [each for each in existing if each.keys == keys]
        for file in () if value is None else _target_files(checkout, kind, keys, value, same):
            edit(file, keys, value, value is True)
        for each in existing:
            # An entry under a former name has no effect now, but would again if the rename were reverted.
            earlier = (
                (*each.keys[:-1], current_secret_id(each.keys[-1], checkout.mesh.modules))
                == keys
                != each.keys
            )
            if earlier or (value is None and each in same):
                edit(each.at.file, each.keys, None, each.value is True)
    return {file: blob if read(file, blob)[0] else None for file, blob in changed.items()}


def _read_entries(checkout: Checkout, kind: str) -> list[DropInEntry]:
    """Return the entries of a `kind` from its shared file and drop-in folder. Raises CommandError."""
    found = []
    for at in places(kind, checkout.files):
        value, refused = read(at.file, checkout.files.get(at.file, b""))
        for key in at.keys:
            value = value.get(key) if isinstance(value, dict) else None
        if refused := refused or (check(kind, at.file, value) if value else []):
            raise CommandError(f"{at.file}: the file is invalid: {refused[0].message}", "gitmesh check")
        found += entries(value or {}, at)
    return found


def _target_files(
    checkout: Checkout, kind: str, keys: Keys, value: Json, same: list[DropInEntry]
) -> list[str]:
    """Return the files to write an entry to: those that already have it, or a new drop-in file.

    A generation always gets a drop-in file, because the highest wins.
    """
    if same and type(value) is not int:
        return [each.at.file for each in same]
    return [f"{kind}.d/{keys[-1]}.yaml" if reads_drop_ins(checkout.mesh) else SHARED[kind].file]


def _edit_entry(blob: bytes, keys: Keys, value: Json, listed: bool) -> bytes:
    """Set a map entry, or a list item if `listed`. A `value` of None removes it."""
    if not listed:
        return drop(blob, keys) if value is None else put(blob, keys, value)
    existing = [
        each.keys[-1] for each in entries(read("", blob)[0] or {}, At("")) if each.keys[:-1] == keys[:-1]
    ]
    items = [each for each in dict.fromkeys((*existing, keys[-1])) if value or each != keys[-1]]
    if items:
        return put(blob, keys[:-1], items)
    return drop(blob, keys[:-1]) if keys[:-1] else b""


def rename_in_requests(
    checkout: Checkout, names: Mapping[str, str | None], nodes: Mapping[str, str] | None = None
) -> dict[str, bytes | None]:
    """Return the file changes that rename assignments and nodes in rotation and reveal requests.

    `names` maps old IDs to new ones, or to None to remove the requests. Raises CommandError.
    """
    changes: dict[str, bytes | None] = {}
    for kind in ("rotations", "reveals"):
        edits: dict[Keys, Json] = {}
        for keys, each in effective_entries(_read_entries(checkout, kind))[0].items():
            assignment, _, requirement = keys[-1].rpartition(".")
            name, value = names.get(assignment, assignment), each.value
            if isinstance(value, list):
                renamed = {node_of(assignment): node_of(name or assignment), **(nodes or {})}
                value = list(dict.fromkeys(renamed.get(node, node) for node in value))
            if name is not None and (name, value) != (assignment, each.value):
                edits[(*keys[:-1], f"{name}.{requirement}")] = value
            if name != assignment:
                edits[keys] = None
        changes |= request_changes(checkout, kind, edits)
    return changes
