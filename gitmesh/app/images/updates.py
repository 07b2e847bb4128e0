"""Look up the tags and digests of images, and update the modules and assignments that pin them."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.app.checks.edited_tags import TagHistory
from gitmesh.app.edits.image_edits import put_images
from gitmesh.app.edits.save_edits import edit_errors
from gitmesh.app.errors import CommandError, UsageError, did_you_mean, install_command
from gitmesh.app.images.registry_logins import with_logins
from gitmesh.app.workspace.arguments import require_assignment, require_module, whole_module
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.checkout import Checkout, report_unreadable_files
from gitmesh.catalogue.bundled_images import with_bundled_range, with_maintained_series
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.image_overrides import effective_pins, overriding_keys
from gitmesh.core.model.image_versions import confirmation_key, repository
from gitmesh.core.model.mesh import Assignment, Json, Mesh
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.vendored import catalogue_of
from gitmesh.images.registry import MAX_PARALLEL_QUERIES, RegistryError, why_unavailable
from gitmesh.images.update import (
    ImageLine,
    ImageUpdate,
    complete_image,
    image_lines,
    pin_image,
    set_image,
    verify_image,
)
from gitmesh.repo.load.override import OVERRIDE, merge_patch
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import drop, put

_DEFINITION = re.compile(r"(?:catalogue/[^/]+/)?modules/([^/]+)/module\.yaml")
_REFERENCE = re.compile(r"(?!sha256:)(?:([^@\s]+):)?(\w[\w.-]{0,127})(?:@(sha256:[0-9a-f]{64}))?", re.ASCII)

Lookup = Callable[[ImageLine, Mesh], ImageUpdate]


class ImageLookups(Struct):
    """The successful and the failed registry lookups."""

    updates: list[ImageUpdate] = field(default_factory=list)
    errors: list[tuple[ImageLine, RegistryError]] = field(default_factory=list)

    def complete_releases(self) -> ImageLookups:
        """Return only the updates of the releases in which no lookup failed."""
        failed = {line.release for line, _ in self.errors}
        return ImageLookups([each for each in self.updates if each.line.release not in failed])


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
        raise CommandError(f"cannot query registries: {why}", install_command("skopeo"))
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
    checkout: Checkout, target: str, reference: str, containers: Sequence[str]
) -> tuple[list[ImageLine], Lookup]:
    """Return the images that `[REPOSITORY:]TAG[@DIGEST]` replaces, and their lookup. Raises CommandError."""
    name, tag, digest = parse_tag_reference(reference)
    if service := _single_assignment(checkout, target):
        known = [replace(each, is_inherited=False) for each in assignment_images(checkout, service)]
    else:
        known = list(module_images(checkout, [whole_module(checkout, target)]))
    lines = [
        each
        for each in known
        if not containers or each.keys[1] in containers
        if not name or each.repository.lower() == name
    ]
    if not (name or containers):
        module = service.source_module if service else module_of(target)
        named = [each for each in lines if each.repository.endswith(f"/{module}")]
        lines = named or [each for each in lines if not each.sets_sidecar] or lines
    table = "".join(f"\n  {each.keys[1]}: {each.repository}:{each.tag}" for each in known)
    if not lines or {*containers} - {each.keys[1] for each in lines}:
        problem = f"`{target}` defines no such image or container; available:{table or ' none'}"
        if name and known and known[0].file.startswith("modules/"):
            problem += f"\nto use another repository, edit {known[0].file} and run `gitmesh image pin MODULE`"
        raise UsageError(problem)
    # Different tags of one repository may be variants, such as 1.0-web and 1.0-worker.
    if not containers and len({(each.repository, each.tag) for each in lines}) > 1:
        how = "pass --container" if name else "pass REPOSITORY:TAG or --container"
        raise UsageError(f"`{target}` uses several images:{table}\n{how}")
    return lines, partial(set_image, tag=tag, digest=digest)


def parse_tag_reference(reference: str) -> tuple[str | None, str, str | None]:
    """Return the qualified repository in lower case, the tag and the digest. Raises UsageError."""
    parsed = _REFERENCE.fullmatch(re.sub("^(?:docker|https?)://", "", reference))
    if parsed is None:
        raise UsageError(f"`{reference}` is not an image tag\nuse the form [REPOSITORY:]TAG[@sha256:DIGEST]")
    name, tag, digest = parsed.groups()
    return name and repository(f"{name.lower()}:{tag}"), tag, digest


def _single_assignment(checkout: Checkout, name: str) -> Assignment | None:
    """Return the assignment that `NAME@NODE` or an instance's name selects, or None for a module."""
    is_instance = any(each.instance_of for each in checkout.assignments_of(module_of(name)))
    if is_instance or "@" in name:
        return require_assignment(checkout, name)
    return None


