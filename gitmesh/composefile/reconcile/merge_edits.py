"""Apply changes in the Compose files to an imported module while keeping the user's edits.

The import record next to the module stores the previous draft, which is the base of this three-way merge.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping
from hashlib import sha256
from itertools import product

from msgspec import Struct

from gitmesh.composefile.common.previous_import import EMPTY_PASSWORDS, FOLDERS, section
from gitmesh.composefile.emit.module import ModuleDraft
from gitmesh.composefile.emit.module_yaml import BLOCKS, format_document, put_formatted
from gitmesh.composefile.read.load import Project
from gitmesh.composefile.reconcile.carry_over import mounts_file, similarity
from gitmesh.core.model.mesh import Json
from gitmesh.repo.git.path_grammar import IMPORT_RECORD
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import UneditableError, drop

_HEAD = (
    b"# What `gitmesh import` wrote last. By it your own edits of the module are known; leave it as it is.\n"
)
Keys = tuple[str, ...]
_ABSENT = object()
_ENV_FILES = "env-files"
_PLAIN = "plain"


class ComposeChange(Struct, frozen=True):
    """A change in the Compose files since the previous import.

    `by_hand` means that the user edited the same place, and that edit is kept. `old` and `new` are the
    drafted values, which contain no secrets; each is empty if the key is absent.
    """

    where: str
    by_hand: bool = False
    removed: bool = False
    old: str = ""
    new: str = ""

    @property
    def outcome(self) -> str:
        """Return a description of the effect on the module."""
        if self.by_hand and self.removed and not self.old:
            return "is no longer mounted, so your edits have no effect; reapply them if you still need them"
        if self.by_hand:
            values = f"; the imported value changed from {self.old or 'nothing'} to {self.new or 'nothing'}"
            other = "; the project's file also changed, so merge that change manually"
            return "keeps your edit" + (values if self.old or self.new else other)
        if self.removed:
            return f"is removed; it was {self.old}" if self.old else "is removed"
        if self.old:
            return f"was {self.old}, is now {self.new}"
        return f"is new: {self.new}" if self.new else "has new content"


def format_record(draft: ModuleDraft, retained: Mapping[str, str] | None = None) -> bytes:
    """Serialise the import record: the draft and its files' digests, plus `retained` earlier digests."""
    files = {name: sha256(blob).hexdigest() for name, blob in draft.files.items()}
    files = dict(sorted({**(retained or {}), **files}.items()))
    folders = {FOLDERS: dict(draft.folders)} if draft.folders else {}
    sources = {_ENV_FILES: list(draft.env_files)} if draft.env_files else {}
    sources |= {EMPTY_PASSWORDS: list(draft.empty_passwords)} if draft.empty_passwords else {}
    sources |= {_PLAIN: list(draft.plain_variables)} if draft.plain_variables else {}
    return _HEAD + format_document(
        {"project": draft.project, "drafted": draft.module, "beside": files, **folders, **sources}
    )


def previous_draft(blob: bytes) -> Json:
    """Return the draft stored in an import record, or None if the record is unreadable."""
    whole = read(IMPORT_RECORD, blob)[0]
    drafted, folders = _value_at(whole, ("drafted",)), _value_at(whole, (FOLDERS,))
    if not isinstance(drafted, dict) or not isinstance(drafted.get("containers"), dict):
        return None
    known = folders.items() if isinstance(folders, dict) else ()
    empty = _value_at(whole, (EMPTY_PASSWORDS,))
    return {
        **drafted,
        FOLDERS: {name: str(each) for name, each in known},
        EMPTY_PASSWORDS: empty if isinstance(empty, list) else [],
    }


def with_renames(blob: bytes, current: Json, services: Collection[str]) -> bytes:
    """Apply to an import record the service renames made in both `current` and the Compose `services`.

    A renamed service would otherwise get new ports and secrets.
    """
    if previous_draft(blob) is None:
        return blob
    whole = read(IMPORT_RECORD, blob)[0]
    for heading in ("containers", "jobs"):
        previous, current_entries = section(whole["drafted"], heading), section(current, heading)
        names: dict[str, str] = {}
        pairs = product(
            previous.keys() - {*current_entries, *services},
            current_entries.keys() & {*services} - previous.keys(),
        )
        for alike, old, new in sorted(
            ((similarity(previous[a], current_entries[b]), a, b) for a, b in pairs), reverse=True
        ):
            if alike and old not in names and new not in names.values():
                names[old] = new
        if names:
            whole["drafted"][heading] = {names.get(name, name): each for name, each in previous.items()}
            blob = _HEAD + format_document(whole)
    return blob


def _record_field(blob: bytes, key: str) -> object:
    return _value_at(read(IMPORT_RECORD, blob)[0], (key,))


def previous_project(blob: bytes) -> str:
    """Return the project name stored in an import record, or an empty string."""
    name = _record_field(blob, "project")
    return name if isinstance(name, str) else ""


def previous_plain_variables(blob: bytes) -> set[str]:
    """Return the variables that an import record lists as confirmed settings."""
    names = _record_field(blob, _PLAIN)
    return set(map(str, names)) if isinstance(names, list) else set()


def missing_env_file(project: Project, blob: bytes) -> str:
    """Describe an environment file in the import record `blob` that no longer exists, or return "".

    Without that file, settings would silently revert to their defaults.
    """
    recorded = _record_field(blob, _ENV_FILES)
    for name in recorded if isinstance(recorded, list) else ():
        if project.env_files.get(str(name)) is False:
            how = (
                "restore the file, create an empty one if it is no longer needed, or pass --name if this "
                "is a different project"
            )
            return f"{project.folder / name} was read by the last import but no longer exists; {how}"
    return ""


