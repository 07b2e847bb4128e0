"""Draft a module for running containers that match no existing module."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from gitmesh.app.adopt.server import contract_of
from gitmesh.app.errors import CommandError, UsageError, install_command
from gitmesh.composefile.common.ledger import Disposition, Topic, plaintext_warning
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.emit.module_yaml import format_document
from gitmesh.composefile.read.from_containers import project_from_containers
from gitmesh.core.adopt.assignment import reserved_public_ports
from gitmesh.core.adopt.inspect_output import RunningContainer
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.credentials.words import to_module_name
from gitmesh.images.registry import RegistryError, RemoteImage, full_image_name, inspect, why_unavailable

DRAFT_PREFIX = "our-"
"""The prefix of a suggested draft name if a module already has the project's name."""


def draft_module_file(
    mesh: Mesh, node: str, name: str, running: Sequence[RunningContainer]
) -> tuple[bytes, Json]:
    """Return the drafted module.yaml and its entry for the adoption report. Raises `CommandError`."""
    if to_module_name(name) != name:
        raise UsageError(
            f"`{name}` is not a valid module name\n  use a name such as `{to_module_name(name)}`"
        )
    images = _inspect_images(mesh, running)
    project = project_from_containers(
        name, [(each, images[full_image_name(each.image)].config) for each in running]
    )
    done = draft_module(project, name, mesh, images=images)
    if done.leaked_secret_at:
        raise CommandError(
            f"module `{name}` would contain a secret from a running container; nothing was written\n"
            "write the module manually, or create it with `gitmesh import compose`"
        )
    insisted = reserved_public_ports(mesh, node, name)
    for port in done.module["requires"].values():
        if port.get("number") in insisted:
            del port["number"]
            port.pop("reach", None)
    entry: dict[str, Json] = {
        "module": name,
        "containers": [each.name for each in running],
        "notes": [
            "each image is pinned to its tag's current digest, which may be newer than the running image",
            plaintext_warning(name, ["module.yaml"]),
        ],
        # A takeover removes the old container before the new one can fail to start.
        "first": [
            f"{each.about}: {each.message}"
            for each in done.ledger.with_outcome(Disposition.ASKS)
            if each.topic in (Topic.NEEDS_SHELL, Topic.LOST_HOSTNAME, Topic.DOCKER_ONLY)
        ],
        "left_out": [f"{each.about}: {each.message}" for each in done.ledger.with_outcome(Disposition.LEFT)],
    }
    entry["first"] += [
        f"the service depends on `{each}`, which the draft lacks; if it is needed, remove the draft and its "
        "assignment, start that container and include it with --match"
        for each in sorted(
            {part for one in running for part in one.depends_on} - {one.service_name for one in running}
        )
    ]
    return format_document(done.module), entry


def _inspect_images(mesh: Mesh, running: Sequence[RunningContainer]) -> Mapping[str, RemoteImage]:
    """Fetch the containers' image metadata from their registries, by full image name."""
    if why := why_unavailable(mesh.registries):
        raise CommandError(f"cannot read the images' default settings: {why}", install_command("skopeo"))
    try:
        return {
            name: inspect(name, mesh.registries) for name in {full_image_name(each.image) for each in running}
        }
    except RegistryError as error:
        raise CommandError(f"{error}; nothing was written", error.command) from None


def draft_options(mesh: Mesh, container: RunningContainer, running: Sequence[RunningContainer]) -> str:
    """Return --match options that draft a module from a container and its project or network's databases."""
    together = [
        each
        for each in running
        if each.belongs_with(container) and (each.project or each == container or contract_of(each))
    ]
    name = to_module_name(container.project or container.name)
    name = f"{DRAFT_PREFIX}{name}" if name in mesh.modules else name
    return " ".join(f"--match {each.name}={name}" for each in together or [container])
