"""Release from source: build and push an image, then pin it in an existing service or add a new one."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import nullcontext, suppress
from functools import partial
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.app.add.draft import changed_paths
from gitmesh.app.add.image_request import NONE, ImageRequest
from gitmesh.app.add.image_settings import check_options, decide_settings
from gitmesh.app.add.placement import registry_node
from gitmesh.app.add.run import (
    AddListener,
    AddResult,
    add_service,
    find_proposed,
    select_image_node,
    stop_before_build,
)
from gitmesh.app.checks.literal_references import literal_reference_warnings
from gitmesh.app.edits.assign import AssignOptions
from gitmesh.app.edits.save_edits import Changes, DryRunError, is_dry_run, write_changes
from gitmesh.app.errors import CommandError, UsageError, install_command
from gitmesh.app.images.bundled import update_notes
from gitmesh.app.images.registry_logins import with_logins
from gitmesh.app.images.updates import look_up_images, open_for_images, updated_definitions
from gitmesh.app.log import if_interrupted, warn
from gitmesh.app.nodes.site import Site
from gitmesh.app.publish.base import Base, prepare_clone
from gitmesh.app.publish.commit_check import refuse_credentials
from gitmesh.app.publish.publisher import MeshChange, publish, require_separable, review_change
from gitmesh.app.publish.pull_requests import PushedBranch
from gitmesh.app.release.availability import registry_down_error, require_registry, silent_node_warnings
from gitmesh.app.release.build_record import changed_health_warning, changed_options_warning
from gitmesh.app.release.configure import (
    ReleaseOptions,
    configured_container,
    replaced_secret_warning,
    with_provisional_image,
)
from gitmesh.app.release.engine import (
    BuildEngine,
    BuiltImage,
    PushDeniedError,
    RegistryUnreachableError,
    UnreportedDigestError,
    find_engine,
)
from gitmesh.app.release.incomplete import incomplete_source_warnings
from gitmesh.app.release.intent import ReleaseAction, decide_first_release, decide_update
from gitmesh.app.release.notes import find_release_notes
from gitmesh.app.release.private_files import holds_credentials, private_file_warning, refuse_secret_files
from gitmesh.app.release.proposals import mark_proposal
from gitmesh.app.release.push_login import denied_login_error, find_push_login
from gitmesh.app.release.request import ReleaseRequest, ReleaseResult
from gitmesh.app.release.source import remember_mesh
from gitmesh.app.release.supersede import ReleaseLabel, refuse_newer_pins, supersede_releases
from gitmesh.app.release.target import (
    build_architecture,
    default_repository,
    pin_owners,
    released_lines,
)
from gitmesh.app.remote.access import require_real_mesh
from gitmesh.app.waiting.after_push import preparing_git_host
from gitmesh.app.workspace.arguments import require_node
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.old_mesh import require_upgraded
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.composefile.common.image_defaults import declared_volumes
from gitmesh.core.model.declaration import registry_of
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Assignment, Node, Registry
from gitmesh.core.model.wording import first_and_more
from gitmesh.images import registry as lookups
from gitmesh.images.registry import RegistryError, RemoteImage, digest_of_build, why_unavailable
from gitmesh.images.update import ImageLine, set_image
from gitmesh.text.release_notes import ReleaseNotes
from gitmesh.text.safe import safe
from gitmesh.trust.secret import Secret

_REGISTRY = "registry"
_REGISTRY_FIRST = (
    "the image needs a registry, so a real run first adds the mesh's own, with a public name, on "
    "{node}; `gitmesh add registry --node {node} --dry-run` shows that plan, and --image selects another "
    "registry"
)
_INCOMPLETE = "The image's source differs from its commit; the release's output has the details."
_OTHER_OPTIONS = "The build options differ from those of the previous image."
_OTHER_HEALTH = "The image's HEALTHCHECK differs from that of the previous image."


def release_source(request: ReleaseRequest, listener: AddListener) -> ReleaseResult:
    """Decide, check, build, push and publish. The mesh changes only after the push. Raises CommandError."""
    service, clone = request.service, OperatorClone(request.service.folder)
    require_real_mesh(service.folder, "release")
    if_interrupted("nothing was deployed")
    check_options(request.image_options)
    engine = find_engine(request.engine)
    base, head = _update_clone(clone, request)
    require_upgraded(head)
    if not is_dry_run():
        remember_mesh(request.source, service.name, service.folder)
    intent = decide_update(request, head) or decide_first_release(request, head, _open_tree(base))
    listener.show_notes(intent.notes)
    release = _Release(intent.request, intent.action, listener, engine, clone)
    try:
        if intent.action is ReleaseAction.UPDATE:
            result = release.update_services(base, head, intent.services)
        else:
            result = release.create_service(base, head)
    except DryRunError as stopped:
        drafted = stopped.checkout.with_files(stopped.changes)
        release.check_source(drafted)
        listener.show_notes(literal_reference_warnings(head.mesh, drafted.mesh))
        raise
    return replace(result, warnings=release.warnings)


def _update_clone(clone: OperatorClone, request: ReleaseRequest) -> tuple[Base, Checkout]:
    base = prepare_clone(clone, pull_request=request.service.pull_request)
    return base, open_mesh(clone.folder, base.commit).require_settings()


def _open_tree(base: Base) -> Checkout:
    if base.is_simulated:
        return base.open_working_tree(quiet=True).require_settings()
    return open_for_images(base.clone.folder)


def _undeployed_registry(tree: Checkout, repository: str) -> str | None:
    id_ = tree.mesh.registries.get(registry_of(repository), Registry()).assignment
    return None if id_ in tree.record.assignments else id_


class _Upload(Struct):
    """The push of an image to a repository. `checkout` can query that repository with the same login."""

    engine: BuildEngine
    repository: str
    login: Secret | None
    checkout: Checkout
    pushed: str | None = None

    @classmethod
    def to(cls, repository: str, engine: BuildEngine, checkout: Checkout) -> _Upload:
        host = registry_of(repository)
        login = find_push_login(checkout, host)
        mesh = with_logins(checkout, {host: login} if login else {})
        return cls(engine, repository, login, replace(checkout, mesh=mesh))

    def push(self, image: BuiltImage, listener: AddListener) -> str:
        listener.progress(f"pushing {self.repository}:{image.tag}")
        digest = self.push_tag(image, image.tag)
        self.pushed = f"{self.repository}:{image.tag}@{digest}"
        return digest

    def push_tag(self, image: BuiltImage, tag: str) -> str:
        try:
            return self.engine.push(image, f"{self.repository}:{tag}", self.login)
        except PushDeniedError as error:
            raise denied_login_error(error, self.checkout, registry_of(self.repository), self.login) from None
        except RegistryUnreachableError as error:
            raise registry_down_error(error.message, self.checkout, registry_of(self.repository)) from None
        except UnreportedDigestError as unreported:
            try:
                return digest_of_build(f"{self.repository}:{tag}", image.id, self.checkout.mesh.registries)
            except RegistryError as error:
                problem = (
                    f"{unreported.message}, so nothing was deployed\nasking the registry failed: {error}"
                )
                raise CommandError(problem, error.command) from None

    def pinned_image(self, lines: Sequence[ImageLine]) -> RemoteImage | None:
        """Return the last release's image, or None if the registry does not show it."""
        line = next((each for each in lines if each.keys[0] == "containers"), lines[0])
        if line.digest:
            with suppress(RegistryError):
                pinned = f"{line.repository}:{line.tag}@{line.digest}"
                return lookups.inspect(pinned, self.checkout.mesh.registries)
        return None

    def require_lookups(self) -> None:
        if why := why_unavailable(self.checkout.mesh.registries):
            raise CommandError(f"cannot verify a pushed image: {why}", install_command("skopeo"))


