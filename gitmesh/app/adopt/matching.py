"""Read a node's containers and match them to modules."""

from __future__ import annotations

import json
import shlex
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from gitmesh.app.adopt.draft import DRAFT_PREFIX, draft_module_file
from gitmesh.app.adopt.guards import (
    existing_data_warnings,
    idle_servers,
    imported_projects,
    lost_peer_warnings,
    missing_servers,
    require_whole_draft,
    unrelated_containers,
)
from gitmesh.app.adopt.server import database_containers, replaced_redis, unnamed_servers
from gitmesh.app.errors import CommandError, UsageError, did_you_mean
from gitmesh.app.images.registry_logins import with_logins
from gitmesh.app.workspace.arguments import require_module
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.adopt.assignment import Adoption, adopt
from gitmesh.core.adopt.inspect_output import InspectOutputError, RunningContainer, parse_inspect_output
from gitmesh.core.adopt.recognize import UnrecognizedContainer, recognize
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Json, Module
from gitmesh.repo.git.path_grammar import IMPORT_RECORD

STOPPED_REASON = (
    "the container is stopped; if the mesh does not run this service yet, start it and inspect again"
)


def read_containers(source: Path | None) -> tuple[RunningContainer, ...]:
    """Parse the inspect output in `source` ("-" for standard input), or inspect this machine if None."""
    if source is None:
        from gitmesh.host.node.programs import ContainerError
        from gitmesh.host.runtimes.podman.foreign_containers import list_local_containers

        try:
            return list_local_containers(stopped=True)
        except ContainerError as failed:
            raise CommandError(str(failed)) from None
    try:
        blob = sys.stdin.buffer.read() if source == Path("-") else source.read_bytes()
        if blob.strip() in (b"", b"[]"):
            raise UsageError(
                f"{source} lists no containers\n"
                "  check that ssh connected and that `docker ps` lists containers"
            )
        if b"\nservices:" in b"\n" + blob:
            raise UsageError(
                f"{source} is a compose file", f"gitmesh import compose {shlex.quote(str(source))}"
            )
        return parse_inspect_output(json.loads(blob), stopped=True)
    except FileNotFoundError:
        raise UsageError(f"{source} does not exist") from None
    except (ValueError, InspectOutputError) as error:
        # JSON parser errors can quote the input, which contains secrets.
        why = (
            str(error)
            if isinstance(error, InspectOutputError)
            else (
                "the input is not valid JSON\n"
                "  pass the complete output of `docker inspect $(docker ps -q)`, without a login banner"
            )
        )
        raise UsageError(f"{source}: {why}") from None


def parse_matches(pairs: Iterable[str], inspected: Sequence[RunningContainer]) -> dict[str, str]:
    """Parse --match options into a map from running container to module. Raises `UsageError`."""
    running = [each for each in inspected if each.runs]
    names, matches = [each.name for each in running], {}
    for each in pairs:
        container, equals, module = each.partition("=")
        if not equals or (module in names and container not in names):
            raise UsageError("--match takes CONTAINER=MODULE, in that order")
        if container not in names:
            if any(one.name == container for one in inspected):
                raise UsageError(f"{container}: {STOPPED_REASON}")
            meant = next((one.name for one in running if one.service_name == container), container)
            raise UsageError(f"no running container is named `{container}`{did_you_mean(meant, names)}")
        matches[container] = module
    return matches


def draft_missing_modules(
    checkout: Checkout, node: str, matches: Mapping[str, str], inspected: Sequence[RunningContainer]
) -> tuple[dict[str, bytes], list[Json]]:
    """Draft the matched modules that the mesh lacks. Return their files and their report entries."""
    files, drafted = {}, []
    for name in sorted(set(matches.values()) - checkout.mesh.modules.keys()):
        containers = [each for each in inspected if each.runs and matches.get(each.name) == name]
        # If existing modules cover all these containers, a similar name is probably a typo.
        is_near = (
            did_you_mean(name, list(checkout.mesh.modules))
            and not name.startswith(DRAFT_PREFIX)
            and not recognize(checkout.mesh, containers, {}).rest
        )
        if f"modules/{name}" in checkout.mesh.broken or is_near:
            require_module(checkout.mesh, name)
        files[f"modules/{name}/module.yaml"], entry = draft_module_file(
            with_logins(checkout), node, name, containers
        )
        require_whole_draft(name, containers, inspected, matches)
        drafted.append(entry)
    return files, drafted


