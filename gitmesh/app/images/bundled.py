"""Copy bundled modules into a mesh with pinned images, and update earlier copies. Writes nothing."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.app.edits.assign import AssignOptions, AssignPrompter, assign_module
from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.edits.catalogues import CatalogueChange, evaluate_change
from gitmesh.app.edits.save_edits import Changes, MeshEdit, edit_errors, file_actions
from gitmesh.app.errors import CommandError, RefusedError, UsageError, unknown_name_error
from gitmesh.app.images.newest import images_as_bundled, look_up_newest
from gitmesh.app.images.updates import ImageLookups, look_up_images, updated_definitions
from gitmesh.app.log import warn
from gitmesh.app.workspace.arguments import require_module
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.shipped import (
    has_been_used,
    missing_contracts,
    shipped_files,
    shipped_modules,
)
from gitmesh.catalogue.bundled import (
    contracts_of,
    definitions,
    module_path,
    origin_of,
    release_files,
    releases,
)
from gitmesh.catalogue.listing import list_entries
from gitmesh.catalogue.merge import MergedDefinition, is_outdated, merge_definition
from gitmesh.catalogue.superseded import ServiceImages, superseded_images
from gitmesh.catalogue.vendor import diff
from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.model.mesh import Json, Node
from gitmesh.images.registry import Images
from gitmesh.images.update import ImageLine, architecture_mismatch, image_lines, pin_image
from gitmesh.repo.load.catalogues import digest
from gitmesh.repo.yaml.document import read
from gitmesh.report.results.vendor_result import VendorResult


class PinnedFiles(Struct, frozen=True):
    """File changes, and the images whose digests were looked up for them."""

    changes: Changes
    images: Images = {}

    def why_unsupported(self, node: Node) -> str:
        """Return why an image cannot run on the node, or an empty string."""
        return next(filter(None, (architecture_mismatch(*each, node) for each in self.images.items())), "")

    def check_architecture(self, node: Node) -> None:
        """Raise RefusedError if an image cannot run on the node, and warn if that is in doubt."""
        if why := self.why_unsupported(node):
            raise RefusedError(f"{why}\nnothing was written; choose another node")
        for image, seen in self.images.items():
            if len(seen.architectures) == 1 and "arch" not in node.machine:
                warn(
                    f"{image} is built only for {seen.architectures[0]}, "
                    f"and {node.name}'s architecture is unknown"
                )


def copy_module(checkout: Checkout, name: str, on_progress: Callable[[str], None]) -> PinnedFiles:
    """Return the changes that add a bundled module and its contracts. Raises CommandError."""
    changes = {**shipped_files(checkout, name), **_contract_updates(checkout, name)}
    lines = list(images_as_bundled(checkout.with_files(changes), name))
    return _select_images(checkout, changes, lines, on_progress)


def _select_images(
    checkout: Checkout, changes: Changes, lines: Sequence[ImageLine], on_progress: Callable[[str], None]
) -> PinnedFiles:
    """Update `lines` within `changes` if their registry answers, and pin the other images."""
    found, warnings = look_up_newest(checkout.with_files(changes), lines, on_progress)
    newest = _with_lookups(checkout, changes, found)
    rest = _pin_images(checkout, newest.changes, on_progress)
    for warning in warnings:  # only now, because the shipped version is unusable without a digest
        warn(warning)
    return PinnedFiles(rest.changes, {**newest.images, **rest.images})


def refresh_unused_copy(checkout: Checkout, name: str, on_progress: Callable[[str], None]) -> PinnedFiles:
    """Return the changes that give a module from `gitmesh init` its newest images before its first use."""
    main = module_path(name)
    if not origin_of(checkout.files, main) or has_been_used(checkout, name):
        return PinnedFiles({})
    found, warnings = look_up_newest(checkout, list(images_as_bundled(checkout, name)), on_progress)
    for warning in warnings:
        warn(warning)
    return _with_lookups(checkout, {main: checkout.files[main]}, found)


def assign_with_copy(
    checkout: Checkout,
    name: str,
    node: str,
    options: AssignOptions,
    *,
    prompter: AssignPrompter | None = None,
    typed_values: Mapping[str, Json] | None = None,
) -> tuple[MeshEdit, list[str]]:
    """Like `assign_module`, but if the mesh lacks the module and it is bundled, the edit includes a copy."""
    assign = partial(
        assign_module, name=name, node=node, options=options, prompter=prompter, typed_values=typed_values
    )
    main = module_path(name)
    if main not in release_files() or name in checkout.mesh.modules or checkout.has_module_files(name):
        edit, notes = assign(checkout)
        outdated = update_notes(checkout, [name] if options.uses or options.auto_use else [])
        superseded = superseded_image_notes(edit.checkout.with_files(edit.changes), [name])
        return replace(edit, notes=[*superseded, *edit.notes, *outdated]), notes
    copied = copy_module(checkout, name, lambda _: None)
    if node in checkout.mesh.nodes:
        copied.check_architecture(checkout.mesh.nodes[node])
    edit, notes = assign(checkout.with_files(copied.changes))
    changes = {**copied.changes, **edit.changes}
    after = checkout.with_files(changes)
    warnings = [*untested_notes(after, name), *superseded_image_notes(after, [name])]
    return MeshEdit(checkout, changes, edit.about, [*warnings, *edit.notes]), notes


def copy_spreads(checkout: Checkout, name: str, on_progress: Callable[[str], None]) -> Changes:
    """Return the missing spreads from `modules/NAME/spreads/`, each with the bundled module of its name."""
    changes: dict[str, bytes | None] = {}
    for module in shipped_modules():
        spread = f"spreads/{module}.yaml"
        blob = checkout.files.get(f"modules/{name}/{spread}")
        if blob is None or spread in checkout.files or checkout.assignments_of(module):
            continue
        changes[spread] = blob
        if module not in checkout.mesh.modules:
            copied = copy_module(checkout, module, on_progress)
            changes |= copied.changes
            for each in checkout.with_files(changes).assignments_of(module):
                copied.check_architecture(checkout.mesh.nodes[each.node])
        draft = AssignmentDraft(checkout.with_files(changes), spread, blob)
        draft.grant_bundled_jobs(require_module(draft.checkout.mesh, module))
        changes[spread] = draft.blob
    return changes


def _contract_updates(checkout: Checkout, name: str) -> Changes:
    """Return the updates of a bundled module's contracts that merge without conflicts.

    Bundled contracts only gain optional parts, so the mesh's other modules keep resolving.
    """
    merged = (_merge(checkout, path) for path in contracts_of(release_files(), module_path(name)))
    return {path: blob for each in merged if not each.conflicts for path, blob in each.changes.items()}


def outdated_contracts(checkout: Checkout, name: str) -> list[str]:
    """Return the names of a bundled module's contracts that have an update."""
    main = module_path(name)
    paths = contracts_of(release_files(), main) if origin_of(checkout.files, main) else []
    return [Path(path).stem for path in paths if is_outdated(checkout.files, path)]


