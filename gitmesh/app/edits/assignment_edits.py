"""Edit existing assignments: unassign, set, pin, place and choose."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence

from msgspec.structs import replace

from gitmesh.app.edits.allowances import allow_last_removal
from gitmesh.app.edits.assignment_draft import AssignmentDraft, draft_edit, open_assignment, spread_notes
from gitmesh.app.edits.close_previews import close_previews, previews_of
from gitmesh.app.edits.data_notes import final_point_notes, with_data_notes
from gitmesh.app.edits.file_headings import add_values_headings
from gitmesh.app.edits.kept_providers import unaffected_consumer_notes
from gitmesh.app.edits.list_edits import edited_entries, put_list
from gitmesh.app.edits.request_edits import rename_in_requests, request_changes
from gitmesh.app.edits.save_edits import Changes, MeshEdit, edit_errors
from gitmesh.app.errors import (
    CommandError,
    RefusedError,
    UsageError,
    did_you_mean,
    not_found_error,
    unknown_name_error,
)
from gitmesh.app.workspace.arguments import (
    check_environment_name,
    check_setting_key,
    lookup_requirement,
    parse_place,
    parse_value,
    pinnable_provider,
    placeable_requirement,
    require_assignment,
    require_module,
    require_provider,
    validate_value,
)
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.container_settings import setting_key, settings_of
from gitmesh.core.model.http_service import is_service_contract
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.list_keys import REPLICAS, find_list_key
from gitmesh.core.model.mesh import Assignment, Json, Mesh, Module
from gitmesh.core.model.preview import close_command
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.assignment_schema import is_secret_parameter
from gitmesh.core.resolve.bind_requirements import used_requirements
from gitmesh.core.resolve.checks.stops import DEPLOYING_SEATS
from gitmesh.core.resolve.final_points import missing_servers
from gitmesh.repo.load.assignments import without_empty_sections
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import add, put_entries


def remove_service(checkout: Checkout, assignment: Assignment) -> MeshEdit:
    """Like `unassign_module`, but also leave any spread, and confirm removing the node's last service."""
    path = f"assignments/{assignment.node}/{assignment.module}.yaml"
    changes: dict[str, bytes | None] = {path: None} if path in checkout.files else {}
    if inherited := checkout.with_files(changes).mesh.assignments.get(assignment.id):
        spread = inherited.at.file
        with edit_errors(spread):
            changes[spread] = add(checkout.files[spread], "except", assignment.node)
    edit = _removal_edit(checkout, assignment, changes)
    after = checkout.with_files(edit.changes)
    _check_final_points(after, assignment.id)
    allowance = allow_last_removal(after, assignment.id)
    return replace(edit, changes={**edit.changes, **allowance})


def unassign_module(checkout: Checkout, assignment: Assignment) -> MeshEdit:
    """Return the edit that deletes an assignment's file. Raises RefusedError if other assignments need it."""
    node = assignment.node
    path = f"assignments/{node}/{assignment.module}.yaml"
    if path not in checkout.files:
        raise CommandError(
            f"{assignment.id} is defined by the spread {assignment.at.file}\n"
            f"  to exclude this node, add `except: [{node}]` to that file"
        )
    return _removal_edit(checkout, assignment, {path: None})


def _removal_edit(checkout: Checkout, assignment: Assignment, changes: Changes) -> MeshEdit:
    id_ = assignment.id
    if assignment.disposable:
        return close_previews(checkout, [assignment])
    _check_keys_are_not_lent(checkout.mesh, assignment)
    changes = {**changes, **rename_in_requests(checkout, {id_: None})}
    if consumers := _consumers(checkout, id_):
        _check_consumers_disconnect(checkout, checkout.with_files(changes), id_)
    notes = [f"{each} stops using `{name}`" for each, name in consumers]
    notes.append(f"the directories and databases of {id_} are kept until you run `gitmesh purge`")
    notes += final_point_notes(checkout.with_files(changes), id_)
    previews = previews_of(checkout, assignment.module)
    if previews and len(checkout.assignments_of(assignment.module)) == 1:
        closing = close_previews(checkout.with_files(changes), previews)
        changes, notes = {**changes, **closing.changes}, [*notes, *closing.notes]
    if seats := ", ".join(f"`{each}`" for each in assignment.holds if each in DEPLOYING_SEATS):
        notes.append(f"warning: {id_} holds {seats}, which deployments need unless you have a replacement")
    return MeshEdit(checkout, changes, [], [*notes, *_deleted_volume_warnings(checkout.mesh, assignment)])


