"""Find the application that a restore names, and assign it again if it was removed."""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.backup.removed import find_removed
from gitmesh.app.backup.replacements import current_node, current_service, current_target
from gitmesh.app.edits.allowances import clear_spent_allowances
from gitmesh.app.edits.save_edits import Changes, edit_errors
from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.keys.forced_rotations import Exposure, received_by_node
from gitmesh.app.log import warn
from gitmesh.app.names import matching_ids
from gitmesh.app.status.removed_backups import UNLISTED_HINT
from gitmesh.app.workspace.arguments import require_assignment
from gitmesh.app.workspace.bundled_jobs import gets_host_job_grant, gets_own_job_grant, own_job_note
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.assess.backups import RemovedApplication, backups_of, removed_applications
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.backup import Point
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import assignment_path, module_of, node_of
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.resolve.assignment_schema import is_handed
from gitmesh.core.resolve.final_points import removed_owner
from gitmesh.core.resolve.grants import HOST_JOB
from gitmesh.repo.git.log import content_before_deletion
from gitmesh.repo.yaml.edit import add, drop, put

_PAST_REQUESTS = ("fresh", "moved", "from", "restore", "stopped")


class RestoreSubject(Struct, frozen=True):
    """The `assignment` to restore. `checkout` treats the `changes` that assign it again as deployed."""

    assignment: str
    points: tuple[Point, ...]
    checkout: Checkout
    changes: Changes
    awaits_final: bool = False
    """Whether it was removed, and `points` lacks the final one that its node still has to take."""
    is_unlisted: bool = False
    """Whether its node has yet to read the storage, so that `points` is unknown."""


def find_restore_subject(checkout: Checkout, status: MeshStatus, name: str) -> RestoreSubject:
    """Return the application `name`. For a removed one, `MODULE@NODE` may select another node."""
    changes: Changes = {}
    if not matching_ids(name, checkout.mesh.assignments):
        assigned = {identity_of(each, None): id_ for id_, each in checkout.mesh.assignments.items()}
        if name in assigned:
            name = assigned[name]
        elif removed := find_removed(status, name) or find_removed(status, module_of(name)):
            name = name if "@" in name else _default_assignment(checkout, removed)
            changes = {**_assignment_file(checkout, removed, name), **clear_spent_allowances(checkout)}
            checkout = checkout.with_files(changes)
        elif matching_ids(name, (each.assignment for each in checkout.record.orphans.values())):
            raise UsageError(f"`{name}` was removed, and no backups of it are listed\n{UNLISTED_HINT}")
    assignment = require_assignment(checkout, name)
    if assignment.id not in checkout.record.assignments:
        checkout = replace(checkout, record=checkout.resolve()[0].record)
    if (saved := backups_of(status).sets.get(assignment.id)) and not changes:
        return RestoreSubject(
            assignment.id, saved.points, checkout, changes, is_unlisted=bool(saved.unlisted)
        )
    kept = {each.identity: each for each in removed_applications(status)}.get(identity_of(assignment, None))
    is_early = bool(changes and kept and kept.awaits_final)
    return RestoreSubject(assignment.id, kept.points if kept else (), checkout, changes, is_early)


def require_former_servers(after: Checkout, status: MeshStatus, id_: str) -> None:
    """Raise RefusedError if the returning application has no provider because its server was removed too."""
    record, identity = after.record, identity_of(after.mesh.assignments[id_], None)
    refused = {each.subject for each in after.resolve()[1]}
    servers = {each.assignment: each.identity for each in removed_applications(status) if each.points}
    for orphan in record.orphans.values():
        is_refused = f"{id_}.{orphan.requirement}" in refused and removed_owner(record, orphan) == identity
        if is_refused and orphan.where in servers and not current_service(after, orphan.where):
            raise RefusedError(
                f"{id_} had its `{orphan.requirement}` on {orphan.where}, which was removed too\n"
                "bring that server back first, then repeat this command",
                f"gitmesh restore {servers[orphan.where]} --at latest",
            )


