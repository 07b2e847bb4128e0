"""Move an assignment to another node, or update the references to a renamed module."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.app.edits.close_previews import close_previews, previews_of
from gitmesh.app.edits.data_notes import lost_node_advice, transfer_notes
from gitmesh.app.edits.kept_providers import added_pin_notes
from gitmesh.app.edits.public_notes import public_change_notes
from gitmesh.app.edits.rename_edits import (
    Changes,
    assignment_renames,
    move_in_files,
    rename_in_files,
    with_kept_providers,
)
from gitmesh.app.edits.renamed_settings import rename_in_callers, rename_in_mesh_file
from gitmesh.app.edits.replica_edits import replace_replicas
from gitmesh.app.edits.save_edits import MeshEdit, changes_between, edit_errors
from gitmesh.app.errors import CommandError, RefusedError, UsageError, did_you_mean
from gitmesh.app.workspace.arguments import check_node_exists, require_assignment, require_module
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.assess.hint import lost_node_command
from gitmesh.core.data.orphans import is_trusted
from gitmesh.core.data.requirements import is_fixed_secret, stateful_requirements
from gitmesh.core.model.alerts import alert_senders
from gitmesh.core.model.behind_proxy import EDGE_SEAT
from gitmesh.core.model.hosted import administers_hosted_server
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Json, ProviderKind
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.wording import closest_match, first_and_more
from gitmesh.core.resolve.edge_certificates import certificate_providers
from gitmesh.core.resolve.registries import registry_hosts
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import put


def move_or_rename(checkout: Checkout, name: str, to: str) -> MeshEdit:
    """Return the edit for `gitmesh move`. If `name` and `to` are both modules, it is a rename."""
    mesh = checkout.mesh
    if "@" in name or "@" in to:
        return _move_service(checkout, name, to)
    nodes = {*mesh.nodes, *map(node_of, mesh.assignments)}
    if f"modules/{to}/module.yaml" in checkout.files or name in nodes - mesh.modules.keys():
        return rename_module(checkout, name, to)
    if to in mesh.nodes:
        return _move_service(checkout, name, to)
    if to in mesh.modules:
        return rename_module(checkout, name, to)
    kind, paths = "module", f"modules/{name} modules/{to}"
    if instance := next((each for each in checkout.assignments_of(name) if each.instance_of), None):
        kind, paths = "instance", f"{instance.at.file} assignments/{instance.node}/{to}.yaml"
    raise UsageError(
        f"unknown node `{to}`; available: {first_and_more(sorted(mesh.nodes))}\n"
        f"to rename the {kind} instead, first run: git mv {paths}",
        f"gitmesh move {name} {closest_match(to, mesh.nodes) or 'NODE'}",
    )


def _move_service(checkout: Checkout, name: str, to: str) -> MeshEdit:
    """Move an assignment, and with an edge its certificate's provider. Note the public changes first."""
    edit = move_assignment(checkout, name, to)
    after = checkout.with_files(edit.changes)
    left = checkout.mesh.assignments.keys() - after.mesh.assignments.keys()
    target = to.rpartition("@")[2]
    for id_ in left & checkout.record.assignments.keys():
        _refuse_revoked_target(checkout, id_, target)
    moved = (checkout.mesh.assignments[id_] for id_ in left)
    edge_nodes = {each.node for each in moved if EDGE_SEAT in each.holds and target not in each.replicas}
    for provider in certificate_providers(after.mesh):
        if provider.node in edge_nodes - {target}:
            changes = {**edit.changes, **move_assignment(after, provider.id, target).changes}
            edit = replace(
                edit, changes=changes, notes=[*edit.notes, f"{provider.module} moves with the edge"]
            )
            after = checkout.with_files(changes)
    return replace(edit, notes=[*public_change_notes(checkout, after), *edit.notes])