def _deleted_volume_warnings(mesh: Mesh, assignment: Assignment) -> list[str]:
    warning = f"warning: deploying this change deletes the volumes of {assignment.id}"
    if assignment.module not in mesh.modules:
        return [f"{warning}, if it has any"]
    volumes = [each.name for each in used_requirements(mesh, assignment) if each.contract == "volume"]
    return [f"{warning}: {', '.join(volumes)}"] if volumes else []


def _check_keys_are_not_lent(mesh: Mesh, assignment: Assignment) -> None:
    """Raise RefusedError if another service reads a copy of the assignment's data with its key."""
    identity = identity_of(assignment, None)
    lines = [
        f"  {each.id}    {each.at.file}"
        for each in mesh.assignments.values()
        if identity in each.keys_from.values()
    ]
    if lines:
        last = "nothing was written; remove these services or their `keys-from` first"
        raise RefusedError("\n".join((f"the keys of {assignment.id} are still used:", *lines, last)))


def _check_final_points(after: Checkout, server: str) -> None:
    """Raise RefusedError if the final restore point of a removed application still needs the server."""

    def awaited(checkout: Checkout) -> list[str]:
        resolution, refusals = checkout.resolve()
        if not any((each.code, each.subject) == (Code.PROVIDER_IN_USE, server) for each in refusals):
            return []
        return sorted(
            id_ for id_, each in missing_servers(checkout.mesh, resolution.record) if each == server
        )

    # A deployment may have recorded the points since the last fetch.
    if after.mesh.backup and awaited(after) and (ids := awaited(after.fetched())):
        raise RefusedError(
            f"{server} is needed for the final restore point of {', '.join(ids)}\n"
            "nothing was written; stop the server instead, and remove it once `gitmesh backup list` shows "
            "the point and a deployment has recorded that",
            f"gitmesh stop {server}",
        )


def _check_consumers_disconnect(before: Checkout, after: Checkout, id_: str) -> None:
    """Raise RefusedError, listing the provider's consumers, unless `auto-use` disconnects them all (B21)."""
    old, new = (each.resolve()[0].mesh.assignments for each in (before, after))
    lines = [
        f"  {each}.{name}    {_provider_change_hint(before.mesh, each, name)}"
        for each, name in _consumers(before, id_)
        if name not in old[each].automatic or name in new[each].automatic
    ]
    if lines:
        last = "nothing was written; give these consumers another provider or remove them first"
        raise RefusedError("\n".join((f"{id_} is still used:", *lines, last)))


def _provider_change_hint(mesh: Mesh, consumer: str, name: str) -> str:
    """Describe how to give the consumer's requirement `name` another provider."""
    if disposable := mesh.assignments[consumer].disposable:
        return close_command(disposable.of)
    requirement = mesh.modules[mesh.assignments[consumer].module].requires.get(name)
    if requirement is not None and requirement.contract == "secret":
        return "needs the vault, which can be moved but not removed (see `gitmesh help recover-vault`)"
    if requirement is not None and requirement.seat is not None:
        return f"give the seat `{requirement.seat}` to another assignment"
    if requirement is not None and is_service_contract(mesh, requirement.contract):
        return f"delete `{name}` from {requirement.at.file}, and any pin"
    pin, assignment = f"gitmesh pin {consumer} {name} PROVIDER", mesh.assignments[consumer]
    if assignment.spread is not None:
        return f"{pin}  # or: git rm {assignment.at.file}"
    if requirement is None and (route := name.removesuffix("-sign-in")) != name:
        return f"{pin}  # or, to admit everyone: gitmesh set {consumer} {route}.sign-in=false"
    if requirement is not None and requirement.optional:
        return f"{pin}  # or: gitmesh assign {assignment.module} {assignment.node} --without {name}"
    return pin


