"""Update every reference to assignments that moved, or whose module or node was renamed (G8).

If some files were already renamed by hand, only the remaining changes are made.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from msgspec.structs import replace

from gitmesh.app.checks.unused_settings import read_spreads
from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.edits.kept_providers import displaced_consumers, pin_displaced
from gitmesh.app.edits.renamed_settings import rename_in_mesh_file
from gitmesh.app.edits.replica_edits import put_replicas
from gitmesh.app.edits.request_edits import rename_in_requests, request_changes
from gitmesh.app.edits.save_edits import edit_errors
from gitmesh.app.workspace.arguments import require_node
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import assignment_path, module_of, node_of
from gitmesh.core.model.isolation import Destination, format_target, parse_target
from gitmesh.core.model.mesh import Assignment, Json, Module
from gitmesh.core.model.record import AssignmentRecord
from gitmesh.core.resolve.assignment_schema import is_handed
from gitmesh.core.resolve.bindings import default_place
from gitmesh.repo.yaml.edit import put

Changes = dict[str, bytes | None]


def assignment_renames(checkout: Checkout, renamed: Callable[[str], str]) -> dict[str, str]:
    """Map old to new IDs for each current or recorded assignment whose ID `renamed` changes."""
    known = sorted({*checkout.mesh.assignments, *checkout.record.assignments})
    names = {old: renamed(old) for old in known}
    mesh = checkout.mesh.assignments
    return {old: new for old, new in names.items() if new != old and (old in mesh or new in mesh)}


def move_in_files(checkout: Checkout, names: Mapping[str, str]) -> Changes:
    """Like `rename_in_files`, and pin the services that the new placement would give another provider."""
    return with_kept_providers(checkout, rename_in_files(checkout, names), names)


def with_kept_providers(checkout: Checkout, changes: Changes, names: Mapping[str, str]) -> Changes:
    """Return the `changes` of a rename, with the pins without which a service would lose its provider."""
    after = checkout.with_files(changes)
    return {**changes, **pin_displaced(after, displaced_consumers(checkout, after, names))}


def rename_in_files(
    checkout: Checkout, names: Mapping[str, str], nodes: Mapping[str, str] | None = None
) -> Changes:
    """Return the file changes that rename assignments. `names` and `nodes` map old names to new ones.

    Covers their own files, their consumers, spreads, mesh.yaml and secret requests. Raises CommandError.
    """
    edited = _RenameEditor(checkout)
    for old, new in names.items():
        if _needs_own_file(checkout, old, new):
            edited.move_assignment_file(
                old, new, node_of(new) in (node_of(old), (nodes or {}).get(node_of(old)))
            )
    edited.update_replicas(names, nodes or {})
    edited.update_pins(names)
    edited.update_sources(names, nodes or {})
    services = _with_service_names(checkout, names)
    edited.update_connections(names, services, nodes or {})
    for path, spread in read_spreads(checkout).items():
        if nodes and nodes.keys() & spread.get("except", ()):
            excluded = [nodes.get(each, each) for each in spread["except"]]
            with edit_errors(path):
                blob = edited.changes.get(path) or checkout.files[path]
                edited.changes[path] = put(blob, ["except"], excluded)
    chosen = checkout.mesh.choose.items()
    edited.changes |= request_changes(
        checkout, "choose", {(key,): names[by] for key, by in chosen if by in names}
    )
    settings = edited.changes.get("mesh.yaml") or checkout.files.get("mesh.yaml", b"")
    if (renamed := rename_in_mesh_file(settings, services)) != settings:
        edited.changes["mesh.yaml"] = renamed
    return {**edited.changes, **rename_in_requests(checkout, names, nodes or {})}


def _with_service_names(checkout: Checkout, names: Mapping[str, str]) -> dict[str, str]:
    """Return `names`, and the new name of each service that no assignment keeps."""
    remaining = {module_of(names.get(each, each)) for each in checkout.mesh.assignments}
    modules = {
        module_of(old): module_of(new) for old, new in names.items() if module_of(old) not in remaining
    }
    return {**names, **modules}


def _needs_own_file(checkout: Checkout, old: str, new: str) -> bool:
    """Return whether the assignment has its own file, or comes from a spread and has data to keep."""
    assignment, recorded = checkout.mesh.assignments.get(old), checkout.record.of(old)
    assignment = assignment or checkout.mesh.assignments[new]
    return assignment.spread is None or bool(recorded.places or recorded.resources)


class _RenameEditor:
    """Collects the file changes of a rename."""

    def __init__(self, checkout: Checkout) -> None:
        self.checkout = checkout
        self.changes: Changes = {}

    def put(self, path: str, keys: list[str], value: Json) -> None:
        """Set the value at `keys`. Raises CommandError if the file cannot be edited automatically."""
        blob = self.changes.get(path, self.checkout.files.get(path))
        with edit_errors(path):
            self.changes[path] = put(blob or b"", keys, value)

    def move_assignment_file(self, old: str, new: str, same_machine: bool) -> None:
        """Move an assignment's file and record its identity under `as` (B14).

        On the same machine, its directories and data confirmations stay unchanged.
        """
        mesh, recorded = self.checkout.mesh, self.checkout.record.of(old)
        path = assignment_path(new)
        before = AssignmentDraft.of(self.checkout, *(old if old in mesh.assignments else new).split("@"))
        if before.path != path and before.path in self.checkout.files:
            self.changes[before.path] = None
        assignment = mesh.assignments.get(old) or mesh.assignments[new]
        module = mesh.modules.get(module_of(new)) or mesh.modules.get(assignment.module)
        if not same_machine:
            _drop_earlier_move(before, assignment, recorded, module)
        before.put(["as"], recorded.as_ or identity_of(assignment, None))
        self.changes[path] = before.blob
        for name, requirement in module.requires.items() if module is not None else ():
            # A handed secret is encrypted under its name, so the new assignment keeps using the old name.
            handed = f"{old}.{name}"
            if is_handed(requirement) and handed in mesh.handed and name not in assignment.values:
                self.put(path, ["values", name], handed)
            if (
                requirement.contract == "directory"
                and name not in assignment.place
                and _is_module_rename(old, new)
            ):
                old_module, _, node = old.partition("@")
                usual = default_place(require_node(mesh, node), old_module, requirement)
                self.put(path, ["place", name], recorded.places.get(name, usual))

    def update_replicas(self, names: Mapping[str, str], nodes: Mapping[str, str]) -> None:
        """Apply the renames in `nodes` to `replicas`, and swap a lead with the replica on its new node."""
        old_ids = {new: old for old, new in names.items()}
        for id_, each in self.checkout.mesh.assignments.items():
            lead_node = node_of(names.get(id_, id_))
            renamed = {lead_node: node_of(old_ids.get(id_, id_)), **nodes}
            replicas = tuple(renamed.get(node, node) for node in each.replicas)
            if replicas != each.replicas:
                path = self._path_after_rename(id_, names)
                draft = AssignmentDraft(
                    self.checkout, path, self.changes.get(path) or self.checkout.files[path]
                )
                put_replicas(draft, lead_node, replicas)
                self.changes[path] = draft.blob

    def update_pins(self, names: Mapping[str, str]) -> None:
        """Apply the renames to the existing pins."""
        for id_, each in self.checkout.mesh.assignments.items():
            for name, provider in each.pins.items():
                if provider in names:
                    self.put(self._path_after_rename(id_, names), ["pins", name], names[provider])

    def update_sources(self, names: Mapping[str, str], nodes: Mapping[str, str]) -> None:
        """Apply the renames in `nodes` to each assignment's `from` entries. `names` maps assignment IDs."""
        for id_, each in self.checkout.mesh.assignments.items():
            for name, source in each.from_.items():
                if source.node in nodes:
                    self.put(self._path_after_rename(id_, names), ["from", name, "node"], nodes[source.node])

    def update_connections(
        self, names: Mapping[str, str], services: Mapping[str, str], nodes: Mapping[str, str]
    ) -> None:
        """Apply the renames to the entries of `connects`. `services` has names as well as IDs."""
        for id_, each in self.checkout.mesh.assignments.items():
            entries = tuple(_renamed_target(text, services, nodes) for text in each.connects)
            if entries == each.connects:
                continue
            if each.spread is not None:
                self.put(each.at.file, ["connects"], list(entries))
            if id_ not in names or _needs_own_file(self.checkout, id_, names[id_]):
                self.put(self._path_after_rename(id_, names), ["connects"], list(entries))

    def _path_after_rename(self, id_: str, names: Mapping[str, str]) -> str:
        return assignment_path(names[id_]) if id_ in names else self.checkout.mesh.assignments[id_].at.file


