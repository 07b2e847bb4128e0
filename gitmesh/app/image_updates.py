"""Look up the tags and digests of modules' images, and update the definitions."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.app.errors import CommandError, UsageError, did_you_mean
from gitmesh.app.nodes.registry_logins import with_logins
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.checkout import Checkout, report_unreadable_files
from gitmesh.app.workspace.edited_tags import TagHistory, confirmation_key
from gitmesh.app.workspace.save_edits import edit_errors
from gitmesh.catalogue.bundled import module_path, origin_of, release_files
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.model.refusal import Code
from gitmesh.images.registry import MAX_PARALLEL_QUERIES, RegistryError, why_unavailable
from gitmesh.images.update import ImageLine, ImageUpdate, image_lines, set_image
from gitmesh.repo.load.override import OVERRIDE
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import drop, put

_DEFINITION = re.compile(r"(?:catalogue/[^/]+/)?modules/([^/]+)/module\.yaml")
_REFERENCE = re.compile(r"(?!sha256:)(?:([^@\s]+):)?(\w[\w.-]{0,127})(?:@(sha256:[0-9a-f]{64}))?", re.ASCII)

Lookup = Callable[[ImageLine, Mesh], ImageUpdate]


class ImageLookups(Struct):
    """The successful and the failed registry lookups."""

    updates: list[ImageUpdate] = field(default_factory=list)
    errors: list[tuple[ImageLine, RegistryError]] = field(default_factory=list)


def open_for_images(repo: Path | None) -> Checkout:
    """Open the mesh for editing without reporting schema errors, which unpinned images cause."""
    checkout = open_to_edit(repo, quiet=True)
    if any(each.code is not Code.SCHEMA for each in checkout.refused):
        report_unreadable_files(checkout)
    return checkout.require_settings()


def look_up_images(
    checkout: Checkout, lines: Sequence[ImageLine], lookup: Lookup, on_progress: Callable[[str], None]
) -> ImageLookups:
    """Run `lookup` in parallel for each image. Raises CommandError."""
    mesh = with_logins(checkout)
    if why := why_unavailable(mesh.registries):
        raise CommandError(f"cannot query registries: {why}", "sudo apt-get install skopeo")
    found, pool = ImageLookups(), ThreadPoolExecutor(MAX_PARALLEL_QUERIES)
    try:
        for line, asked in [(line, pool.submit(lookup, line, mesh)) for line in lines]:
            on_progress(f"looking up the images of {line.module}")
            try:
                found.updates.append(asked.result())
            except RegistryError as error:
                found.errors.append((line, error))
    finally:
        # Otherwise Ctrl-C would wait for every queued lookup.
        pool.shutdown(cancel_futures=True)
    return found


def select_for_tag(
    checkout: Checkout, module: str, reference: str, containers: Sequence[str]
) -> tuple[list[ImageLine], Lookup]:
    """Return the images that `[REPOSITORY:]TAG[@DIGEST]` replaces, and their lookup. Raises CommandError."""
    parsed = _REFERENCE.fullmatch(reference)
    if parsed is None:
        raise UsageError(f"`{reference}` is not an image tag\nuse the form [REPOSITORY:]TAG[@sha256:DIGEST]")
    name, tag, digest = parsed.groups()
    known = list(module_images(checkout, [module]))
    lines = [
        each
        for each in known
        if not containers or each.keys[1] in containers
        if not name or each.repository == repository(f"{name}:{tag}")
    ]
    table = "".join(f"\n  {each.keys[1]}: {each.repository}:{each.tag}" for each in known)
    if not lines or {*containers} - {each.keys[1] for each in lines}:
        raise UsageError(f"`{module}` defines no such image or container; available:{table or ' none'}")
    # Different tags of one repository may be variants, such as 1.0-web and 1.0-worker.
    if not containers and len({(each.repository, each.tag) for each in lines}) > 1:
        how = "pass --container" if name else "pass REPOSITORY:TAG or --container"
        raise UsageError(f"`{module}` uses several images:{table}\n{how}")
    return lines, partial(set_image, tag=tag, digest=digest)


def module_images(checkout: Checkout, modules: Sequence[str]) -> Iterator[ImageLine]:
    """Yield the images of `modules`, or all images that the mesh itself defines. Raises CommandError."""
    defined = {found[1]: path for path in checkout.files if (found := _DEFINITION.fullmatch(path))}
    for name in dict.fromkeys(modules or defined):
        if name not in defined:
            if re.fullmatch(r"v?[0-9]+(?:\..*)?", name):
                raise UsageError("expected a module name, not a version", "gitmesh image set MODULE TAG")
            # Users often pass a path or an image (`gitea/gitea:1.24`).
            meant = re.split("[@:]", name)[0].removesuffix("module.yaml").rstrip("/").rpartition("/")[2]
            raise UsageError(f"unknown module `{name}`{did_you_mean(meant, list(defined))}")
        file, override = defined[name], f"modules/{name}/{OVERRIDE}"
        is_local = file.startswith("modules/")
        lines = list(image_lines(file, _parse_definition(checkout, file))) if is_local else []
        if override in checkout.files:
            lines += image_lines(
                override, _parse_definition(checkout, override), _parse_definition(checkout, file)
            )
        if modules and not is_local and not lines:
            raise UsageError(
                f"`{name}` gets its images from a catalogue", f"gitmesh catalogue update {file.split('/')[1]}"
            )
        for line in lines:
            yield replace(_with_bundled_range(checkout, line), deployed=_deployed_versions(checkout, line))


def _deployed_versions(checkout: Checkout, line: ImageLine) -> tuple[str, ...]:
    container = line.keys[1]
    return tuple(
        entry.versions[container]
        for id_, entry in checkout.record.assignments.items()
        if container in entry.versions and module_of(id_) == line.module
    )


def bundled_images(module: str) -> list[ImageLine]:
    """Return the images of this release's module of that name, if it has one."""
    main = module_path(module)
    return list(image_lines(main, read(main, release_files().get(main, b""))[0]))