def _refuse_revoked_target(checkout: Checkout, id_: str, target: str) -> None:
    """A service may return to a revoked node that still has its data, to await the node's replacement."""
    is_running = is_trusted(checkout.mesh, node_of(id_)) and not checkout.record.of(id_).moving
    if is_running and not is_trusted(checkout.mesh, target):
        raise RefusedError(
            f"{target} is revoked, so {id_} would stop for good\nchoose another node, or replace it",
            f"gitmesh node replace {target}",
        )


def move_assignment(checkout: Checkout, assignment: str, to: str) -> MeshEdit:
    """Return the edit that moves an assignment. `to` is a node or the new assignment ID."""
    if assignment not in checkout.record.assignments:  # a deployed one may have been moved by hand
        assignment = require_assignment(checkout, assignment).id
    new = to if "@" in to else f"{assignment.partition('@')[0]}@{to}"
    _check_move(checkout, assignment, new)
    changes = move_in_files(checkout, {assignment: new})
    after = checkout.with_files(changes)
    if _is_swap(after, assignment, new):
        return _swap_lead(checkout, after, assignment, new)
    # The check's own fix names the new assignment, which no longer exists once --sync undoes the edit.
    if assignment in checkout.mesh.assignments and checkout.mesh.assignments[assignment].stopped:
        _, refusals = after.resolve()
        if any(each.code is Code.SERVICE_STOPPED and each.subject == new for each in refusals):
            raise RefusedError(
                f"{assignment} is stopped, and must run for its data to move",
                f"gitmesh resume {assignment} --sync",
            )
    notes = _move_notes(checkout, after, assignment, new)
    notes += added_pin_notes(checkout.mesh, after.mesh, {assignment: new})
    return MeshEdit(checkout, changes, [new], notes)


def _is_swap(after: Checkout, old: str, new: str) -> bool:
    return new in after.mesh.assignments and node_of(old) in after.mesh.assignments[new].replicas


def _swap_lead(checkout: Checkout, after: Checkout, old: str, new: str) -> MeshEdit:
    """Return the edit that leads to `after`, in which the lead `old` is a replica, unless it is revoked."""
    node = node_of(old)
    if is_trusted(after.mesh, node) and after.mesh.assignments[new] in alert_senders(after.mesh):
        notes = [f"{node_of(new)} will send the alerts instead of {node}, which becomes a replica"]
    elif is_trusted(after.mesh, node):
        notes = [
            f"{new} becomes the lead and {old} a replica; no data moves",
            f"jobs, backups and releases wait until a deployment has recorded that {node} runs no jobs",
            f"if {node} is lost, undo this edit and run: {lost_node_command(node, node_of(new))}",
        ]
    else:
        after = replace_replicas(after, node, node_of(new), module_of(new))
        notes = [f"{new} becomes the lead, and the copy on the revoked node {node} is dropped"]
    return MeshEdit(checkout, changes_between(checkout, after), [new], notes)


def _check_move(checkout: Checkout, old: str, new: str) -> None:
    """Raise CommandError if either ID is unknown, `new` is taken, or a spread defines assignment `old`."""
    mesh = checkout.mesh
    module, _, node = new.partition("@")
    check_node_exists(mesh, node)
    if old == new:
        raise UsageError(f"{old} is already on `{node}`")
    if old not in mesh.assignments:
        if new not in mesh.assignments:
            raise UsageError(
                f"{old} was removed, and {new} does not exist", f"gitmesh assign {module} {node}"
            )
        return
    require_module(mesh, module)
    if new in mesh.assignments:
        raise UsageError(
            f"`{module}` is already assigned to `{node}`, and each service on a node needs its own name"
        )
    assignment = mesh.assignments[old]
    if assignment.spread is not None:
        raise CommandError(
            f"{old} is defined by the spread {assignment.at.file}\n  edit that file or the nodes' labels"
        )