def select_images(checkout: Checkout, names: Sequence[str], *, writes: bool) -> list[ImageLine]:
    """Return the images of the named modules and assignments (default: all). Raises CommandError.

    A module includes its assignments' overrides. Previews are left out unless they are named. Unless the
    caller `writes`, the images of vendored modules are included.
    """
    modules, services = [], {}
    for name in names:
        service = _single_assignment(checkout, name)
        if service and (
            service.instance_of or service.images or checkout.services_running(service.module)[1:]
        ):
            services[service.id] = service
        else:
            modules.append(whole_module(checkout, name) if writes else module_of(name))
    lines: list[ImageLine] = []
    if modules or not names:
        lines += module_images(checkout, modules, must_be_editable=writes)
        lines += () if writes else vendored_images(checkout, modules)
    for each in checkout.mesh.assignments.values():
        is_included = each.module in modules or not (names or each.disposable)
        if each.id in services:
            lines += assignment_images(checkout, each)
        elif is_included and each.images and each.module in checkout.mesh.modules:
            lines += [line for line in assignment_images(checkout, each) if not line.is_inherited]
    return lines


def select_for_pin(checkout: Checkout, names: Sequence[str]) -> tuple[list[ImageLine], Lookup]:
    """Return the images to pin, and their lookup. Raises CommandError.

    Instances keep their own digests, but follow their module to a new repository, which must have them.
    """
    lines = select_images(checkout, names, writes=True)
    if not names:
        return lines, complete_image
    kept = []
    for each in checkout.mesh.assignments.values():
        if each.instance_of in names and each.module in checkout.mesh.modules and not each.disposable:
            overrides = [line for line in assignment_images(checkout, each) if not line.is_inherited]
            kept += [line for line in overrides if line.digest and line not in lines]

    def lookup(line: ImageLine, mesh: Mesh) -> ImageUpdate:
        return verify_image(line, mesh) if line in kept else pin_image(line, mesh)

    return [*lines, *kept], lookup


def running_images(checkout: Checkout) -> Iterator[ImageLine]:
    """Yield each image that `image outdated` covers, once for each module or instance that runs it."""
    for line in select_images(checkout, (), writes=False):
        by_name = {each.module: each for each in line.assignments(checkout.mesh) if not each.disposable}
        yield from (replace(line, assignment=each) for each in by_name.values())


def assignment_images(checkout: Checkout, service: Assignment) -> Iterator[ImageLine]:
    """Yield the images that one assignment runs, with its module's settings. Raises CommandError."""
    if service.id in checkout.mesh.broken:
        raise CommandError(f"{service.at.file} is invalid", "gitmesh check")
    module = require_module(checkout.mesh, service.module)
    file, document = module.at.file, _parse_definition(checkout, module.at.file)
    override = f"modules/{module.source_name}/{OVERRIDE}"
    if override in checkout.files:
        document = merge_patch(document, _parse_definition(checkout, override) or {})
    pins, overridden = effective_pins(module, service.images), overriding_keys(module, service.images)
    versions = checkout.record.of(service.id).versions
    for line in image_lines(file, document):
        name = line.keys[1]
        yield replace(
            _with_bundled_facts(checkout, line),
            image=f"{line.repository}:{pins[name]}",
            deployed=(versions[name],) if name in versions else (),
            assignment=service,
            is_inherited=name not in overridden,
        )


class ImageReach(Struct, frozen=True):
    """The IDs of the assignments that follow a module's new image, and of those that keep their own."""

    following: list[str]
    overriding: list[str]


def image_reach(checkout: Checkout, updates: Sequence[ImageUpdate]) -> ImageReach:
    """Return which assignments `updates` to one module reach. Previews always have their own image."""
    following, overriding = set[str](), set[str]()
    for update in updates:
        line, module = update.line, checkout.mesh.modules.get(update.line.module)
        if module and not line.assignment:
            for each in checkout.services_running(line.module):
                key = overriding_keys(module, each.images).get(line.keys[1])
                if key is None:
                    following.add(each.id)
                elif each.images[key] != f"{update.tag}@{update.digest}" and not each.disposable:
                    overriding.add(each.id)
    return ImageReach(sorted(following), sorted(overriding))


def module_images(
    checkout: Checkout, modules: Sequence[str], *, must_be_editable: bool = True
) -> Iterator[ImageLine]:
    """Yield the images of `modules`, or all images that the mesh itself defines. Raises CommandError."""
    defined = _definition_files(checkout)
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
        if modules and must_be_editable and not is_local and not lines:
            raise UsageError(
                f"`{name}` gets its images from a catalogue", f"gitmesh catalogue update {file.split('/')[1]}"
            )
        for line in lines:
            yield replace(_with_bundled_facts(checkout, line), deployed=_deployed_versions(checkout, line))