def _with_bundled_range(checkout: Checkout, line: ImageLine) -> ImageLine:
    """Restore the `versions` that a module loses when it is copied into a mesh with older formats."""
    if line.versions is None and origin_of(checkout.files, module_path(line.module)) == __version__:
        for bundled in bundled_images(line.module):
            if bundled.repository == line.repository:
                return replace(line, versions=bundled.versions, is_sidecar=bundled.is_sidecar)
    return line


def _parse_definition(checkout: Checkout, file: str) -> Json:
    document, refusals = read(file, checkout.files[file])
    if refusals:
        raise CommandError(f"{file}: {refusals[0].message}", "gitmesh check")
    return document


def updated_definitions(checkout: Checkout, found: ImageLookups) -> dict[str, bytes]:
    """Return the updated definition files by path.

    A module is skipped if any of its lookups failed, because its server and worker versions must match.
    """
    failed = {line.module for line, _ in found.errors}
    history = TagHistory(checkout.folder, "HEAD")
    changes: dict[str, bytes] = {}
    for each in found.updates:
        path = each.line.file
        if each.line.module not in failed:
            with edit_errors(path):
                changes[path] = _with_update(changes.get(path, checkout.files[path]), each, history)
    return {path: blob for path, blob in changes.items() if blob != checkout.files[path]}


def _with_update(blob: bytes, update: ImageUpdate, history: TagHistory) -> bytes:
    """Apply an update to a definition, and record if the registry gave a known digest another tag."""
    line = update.line
    if update.changes:
        blob = drop(update.applied(blob), ["exceptions", confirmation_key(line.image)])
    image = f"{line.repository}:{update.tag}@{update.digest}"
    if update.remote and (earlier := history.earlier_tag(line.module, image)):
        reason = f"The registry serves the same image as for {earlier}."
        blob = put(blob, ["exceptions", confirmation_key(image)], reason)
    return blob