def why_damaged(existing: Mapping[str, bytes]) -> str:
    """Describe a missing or damaged module.yaml or import record, or return an empty string."""
    if IMPORT_RECORD not in existing:
        return ""
    back = (
        "restore the file from git (either side of a merge conflict works), or remove the module's "
        "directory if it was never committed"
    )
    if not isinstance(_record_field(existing[IMPORT_RECORD], "drafted"), dict):
        return f"{IMPORT_RECORD} is damaged; {back}"
    current, refusals = read("module.yaml", existing.get("module.yaml", b""))
    is_module = "module.yaml" in existing and (refusals or (current and isinstance(current, dict)))
    return "" if is_module else f"module.yaml is missing or defines no module; {back}"


def initial_files(draft: ModuleDraft) -> dict[str, bytes]:
    """Return the files of a newly imported module, by name."""
    return {"module.yaml": format_document(draft.module), **draft.files, IMPORT_RECORD: format_record(draft)}


def reimport_files(
    draft: ModuleDraft, existing: Mapping[str, bytes]
) -> tuple[dict[str, bytes | None], list[ComposeChange]]:
    """Merge `draft` into the `existing` files, and return the new contents and the list of changes.

    None as content deletes a file. Raises UneditableError.
    """
    before, _ = read(IMPORT_RECORD, existing[IMPORT_RECORD])
    blob = existing["module.yaml"]
    current, refusals = read("module.yaml", blob)
    if refusals:  # Otherwise everything would count as edited, and the changes would be recorded as reported.
        raise UneditableError(f"the file is invalid: {refusals[0].message}", refusals)
    changes: list[ComposeChange] = []
    for keys, old, new in _differences(before["drafted"], draft.module):
        has = _value_at(current, keys)
        if has == new:
            continue
        by_hand = has != old or _is_parent_removed(current, keys)
        # A variable leaves `env` when it turns out to be a secret.
        was = (
            "plain text"
            if keys[2:3] == ("env",) and new is _ABSENT and "${" not in str(old)
            else _format_value(old)
        )
        changes.append(
            ComposeChange(
                ".".join(keys), by_hand=by_hand, removed=new is _ABSENT, old=was, new=_format_value(new)
            )
        )
        if not by_hand:
            blob = drop(blob, keys) if new is _ABSENT else put_formatted(blob, keys, new)
    files: dict[str, bytes | None] = {"module.yaml": blob}
    extra_files = before.get("beside") or {}
    retained = {
        name: extra_files[name]
        for name in extra_files.keys() - draft.files
        if mounts_file(draft.module, name)
    }
    for name in sorted({*extra_files, *draft.files} - retained.keys()):
        new_file, current_file = draft.files.get(name), existing.get(name)
        is_known = new_file is not None and extra_files.get(name) == sha256(new_file).hexdigest()
        if new_file == current_file or (
            is_known and (current_file is not None or not mounts_file(current, name))
        ):
            continue
        edited = current_file is not None and sha256(current_file).hexdigest() != extra_files.get(name)
        changes.append(ComposeChange(name, by_hand=edited, removed=new_file is None))
        if not edited:
            files[name] = new_file
    return {**files, IMPORT_RECORD: format_record(draft, retained)}, changes


def remaining_edits(draft: ModuleDraft, written: Mapping[str, bytes | None]) -> dict[str, str]:
    """Describe each key or file in which the `written` module differs from `draft`.

    A partial revert or merge also causes such differences, so every import lists them.
    """
    module = read("module.yaml", written["module.yaml"] or b"")[0]
    found = {}
    for keys, drafted, has in _differences(draft.module, module):
        # A value that the user replaced with a reference may be an unrecognised secret.
        shown = "plain text" if "${" in str(has) and "${" not in str(drafted) else _format_value(drafted)
        if drafted is not _ABSENT:
            how = "stays removed" if has is _ABSENT else f"keeps your edit; the imported value is {shown}"
            found[".".join(keys)] = how
    how = "keeps your edit; to use the project's version, delete this file and import again"
    return found | {name: how for name, blob in draft.files.items() if written.get(name) not in (blob, None)}


def _is_parent_removed(current: Json, keys: Keys) -> bool:
    """Return whether the user removed the container, requirement or setting that contains `keys`.

    Blocks such as `env` do not count, because they disappear with their last entry.
    """
    return any(
        keys[end - 1] not in BLOCKS and _value_at(current, keys[:end]) is _ABSENT
        for end in range(1, len(keys))
    )


def _format_value(value: object) -> str:
    return "" if value is _ABSENT else json.dumps(value, ensure_ascii=False)


def _differences(old: Json, new: Json, keys: Keys = ()) -> Iterator[tuple[Keys, object, object]]:
    """Yield the key path, old value and new value of each difference between nested mappings."""
    for key in dict.fromkeys((*old, *new)):
        one, other = old.get(key, _ABSENT), new.get(key, _ABSENT)
        if isinstance(one, dict) and isinstance(other, dict):
            yield from _differences(one, other, (*keys, key))
        elif one != other:
            yield (*keys, key), one, other


def _value_at(value: Json, keys: Keys) -> object:
    for key in keys:
        if not isinstance(value, dict) or key not in value:
            return _ABSENT
        value = value[key]
    return value