def rename_module(checkout: Checkout, old: str, new: str) -> MeshEdit:
    """Return the edit that updates every reference to a renamed module, including its `module:` key."""
    definition_path, changes = f"modules/{new}/module.yaml", Changes()
    if _read_module_key(checkout, definition_path) == old:
        with edit_errors(definition_path):
            changes[definition_path] = put(checkout.files[definition_path], ["module"], new)
    before, checkout = checkout, checkout.with_files(changes)
    mesh = checkout.mesh
    if new not in mesh.modules:
        if old not in mesh.modules and (old in mesh.nodes or new in mesh.nodes):
            raise UsageError(
                f"`{old}` is not a module, and this command does not rename nodes",
                f"gitmesh node rename {old} {new}",
            )
        fix = (
            f"gitmesh check  # shows the errors in {definition_path}"
            if definition_path in checkout.files
            else f"git mv modules/{old} modules/{new}"
        )
        raise UsageError(
            f"module `{new}` does not exist yet\n  rename the module's folder and its `module:` key first",
            fix,
        )
    names = assignment_renames(checkout, lambda id_: _rename_module_in_id(id_, old, new))
    if taken := [to for id_, to in names.items() if id_ in mesh.assignments and to in mesh.assignments]:
        raise UsageError(f"{taken[0]} already exists")
    changes |= rename_in_files(checkout, names)
    if mesh.modules[new].derived_from is None:
        changes |= _rename_definition_references(checkout.with_files(changes), old, new)
    changes |= _rename_calls_and_settings(checkout.with_files(changes), old, new)
    if not changes:
        raise UsageError(f"no file refers to a module named `{old}`{did_you_mean(old, list(mesh.modules))}")
    changes = with_kept_providers(checkout, changes, names)
    notes = ["the module's identities, databases and directories are unchanged"]
    notes += added_pin_notes(mesh, checkout.with_files(changes).mesh, names)
    notes += _outside_reference_notes(checkout, old, new)
    if previews := previews_of(checkout, old):  # their names contain the template's
        closing = close_previews(checkout.with_files(changes), previews)
        changes, notes = {**changes, **closing.changes}, [*notes, *closing.notes]
    return MeshEdit(before, changes, list(names.values()), notes)


def _rename_calls_and_settings(after: Checkout, old: str, new: str) -> Changes:
    """Return the changes to callers and mesh.yaml, which may also name a module that only has instances."""
    if after.services_running(old):
        return {}
    settings = rename_in_mesh_file(after.files.get("mesh.yaml", b""), {old: new})
    return after.differing({**rename_in_callers(after, old, new), "mesh.yaml": settings})


def _outside_reference_notes(checkout: Checkout, old: str, new: str) -> Iterator[str]:
    """Yield notes on the places outside this repository that keep the old name."""
    mesh = checkout.mesh
    own_registries = {host for host, each in mesh.registries.items() if each.assignment}
    if mesh.previews.ci and old in mesh.previews.ci.services:
        yield f"let the application's CI request previews of {new}, deploy, and run: gitmesh forge setup"
    if own_registries & registry_hosts(mesh.modules[new]):
        yield f"if scripts or CI run `gitmesh release {old}`, change that to `gitmesh release {new}`"


def _rename_definition_references(checkout: Checkout, old: str, new: str) -> Changes:
    """Return the changes to the spreads, named instances and shared values of a renamed module."""
    changes = Changes()
    for path, blob in checkout.files.items():
        if path.startswith(("spreads/", "assignments/")) and _read_module_key(checkout, path) == old:
            with edit_errors(path):
                changes[path] = put(blob, ["module"], new)
    if (values := f"values/{old}.yaml") in checkout.files:
        changes |= {values: None, f"values/{new}.yaml": checkout.files[values]}
    return changes


def _read_module_key(checkout: Checkout, path: str) -> Json:
    """Return a file's `module` value, or None if it is missing or the file is unreadable."""
    value, _ = read(path, checkout.files.get(path, b""))
    return value.get("module") if isinstance(value, dict) else None