def _consumers(checkout: Checkout, id_: str) -> list[tuple[str, str]]:
    """Return the (assignment, requirement) pairs of other assignments that `id_` satisfies (B21)."""
    resolution, _ = checkout.resolve()
    return sorted(key for key, binding in resolution.bindings.items() if binding.by == id_ and key[0] != id_)


def set_assignment_value(
    checkout: Checkout,
    name: str,
    key: str,
    value: Json,
    convert: Callable[[Mesh, Module, str, Json], Json] = parse_value,
) -> MeshEdit:
    """Return the edit that sets a value, or removes it if `value` is None.

    By default `value` is command-line text. For a Python value, pass `validate_value` as `convert`.
    """
    id_ = require_assignment(checkout, name).id
    draft, module = open_assignment(checkout, id_)
    list_key = find_list_key(module, key)
    if list_key is REPLICAS:
        lead = checkout.mesh.assignments[id_]
        return _set_replicas(checkout, lead, edited_entries(draft, list_key, key, value))
    if list_key and not draft.has_entry("values", key):
        return draft_edit(draft, id_, put_list(draft, id_, list_key, key, value))
    if value is None:
        if not draft.has_entry("values", key):
            check_setting_key(checkout.mesh, module, key)
        draft.drop(["values", key])
    elif isinstance(value, dict) and "secret" in value and is_secret_parameter(checkout.mesh, module, key):
        draft.put(["values", key], value["secret"])  # the same edit supplies this secret
    else:
        draft.put(["values", key], convert(checkout.mesh, module, key, value))
    return _without_unused_secrets(draft_edit(draft, id_), module, key)


def _set_replicas(checkout: Checkout, lead: Assignment, nodes: Sequence[str]) -> MeshEdit:
    from gitmesh.app.edits.assign import AssignOptions, assign_module  # imported late to keep edits fast

    return assign_module(checkout, lead.module, lead.node, AssignOptions(replicas=",".join(nodes)))[0]


def set_values(
    checkout: Checkout,
    owner: str,
    values: Mapping[str, Json],
    label: str | None = None,
    environment: str | None = None,
) -> MeshEdit:
    """Return one edit that sets all `values` for `owner`, an assignment's ID or a whole module."""
    edit = MeshEdit(checkout, {})
    together = _later_settings(checkout.mesh, owner, values)
    for key, value in values.items():
        if key in together:
            continue
        current = checkout.with_files(edit.changes) if edit.changes else checkout
        if "@" in owner:
            step = set_assignment_value(current, owner, key, value)
        else:
            step = set_shared_value(current, owner, key, value, label, environment=environment)
        edit = MeshEdit(checkout, {**edit.changes, **step.changes}, step.about, [*edit.notes, *step.notes])
    if together:
        section = ["values"] if "@" in owner else _shared_section(label, environment)
        edit = _with_settings(edit, owner, section, together)
    used = sorted({each.environment for each in checkout.services_running(owner)})
    if environment and environment not in used and any(each is not None for each in values.values()):
        # Not an error, because an environment may need its values before its first service.
        warning = f"warning: `{owner}` does not run in `{environment}` yet{did_you_mean(environment, used)}"
        return replace(edit, notes=[*edit.notes, warning])
    return edit


def _later_settings(mesh: Mesh, owner: str, values: Mapping[str, Json]) -> dict[str, Json]:
    """Return the variables and limits after the first, whose edit checks the owner and adds the section."""
    module = mesh.modules.get(module_of(owner))
    if module is None or None in values.values():
        return {}
    keys = [key for key in values if setting_key(module, key)]
    return {key: values[key] for key in keys[1:]}


