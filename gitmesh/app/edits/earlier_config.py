"""Give one service its configuration from an earlier commit, in memory (G6).

The module, the assignment and the shared settings that the service reads are restored. Trust roots, node
keys, secrets, requests and the state of a service or its data never go back.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.edits.image_edits import earlier_pins, put_images
from gitmesh.app.edits.rename_edits import move_in_files
from gitmesh.app.edits.renamed_settings import keep_renamed_calls
from gitmesh.app.edits.save_edits import Changes, edit_errors
from gitmesh.app.errors import RefusedError
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.converted_files import convert_files
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.mesh import PRODUCTION, Assignment, Json, Mesh
from gitmesh.core.model.revision import altered_revisions
from gitmesh.core.plan.shared_files import changed_modules
from gitmesh.core.resolve.grants import HOST_JOB, lacking_host_job_grant
from gitmesh.repo.load.catalogues import FILE as PINS
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import add, drop, put
from gitmesh.repo.yaml.strict import strictly_equal

_Keys = tuple[str, ...]
_NEVER_RESTORED = {
    *("module", "as", "disposable"),  # they say which service this is
    *("environment", "shared", "holds"),  # other services rely on them
    *("label", "every", "except"),  # a spread's nodes, which add and remove services
    *("restore", "fresh", "moved", "from", "keys-from"),  # they describe the data, which stays
    "stopped",
}
"""The keys of an assignment or spread that keep their present values."""
_NODE_KEYS = ("labels", "ipv6")
_MESH_KEYS = ("domain", "timezone", "behind-proxy")


class EarlierVersion(Struct, frozen=True):
    """An `earlier` commit, and the working tree with the service `restored` from that commit."""

    earlier: Checkout
    restored: Checkout
    ran_as: str
    """The service's ID at that commit."""


def version_at(
    checkout: Checkout, service: Assignment, revision: str, *, any_identity: bool = False
) -> EarlierVersion:
    """Return the service's version at `revision`, even if it ran on another node then."""
    earlier, mesh = open_mesh(checkout.folder, revision, like=checkout), checkout.mesh
    if service.id in earlier.mesh.assignments:
        return EarlierVersion(earlier, with_earlier_config(checkout, earlier, service), service.id)
    for each in earlier.assignments_of(service.module):
        is_same = any_identity or identity_of(each, None) == identity_of(service, None)
        if is_same and each.id not in mesh.assignments:
            moved = _as_if_moved(earlier, each, checkout, service)
            if service.id in moved.mesh.assignments:
                return EarlierVersion(moved, with_earlier_config(checkout, moved, service), each.id)
    raise no_earlier_error(service)


def _as_if_moved(earlier: Checkout, was: Assignment, current: Checkout, service: Assignment) -> Checkout:
    """Return `earlier` with the assignment `was` on the service's node, which may have joined later."""
    node_file = f"nodes/{service.node}.yaml"
    changes = move_in_files(earlier, {was.id: service.id})
    changes[node_file] = current.files.get(node_file)
    return replace(earlier.with_files(changes), commit=earlier.commit)


def no_earlier_error(service: Assignment) -> RefusedError:
    shared = (
        "\nto undo an edit of a file that this instance shares, revert it with git"
        if service.instance_of
        else ""
    )
    return RefusedError(
        f"{service.id} has no earlier deployed configuration\n"
        f"to undo an addition, a rename or a stop, use `gitmesh remove`, `move` or `resume`{shared}"
    )


def with_earlier_config(current: Checkout, earlier: Checkout, service: Assignment) -> Checkout:
    """Return `current` with the service configured as in `earlier`. Raises CommandError."""
    earlier = _edited(earlier, convert_files(earlier))
    result = _edited(current, _earlier_assignment(current, earlier, service))
    result = _with_earlier_module(result, earlier, service)
    added_pins = service.pins.keys() - earlier.mesh.assignments[service.id].pins.keys()
    settings = list(_shared_settings(earlier.mesh, service))
    settings += [(service.at.file, ("pins", name)) for name in sorted(added_pins)]
    if result.resolve()[1]:  # a setting's effect on the service shows only once the mesh resolves
        result = _restore_relevant(
            result, earlier, service, [*settings, *_choices_of_others(earlier.mesh, service)]
        )
    return _restore_relevant(result, earlier, service, settings)


