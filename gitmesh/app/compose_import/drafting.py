"""Draft the module for a mesh, and compute the changes to the module's files."""

from __future__ import annotations

import fnmatch
import shlex
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial

from gitmesh.app.compose_import.result import NothingImportedError
from gitmesh.app.edits.save_edits import edit_errors
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.images.registry_logins import with_logins
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.composefile.common.ledger import Disposition, Topic
from gitmesh.composefile.common.previous_import import section
from gitmesh.composefile.common.services import container_names, image_of
from gitmesh.composefile.common.value import ComposeLine
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.emit.module import ModuleDraft
from gitmesh.composefile.read.load import Project
from gitmesh.composefile.reconcile.carry_over import (
    RenamedServiceError,
    carry_over,
    lost_image_details,
    lost_route_port,
    note_edits,
    requirements_in_use,
    service_images,
    unpublished_ports,
)
from gitmesh.composefile.reconcile.merge_edits import (
    ComposeChange,
    initial_files,
    previous_draft,
    previous_plain_variables,
    reimport_files,
    remaining_edits,
    with_renames,
)
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Json, Node
from gitmesh.images.registry import Images, inspect_images
from gitmesh.images.update import architecture_mismatch
from gitmesh.repo.git.history import files_at
from gitmesh.repo.git.path_grammar import IMPORT_RECORD
from gitmesh.repo.git.run import RepoError
from gitmesh.repo.load.override import OVERRIDE
from gitmesh.repo.yaml.document import read


def existing_module_files(checkout: Checkout, module: str, project: Project) -> dict[str, bytes]:
    """Return the module's files by name, with service renames applied to its import record."""
    folder = f"modules/{module}/"
    existing = {
        path.removeprefix(folder): blob for path, blob in checkout.files.items() if path.startswith(folder)
    }
    current = read("module.yaml", existing.get("module.yaml", b""))[0]
    if IMPORT_RECORD in existing and isinstance(current, dict):
        existing[IMPORT_RECORD] = with_renames(
            existing[IMPORT_RECORD], current, container_names(project.services).values()
        )
    return existing


def draft_for_mesh(
    project: Project,
    module: str,
    node: str | None,
    checkout: Checkout,
    existing: Mapping[str, bytes],
    *,
    plain: Collection[str],
    progress: Callable[[str], None],
) -> ModuleDraft:
    """Look up the images, draft the module and carry over the previous import.

    Raises CommandError if a secret would be written, two services would share data, or registry data or a
    route's port would be lost.
    """
    names = [name for service in project.services.values() if (name := image_of(service))]
    progress("looking up images")
    images, why = inspect_images(names, with_logins(checkout).registries, progress)
    progress("converting the services")
    before = previous_draft(existing.get(IMPORT_RECORD, b""))
    current = read("module.yaml", existing.get("module.yaml", b""))[0]
    current = current if isinstance(current, dict) else None
    in_use = requirements_in_use(current) - unpublished_ports(current)
    handed = supplied_secrets(checkout, module, current)
    confirmed = previous_plain_variables(existing.get(IMPORT_RECORD, b""))
    draft = partial(draft_module, project, module, checkout.mesh, images=images, image_errors=why)
    redraft = partial(draft, before=before, in_use=in_use, handed=handed)
    drafted = redraft(plain={*confirmed, *plain})
    if drafted.leaked_secret_at:
        note = f"nothing was written because {drafted.leak_message}"
        raise NothingImportedError(note, drafted.ledger, module)
    if lacking := lost_image_details(drafted.module, before, why):
        raise CommandError(f"{lacking}; modules/{module} was not changed")
    numberless = [
        each for each in drafted.ledger.with_outcome(Disposition.LEFT) if each.topic is Topic.INVALID_PORT
    ]
    unread = [f"{each.at}: {each.message}" for each in numberless]
    unread += [f"{each.at}: {each.message}" for each in project.problems]
    if unread and (port := lost_route_port(drafted.module, before)):
        raise CommandError(
            f"{unread[0]}\n"
            f"modules/{module} was not changed, because importing partly readable files would move its "
            f"route away from port {port}"
        )
    nodes = {node, *(each.node for each in checkout.services_running(module))}
    _note_incompatible_images(
        project, drafted, images, [each for each in checkout.mesh.nodes.values() if each.name in nodes]
    )
    if before is None:
        for name, each in drafted.module["requires"].items():
            if name in handed and each.get("module") == "secret":
                each["source"] = "operator"
        _ask_if_renamed(checkout, module, drafted)
        return drafted
    unconfirmed = drafted if confirmed.issuperset(plain) else redraft(plain=confirmed)
    released = _released_secrets(unconfirmed, drafted)
    try:
        drafted = carry_over(drafted, before, current, fully_read=not project.problems, released=released)
    except RenamedServiceError as twin:
        raise CommandError(f"{twin}; modules/{module} was not changed") from None
    if not project.problems and not _may_have_run(checkout, module):
        _suggest_fresh_import(checkout, drafted, draft(plain=drafted.plain_variables))
    return drafted


