"""Edit an assignment's file in memory."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import PurePosixPath

from msgspec import Struct

from gitmesh.app.edits.save_edits import MeshEdit, edit_errors
from gitmesh.app.workspace.arguments import require_assignment, require_module
from gitmesh.app.workspace.bundled_jobs import gets_host_job_grant, gets_own_job_grant
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.data.orphans import orphans_of
from gitmesh.core.model.connection_limit import limit_settings
from gitmesh.core.model.mesh import PRODUCTION, Assignment, Json, Module
from gitmesh.core.resolve.connection_limits import initial_limit, limit_key
from gitmesh.core.resolve.grants import HOST_JOB
from gitmesh.core.resolve.hosted_connections import hosted_share
from gitmesh.core.resolve.public_names import default_names
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import add, drop, put, put_below_headings, put_in_block

_SPACED_SECTIONS = ("pins", "values", "place")
"""Sections whose entries are kept apart, because two branches often edit them at once."""


class AssignmentDraft(Struct):
    """The unsaved content of the file at `path`. `spread` is the spread file that it overrides, if any."""

    checkout: Checkout
    path: str
    blob: bytes
    spread: str | None = None
    has_granted_own_jobs: bool = False

    @classmethod
    def of(cls, checkout: Checkout, module: str, node: str) -> AssignmentDraft:
        """Open an assignment's file. A new file copies the settings of the spread that it replaces."""
        path = f"assignments/{node}/{module}.yaml"
        draft = cls(checkout, path, checkout.files.get(path, b""))
        assignment = checkout.mesh.assignments.get(f"{module}@{node}")
        if path not in checkout.files and assignment is not None and assignment.spread is not None:
            draft.spread = assignment.at.file
            for key, value in _copyable_settings(assignment).items():
                draft.put_each(key, value)
        return draft

    def put_each(self, key: str, value: Json) -> None:
        """Merge `value` into the top-level map or list `key`, or set any other key. Raises CommandError."""
        if key in _SPACED_SECTIONS:
            with edit_errors(self.path):
                self.blob, added = put_below_headings(self.blob, key, value)
            for name, each in value.items():
                if name not in added or self._former_keys([key, name]):
                    self.put([key, name], each)
        elif key in ("uses", "without", "holds", "grants"):
            for each in value:
                self.add(key, each)
        else:
            self.put([key], value)

    def put(self, keys: Sequence[str], value: Json) -> None:
        """Set the value at `keys`. Raises CommandError if the file cannot be edited automatically."""
        if len(keys) == 2 and keys[0] in _SPACED_SECTIONS:
            self._edit(
                keys, lambda blob: put_in_block(blob, keys[0], keys[1], value, self._insertion_key(keys[0]))
            )
        else:
            self._edit(keys, lambda blob: put(blob, keys, value))

    def _insertion_key(self, section: str) -> str | None:
        """Return the key before which a new section is inserted, or None to append it.

        To avoid merge conflicts, pins and places go first, and values go last unless pins are last.
        """
        document, _ = read(self.path, self.blob)
        keys = list(document) if isinstance(document, dict) else []
        if section != "values":
            return next(iter(keys), None)
        return "pins" if keys[-1:] == ["pins"] else None

    def drop(self, keys: Sequence[str]) -> None:
        """Remove the value at `keys`. Raises CommandError like `put`."""
        self._edit(keys, lambda blob: drop(blob, keys))

    def _edit(self, keys: Sequence[str], edit: Callable[[bytes], bytes]) -> None:
        """Apply `edit`, and remove the entry for `keys` under the requirement's former name."""
        earlier = self._former_keys(keys)
        with edit_errors(self.path):
            self.blob = edit(self.blob)
            if earlier is not None:
                self.blob = drop(self.blob, earlier)

    def _former_keys(self, keys: Sequence[str]) -> Sequence[str] | None:
        """Return `keys` with the requirement's former name, or None if it was never renamed."""
        module = self.checkout.mesh.modules.get(PurePosixPath(self.path).stem)
        name, dot, ask = keys[-1].partition(".")
        requirement = None if module is None or len(keys) < 2 else module.requires.get(name)
        if requirement is None or requirement.was is None:
            return None
        return [*keys[:-1], f"{requirement.was}{dot}{ask}"]

    def has_entry(self, section: str, key: str) -> bool:
        """Return whether the file has `key` in `section`, even if the module no longer defines it."""
        value, _ = read(self.path, self.blob)
        entries = value.get(section) if isinstance(value, dict) else None
        return isinstance(entries, dict) and key in entries

    def entries(self, key: str) -> list[str] | None:
        """Return the items at `key` as written, or None. The mesh lacks them if the file has any mistake."""
        document, _ = read(self.path, self.blob)
        value = document.get(key) if isinstance(document, dict) else None
        return None if value is None else list(map(str, value if isinstance(value, list) else [value]))

    def add(self, key: str, item: str) -> None:
        """Add `item` to the list at `key` unless it is already listed."""
        self._edit([key], lambda blob: add(blob, key, item))

    def grant_bundled_jobs(self, module: Module) -> None:
        """Grant the module's host jobs if gitmesh bundles them."""
        if gets_host_job_grant(self.checkout, module):
            self.add("grants", HOST_JOB)

    def grant_own_jobs(self, module: Module) -> None:
        """Grant the host jobs of the mesh's own module. Another catalogue's need the operator's decision."""
        if gets_own_job_grant(self.checkout, module):
            before = self.blob
            self.add("grants", HOST_JOB)
            self.has_granted_own_jobs = self.blob != before

    def remove(self, key: str, item: str) -> None:
        """Remove `item` from the list at `key` if it is listed."""
        document, _ = read(self.path, self.blob)
        items = document.get(key) if isinstance(document, dict) else None
        if items == [item]:
            self.drop([key])
        elif isinstance(items, list) and item in items:
            self.put([key], [each for each in items if each != item])

    def drop_used_confirmations(self, id_: str, requirement: str) -> None:
        """Remove a requirement's deployed `moved` and `fresh` entries, because its data is moving again."""
        recorded, assignment = self.checkout.record.of(id_), self.checkout.mesh.assignments[id_]
        spent = {"moved": recorded.has_moved(requirement), "fresh": requirement in recorded.fresh}
        for word, names in (("moved", assignment.moved), ("fresh", assignment.fresh)):
            rest = [] if isinstance(names, bool) else [each for each in names if each != requirement]
            if spent[word] and rest:
                self.put([word], rest)
            elif spent[word]:
                self.drop([word])
        # Without its confirmation, a `from` entry would wait again for data that was already copied.
        current = self.after().mesh.assignments.get(id_, assignment) if assignment.from_ else assignment
        for name in current.awaited.keys() - assignment.awaited.keys():
            self.drop(["from", name])

    def after(self) -> Checkout:
        """Return the checkout with this draft applied."""
        return self.checkout.with_files({self.path: self.blob})