def _with_earlier_module(current: Checkout, earlier: Checkout, service: Assignment) -> Checkout:
    """Restore the service's module, or only its images if that spares the module's other users."""
    restored = _edited(current, _earlier_module(current, earlier, service.source_module))
    changed = changed_modules(current.mesh, restored.mesh)
    if service.module not in changed:
        return current
    users = current.services_running(service.source_module)
    protected = [each.id for each in _protected_services(current.mesh, service) if each.module in changed]
    if not protected and not any(each.instance_of or each.images for each in (service, *users)):
        return restored
    pins = None
    if all(service.module in each.mesh.modules for each in (current, earlier)):
        service, was = current.mesh.assignments[service.id], earlier.mesh.assignments[service.id]
        pins = earlier_pins(current.mesh, service, earlier.mesh, was)
    if pins is None:
        if protected:
            raise RefusedError(
                f"{service.id} needs its earlier module, which would also change {protected[0]}\n"
                f"to change both, revert the edit of `{service.source_module}` with git"
            )
        return restored
    pinned = _edited(current, put_images(current, service, pins))
    if protected or (service.instance_of and users[1:]):
        return pinned
    return restored if service_differs(pinned, restored, service.id) else pinned


def _protected_services(mesh: Mesh, service: Assignment) -> list[Assignment]:
    """Return the services that a rollback outside production must not change: other environments'."""
    if service.environment == PRODUCTION or service.shared:
        return []
    return [each for each in mesh.assignments.values() if each.environment != service.environment]


def _changes_protected(one: Checkout, other: Checkout, service: Assignment) -> bool:
    """Return whether a protected service may have another revision."""
    if not (protected := _protected_services(one.mesh, service)):
        return False
    if one.revisions is None or other.revisions is None:
        return True
    return (
        not altered_revisions(one.revisions, other.revisions).keys().isdisjoint(each.id for each in protected)
    )


def _restore_relevant(
    result: Checkout, earlier: Checkout, service: Assignment, settings: Iterable[tuple[str, _Keys]]
) -> Checkout:
    """Restore each setting, unless the service ignores it or the mesh has come to depend on it."""
    for path, keys in settings:
        trial = _with_earlier_setting(result, earlier, path, keys)
        if service_differs(result, trial, service.id) and (result.resolve()[1] or not trial.resolve()[1]):
            is_own = path == service.at.file or keys == ("environments", service.environment)
            if is_own or not _changes_protected(result, trial, service):
                result = trial
    return result


def _with_earlier_setting(current: Checkout, earlier: Checkout, path: str, keys: _Keys) -> Checkout:
    blob = earlier.files.get(path)
    if keys:
        blob = _restore_keys(path, current.files.get(path), blob, [keys])
    return _edited(current, {path: blob})


def kept_shared_files(restored: Checkout, earlier: Checkout, service: Assignment) -> list[str]:
    """Return the files whose later edits still apply to the service, for other environments' sake."""
    if not _protected_services(restored.mesh, service):
        return []
    kept = set()
    for path, keys in _shared_settings(earlier.mesh, service):
        if service_differs(restored, _with_earlier_setting(restored, earlier, path, keys), service.id):
            kept.add(path)
    return sorted(kept)


def keeps_module_edits(restored: Checkout, earlier: Checkout, service: Assignment) -> bool:
    """Return whether the service would run differently with its earlier module."""
    reverted = _edited(restored, _earlier_module(restored, earlier, service.source_module))
    is_edited = service.module in changed_modules(restored.mesh, reverted.mesh)
    return is_edited and service_differs(restored, reverted, service.id)


def service_differs(one: Checkout, other: Checkout, id_: str) -> bool:
    """Return whether the service's revision differs, or the meshes' refusals."""
    if one is other:
        return False
    if one.revisions is None or other.revisions is None:
        old_refusals, new_refusals = one.resolve()[1], other.resolve()[1]
        return not old_refusals or old_refusals != new_refusals
    return id_ in altered_revisions(one.revisions, other.revisions)


def _edited(checkout: Checkout, changes: Changes) -> Checkout:
    """Apply `changes`. If they change nothing, keep the checkout with its cached resolution."""
    return checkout.with_files(changes) if checkout.differing(changes) else checkout


def _shared_settings(mesh: Mesh, service: Assignment) -> Iterator[tuple[str, _Keys]]:
    """Yield the file and keys of each shared setting that the service may read. No keys mean the file."""
    if module := mesh.modules.get(service.module):
        required = {each.contract for each in module.requires.values()}
        for name in sorted({*module.provides, *required}):
            yield f"contracts/{name}.yaml", ()
            yield from _choices(mesh, service, name) if name in required else ()
    for key in _NODE_KEYS:
        yield f"nodes/{service.node}.yaml", (key,)
    yield f"values/{service.source_module}.yaml", ("environments", service.environment)
    for key in _MESH_KEYS:
        yield "mesh.yaml", (key,)
    yield f"values/{service.source_module}.yaml", ("mesh",)
    if node := mesh.nodes.get(service.node):
        for label in node.labels:
            yield f"values/{service.source_module}.yaml", ("labels", label)


def _choices(mesh: Mesh, service: Assignment, contract: str) -> Iterator[tuple[str, _Keys]]:
    for key in choice_keys(mesh, service, contract):
        yield "mesh.yaml", ("choose", key)
        yield f"choose.d/{key}.yaml", (key,)