def _renamed_target(text: str, services: Mapping[str, str], nodes: Mapping[str, str]) -> str:
    target = parse_target(text)
    if isinstance(target, Destination) and target.node in nodes:
        return format_target(replace(target, node=nodes[target.node]))
    service, colon, port = text.partition(":")
    return text if isinstance(target, Destination) else services.get(service, service) + colon + port


def _drop_earlier_move(
    draft: AssignmentDraft, assignment: Assignment, recorded: AssignmentRecord, module: Module | None
) -> None:
    """Remove the `moved` and `from` entries that do not apply on another machine.

    A database stays at its provider, so its confirmation is kept until it is deployed.
    """
    requires = {} if module is None else module.requires
    stay = [
        name
        for name in (() if isinstance(assignment.moved, bool) else assignment.moved)
        if name in requires and requires[name].contract != "directory" and not recorded.has_moved(name)
    ]
    for name in assignment.from_.keys() - assignment.awaited.keys() - set(stay):
        draft.drop(["from", name])
    if stay:
        draft.put(["moved"], stay)
    else:
        draft.drop(["moved"])


def _is_module_rename(old: str, new: str) -> bool:
    """Return whether only the module name changes, which would change the default directory paths."""
    module, _, node = old.partition("@")
    return module_of(new) != module and node_of(new) == node
