"""Draft the module for `gitmesh add IMAGE`, or match the image with the module of an earlier run."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.add.called_services import with_called_services
from gitmesh.app.add.draft import DraftListener
from gitmesh.app.add.image_mapping import parse_mappings
from gitmesh.app.add.image_module import (
    describe_module,
    module_document,
    module_files,
    with_mappings,
)
from gitmesh.app.add.image_reference import parse_image
from gitmesh.app.add.image_request import DATABASES, SERVICE, ImageOptions, ImagePrompter, ImageRequest
from gitmesh.app.add.image_revision import ExistingModule
from gitmesh.app.add.image_settings import ImageSettings, check_options, decide_settings
from gitmesh.app.edits.assign import assignable_module
from gitmesh.app.errors import CommandError, UsageError, install_command
from gitmesh.app.images.bundled import PinnedFiles
from gitmesh.app.images.registry_logins import with_logins
from gitmesh.app.images.updates import ImageLookups, select_for_tag, updated_definitions
from gitmesh.app.workspace.arguments import name_owner
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.shipped import shipped_modules
from gitmesh.core.model.declaration import registry_of
from gitmesh.core.model.ids import NAME, module_of
from gitmesh.core.model.image_overrides import image_owners, module_with_images, pin_of
from gitmesh.core.model.image_versions import UNPUSHED_DIGEST, repository, tag_of
from gitmesh.core.model.mesh import Mesh, Module, Registry
from gitmesh.images.registry import RegistryError, RemoteImage, inspect, needs_login, why_unavailable
from gitmesh.images.update import ImageUpdate
from gitmesh.repo.load.http_shorthand import ROUTE


class ImageDraft(Struct, frozen=True):
    """The pinned `image` of a service, and the `files` of its module if that is new."""

    image: str
    files: PinnedFiles


class ImageAddition(Struct, frozen=True, kw_only=True):
    """A request to run an image as the service `name` of the module `source`. Raises `CommandError`."""

    request: ImageRequest
    name: str
    source: str
    node: str | None
    environment: str
    head: Checkout
    tree: Checkout
    listener: DraftListener
    adds_replicas: bool = False

    def draft(self, prompter: ImagePrompter | None) -> ImageDraft:
        """Write the module, or compare the existing one with the image and the options."""
        image, options = parse_image(self.request.reference), self.request.options
        check_options(options)
        existing = self._existing_module(image)
        running = self._running_image(image) if existing else None
        if running and options == ImageOptions():
            return ImageDraft(running, PinnedFiles({}))

        seen = self.request.facts or self._look_up(running or image)
        digest = UNPUSHED_DIGEST if self.request.push else seen.digest
        pinned = running or f"{image.partition('@')[0]}@{digest}"
        images = {image: seen}
        if existing:
            return ImageDraft(pinned, PinnedFiles(self._revised_files(existing, image, seen), images))
        files = self._module_files(pinned, seen, prompter)
        return ImageDraft(pinned, PinnedFiles(files, images))

    def provisional_files(self) -> PinnedFiles:
        """Return a module that suits the same nodes as the real one, for an image that is not built yet."""
        image, options = parse_image(self.request.reference), self.request.options
        check_options(options)
        if existing := self._existing_module(image):
            return PinnedFiles(self._revised_files(existing, image, None))
        seen = RemoteImage(digest=UNPUSHED_DIGEST, ports=(8080,))
        pinned = f"{image.partition('@')[0]}@{seen.digest}"
        settings = self._settings(pinned, seen, None)
        document = module_document(self.source, pinned, settings)
        return PinnedFiles(module_files(self.head, document))

    @property
    def command(self) -> str:
        """Return the command that repeats this request, without the options of the assignment."""
        request, options = self.request, self.request.options
        servers = [each for each in DATABASES if each in options.backing]
        given = (
            *(("--with", each) for each in options.backing),
            *(("--with", f"{server}/{each}") for server in servers for each in options.databases),
            *(("--with", f"{SERVICE}/{each}") for each in options.services),
            ("--without", None if options.has_route else ROUTE),
            *(("--map", each) for each in options.mappings),
            *(("--volume", each) for each in options.volumes),
            ("--port", options.port),
            ("--health", options.health),
            ("--user", options.user),
            ("--release-command", options.release_command),
            *(("--worker", each) for each in options.workers),
        )
        start = request.command or ("gitmesh", "add", request.reference, "--name", self.source)
        return shlex.join((*start, *(word for flag, value in given if value for word in (flag, value))))

    def _existing_module(self, image: str) -> Module | None:
        """Return the module if it runs the image's repository, or None if its name is free."""
        name = self.source
        if not re.fullmatch(NAME, name):
            raise UsageError(
                "invalid service name\n"
                "use at most 63 characters (a-z, 0-9 and `-`), start with a letter and do not end with `-`"
            )
        if self.tree.has_module_files(name) and name not in shipped_modules():
            module = assignable_module(self.tree, name)
            if _image_of(module, image):
                return module
        if owner := name_owner(self.tree, name) or name_owner(self.head, name):
            how = "choose another name" + ("" if self.request.command else " with --name")
            raise UsageError(f"`{name}` is already the name of {owner}\n{how}")
        return None

    def _running_image(self, image: str) -> str | None:
        """Return the image of the service if it is assigned. Raises UsageError if that is another version."""
        mesh = self.tree.mesh
        services = [each for each in self.tree.assignments_of(self.name) if each.id not in mesh.broken]
        running = _image_of(module_with_images(mesh, services[0]), image) if services else None
        if running is None:
            return None
        if self.request.push or pin_of(image) not in (pin_of(running), tag_of(running)):
            raise UsageError(
                f"{self.name} already exists, with the tag {tag_of(running)}; nothing was written\n"
                "to release this image:",
                f"gitmesh image set {self.name} {pin_of(image)} --sync",
            )
        if "@" not in image:
            note = f"{self.name} already exists, and keeps its pinned image"
            self.listener.show_notes([f"{note}; if the tag has moved: gitmesh image pin {self.name}"])
        return running

    def _look_up(self, image: str) -> RemoteImage:
        registries = self.request.registries
        if registries is None:
            registries = with_logins(self.head).registries
        if why := why_unavailable(registries):
            raise CommandError(f"cannot query registries: {why}", install_command("skopeo"))
        self.listener.progress(f"looking up {image.partition('@')[0]}")
        try:
            seen = inspect(image, registries)
        except RegistryError as error:
            raise CommandError(f"{error}\nnothing was written", error.command) from None
        self.listener.show_notes(list(_login_warnings(image, self.head.mesh, registries)))
        return seen

    def _settings(self, image: str, seen: RemoteImage, prompter: ImagePrompter | None) -> ImageSettings:
        options = with_called_services(self.head.mesh, self.request.options, self.environment)
        settings = decide_settings(image, seen, options, prompter)
        settings = replace(settings, has_disposable_queue=self.adds_replicas)
        unmapped = module_document(self.source, image, settings)
        return with_mappings(settings, parse_mappings(options.mappings), self.head, unmapped)

    def _module_files(
        self, image: str, seen: RemoteImage, prompter: ImagePrompter | None
    ) -> dict[str, bytes]:
        settings = self._settings(image, seen, prompter)
        document = module_document(self.source, image, settings)
        self.listener.show_notes(list(describe_module(document, settings)))
        return module_files(self.head, document)

    def _revised_files(self, module: Module, image: str, seen: RemoteImage | None) -> dict[str, bytes]:
        """Return the changes that the options make to a module. Raises UsageError."""
        owners = (name for name in module.containers if name in image_owners(module))
        existing = ExistingModule(
            checkout=self.tree,
            name=self.source,
            container=next(e for e in owners if repository(module.containers[e].image) == repository(image)),
            service=self.name,
            node=self.node,
            environment=self.environment,
            adds_replicas=self.adds_replicas,
        )
        revision = existing.revise(self.request.options, seen)
        self.listener.show_notes(revision.notes)
        return dict(revision.files)