def _choices_of_others(mesh: Mesh, service: Assignment) -> Iterator[tuple[str, _Keys]]:
    """Yield the choices of the contracts that the service provides. They are changes of its consumers."""
    module = mesh.modules.get(service.module)
    for name in sorted(module.provides) if module else ():
        yield from _choices(mesh, service, name)


def choice_keys(mesh: Mesh, service: Assignment, contract: str) -> list[str]:
    """Return the keys under `choose` that can select the service's provider of `contract`."""
    labels = mesh.nodes[service.node].labels if service.node in mesh.nodes else ()
    return [contract, *(f"{contract}.{label}" for label in labels)]


def _earlier_assignment(current: Checkout, earlier: Checkout, service: Assignment) -> Changes:
    """Return the service's assignment or spread file with its earlier settings."""
    was = earlier.mesh.assignments[service.id]
    if service.spread and service.spread == was.spread:
        path = service.at.file
        new, old = current.files[path], earlier.files[path]
    else:
        draft = AssignmentDraft.of(current, service.module, service.node)
        path, new = draft.path, draft.blob
        old = AssignmentDraft.of(earlier, service.module, service.node).blob
    # In a commit from before this grant existed, the jobs ran without it.
    if HOST_JOB in service.grants and was in lacking_host_job_grant(earlier.mesh):
        old = add(old, "grants", HOST_JOB)
    entries = {*_entries_of(path, new), *_entries_of(path, old)} - _outdated_entries(current.mesh, was)
    restored = _restore_keys(path, new, old, sorted(entries))
    if restored == new:
        return {}
    if was.spread and not service.spread:
        assignment = current.with_files({path: restored}).mesh.assignments.get(service.id)
        from_spread = current.with_files({path: None}).mesh.assignments.get(service.id)
        if assignment and from_spread == replace(assignment, at=was.at, spread=was.spread):
            return {path: None}
    return {path: restored}


def _entries_of(path: str, blob: bytes) -> Iterator[_Keys]:
    """Yield the keys to restore. A map's entries go back one by one, which preserves their comments."""
    for key, value in (_value_at(path, blob, ()) or {}).items():
        if key not in _NEVER_RESTORED:
            yield from [(key, name) for name in value or ()] if isinstance(value, dict | None) else [(key,)]


def _outdated_entries(mesh: Mesh, was: Assignment) -> set[_Keys]:
    """Return the entries that stay, because they name a provider or node that has since moved or left."""
    kept_pins = {name for name, by in was.pins.items() if by not in mesh.assignments}
    # `with_earlier_config` drops a new pin only if that makes a difference.
    kept_pins |= mesh.assignments[was.id].pins.keys() - was.pins.keys()
    entries: set[_Keys] = {("pins", name) for name in kept_pins}
    other_nodes = {name for name, node in mesh.nodes.items() if node.is_member} - {was.node}
    return entries if other_nodes.issuperset(was.replicas) else {*entries, ("replicas",)}


def _earlier_module(current: Checkout, earlier: Checkout, name: str) -> Changes:
    """Return a module's earlier files. A vendored one brings its whole catalogue, which has one digest."""
    changes = _earlier_folder(current, earlier, f"modules/{name}/")
    for catalogue in earlier.mesh.catalogues:
        if _earlier_folder(current, earlier, f"catalogue/{catalogue}/modules/{name}/"):
            changes |= _earlier_folder(current, earlier, f"catalogue/{catalogue}/")
            pins = changes.get(PINS, current.files.get(PINS))
            changes[PINS] = _restore_keys(PINS, pins, earlier.files[PINS], [(catalogue,)])
    if changes:
        changes |= keep_renamed_calls(current, current.with_files(changes), name)
    return changes


def _earlier_folder(current: Checkout, earlier: Checkout, folder: str) -> dict[str, bytes | None]:
    paths = (path for path in (*current.files, *earlier.files) if path.startswith(folder))
    return current.differing({path: earlier.files.get(path) for path in paths})


def _restore_keys(path: str, blob: bytes | None, old: bytes | None, entries: Iterable[_Keys]) -> bytes | None:
    """Return `blob` with the values that `old` has at `entries`. None is a missing file."""
    if blob == old:
        return blob
    for keys in entries:
        value = _value_at(path, old, keys)
        if not strictly_equal(value, _value_at(path, blob, keys)):
            with edit_errors(path):
                blob = drop(blob or b"", keys) if value is None else put(blob or b"", keys, value)
    return None if old is None and not _value_at(path, blob, ()) else blob


def _value_at(path: str, blob: bytes | None, keys: Sequence[str]) -> Json:
    value, _ = read(path, blob or b"")
    for key in keys:
        value = value.get(key) if isinstance(value, dict) else None
    return value