def _copyable_settings(assignment: Assignment) -> dict[str, Json]:
    settings: dict[str, Json] = {
        "environment": None if assignment.environment == PRODUCTION else assignment.environment,
        "shared": assignment.shared,
        "pins": dict(assignment.pins),
        "uses": list(assignment.uses),
        "auto-use": assignment.auto_use,
        "without": list(assignment.without),
        "values": dict(assignment.values),
        "place": dict(assignment.place),
        "grants": list(assignment.grants),
        "connects": list(assignment.connects),
    }
    settings = {key: value for key, value in settings.items() if value}
    if assignment.outbound is not None:
        settings["outbound"] = list(assignment.outbound)
    return settings


def set_default_names(draft: AssignmentDraft, id_: str) -> list[str]:
    """Set `NAME.DOMAIN` for each unnamed route, and return notes about the new names."""
    mesh = draft.after().mesh
    assignment, notes = mesh.assignments.get(id_), []
    for key, name in (default_names(mesh, assignment) if assignment else {}).items():
        if not draft.has_entry("values", key):
            draft.put(["values", key], name)
            notes.append(f"the public host name is {name}; to change it: gitmesh set {id_} {key} NAME")
    return notes


def set_connection_limits(draft: AssignmentDraft, id_: str) -> None:
    """Limit the database connections of a new service. One that exists, moves or returns is unchanged."""
    before = draft.checkout
    if id_ in before.mesh.assignments or id_ in before.record.assignments:
        return
    after = draft.after()
    added = after.mesh.assignments.get(id_)
    if added is None or added.module not in after.mesh.modules:
        return
    contracts = (
        after.mesh.contracts.get(e.contract) for e in after.mesh.modules[added.module].requires.values()
    )
    if added.moved or orphans_of(before.record.orphans, id_) or not any(map(limit_settings, contracts)):
        return
    resolution, _ = after.resolve()
    for (consumer, _), binding in resolution.bindings.items():
        limit = initial_limit(resolution.mesh, binding) if consumer == id_ else 0
        if limit and limit_key(binding) not in added.values:
            share = hosted_share(resolution.mesh, resolution.bindings, binding)
            draft.put(["values", limit_key(binding)], share or limit)


def spread_notes(draft: AssignmentDraft, id_: str) -> list[str]:
    """Return a note if the draft overrides a spread."""
    if draft.spread is None:
        return []
    return [f"this file overrides {draft.spread} for {id_} and starts with a copy of its settings"]


def open_assignment(checkout: Checkout, id_: str) -> tuple[AssignmentDraft, Module]:
    """Return the draft and the module of an existing assignment. Raises CommandError."""
    assignment = require_assignment(checkout, id_)
    module = require_module(checkout.mesh, assignment.module)
    return AssignmentDraft.of(checkout, assignment.module, assignment.node), module


def draft_edit(draft: AssignmentDraft, id_: str, notes: Sequence[str] = ()) -> MeshEdit:
    """Return the edit that writes the draft of the assignment `id_`."""
    return MeshEdit(draft.checkout, {draft.path: draft.blob}, [id_], [*spread_notes(draft, id_), *notes])