def untested_notes(checkout: Checkout, name: str) -> Iterator[str]:
    """Yield a warning if the module is a bundled application that no test has started."""
    if origin_of(checkout.files, module_path(name)):
        for each in list_entries():
            if (each.name, each.kind) == (name, "application") and "runs" not in each.grades:
                yield (
                    f"warning: the {name} module has never been run in gitmesh's tests; "
                    "check that it works before you rely on it"
                )


def superseded_image_notes(checkout: Checkout, modules: Iterable[str]) -> list[str]:
    """Return a warning for each superseded image that a service of these modules runs."""
    mesh, names, services = checkout.mesh, set(modules), []
    for each in mesh.assignments.values():
        is_valid = each.module in mesh.modules and each.id not in mesh.broken
        if each.source_module in names and is_valid and not each.disposable:
            containers = module_with_images(mesh, each).containers
            images = {name: container.image for name, container in containers.items()}
            services.append(ServiceImages(each.id, each.source_module, images))
    found = superseded_images(checkout.files, services, lambda id_: mesh.assignments[id_].images.values())
    return list(dict.fromkeys(f"warning: {note}" for notes in found.values() for note in notes))


def bundled_consumers(checkout: Checkout, provider: str) -> Iterator[str]:
    """Yield the assigned modules whose version in this release has a contract of the module `provider`."""
    provided = {f"contracts/{each}.yaml" for each in checkout.mesh.modules[provider].provides}
    for name in filter(checkout.services_running, shipped_modules()):
        if provided.intersection(contracts_of(release_files(), module_path(name))):
            yield name


def update_notes(checkout: Checkout, modules: Iterable[str]) -> Iterator[str]:
    """Yield the command that updates each of these modules, if it is outdated."""
    for name in dict.fromkeys(modules):
        if is_outdated(checkout.files, module_path(name)):
            yield f"a newer {name} module is available: gitmesh catalogue update {name}"