def _with_settings(
    edit: MeshEdit, owner: str, section: Sequence[str], values: Mapping[str, Json]
) -> MeshEdit:
    """Extend `edit` by many variables and limits at once. Loading the mesh for each would take minutes."""
    mesh, name = edit.checkout.mesh, module_of(owner)
    module = mesh.modules[name]
    for key, value in values.items():
        validate_value(mesh, module, key, value)
    path = f"assignments/{node_of(owner)}/{name}.yaml" if "@" in owner else f"values/{name}.yaml"
    with edit_errors(path):
        blob = put_entries(edit.changes[path] or b"", section, values)
    return _without_unused_secrets(replace(edit, changes={**edit.changes, path: blob}), module, *values)


def _shared_section(label: str | None, environment: str | None) -> list[str]:
    if environment is not None:
        return ["environments", environment]
    return ["mesh"] if label is None else ["labels", label]


def ineffective_unset_warning(edit: MeshEdit, key: str) -> str | None:
    """If removing `key` changes nothing, list the settings that remain: it may be misspelt or inherited."""
    before = edit.checkout
    if any((blob or b"") != before.files.get(path, b"") for path, blob in edit.changes.items()):
        return None
    remaining = set()
    for id_ in edit.about:
        for each in settings_of(before.mesh, before.mesh.assignments[id_]):
            remaining.add(f"{each.key.text} in {each.at.file}")
    if not remaining:
        return None
    return "\n  ".join((f"warning: found no `{key}` to remove; these settings remain:", *sorted(remaining)))


def _without_unused_secrets(edit: MeshEdit, module: Module, *keys: str) -> MeshEdit:
    """Extend an edit of `keys` to remove the handed secrets that only their previous values referred to."""
    before = edit.checkout
    settings = (
        one for each in before.services_running(module.name) for one in settings_of(before.mesh, each)
    )
    names = {each.secret for each in settings if each.secret and each.key.text in keys}
    for key in keys:
        if is_secret_parameter(before.mesh, module, key):
            names |= {str(each.values.get(key)) for each in before.services_running(module.name)}
    changes = dict(edit.changes)
    # A name such as `gitea@athens.relay` is read without being mentioned.
    for name in sorted(each for each in names & before.mesh.handed.keys() if "@" not in each):
        removal: dict[str, bytes | None] = {f"handed/{name}.yaml": None}
        if name in before.mesh.shared_secrets:
            removal |= share_secret(before.with_files(changes), name, shared=False).changes
        files = {**before.files, **changes, **removal}
        texts = (blob for path, blob in files.items() if blob and not path.startswith("handed/"))
        mentions = (each for each in texts if name.encode() in each)
        if not any(re.search(rb"\b%s(?![\w-])" % name.encode(), each) for each in mentions):
            changes |= removal
    return replace(edit, changes=changes)


def _check_label(mesh: Mesh, label: str | None) -> None:
    labels = sorted({each for node in mesh.nodes.values() for each in node.labels})
    if label is not None and label not in labels:
        raise not_found_error(f"no node has the label `{label}`{did_you_mean(label, labels)}", mesh.broken)


def set_shared_value(
    checkout: Checkout,
    module: str,
    key: str,
    value: Json,
    label: str | None,
    *,
    environment: str | None = None,
) -> MeshEdit:
    """Return the edit that sets a value for an environment, label or mesh. None removes it (B5, G17)."""
    mesh = checkout.mesh
    definition = require_module(mesh, module)
    _check_label(mesh, label)
    check_environment_name(environment)
    if find_list_key(definition, key):
        raise UsageError(f"`{key}` belongs in an assignment's own file", f"gitmesh set {module} {key} VALUE")
    if "." in key and not setting_key(definition, key):
        check_setting_key(mesh, definition, key)
        raise UsageError(f"`{key}` can only be set per assignment", f"gitmesh set {module} {key} VALUE")
    if definition.derived_from:
        raise UsageError(
            f"`{module}` is an instance, and shared values belong to its module `{definition.derived_from}`",
            f"gitmesh set {module} {key} VALUE  # for this instance only",
        )
    path = f"values/{module}.yaml"
    draft = AssignmentDraft(checkout, path, checkout.files.get(path, b""))
    keys = [*_shared_section(label, environment), key]
    if value is None:
        check_setting_key(mesh, definition, key)
        draft.drop(keys)
    else:
        typed = parse_value(mesh, definition, key, value)
        if not draft.blob:
            add_values_headings(draft, definition)
        draft.put(keys, typed)
    touched = [each.id for each in checkout.services_running(module)]
    # Remove the file with its last value.
    blob = (
        draft.blob
        if value is not None or without_empty_sections("values", read(path, draft.blob)[0])
        else None
    )
    return _without_unused_secrets(MeshEdit(checkout, {path: blob}, touched), definition, key)


