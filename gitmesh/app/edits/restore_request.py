"""Write the request to restore an application from a restore point."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.edits.image_edits import earlier_pins, put_images
from gitmesh.app.edits.save_edits import Changes, edit_errors
from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.core.model.backup import Point
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.image_overrides import effective_pins, image_owners
from gitmesh.core.model.mesh import Assignment, Mesh, Module, RestoreRequest
from gitmesh.core.resolve.backups import dumped_requirements, exclusions
from gitmesh.repo.git.log import is_ancestor
from gitmesh.repo.git.run import RepoError
from gitmesh.repo.load.override import OVERRIDE
from gitmesh.repo.yaml.edit import put

_KEEP_IMAGES = "to restore the data for the current images, pass --keep-images"


def next_request(checkout: Checkout, id_: str) -> int:
    """Return a request number that the assignment has not used."""
    current, record = checkout.mesh.assignments[id_].restore, checkout.record
    return max(current.request if current else 0, record.restored.get(record.of(id_).as_, 0)) + 1


def put_restore_request(draft: AssignmentDraft, point: Point, request: int, parts: Sequence[str]) -> None:
    taken = f"{datetime.fromtimestamp(point.time, UTC):%FT%TZ}"
    selected = {"point": point.id, "generation": point.generation, "taken": taken}
    draft.put(["restore"], {**selected, "only": list(parts), "request": request})


class PastRequest(Struct, frozen=True):
    """A restore request, when it reached main, and the mesh `before` it."""

    request: RestoreRequest
    time: int
    before: Mesh


def request_history(checkout: Checkout, id_: str) -> Iterator[PastRequest]:
    """Yield the application's restore requests, newest first."""
    identity = checkout.record.of(id_).as_

    def request_in(mesh: Mesh) -> RestoreRequest | None:
        own = (each for each in mesh.assignments.values() if identity_of(each, None) == identity)
        return next((each.restore for each in own), None)

    options = ("--first-parent", "--min-parents=1", "--no-show-signature", "--format=%ct %H", "-Grequest")
    log = OperatorClone(checkout.folder).git("log", *options, "--", f"assignments/*/{module_of(id_)}.yaml")
    for time, commit in map(str.split, log.splitlines()):
        before = open_mesh(checkout.folder, f"{commit}^").mesh
        old, new = request_in(before), request_in(open_mesh(checkout.folder, commit).mesh)
        if new and (old is None or new.request > old.request):
            yield PastRequest(new, int(time), before)


def data_nodes(checkout: Checkout, id_: str) -> dict[str, str]:
    """Return the node of each deployed directory, SQL database and bucket, by requirement."""
    mesh, entry = checkout.mesh, checkout.record.of(id_)
    needs = mesh.modules[module_of(id_)].requires.values()
    found = {
        each.name: node_of(id_)
        for each in needs
        if each.contract == "directory" and each.name in entry.places
    }
    return found | {
        name: node_of(entry.providers[name]) for name in dumped_requirements(mesh, checkout.record, id_)
    }


def saved_data(checkout: Checkout, id_: str, point: Point) -> list[str]:
    """Return the requirements to restore: those that existed at the point's commit and are not excluded."""
    mesh, name = checkout.mesh, module_of(id_)
    before, needs = _module_at(checkout, name, point) or mesh.modules[name], mesh.modules[name].requires
    known = (
        each
        for each in data_nodes(checkout, id_)
        if each in needs and {each, needs[each].was} & before.requires.keys()
    )
    return [each for each in known if exclusions(mesh, id_, each) is not None]


def mesh_at(checkout: Checkout, point: Point) -> Mesh | None:
    if re.fullmatch(r"[0-9a-f]{40}", point.commit):  # a node reported it
        with suppress(RepoError):
            if is_ancestor(checkout.folder, point.commit, "HEAD"):
                return open_mesh(checkout.folder, point.commit).mesh
    return None


def _module_at(checkout: Checkout, name: str, point: Point) -> Module | None:
    """Return the module at the point's commit, without the optional requirements that nothing used."""
    mesh = mesh_at(checkout, point)
    if mesh is None or (module := mesh.modules.get(name)) is None:
        return None
    used = {use for each in mesh.assignments.values() if each.module == name for use in each.uses}
    needs = {key: each for key, each in module.requires.items() if key in used or not each.optional}
    return replace(module, requires=needs)


def earlier_assignment(earlier: Mesh, service: Assignment) -> Assignment | None:
    """Return the service in an earlier mesh, in which it may have another name or node."""
    identity = identity_of(service, None)
    same = (each for each in earlier.assignments.values() if identity_of(each, None) == identity)
    was = next(same, None) or earlier.assignments.get(service.id) or replace(service, images={})
    return was if was.module in earlier.modules else None


def reset_images(checkout: Checkout, id_: str, point: Point) -> Changes:
    """Return the changes that give a service the images that wrote the point's data. Raises CommandError."""
    service, earlier = checkout.mesh.assignments[id_], mesh_at(checkout, point)
    if earlier is None or (was := earlier_assignment(earlier, service)) is None:
        raise CommandError(
            f"main's history has no `{service.module}` at the restore point's commit\n{_KEEP_IMAGES}"
        )
    return copy_images(checkout, service, earlier, was)


def copy_images(checkout: Checkout, service: Assignment, earlier: Mesh, was: Assignment) -> Changes:
    """Return the changes that give `service`, and no other, the images of `was`. Raises CommandError."""
    if not (
        service.instance_of or service.images or was.images or checkout.services_running(service.module)[1:]
    ):
        return _copy_module_images(checkout, service.module, earlier.modules[was.module])
    pins = earlier_pins(checkout.mesh, service, earlier, was)
    if pins is None:
        raise CommandError(
            "the restore point has images from another repository, which only the module "
            f"`{service.source_module}` can select\n{_KEEP_IMAGES}"
        )
    changes = put_images(checkout, service, pins)
    return {**changes, **_drop_idle_overrides(checkout.with_files(changes), service.id)}


def _drop_idle_overrides(checkout: Checkout, id_: str) -> Changes:
    """Return the change that removes overrides of the module's own images, which would block its updates."""
    service = checkout.mesh.assignments[id_]
    module = checkout.mesh.modules[service.module]
    own, running = effective_pins(module, {}), effective_pins(module, service.images)
    needed = {name: pin for name, pin in service.images.items() if own.get(name) != pin}
    # Without its entry, a container follows the override of another container with the same image.
    needed |= {
        name: running[name] for name, pin in effective_pins(module, needed).items() if pin != running[name]
    }
    if not (idle := [name for name in service.images if name not in needed]):
        return {}
    draft = AssignmentDraft.of(checkout, service.module, service.node)
    for name in idle:
        draft.drop(["images", name])
    return {draft.path: draft.blob}


def _copy_module_images(checkout: Checkout, name: str, earlier: Module) -> Changes:
    module, before = checkout.mesh.modules[name], image_owners(earlier)
    path = f"modules/{name}/module.yaml"
    path = path if path in checkout.files else f"modules/{name}/{OVERRIDE}"
    blob = original = checkout.files.get(path, b"")
    for owner, current in image_owners(module).items():
        if (old := before.get(owner, current)).image != current.image:
            keys = ("containers" if owner in module.containers else "jobs", owner)
            with edit_errors(path):
                blob = put(blob, [*keys, "image"], old.image)
                if old.upgrade and old.upgrade.version:
                    blob = put(blob, [*keys, "upgrade", "version"], old.upgrade.version)
    return {} if blob == original else {path: blob}