def prepare_bundled_update(
    checkout: Checkout,
    name: str | None,
    *,
    truncate: bool,
    on_progress: Callable[[str], None] = lambda _: None,
) -> CatalogueChange:
    """Return the update of a module with its contracts, of a contract, or of all. Raises CommandError."""
    selected = _select_definitions(checkout.require_settings(), name)
    contracts = [path for main in selected for path in contracts_of(release_files(), main)]
    changes: dict[str, bytes | None] = {**missing_contracts(checkout, contracts)}
    conflicts: list[str] = []
    for main in sorted({*selected, *contracts}):
        merged = _merge(checkout, main)
        changes |= merged.changes
        conflicts += merged.conflicts
    replaced = list(_replaced_images(checkout, changes, conflicts))
    changes |= _select_images(checkout, changes, replaced, on_progress).changes
    after = checkout.with_files(changes)
    refusals, planned = evaluate_change(checkout, after, tuple(changes))
    lines, left = diff(checkout.files, after.files, truncate=truncate)
    summary = VendorResult(
        name=name or "bundled",
        remote=f"gitmesh {__version__}",
        was=None,
        commit=None,
        sha256=digest(release_files()),
        changes=file_actions(checkout, changes),
        diff=lines,
        left=left,
        planned=planned,
        record=checkout.where,
        conflicts=conflicts,
    )
    return CatalogueChange(changes, after, summary, refusals)


def _replaced_images(checkout: Checkout, changes: Changes, conflicts: Sequence[str]) -> Iterator[ImageLine]:
    """Yield the bundled images that a merge brings.

    An unused module gets its selection from `add`, unless an image needs a digest now. Its tag may not exist.
    """
    for name in shipped_modules():
        main = module_path(name)
        if changes.get(main) and main not in conflicts:
            before = {each.image for each in image_lines(main, read(main, checkout.files[main])[0])}
            for line in images_as_bundled(checkout.with_files(changes), name):
                if line.image not in before and (has_been_used(checkout, name) or not line.digest):
                    yield line


def _select_definitions(checkout: Checkout, name: str | None) -> list[str]:
    """Return the main files of the mesh's bundled definitions that have this name, or of all of them."""
    if (module := checkout.mesh.modules.get(name or "")) and module.derived_from:
        raise UsageError(
            f"`{name}` is an instance, and is updated with its module",
            f"gitmesh catalogue update {module.derived_from}",
        )
    known = definitions(checkout.files)
    origins = {main: origin_of(checkout.files, main) for main in known if name in (None, known[main])}
    if name in shipped_modules() and not origins:
        raise UsageError(f"the mesh has no copy of `{name}` to update", f"gitmesh add {name}")
    if name and not origins:
        raise unknown_name_error("catalogue, module or contract", name, known.values(), ())
    if name and not any(origins.values()):
        raise UsageError(f"`{name}` was not copied from gitmesh, so there is no version to merge")
    for main, origin in origins.items():
        if origin and origin not in releases():
            raise CommandError(
                f"{main} is from gitmesh {origin}, but this is {__version__}\nupgrade gitmesh on this machine"
            )
    return [main for main, origin in origins.items() if origin]


def _merge(checkout: Checkout, main: str) -> MergedDefinition:
    """Merge a definition. Raise CommandError if it is not valid YAML, as after an unresolved conflict."""
    if refusals := read(main, checkout.files.get(main, b""))[1]:
        raise CommandError(f"{main}: {refusals[0].message}", "gitmesh check")
    with edit_errors(main):
        return merge_definition(checkout.files, main)


def _pin_images(checkout: Checkout, changes: Changes, on_progress: Callable[[str], None]) -> PinnedFiles:
    """Add the missing digests to the changed modules. Raises CommandError if any lookup fails."""
    files = {path: blob for path, blob in changes.items() if blob}
    lines = [
        line
        for main in definitions(files)
        for line in image_lines(main, read(main, files[main])[0])
        if not line.digest
    ]
    if not lines:
        return PinnedFiles(changes)
    found = look_up_images(checkout, lines, pin_image, on_progress)
    for line, error in found.errors:
        raise CommandError(f"cannot pin {line.image}: {error}\nnothing was written", error.command)
    return _with_lookups(checkout, changes, found)


def _with_lookups(checkout: Checkout, changes: Changes, found: ImageLookups) -> PinnedFiles:
    files = {path: blob for path, blob in changes.items() if blob}
    return PinnedFiles(
        {**changes, **updated_definitions(replace(checkout, files=files), found)},
        {f"{each.line.repository}:{each.tag}": each.remote for each in found.updates if each.remote},
    )