def share_secret(checkout: Checkout, name: str, *, shared: bool) -> MeshEdit:
    """Return the edit that lets every environment read a supplied secret, or only one again (B25)."""
    mesh = checkout.mesh
    if name not in (*mesh.handed, *mesh.shared_secrets):
        known = ", ".join(sorted(mesh.handed)) or "none"
        raise UsageError(f"no supplied secret has this name\nsupplied secrets: {known}")
    draft = AssignmentDraft(checkout, "mesh.yaml", checkout.files["mesh.yaml"])
    if shared:
        draft.add("shared-secrets", name)
    else:
        draft.remove("shared-secrets", name)
    return MeshEdit(checkout, {draft.path: draft.blob})


def pin_provider(
    checkout: Checkout, requirements: Iterable[tuple[str, str]], provider: str | None
) -> MeshEdit:
    """Return the edit that pins each (assignment, requirement) to `provider`, or unpins it for None."""
    drafts: dict[str, AssignmentDraft] = {}
    for service, name in requirements:
        id_ = require_assignment(checkout, service).id
        opened, module = open_assignment(checkout, id_)
        draft = drafts.setdefault(id_, opened)
        if provider is None:
            if not draft.has_entry("pins", name):
                lookup_requirement(module, name)
            draft.drop(["pins", name])
            continue
        provider = pinnable_provider(checkout.mesh, module, name, provider)
        draft.put(["pins", name], provider)
        if checkout.record.of(id_).providers.get(name, provider) != provider:
            draft.drop_used_confirmations(id_, name)
    notes = [note for id_, draft in drafts.items() for note in spread_notes(draft, id_)]
    changes = {draft.path: draft.blob for draft in drafts.values()}
    return with_data_notes(MeshEdit(checkout, changes, list(drafts), notes))


def place_requirement(checkout: Checkout, assignment: str, requirement: str, where: str | None) -> MeshEdit:
    """Return the edit that sets a host path or port, or restores the default if `where` is None."""
    assignment = require_assignment(checkout, assignment).id
    draft, module = open_assignment(checkout, assignment)
    if where is None:
        if not draft.has_entry("place", requirement):
            placeable_requirement(module, requirement)
        draft.drop(["place", requirement])
    else:
        placed = parse_place(module, requirement, where)
        draft.put(["place", requirement], placed)
        recorded = checkout.record.of(assignment).places.get(requirement)
        if recorded is not None and recorded.rstrip("/") != placed:
            draft.drop_used_confirmations(assignment, requirement)
    return with_data_notes(draft_edit(draft, assignment))


def choose_default_provider(checkout: Checkout, contract: str, provider: str, label: str | None) -> MeshEdit:
    """Return the edit that makes `provider` a contract's default, for a label or the whole mesh."""
    mesh = checkout.mesh
    if contract not in mesh.contracts:
        raise unknown_name_error("contract", contract, mesh.contracts, mesh.broken)
    provider = require_provider(mesh, contract, provider)
    if "mesh.yaml" not in checkout.files:
        raise CommandError("mesh.yaml is missing or invalid", "gitmesh check")
    _check_label(mesh, label)
    key = f"{contract}.{label}" if label else contract
    changes = request_changes(checkout, "choose", {(key,): provider})
    notes = unaffected_consumer_notes(checkout.with_files(changes), contract, provider, label)
    return with_data_notes(MeshEdit(checkout, changes, notes=notes))