def _released_secrets(unconfirmed: ModuleDraft, confirmed: ModuleDraft) -> set[str]:
    """Return the secrets that only the draft without the newly confirmed settings requires."""
    return section(unconfirmed.module, "requires").keys() - section(confirmed.module, "requires").keys()


def _note_incompatible_images(
    project: Project, drafted: ModuleDraft, images: Images, nodes: Sequence[Node]
) -> None:
    """Record the images that cannot run on one of `nodes`, except those of servers that the mesh replaces."""
    runs = {
        str(each.get("image")).partition("@")[0]
        for key in ("containers", "jobs")
        for each in section(drafted.module, key).values()
    }
    for service, value in project.services.items():
        image = image_of(value)
        for node in nodes if image in images and image.partition("@")[0] in runs else ():
            if why := architecture_mismatch(image, images[image], node):
                how = "use another image, or run the service on another node"
                drafted.ledger.left_out(value.map["image"].at, f"{service}.image", f"{why}; {how}")


def supplied_secrets(checkout: Checkout, module: str, current: Json) -> list[str]:
    """Return the operator-supplied secrets in the module.yaml `current`; for None, those in handed/."""
    if current is None:
        return [each.rpartition(".")[2] for each in checkout.mesh.handed if each.startswith(f"{module}@")]
    return [name for name, each in section(current, "requires").items() if each.get("source") == "operator"]


def _may_have_run(checkout: Checkout, module: str) -> bool:
    """Return whether the module was pushed or deployed. A clone may not know of the deploy after a push."""
    with suppress(RepoError):
        if any(files_at(checkout.folder, [f"refs/remotes/origin/main:modules/{module}/{IMPORT_RECORD}"])):
            return True
    record = checkout.record
    return module in map(
        module_of, (*record.assignments, *(each.assignment for each in record.orphans.values()))
    )


def _suggest_fresh_import(checkout: Checkout, drafted: ModuleDraft, fresh_draft: ModuleDraft) -> None:
    """Suggest starting over if a fresh draft differs, since the kept choices may come from a mistake."""

    def kinds(of: ModuleDraft) -> list[str]:
        return sorted(str(each.get("module", each.get("host"))) for each in of.module["requires"].values())

    if kinds(drafted) != kinds(fresh_draft):
        module = drafted.module["module"]
        own = [f"modules/{module}", *fnmatch.filter(checkout.files, f"assignments/*/{module}.yaml")]
        why = (
            "the previous import's choices were kept; if the module has never run, you can remove it "
            "(including your edits) and import again"
        )
        remove = shlex.join(("rm", "-r", *(str(checkout.folder / each) for each in own)))
        drafted.ledger.ask(ComposeLine(f"modules/{module}/module.yaml", 1), "", f"{why}: {remove}")


def _ask_if_renamed(checkout: Checkout, module: str, drafted: ModuleDraft) -> None:
    """Add a ledger question if another import has the same services, as after renaming a project folder."""
    for other in sorted(checkout.mesh.modules):
        blob = checkout.files.get(f"modules/{other}/{IMPORT_RECORD}")
        if blob and service_images(previous_draft(blob)) == service_images(drafted.module):
            how = f"if it is the same project, remove `{module}` and import with --name {other}"
            at = ComposeLine(f"modules/{other}/module.yaml", 1)
            drafted.ledger.ask(at, "", f"this module has the same services but keeps separate data; {how}")


def module_changes(
    existing: Mapping[str, bytes], module: str, draft: ModuleDraft
) -> tuple[dict[str, bytes | None], list[ComposeChange], list[str]]:
    """Return the new files, the changes since the previous import, and notes on other user edits."""
    folder = f"modules/{module}/"
    if not existing:
        return {f"{folder}{path}": blob for path, blob in initial_files(draft).items()}, [], []
    if existing.keys().isdisjoint((IMPORT_RECORD, "module.yaml", OVERRIDE)):
        raise UsageError(
            f"modules/{module} contains files but no module.yaml\nmove the files out of the mesh repository"
        )
    if IMPORT_RECORD not in existing:
        raise UsageError(
            f"module `{module}` already exists and has no record of an import (it may be a bundled module)\n"
            f"if its {IMPORT_RECORD} was deleted, restore the file from git\n"
            "if it is an undeployed draft of this project from `gitmesh node adopt`, remove it and its "
            "assignment first\n"
            "if this is a different project, choose another name",
            "gitmesh import compose … --name NAME",
        )
    with edit_errors(f"{folder}module.yaml"):
        files, differences = reimport_files(draft, existing)
    edits, reported = remaining_edits(draft, {**existing, **files}), {each.where for each in differences}
    current, written = (read("module.yaml", each["module.yaml"] or b"")[0] for each in (existing, files))
    note_edits(draft, current, written, edits)
    unreported = [f"{where}: {outcome}" for where, outcome in edits.items() if where not in reported]
    return {f"{folder}{path}": blob for path, blob in files.items()}, differences, unreported
