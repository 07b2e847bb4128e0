"""Draft what the options of a release change in an existing module and its services. Writes nothing."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.add.draft import changed_paths
from gitmesh.app.add.image_request import ImageOptions
from gitmesh.app.add.image_revision import ExistingModule
from gitmesh.app.add.run import AddListener, addition_of, stop_before_build, with_module_files
from gitmesh.app.add.variables import prepare_with_variables, rehearse
from gitmesh.app.checks.literal_references import literal_reference_warnings
from gitmesh.app.edits.assign import assignable_module
from gitmesh.app.errors import DeclinedError, RefusedError, UsageError
from gitmesh.app.images.bundled import PinnedFiles
from gitmesh.app.images.updates import ImageLookups, updated_definitions
from gitmesh.app.release.request import ReleaseRequest
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.image_versions import UNPUSHED_DIGEST
from gitmesh.core.model.mesh import PRODUCTION, Assignment
from gitmesh.core.model.wording import first_and_more
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.images.registry import RemoteImage
from gitmesh.images.update import ImageLine, ImageUpdate


def configured_container(lines: Sequence[ImageLine]) -> str | None:
    """Return the container to which the options apply, and whose mounts are compared with the image."""
    return next((line.keys[1] for line in lines if line.keys[0] == "containers"), None)


def with_provisional_image(checkout: Checkout, lines: Sequence[ImageLine]) -> Checkout:
    """Return the mesh with a placeholder for the image that is not built yet."""
    updates = [ImageUpdate(line, line.tag, UNPUSHED_DIGEST) for line in lines]
    return checkout.with_files(updated_definitions(checkout, ImageLookups(updates)))


def replaced_secret_warning(before: Checkout, after: Checkout) -> str | None:
    """Return a warning if the options encrypt a stored secret again, perhaps from an outdated file."""
    stored, drafted = before.mesh.handed, after.mesh.handed
    if not (replaced := sorted(name for name in stored if drafted.get(name) not in (None, stored[name]))):
        return None
    return (
        f"this release replaces the stored value of {first_and_more(replaced)}; omit --secret and "
        "--from-file unless it has changed, or `status` will report that the secret was reused"
    )


class ReleaseOptions(Struct, frozen=True):
    """The options of `request`. Its methods raise CommandError, and get `seen=None` before the build."""

    request: ReleaseRequest
    listener: AddListener

    def module_files(
        self, checkout: Checkout, lines: Sequence[ImageLine], seen: RemoteImage | None
    ) -> Mapping[str, bytes]:
        """Return the changes to the module whose image `lines` are released."""
        request = self.request
        if (container := configured_container(lines)) is None:
            if request.image_options != ImageOptions(has_route=request.image_options.has_route):
                raise UsageError("options such as --with apply to a container, but only jobs are released")
            return {}
        module = ExistingModule(
            checkout=checkout,
            name=request.module,
            container=container,
            service=request.service.name,
            node=request.service.node,
            environment=request.service.wishes.environment or PRODUCTION,
        )
        revision = module.revise(request.image_options, seen)
        if seen:
            self.listener.show_notes(revision.notes)
        return revision.files

    def check_assignment(self, head: Checkout, tree: Checkout, lines: Sequence[ImageLine], node: str) -> None:
        """Check the first service of an existing module, whose image may have no digest yet."""
        tree = with_provisional_image(tree, [line for line in lines if not line.digest])
        assignable_module(tree, self.request.module)
        tree = tree.with_files(self.module_files(tree, lines, None))
        service = self.request.service
        addition = addition_of(service, head, tree, self.listener, self.request.prompter)
        stop_before_build(head, rehearse(addition, node))

    def apply(
        self,
        head: Checkout,
        services: Sequence[Assignment],
        lines: Sequence[ImageLine],
        seen: RemoteImage | None,
    ) -> Checkout:
        """Return main with the options applied to its `services`. After the build, the operator confirms."""
        request, files = self.request, self.module_files(head, lines, seen)
        if not (files or request.has_service_options):
            return head
        if stopped := next((each.id for each in services if each.stopped), None):
            raise RefusedError(
                f"{stopped} is stopped, so only its image can change\nomit the options, or resume it first",
                f"gitmesh resume {stopped} --sync",
            )
        after, service = head, request.service
        for each in services:
            addition = addition_of(service, after, after, self.listener, request.prompter)
            images = {lines[0].repository: seen} if seen else {}
            addition = with_module_files(addition, PinnedFiles(dict(files), images))
            if seen:
                after = prepare_with_variables(addition, each.node)[1]
            else:
                after = rehearse(addition, each.node) or after
        if paths := changed_paths(head, after):
            self._confirm(head, after, paths, is_built=seen is not None)
        return after

    def _confirm(self, head: Checkout, after: Checkout, paths: set[str], *, is_built: bool) -> None:
        if not (self.request.is_confirmed or self.request.prompter):
            raise UsageError(
                f"the options change {', '.join(sorted(paths))}; nothing was deployed\n"
                "to apply them without a terminal, pass --yes"
            )
        if is_built:
            self.listener.show_notes(literal_reference_warnings(head.mesh, after.mesh))
            old, refused = head.resolve()
            plan = None if refused else plan_mesh(old, replace(after, record=old.record).resolve()[0])
            if not self.listener.confirm_commit(plan, paths, set()):
                raise DeclinedError("nothing was pushed or deployed")