def match_containers(
    checkout: Checkout, node: str, running: Sequence[RunningContainer], matches: Mapping[str, str]
) -> tuple[list[Adoption], list[UnrecognizedContainer]]:
    """Match running containers to modules. Return the adoptions and the containers that are not adopted.

    A server that an import turned into a requirement is in neither list: the mesh has its own server, which
    must not be placed on the old server's directory.
    """
    mesh, projects = checkout.mesh, imported_projects(checkout)
    imported = {
        module: containers.values()
        for module, containers in recognize(mesh, running, matches, projects).modules.items()
        if is_imported_module(checkout, module)
    }
    copied = {
        (module, name): server
        for module, containers in imported.items()
        for name, server in database_containers(mesh, mesh.modules[module], containers, running)
        if server.name not in matches
    }
    old_redis = [
        each
        for of, containers in imported.items()
        for each in replaced_redis(mesh.modules[of], containers, running)
    ]
    replaced = [*copied.values(), *(each for each in old_redis if each.name not in matches)]
    served = {module for module, _ in copied}
    stopped = [(mesh.modules[name], project) for name, project in projects.items() if name not in served]
    unnamed = unnamed_servers(running)
    idle = list(idle_servers(stopped, [each for each in running if each.name in unnamed], matches))
    replaced += (each.container for each in idle)
    found = recognize(mesh, (each for each in running if each not in replaced), matches, projects)
    adoptions: list[Adoption] = []
    for name, containers in found.modules.items():
        databases, is_imported = (
            [each for of, each in copied if of == name],
            is_imported_module(checkout, name),
        )
        adoption = adopt(
            mesh, mesh.nodes[node], mesh.modules[name], containers, databases, is_imported=is_imported
        )
        if others := unrelated_containers(checkout, node, adoption, projects.get(name), matches):
            without = [each for each in running if each not in containers.values()]
            adoptions, rest = match_containers(checkout, node, without, matches)
            return adoptions, [*others, *rest]
        if is_imported:
            adoption.blockers += _unmounted_volumes(mesh.modules[name], adoption, matches)
            adoption.blockers += missing_servers(mesh, node, adoption, running, matches)
        adoption.required_steps += lost_peer_warnings(mesh.modules[name], adoption, running, unnamed)
        adoption.required_steps += existing_data_warnings(checkout, node, adoption)
        adoptions.append(adoption)
    return adoptions, [*idle, *found.rest]


def _unmounted_volumes(module: Module, adoption: Adoption, matched: Collection[str]) -> Iterator[str]:
    """Yield an objection for each named volume that an imported module does not mount.

    An import includes every volume in its Compose file, so nobody chose to leave this data behind, unless the
    operator `matched` the container explicitly.
    """
    mounted = {each.name: module.containers[name].mounts for name, each in adoption.containers.items()}
    for running, path in adoption.unbound:
        mount = running.mounts[path]
        is_data = (
            mount.volume and mount.writable and not mount.is_anonymous and path not in mounted[running.name]
        )
        if is_data and running.name not in matched:
            yield (
                f"{running.name} mounts {mount.source} at {path}, but the module does not; mount a directory "
                f"there in modules/{module.name}/module.yaml, or leave the data behind: --match "
                f"{running.name}={module.name}"
            )


def earlier_attempt_warnings(
    checkout: Checkout, node: str, adoption: Adoption, adoptions: Sequence[Adoption]
) -> Iterator[str]:
    """Yield warnings about earlier attempts: the module on another node, or another import without data."""
    for other in checkout.assignments_of(adoption.module):
        if other.node == node:
            continue
        if other.id not in checkout.record.assignments:
            undo = f"gitmesh remove {other.module}@{other.node}"
            yield f"{other.id} is also assigned but not deployed; if that was the wrong node, run: {undo}"
        elif is_imported_module(checkout, other.module):
            undo = f"gitmesh remove {other.module}@{node}"
            yield f"{other.id} is already deployed; if these containers run on {other.node}, run: {undo}"
    images = {repository(each.image) for each in adoption.containers.values()}
    for name in sorted(checkout.mesh.modules.keys() - {each.module for each in adoptions}):
        id_, own = f"{name}@{node}", checkout.mesh.modules[name].containers.values()
        is_new = id_ in checkout.mesh.assignments and id_ not in checkout.record.assignments
        is_empty = is_new and not checkout.mesh.assignments[id_].place
        if (
            is_empty
            and is_imported_module(checkout, name)
            and {repository(each.image) for each in own} <= images
        ):
            yield (
                f"{id_} uses the same images and would start without data; to give it the data instead, "
                f"remove {adoption.module}@{node} (and its module, if drafted) and adopt again with --match"
            )


def is_imported_module(checkout: Checkout, module: str) -> bool:
    """Return whether `gitmesh import compose` created the module."""
    return f"modules/{module}/{IMPORT_RECORD}" in checkout.files