def find_exposed_secrets(after: Checkout, id_: str) -> Exposure:
    """Return the secrets of `id_` that a revoked or retired node received.

    The vault keeps a removed application's values, and a node's removal rotates only those in use.
    """
    exposure = Exposure()
    own = {each.id for each in after.resolve()[0].secrets.values() if each.assignment == id_}
    for name, node in after.mesh.nodes.items():
        if node.state != "revoked" or node.enrol is not None:
            continue
        received = received_by_node(after, name)
        exposed = own & received.rotatable.keys()
        for secret in sorted(exposed):
            exposure.rotatable[secret] = max(received.rotatable[secret], exposure.rotatable.get(secret, 0))
        if not node.retired:
            exposure.cut_off |= exposed & received.cut_off
        exposure.read_once = sorted(own & {*exposure.read_once, *received.read_once})
        exposure.issued = sorted(own & {*exposure.issued, *received.issued})
        exposure.history_gap = exposure.history_gap or received.history_gap
    return exposure


def _default_assignment(checkout: Checkout, removed: RemovedApplication) -> str:
    node = current_node(checkout, node_of(removed.assignment))
    return f"{module_of(removed.assignment)}@{node}" if node else removed.assignment


def _assignment_file(checkout: Checkout, removed: RemovedApplication, id_: str) -> Changes:
    """Return the file that assigns the application as `id_`, with its last settings."""
    module, node = module_of(id_), checkout.mesh.nodes.get(node_of(id_))
    blob = content_before_deletion(checkout.folder, assignment_path(removed.assignment))
    service = checkout.with_files({assignment_path(id_): blob}).mesh.assignments.get(id_)
    if service and not checkout.has_module_files(service.source_module):
        raise CommandError(
            f"the module `{service.source_module}` was deleted; bring it back from the history first",
            f"git log --diff-filter=D -- '*modules/{service.source_module}/*'",
        )
    if node is None or node.state == "revoked":
        raise CommandError(
            f"`{node_of(id_)}` is not an active node", f"gitmesh restore {module}@NODE --at latest"
        )
    if (path := assignment_path(id_)) in checkout.files:
        raise CommandError(
            f"{id_} now names another application\nremove it first, or commit an assignment on "
            f"another node with `as: {removed.identity}` and restore that"
        )
    with edit_errors(path):
        blob = put(blob, ["as"], removed.identity)
        for key in _PAST_REQUESTS:
            blob = drop(blob, [key])
        definition = checkout.mesh.modules.get(service.source_module) if service else None
        if definition and gets_host_job_grant(checkout, definition):  # the file may predate that grant
            blob = add(blob, "grants", HOST_JOB)
        if (
            service
            and definition
            and HOST_JOB not in service.grants
            and gets_own_job_grant(checkout, definition)
        ):
            blob = add(blob, "grants", HOST_JOB)
            warn(own_job_note(definition, id_))
        if service:
            blob = _with_current_services(checkout, service, blob)
        if service and definition and id_ != removed.assignment:
            for name in sorted(definition.requires.keys() - service.values.keys()):
                handed = f"{removed.assignment}.{name}"  # it is encrypted under that name
                if is_handed(definition.requires[name]) and handed in checkout.mesh.handed:
                    blob = put(blob, ["values", name], handed)
    return {path: blob}


def _with_current_services(checkout: Checkout, service: Assignment, blob: bytes) -> bytes:
    """Return the file with the services and nodes that have replaced those in `pins` and `connects`."""
    for name, pinned in service.pins.items():
        provider = current_service(checkout, pinned) if "@" in pinned else pinned
        if provider != pinned:
            blob = put(blob, ["pins", name], provider) if provider else drop(blob, ["pins", name])
    connects = tuple(current_target(checkout, each) for each in service.connects)
    return blob if connects == service.connects else put(blob, ["connects"], list(connects))