def _image_of(module: Module, image: str) -> str | None:
    """Return the module's image from the same repository as `image`, if it has one."""
    images = (each.image for each in module.containers.values())
    return next((each for each in images if repository(each) == repository(image)), None)


def _login_warnings(image: str, mesh: Mesh, registries: Mapping[str, Registry]) -> Iterator[str]:
    """Yield a warning if the lookup succeeded only through the operator's own login."""
    host = registry_of(image)
    if not mesh.registries.get(host, Registry()).has_login and needs_login(image, registries):
        yield (
            f"warning: the image is private, and the mesh has no login for {host}, so nodes cannot pull it\n"
            f"add `registries: {{'{host}': {{credential: registry-login}}}}` to mesh.yaml, "
            "then run: gitmesh hand registry-login --sync"
        )


def with_image(after: Checkout, id_: str, image: str) -> Checkout:
    """Give a new service of an existing module the pinned `image`. Other services keep theirs."""
    service = after.mesh.assignments[id_]
    current = _image_of(module_with_images(after.mesh, service), image)
    if current is None or pin_of(current) == pin_of(image):
        return after
    is_alone = len(after.services_running(service.source_module)) == 1
    lines, _ = select_for_tag(after, module_of(id_) if is_alone else id_, image, ())
    updates = [ImageUpdate(line, tag_of(image), image.partition("@")[2]) for line in lines]
    return after.with_files(updated_definitions(after, ImageLookups(updates)))


def with_digest(files: Mapping[str, bytes | None], image: str, digest: str) -> dict[str, bytes | None]:
    """Return `files` with the pushed image's `digest` instead of the provisional one in `image`."""
    old, new = pin_of(image).encode(), f"{tag_of(image)}@{digest}".encode()
    return {path: blob and blob.replace(old, new) for path, blob in files.items()}
