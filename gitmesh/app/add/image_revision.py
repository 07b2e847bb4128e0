"""Compare an existing module with an image and its options, and apply the difference or refuse it."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.add.called_services import with_called_services
from gitmesh.app.add.image_mapping import parse_mappings, written_mappings
from gitmesh.app.add.image_module import (
    called_services,
    command_notes,
    hide_credentials,
    mapping_notes,
    module_document,
    module_files,
    refuse_unmapping,
    with_kept_parts,
    with_mappings,
    written_settings,
)
from gitmesh.app.add.image_request import NONE, BackingService, ImageOptions
from gitmesh.app.add.image_settings import ImageSettings, revise_settings, undecided_volumes
from gitmesh.app.errors import RefusedError, UsageError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.catalogue.bundled import module_path
from gitmesh.composefile.emit.module_yaml import format_document
from gitmesh.core.model.container_settings import settings_of
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import At
from gitmesh.core.model.wording import first_and_more
from gitmesh.images.registry import RemoteImage
from gitmesh.repo.load.http_shorthand import expand_http
from gitmesh.repo.load.override import OVERRIDE, merge_patch
from gitmesh.repo.yaml.document import read

_COMMENT = re.compile(rb"(?:^|\s)#")
_PRIVATE_REDIS_WARNING = (
    "warning: the shared queue replaces the private Redis, whose waiting and scheduled jobs are not carried "
    "over; let the workers finish them first"
)


class ModuleRevision(Struct, frozen=True):
    """The `files` that give a module its options, and `notes` for the confirmation. Both may be empty."""

    files: Mapping[str, bytes] = {}
    notes: Sequence[str] = ()


class ExistingModule(Struct, frozen=True, kw_only=True):
    """The valid module `name`, whose `container` runs the image."""

    checkout: Checkout
    name: str
    container: str
    service: str
    node: str | None
    """Only `service` may change, and only on this node if there is one."""
    environment: str
    """Where `service` will run if it is new."""
    adds_replicas: bool = False

    def revise(self, options: ImageOptions, seen: RemoteImage | None) -> ModuleRevision:
        """Return the change that the options need. `seen` is None before the build. Raises UsageError."""
        path, written = self._definition()
        current = written_settings(written, self.container)
        environment = next(
            (each.environment for each in self.checkout.assignments_of(self.service)), self.environment
        )
        options = with_called_services(self.checkout.mesh, options, environment, current.services)
        called = called_services(written).values()
        options = replace(options, services=[each for each in options.services if each not in called])
        wanted = revise_settings(current, options, seen or RemoteImage(digest=""))
        if BackingService.REDIS in {*wanted.backing} - {*current.backing}:
            has_replicas = any(each.replicas for each in self.checkout.assignments_of(self.name))
            wanted = replace(wanted, has_disposable_queue=has_replicas or self.adds_replicas)
        if seen and (undecided := undecided_volumes(wanted, seen)):
            keep = " ".join(f"--volume {each}" for each in undecided)
            raise UsageError(
                f"the image keeps data in {', '.join(undecided)}, which {path} does not mount, "
                "so it would be lost at each start; nothing was deployed\n"
                f"pass {keep} to keep the data, or --volume none to discard it; either is needed only once"
            )
        application = written["containers"][self.container]
        has = {name: each.text for name, each in written_mappings(application).items()}
        given = parse_mappings(options.mappings)
        refuse_unmapping(wanted, given)
        texts = {name: text for name, text in given.items() if has.get(name, NONE) != text}
        if replace(wanted, entrypoint=()) == current and not texts:
            return ModuleRevision()

        generate = partial(module_document, self.name, application["image"])
        before = generate(current)
        obstacle = self._why_not_editable(path, with_kept_parts(before, written) == written)
        # An edited module may have requirements that no option describes.
        readable = _with_requirements(written, generate(wanted)) if obstacle else generate(wanted)
        wanted = with_mappings(wanted, texts, self.checkout, readable)
        after = generate(wanted)
        loses_redis = BackingService.REDIS in {*current.backing} - {*wanted.backing}
        warnings = [_PRIVATE_REDIS_WARNING] if loses_redis else []
        if obstacle:
            before = _without_variables(before, texts.keys() - has.keys())
            raise UsageError(
                f"{path} differs from these options, and {obstacle}; nothing was deployed\n"
                + hide_credentials("\n".join((*self._instructions(before, after), *warnings)), wanted)
            )
        mapped = {name: each for name, each in wanted.mapped.items() if name in texts}
        self._refuse_settings_of(
            written_mappings(next(iter(after["containers"].values()))).keys() - has.keys()
        )
        files = module_files(self.checkout, with_kept_parts(after, written))
        notes = [f"the options change {path}", *mapping_notes(mapped), *_changed_commands(current, wanted)]
        return ModuleRevision(files, [*notes, *warnings])

    def _refuse_settings_of(self, variables: Collection[str]) -> None:
        """Raise RefusedError if the operator has set one of the `variables`, perhaps from a sample file."""
        mesh = self.checkout.mesh
        for service in self.checkout.services_running(self.name):
            settings = (each for each in settings_of(mesh, service) if each.key.section == "env")
            if clashing := [each for each in settings if each.key.name in variables]:
                lines = [f"{each.at.file} sets {each.key.text}" for each in clashing]
                own = (each.key.text for each in clashing if each.key.text in service.values)
                commands = [f"gitmesh set {service.id} {key} --unset" for key in own]
                raise RefusedError(
                    "\n".join(
                        (*lines, "the options fill the same variables, so remove these settings first")
                    ),
                    " && ".join((*commands, "gitmesh sync --commit")),
                )

    def _definition(self) -> tuple[str, Json]:
        """Return the file to edit, and the module with any override of a vendored definition."""
        files, main = self.checkout.files, module_path(self.name)
        path = main if main in files else next(each for each in files if each.endswith(f"/{main}"))
        document, override = read(path, files[path])[0], f"modules/{self.name}/{OVERRIDE}"
        if override in files:
            return override, merge_patch(document, read(override, files[override])[0] or {})
        return path, document

    def _why_not_editable(self, path: str, is_as_generated: bool) -> str:
        running = self.checkout.services_running(self.name)
        if others := [e.id for e in running if e.module != self.service or self.node not in (None, e.node)]:
            return f"a change would also affect {first_and_more(sorted(others))}"
        is_own = path == module_path(self.name) and not _COMMENT.search(self.checkout.files[path])
        return "" if is_own and is_as_generated else "it has been edited"

    def _instructions(self, before: Json, after: Json) -> Iterator[str]:
        yield "omit the options that differ, or make this change in the file and commit it:"
        if added := _added(before, after):
            yield from (f"  {line}" for line in format_document(added).decode().splitlines())
        yield from (f"  # remove {key}" for key in _removed(before, after))
        if (main := next(iter(after["containers"]))) != self.container:
            yield f"  # in this module, `{main}` is named `{self.container}`"


def _with_requirements(written: Mapping[str, Json], generated: Mapping[str, Json]) -> dict[str, Json]:
    """Return the `written` module with the requirements that the options would add."""
    requires = expand_http(At(""), generated)[0]["requires"] | expand_http(At(""), written)[0]["requires"]
    return {"module": written["module"], "requires": requires}


def _without_variables(generated: dict[str, Json], names: Collection[str]) -> dict[str, Json]:
    """Return the module without usual variables that the operator has deleted, so that they count as new."""
    main, absent = next(iter(generated["containers"])), dict.fromkeys(names)
    sections = {"env": absent, "env-file": {"env": absent}}
    patch = {
        "containers": {main: {key: sections[key] for key in sections if key in generated["containers"][main]}}
    }
    patched: dict[str, Json] = merge_patch(generated, patch)
    return patched


def _changed_commands(current: ImageSettings, wanted: ImageSettings) -> list[str]:
    known = set(command_notes(replace(current, entrypoint=wanted.entrypoint)))
    return [each for each in command_notes(wanted) if each not in known]


def _added(before: Json, after: Json) -> Json:
    """Return the entries of the map `after` that `before` lacks or has with another value."""
    if not (isinstance(before, dict) and isinstance(after, dict)):
        return after
    changed = {
        key: _added(before.get(key), value) for key, value in after.items() if before.get(key) != value
    }
    return {key: value for key, value in changed.items() if value != {}}


def _removed(before: Json, after: Json) -> Iterator[str]:
    """Yield the dotted keys that only the map `before` has."""
    if isinstance(before, dict) and isinstance(after, dict):
        yield from (key for key in before if key not in after)
        yield from (f"{key}.{each}" for key in after for each in _removed(before.get(key), after[key]))
