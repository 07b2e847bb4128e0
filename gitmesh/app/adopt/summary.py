"""Build the entries of the adoption report (schemas/edited.json) and the next steps."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from gitmesh.app.adopt.assignments import awaited_databases
from gitmesh.app.adopt.draft import draft_options
from gitmesh.app.adopt.matching import STOPPED_REASON
from gitmesh.app.remote.access import with_route
from gitmesh.core.adopt.assignment import Adoption
from gitmesh.core.adopt.inspect_output import RunningContainer
from gitmesh.core.adopt.recognize import UnrecognizedContainer
from gitmesh.core.adopt.takeover_plan import takeover_changes
from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.mesh import Json, Mesh


def describe_adoption(
    node: str, adoption: Adoption, declared: Mapping[str, AssignmentSpec] | None, repo: Path
) -> Json:
    """Return an adoption's report entry. `declared` is None if the mesh does not resolve."""
    id_ = f"{adoption.module}@{node}"
    containers = [{"name": each.name, "engine": each.engine} for each in adoption.containers.values()]
    entry = {"assignment": id_, "containers": containers, "against": list(adoption.blockers)}
    if adoption.blockers:
        return entry
    unbound = [
        f"{running.mounts[path].source}, mounted at {path} in {running.name}, is not adopted"
        for running, path in (adoption.unbound if declared is None else ())
    ]
    return entry | {
        "stays": {**adoption.place, **adoption.values, **({"as": adoption.as_} if adoption.as_ else {})},
        "first": [with_route(each, node, repo) for each in adoption.required_steps],
        "notes": [*dict.fromkeys(adoption.notes), *unbound],
        "changes": None if declared is None else list(takeover_changes(declared[id_], adoption.containers)),
    }


def describe_unadopted(
    mesh: Mesh,
    left: UnrecognizedContainer,
    running: Sequence[RunningContainer],
    adopted: Mapping[str, Adoption],
) -> Json:
    """Return the report entry for a container that was not adopted, with the ways to adopt it."""
    container = left.container
    ways = [
        {"text": "to use an existing module", "options": f"--match {container.name}={each}"}
        for each in left.modules or ("MODULE",)
    ]
    ways.append({"text": "to draft a new module", "options": draft_options(mesh, container, running)})
    if files := container.labels.get("com.docker.compose.project.config_files"):
        command = f"gitmesh import compose {shlex.join(files.split(','))}"
        ways.append({"text": "or, to get a route and use the mesh's database", "command": command})
    for id_, adoption in adopted.items() if container.project else ():
        if any(one.project == container.project for one in adoption.containers.values()):
            undo = f"gitmesh remove {id_}"
            ways.append(
                {"text": f"before that, because {id_} covers part of the same project", "command": undo}
            )
    return {"name": container.name, "engine": container.engine, "why": left.why, "ways": ways}


def describe_skipped(containers: Iterable[RunningContainer]) -> Iterator[Json]:
    """Yield report entries for stopped containers and those started by `compose run`."""
    for each in containers:
        if not each.is_managed and (each.runs or not each.is_one_off):
            why = (
                "the container was started by `compose run`; stop it before the takeover"
                if each.runs
                else STOPPED_REASON
            )
            yield {"name": each.name, "engine": each.engine, "why": why, "ways": []}


def ordered_takeover_command(
    mesh: Mesh, node: str, adopted: Iterable[Adoption], used: Collection[str]
) -> str | None:
    """Return the command that takes over the containers, `used` modules last, or None if there are none.

    Services that wait for a database are omitted, because the copy command stops them.
    """
    from gitmesh.host.runtimes.podman.foreign_containers import takeover_command

    ordered = sorted(adopted, key=lambda each: each.module in used)
    ended = (each for each in ordered if not awaited_databases(mesh, f"{each.module}@{node}"))
    container = [container for each in ended for container in each.containers.values()]
    return takeover_command(container) if container else None


def next_steps(mesh: Mesh, node: str, adopted: Sequence[Adoption], take_over: str | None) -> Iterator[str]:
    """Yield the instructions for the operator to follow after deployment."""
    copied = [each.module for each in adopted if awaited_databases(mesh, f"{each.module}@{node}")]
    if any(one.engine == "docker" for each in adopted for one in each.containers.values()):
        yield f"Docker's firewall may block the mesh's ports; to check, run on {node}: sudo gitmesh doctor"
    if take_over:
        yield (
            f"after deployment, {node} pulls the images and waits; the old containers keep "
            "running and no data is moved"
        )
        yield f"when you are ready to switch, run on {node}: {take_over}"
        yield "this recreates each container once, with its data (see `gitmesh help adopt-containers`)"
    for module in copied:
        yield (
            f"once {module}@{node} is deployed, `gitmesh status` prints the command that stops the old "
            "containers and copies the database (see `gitmesh help adopt-containers`)"
        )