class _Release(Struct, frozen=True):
    request: ReleaseRequest
    action: ReleaseAction
    listener: AddListener
    engine: BuildEngine
    clone: OperatorClone
    warnings: list[str] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    """What the commit and its pull request say about the warnings, which nobody sees in CI."""

    @property
    def _options(self) -> ReleaseOptions:
        return ReleaseOptions(self.request, self.listener)

    def update_services(self, base: Base, head: Checkout, services: Sequence[Assignment]) -> ReleaseResult:
        """Give existing services the new image. Whatever can fail early is checked before the build."""
        request, ids = self.request, [each.id for each in services]
        for id_ in (each.id for each in services if each.stopped):
            self._warn(f"{id_} is stopped, and runs this release after `gitmesh resume {id_}`")
        lines = self._lines(head, pin_owners(head, services))
        edited = {line.assignment.at.file if line.assignment else line.file for line in lines}
        drafted = self._options.apply(head, services, lines, None)
        edited |= changed_paths(head, drafted)
        require_separable(base, MeshChange("", {path: head.files.get(path) for path in edited}))
        if is_dry_run():
            stop_before_build(
                head, with_provisional_image(drafted, self._lines(drafted, pin_owners(head, services)))
            )
        for silent in silent_node_warnings(head, services):
            self._warn(silent)
        require_registry(head, lines[0].repository)
        upload = _Upload.to(lines[0].repository, self.engine, head)
        upload.require_lookups()
        for line in refuse_credentials(drafted, changed_paths(head, drafted), base.commit):
            self._warn(line.removeprefix("warning: "))
        if warning := replaced_secret_warning(head, drafted):
            self._warn(warning)

        previous = upload.pinned_image(lines)
        if previous:
            self._remark(changed_options_warning(request.source, previous, self.engine.name), _OTHER_OPTIONS)
        nodes = [require_node(head.mesh, each.node) for each in services]
        image = self._build(head, nodes, [drafted.mesh.assignments.get(each.id, each) for each in services])
        if previous and self._keeps_own_health(head, services[0], lines):
            self._remark(changed_health_warning(previous, image.facts, lines[0].file), _OTHER_HEALTH)
        base, head = _update_clone(self.clone, request)  # main may have changed during the build
        services = [each for each in head.mesh.assignments.values() if each.id in ids]
        if len(services) != len(ids):
            raise CommandError(f"{request.service.name} was moved or removed during the build", "git log")
        owners = pin_owners(head, services)
        current = self._lines(head, owners)
        refuse_newer_pins(request.source, before=lines, now=current)
        after = self._options.apply(head, services, current, image.facts)
        digest, lines = upload.push(image, self.listener), self._lines(after, owners)
        pins = self._pin(after, lines, upload, image, digest)
        changes = {path: after.files.get(path) for path in changed_paths(head, after)} | pins
        tag = image.tag if pins else lines[0].tag
        notes = find_release_notes(request.source, current[0].tag) if pins else ReleaseNotes()
        notes = replace(notes, remarks=[*notes.remarks, *self.remarks])
        title = notes.extend_title(f"Release {request.service.name} {tag}")
        label = ReleaseLabel.of(ids, lines, request.source, has_options=bool(changed_paths(head, after)))
        change = MeshChange(
            title,
            changes,
            pull_request=request.service.pull_request,
            label=str(label),
            details=notes.as_text(),
        )
        try:  # the plan needs the digest, which only the push reveals
            change = review_change(base, change)
        except CommandError as error:
            error.message += f"\nthe image stays in its registry as {upload.repository}:{image.tag}"
            raise
        with nullcontext() if change.pull_request else preparing_git_host(self.clone.folder):
            proposal = publish(base, change)
        if changes and not proposal:
            self.listener.pushed(title)
        closed = self._supersede(base, label, proposal)
        if proposal or closed:
            self._keep_proposed(upload, image, proposal, closed)
        resolution = after.resolve()[0]
        return ReleaseResult(
            services=ids,
            image=f"{upload.repository}:{tag}@{digest}",
            is_changed=bool(changes),
            addresses=[site.url for each in ids if (site := Site.of(resolution, each))],
            pull_request=proposal,
        )

    def create_service(self, base: Base, head: Checkout) -> ReleaseResult:
        """Add the service, with a module that the operator wrote or one that follows from the image."""
        request, tree = self.request, _open_tree(base)
        if proposed := find_proposed(request.service, base, head, self.listener, self._module_changes):
            self._warn("nothing was built, because the service is already proposed; release after the merge")
            return ReleaseResult(added=proposed, pull_request=proposed.pull_request)
        repository = self._first_repository(tree)
        try:
            node = self._check_service(head, tree, repository)
        except DryRunError as stopped:
            if repository is None:
                node_name = registry_node(tree, request.service.node or "NODE")
                stopped.notes = [*stopped.notes, _REGISTRY_FIRST.format(node=node_name)]
            raise
        if repository and not _undeployed_registry(tree, repository):
            require_registry(tree, repository)
        image = self._build(tree, [node])
        self._check_image(tree, repository, image)
        name, (_, current) = request.service.name, _update_clone(self.clone, request)
        if current.assignments_of(name):
            raise CommandError(f"{name} was added during the build", f"gitmesh history {name}")

        registry = self._missing_registry(tree, repository, node)
        if registry and (waiting := self._add_registry(registry)):
            return ReleaseResult(added=waiting, pull_request=waiting.pull_request)
        tree = open_for_images(self.clone.folder)
        repository = self._first_repository(tree)
        assert repository is not None
        upload = _Upload.to(repository, self.engine, tree)

        try:
            added = self._add(tree, node, upload, image)
        except CommandError as error:
            if registry and upload.pushed is None:
                error.message += (
                    f"\nonly {registry} was added; it stays, and the next release uses it\n"
                    f"to remove it instead: gitmesh remove {registry} --sync"
                )
            raise
        if added.pull_request and upload.pushed:
            self._keep_proposed(upload, image, added.pull_request)
        return ReleaseResult(
            services=[f"{request.service.name}@{node.name}"],
            image=upload.pushed,
            addresses=[added.address] if added.address else [],
            pull_request=added.pull_request,
            added=added,
        )

    def _keeps_own_health(self, head: Checkout, service: Assignment, lines: Sequence[ImageLine]) -> bool:
        """Return whether a container gets the image, and its check neither follows that nor is given now."""
        container = head.mesh.modules[service.module].containers.get(configured_container(lines) or "")
        return bool(container and container.health != "image" and self.request.image_options.health is None)

    def _module_changes(self, checkout: Checkout) -> Changes:
        return self._options.module_files(checkout, self._lines(checkout, [self.request.module]), None)

    def _first_repository(self, tree: Checkout) -> str | None:
        """Return a new service's repository, or None if it belongs in a registry that is not added yet."""
        if self.action is not ReleaseAction.CREATE:
            return self._lines(tree, [self.request.module])[0].repository
        return self.request.repository or default_repository(tree.mesh, self.request.module)

    def _check_service(self, head: Checkout, tree: Checkout, repository: str | None) -> Node:
        """Check the options that need no image, and return the new service's node."""
        request, nodes = self.request, tree.mesh.nodes
        if self.action is ReleaseAction.ASSIGN:  # it cannot be resolved while its image has no digest
            if request.service.node is None and len(nodes) != 1:
                raise UsageError(f"pass --node with one of {first_and_more(sorted(nodes))}")
            node = require_node(tree.mesh, request.service.node or min(nodes))
            self._options.check_assignment(head, tree, self._lines(tree, [request.module]), node.name)
            return node
        wanted = self._image_request(self._provisional(repository))
        return select_image_node(replace(request.service, image=wanted), self.listener, request.prompter)

    def _provisional(self, repository: str | None) -> str:
        return repository or f"{_REGISTRY}.invalid/{self.request.module}"

    def _check_image(self, tree: Checkout, repository: str | None, image: BuiltImage) -> None:
        """Refuse an image that needs further options before a registry is added for it."""
        request = self.request
        if self.action is not ReleaseAction.CREATE:
            self._options.module_files(tree, self._lines(tree, [request.module]), image.facts)
        else:
            options = request.image_options
            if request.image_prompter and options.port is None:  # it will be asked for
                options = replace(options, port=NONE, health=None)
            decide_settings(self._provisional(repository), image.facts, options, None)

    def _add(self, tree: Checkout, node: Node, upload: _Upload, image: BuiltImage) -> AddResult:
        request, service = self.request, replace(self.request.service, node=node.name)
        host = registry_of(upload.repository)
        if not tree.mesh.registries.get(host, Registry()).has_login:
            note = f"nodes have no login for {host}; for a private image, see `gitmesh help update-images`"
            self.listener.show_notes([note])
        if self.action is ReleaseAction.ASSIGN:
            upload.require_lookups()
            revised = self._options.module_files(tree, self._lines(tree, [request.module]), image.facts)
            after, digest = tree.with_files(revised), upload.push(image, self.listener)
            pins = self._pin(after, self._lines(after, [request.module]), upload, image, digest)
            write_changes(tree, {**revised, **pins})
        else:
            wanted = self._image_request(f"{upload.repository}:{image.tag}")
            push = partial(upload.push, image, self.listener)
            service = replace(service, image=replace(wanted, facts=image.facts, push=push))
        return add_service(service, self.listener, request.prompter, image_prompter=request.image_prompter)

    def _image_request(self, reference: str) -> ImageRequest:
        request, here = self.request, Path.cwd()
        command = ["gitmesh", "release", request.module, *request.build_words(here)]
        if not here.is_relative_to(self.clone.folder):
            command.append(f"--repo={self.clone.folder}")
        return ImageRequest(reference=reference, options=request.image_options, command=command)

    def _missing_registry(self, tree: Checkout, repository: str | None, node: Node) -> str | None:
        """Return the ID of the mesh's registry if it is needed and not deployed."""
        if repository is None:
            note = "the image needs a registry, so the mesh's own is added first; for another, pass --image"
            self.listener.show_notes([note])
            return f"{_REGISTRY}@{registry_node(tree, node.name)}"
        return _undeployed_registry(tree, repository)

    def _add_registry(self, id_: str) -> AddResult | None:
        """Add the mesh's registry, and return the result unless it then runs."""
        request = replace(
            self.request.service,
            name=module_of(id_),
            node=node_of(id_),
            instance_of=None,
            wishes=AssignOptions(),
            secrets={},
            variable_files=(),
            subject=f"{id_} first, to store the image of {self.request.service.name}",
        )
        added = add_service(request, self.listener, self.request.prompter)
        if added.result == "running":
            if_interrupted(f"{id_} is deployed, but the release is not")
            return None
        steps = ["gitmesh approve"] * (added.result == "awaits-approval")
        return replace(added, next=[*steps, "gitmesh release …  # the same command, once the registry runs"])

    def _lines(self, checkout: Checkout, owners: Sequence[str]) -> list[ImageLine]:
        return released_lines(checkout, owners, self.request.repository, self.request.containers)

    def _build(
        self, checkout: Checkout, nodes: Sequence[Node], services: Sequence[Assignment] = ()
    ) -> BuiltImage:
        source, replicas = self.request.source, self.request.service.wishes.added_replicas
        architecture = build_architecture(checkout, nodes, self.request.architecture, services, replicas)
        self.check_source(checkout)
        self.listener.progress(
            f"building {source.dockerfile} for linux/{architecture} with {self.engine.name}"
        )
        return self.engine.build(source, self.request.service.name, architecture)

    def check_source(self, checkout: Checkout) -> None:
        """Refuse a build that would copy the given secrets, and warn about other surprises in its source."""
        source = self.request.source
        refuse_secret_files(source, self.engine.name, self._files_with_secrets(checkout))
        given = [*self._secret_files, *self.request.service.variable_files]
        exposure = private_file_warning(source, self.engine.name, given)
        for warning in filter(None, (source.git_warning(), exposure)):
            self._warn(warning)
        for warning in incomplete_source_warnings(source):
            self._remark(warning, _INCOMPLETE)

    @property
    def _secret_files(self) -> list[Path]:
        return [*self.request.secret_files, *(each.file for each in self.request.source.secrets if each.file)]

    def _files_with_secrets(self, checkout: Checkout) -> list[Path]:
        module = checkout.mesh.modules.get(self.request.module)
        public, loaded = module.exceptions if module else (), self.request.service.variable_files
        return [*self._secret_files, *(each for each in loaded if holds_credentials(each, public))]

    def _pin(
        self, checkout: Checkout, lines: Sequence[ImageLine], upload: _Upload, image: BuiltImage, digest: str
    ) -> dict[str, bytes]:
        """Return the files that pin the pushed digest, once the registry confirms it.

        A line that has the digest keeps its tag, because another tag would restart the service.
        """
        # `ReleaseOptions` has compared the image's volumes with this container.
        compared, decided = ("containers", configured_container(lines)), declared_volumes(image.facts.config)
        lines = [
            replace(each, mounted=(*each.mounted, *decided)) if each.keys == compared else each
            for each in lines
            if each.digest != digest
        ]
        with_login = replace(
            checkout, mesh=replace(checkout.mesh, registries=upload.checkout.mesh.registries)
        )
        lookup = partial(set_image, tag=image.tag, digest=digest)
        found = look_up_images(with_login, lines, lookup, lambda _: None)
        if found.errors:
            _, error = found.errors[0]
            raise CommandError(
                f"cannot verify the pushed image, so it was not deployed: {error}", error.command
            )
        for update in found.updates:
            for text in (*update.stale, *update.risks.values()):
                self._warn(f"{update.line.owner}.{update.line.keys[1]}: {text}")
        return updated_definitions(checkout, found)

    def _supersede(self, base: Base, label: ReleaseLabel, proposal: PushedBranch | None) -> list[str]:
        """Close the pull requests that this release replaces, and return their branches."""
        if base.branch != "main" or (proposal and proposal.problem):
            return []
        others = supersede_releases(self.clone, label, proposal.branch if proposal else None)
        self.listener.show_notes([f"closed the earlier release {each.url}" for each in others.closed])
        for warning in others.warnings:
            self._warn(warning)
        return [each.branch for each in others.closed]

    def _keep_proposed(
        self, upload: _Upload, image: BuiltImage, proposal: PushedBranch | None, closed: Sequence[str] = ()
    ) -> None:
        registries = upload.checkout.mesh.registries
        if id_ := registries.get(registry_of(upload.repository), Registry()).assignment:
            push_tag = partial(upload.push_tag, image)
            branch = proposal.branch if proposal else None
            mark_proposal(self.clone, branch, upload.repository, registries, push_tag, closed=closed)
            for note in update_notes(upload.checkout, [module_of(id_)]):
                self._warn(f"an older registry module deletes unmerged images after `keep-days`: {note}")

    def _remark(self, warning: str | None, remark: str) -> None:
        if warning:
            self._warn(warning)
            if remark not in self.remarks:
                self.remarks.append(remark)

    def _warn(self, text: str) -> None:
        if text not in self.warnings:
            self.warnings.append(text)
            warn(safe(f"warning: {text}"))