def _rename_module_in_id(id_: str, old: str, new: str) -> str:
    module, _, node = id_.partition("@")
    return f"{new}@{node}" if module == old else id_


def _directory_copy_notes(after: Checkout, old: str, new: str, directories: list[str]) -> Iterator[str]:
    """Yield notes on which directories to copy from where. The record accounts for unfinished moves."""
    record = after.resolve()[0].record
    recorded = record.of(new)
    if record.transfers_of(recorded.as_):
        yield from dict.fromkeys(transfer_notes(after))
        return
    known = any(each.as_ == recorded.as_ for each in after.record.assignments.values())
    by_node: dict[str, list[str]] = {}
    for name in directories:
        if name in recorded.moving:
            by_node.setdefault(recorded.moving[name].node, []).append(name)
        elif not known:
            by_node.setdefault(node_of(old), []).append(name)
    for node, names in list(by_node.items()):
        listed, target = ", ".join(names), after.mesh.nodes.get(node)
        if target is not None and target.state == "revoked":
            yield f"its directories were on {node}, which is revoked: {listed}; restore them from a backup"
            if after.mesh.backup and record.backups.get(recorded.as_):
                yield f"deploy this change, then run: gitmesh restore {new} --at latest"
                fix = lost_node_advice(after, node, node_of(new))
                yield f"to restore all services of {node} instead, undo this edit and run: {fix}"
                directories = [name for name in directories if name not in names]
                del by_node[node]
        else:
            ran = "" if known else ", if it ran there"
            yield f"its directories are on {node}{ran}: {listed}; copy them while the service is stopped"
    away = [name for names in by_node.values() for name in names]
    if away:
        done = f"gitmesh assign {new.replace('@', ' ')}" + "".join(f" --moved {name}" for name in away)
        if known:
            yield f"the service waits on the new node until you confirm the copy: {done}"
        else:
            yield (
                "do this BEFORE you deploy: a service that was never deployed starts without waiting for data"
            )
            yield f"if it was deployed and this clone does not know that, confirm the copy: {done}"
    here = [name for name in directories if name not in away]
    if here:
        yield f"already on the new node: {', '.join(here)}"


def _move_notes(checkout: Checkout, after: Checkout, old: str, new: str) -> list[str]:
    """Return notes on the manual steps of a move, such as copying data."""
    notes = ["the service keeps its databases and logins"]
    node, new_node = node_of(old), node_of(new)
    module = checkout.mesh.modules.get(module_of(new))
    if module and administers_hosted_server(module):
        notes = ["the databases stay on the hosted server; each consumer restarts with a new login"]
    assignment = checkout.mesh.assignments.get(old) or checkout.mesh.assignments[new]
    if node == new_node or module is None:
        return notes
    requires = module.requires.values()
    recorded, now = checkout.record.of(old), after.mesh.assignments.get(new, assignment)
    unconfirmed = [
        name
        for name in stateful_requirements(module, checkout.mesh.contracts)
        if assignment.has_moved(name)
        and not (recorded.has_moved(name) or now.has_moved(name) or is_fixed_secret(module.requires[name]))
    ]
    if unconfirmed:
        notes.append(
            f"removed `moved` for {', '.join(unconfirmed)}: it referred to {node} and was not deployed"
        )
    provisioners = [each.provisioner for each in module.provides.values() if each.provisioner is not None]
    stores = {each.at for each in provisioners if each.adapter == "vault"}
    directories = [
        each.name
        for each in requires
        if each.kind is ProviderKind.HOST and each.contract == "directory" and each.name not in stores
    ]
    if stores:
        notes.append(
            "name the new vault in a trust root in this same commit, and restore its store from the backup:"
        )
        notes.append("gitmesh explain seat-break-glass")
    if directories:
        notes += _directory_copy_notes(after, old, new, directories)
    if assignment.place:
        notes.append(f"check that these paths and ports suit the new node: {', '.join(assignment.place)}")
    return notes