def vendored_images(checkout: Checkout, modules: Sequence[str] = ()) -> Iterator[ImageLine]:
    """Yield the images that catalogues select for `modules` (default: the assigned ones).

    Raises CommandError.
    """
    names = set(modules) or {each.source_module for each in checkout.mesh.assignments.values()}
    for name, file in _definition_files(checkout).items():
        if name in names and file.startswith("catalogue/"):
            path = f"modules/{name}/{OVERRIDE}"
            override = (_parse_definition(checkout, path) if path in checkout.files else None) or {}
            document = _parse_definition(checkout, file)
            replaced = {line.keys for line in image_lines(path, override, document)}
            for line in image_lines(file, merge_patch(document, override)):
                if line.keys not in replaced:
                    yield replace(with_maintained_series(line), deployed=_deployed_versions(checkout, line))


def _definition_files(checkout: Checkout) -> dict[str, str]:
    return {found[1]: path for path in checkout.files if (found := _DEFINITION.fullmatch(path))}


def _deployed_versions(checkout: Checkout, line: ImageLine) -> tuple[str, ...]:
    container = line.keys[1]
    entries = (checkout.record.of(each.id) for each in line.assignments(checkout.mesh))
    return tuple(entry.versions[container] for entry in entries if container in entry.versions)


def _with_bundled_facts(checkout: Checkout, line: ImageLine) -> ImageLine:
    return with_maintained_series(with_bundled_range(checkout.files, line))


def _parse_definition(checkout: Checkout, file: str) -> Json:
    document, refusals = read(file, checkout.files[file])
    if refusals:
        raise CommandError(f"{file}: {refusals[0].message}", "gitmesh check")
    return document


def updated_definitions(checkout: Checkout, found: ImageLookups) -> dict[str, bytes]:
    """Return the updated module and assignment files by path.

    A file is skipped if any of its lookups failed, because its server and worker versions must match.
    """
    failed = {line.owner for line, _ in found.errors}
    history = TagHistory(checkout.folder, "HEAD")
    changes: dict[str, bytes] = {}
    pins: dict[str, dict[str, str]] = {}
    for each in found.updates:
        line, path = each.line, each.line.file
        if line.owner in failed:
            continue
        if line.assignment is None:
            with edit_errors(path):
                changes[path] = _with_update(changes.get(path, checkout.files[path]), each, history)
        elif each.changes or not line.is_inherited:
            pins.setdefault(line.owner, {})[line.keys[1]] = f"{each.tag}@{each.digest}"
            changes |= _confirm_override({**checkout.files, **changes}, line.assignment, each, history)
    for id_, wanted in pins.items():
        service = checkout.mesh.assignments[id_]
        keys = overriding_keys(checkout.mesh.modules[service.module], service.images)
        new = {
            name: pin for name, pin in wanted.items() if name not in keys or service.images[keys[name]] != pin
        }
        changes |= put_images(checkout, service, new)
    return {path: blob for path, blob in changes.items() if blob != checkout.files.get(path)}


def _with_update(blob: bytes, update: ImageUpdate, history: TagHistory) -> bytes:
    """Apply an update to a definition, and record if the registry gave a known digest another tag."""
    line = update.line
    if update.changes:
        blob = drop(update.applied(blob), ["exceptions", confirmation_key(line.image)])
    image = f"{line.repository}:{update.tag}@{update.digest}"
    if update.remote and (earlier := history.earlier_tag(line.module, image)):
        blob = _with_confirmation(blob, image, earlier)
    return blob


def _confirm_override(
    files: Mapping[str, bytes], service: Assignment, update: ImageUpdate, history: TagHistory
) -> dict[str, bytes]:
    """Record in the module if the registry gave a known digest another tag. Assignments have no such key."""
    line = update.line
    image = f"{line.repository}:{update.tag}@{update.digest}"
    earlier = history.earlier_override(service, image)
    if service.disposable or not (update.remote and earlier):
        return {}
    path = f"modules/{service.source_module}/{OVERRIDE}" if catalogue_of(line.file) else line.file
    with edit_errors(path):
        return {path: _with_confirmation(files.get(path, b""), image, earlier)}


def _with_confirmation(blob: bytes, image: str, earlier: str) -> bytes:
    reason = f"The registry serves the same image as for {earlier}."
    return put(blob, ["exceptions", confirmation_key(image)], reason)
