"""Checks that keep `node adopt` from breaking running services, inside or outside the mesh."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import product

from gitmesh.app.adopt.server import contract_of, database_containers, may_use, unnamed_servers
from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.arguments import require_module
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.composefile.reconcile.merge_edits import previous_project
from gitmesh.core.adopt.assignment import Adoption
from gitmesh.core.adopt.data_checks import database_requirements
from gitmesh.core.adopt.inspect_output import RunningContainer
from gitmesh.core.adopt.recognize import UnrecognizedContainer, is_same_service
from gitmesh.core.definition.reads import requirements_read
from gitmesh.core.model.mesh import Json, Mesh, Module
from gitmesh.repo.git.path_grammar import IMPORT_RECORD


def imported_projects(checkout: Checkout) -> dict[str, str]:
    """Map each imported module to its Compose project, or to an empty string if that was not recorded."""
    kept = {name: checkout.files.get(f"modules/{name}/{IMPORT_RECORD}") for name in checkout.mesh.modules}
    return {name: previous_project(blob) for name, blob in kept.items() if blob is not None}


def require_readable_imports(checkout: Checkout, running: Iterable[RunningContainer]) -> None:
    """Raise `CommandError` if a running project's module is invalid, because it would count as missing."""
    projects = {each.project for each in running} - {""}
    for folder in sorted(each for each in checkout.mesh.broken if each.startswith("modules/")):
        name = folder.removeprefix("modules/")
        if projects & {name, previous_project(checkout.files.get(f"{folder}/{IMPORT_RECORD}", b""))}:
            require_module(checkout.mesh, name)


def unrelated_containers(
    checkout: Checkout, node: str, adoption: Adoption, project: str | None, matched: Collection[str]
) -> list[UnrecognizedContainer]:
    """Return the adoption's containers if only their image matches the deployed or imported service.

    `project` is the Compose project of the import. `matched` holds the containers named by --match.
    """
    own = checkout.mesh.modules[adoption.module].containers
    projects = {each.project for each in adoption.containers.values() if each.project}
    is_known = project in projects or any(
        each.name in matched or is_same_service(each, adoption.module, name, own[name].image)
        for name, each in adoption.containers.items()
    )
    if not is_known and _differing_places(checkout, node, adoption):
        why = f"{adoption.module}@{node} uses the same image but is deployed with other data or ports"
        return [UnrecognizedContainer(each, why) for each in adoption.containers.values()]
    if not is_known and project and projects:
        why = f"`{adoption.module}` uses the same image but was imported from another project, `{project}`"
        return [UnrecognizedContainer(each, why, (adoption.module,)) for each in adoption.containers.values()]
    return []


def existing_data_warnings(checkout: Checkout, node: str, adoption: Adoption) -> Iterator[str]:
    """Yield a warning if the assignment is already deployed with different data directories.

    The repository does not record whether the service has run or has been waiting for these containers.
    """
    own = checkout.record.of(f"{adoption.module}@{node}").places
    if other := [name for name in _differing_places(checkout, node, adoption) if name in own]:
        yield (
            "unless `gitmesh status` shows the service waiting for these containers, it has its own data "
            f"at {', '.join(own[name] for name in other)}; commit only if you want to leave that data "
            "behind, and status then asks you to confirm the adopted data"
        )


def _differing_places(checkout: Checkout, node: str, adoption: Adoption) -> list[str]:
    """Return the requirements whose adopted directory or port differs from the deployed one."""
    record = checkout.record.of(f"{adoption.module}@{node}")
    deployed: dict[str, Json] = {**record.places, **record.ports}
    return [name for name, place in adoption.place.items() if deployed.get(name, place) != place]


def check_remaining_clients(
    adoptions: Sequence[Adoption], rest: Iterable[UnrecognizedContainer], matched: Collection[str]
) -> None:
    """Add warnings or objections to adoptions whose containers have clients that are not adopted.

    An adopted container leaves its network, so those clients can no longer resolve its name. A server is
    adopted without its application only if the operator `matched` it explicitly.
    """
    alone = [each.container for each in rest]
    staying = [*alone, *(one for each in adoptions if each.blockers for one in each.containers.values())]
    unnamed = unnamed_servers([*alone, *(one for each in adoptions for one in each.containers.values())])
    for adoption in adoptions:
        adopted = adoption.containers.values()
        for server, client in product(adopted, staying):
            if client in adopted or not may_use(client, server, unnamed):
                continue
            lost = f"{client.name} is not adopted and would no longer reach {server.name} by name"
            if contract_of(server) and client in alone and server.name not in matched:
                adoption.blockers.append(
                    f"{lost}; adopt both (see {client.name} below), or adopt only the server: --match "
                    f"{server.name}={adoption.module}"
                )
            else:
                adoption.required_steps.append(
                    f"{lost}; adopt it too, or configure it with the node's address"
                )


def require_whole_draft(
    name: str,
    drafted: Sequence[RunningContainer],
    inspected: Sequence[RunningContainer],
    matched: Collection[str],
) -> None:
    """Raise `UsageError` if the `drafted` containers use another in their project that --match omits."""
    unnamed, parts = unnamed_servers(inspected), {each.service_name for each in drafted}
    lacking = [
        peer
        for peer in inspected
        # Stopped jobs and containers left by `compose run` are not needed.
        if peer.name not in matched and peer.service_name not in parts and (peer.runs or contract_of(peer))
        if any(each.belongs_with(peer) and may_use(each, peer, unnamed) for each in drafted)
    ]
    if lacking:
        start = "".join(f"start {each.name}, " for each in lacking if not each.runs)
        options = " ".join(f"--match {each.name}={name}" for each in lacking)
        raise UsageError(
            f"`{name}` would no longer reach {', '.join(each.name for each in lacking)}; nothing was "
            f"written\n  {start}add `{options}`, or omit those containers from the inspect output if they "
            "are not needed"
        )


def lost_peer_warnings(
    module: Module, adoption: Adoption, running: Sequence[RunningContainer], unnamed: Collection[str]
) -> Iterator[str]:
    """Yield a warning for each peer container that becomes unreachable and that no requirement replaces."""
    adopted, required = adoption.containers.values(), {each.contract for each in module.requires.values()}
    for peer in running:
        is_apart = peer not in adopted and not peer.is_managed and contract_of(peer) not in required
        # The name may refer to a container in the service's own project instead.
        is_shadowed = any(peer.name in (each.service_name, *each.aliases) for each in adopted)
        if is_apart and not is_shadowed and any(may_use(each, peer, unnamed) for each in adopted):
            yield (
                f"the service will not reach {peer.name} by name; if it needs that container, "
                "configure another address"
            )


def missing_servers(
    mesh: Mesh, node: str, adoption: Adoption, running: Sequence[RunningContainer], matched: Collection[str]
) -> Iterator[str]:
    """Yield objections if the server or a client of an imported database is not running.

    With the server stopped, the service would not wait for the database copy. The copy stops only the clients
    seen here, so a client that starts later would keep writing during the copy.
    """
    module, adopted = mesh.modules[adoption.module], list(adoption.containers.values())
    assignment = mesh.assignments.get(f"{module.name}@{node}")
    found = dict(database_containers(mesh, module, adopted, running))
    for name in (
        database_requirements(mesh, module) if all(each.name not in matched for each in adopted) else ()
    ):
        is_settled = assignment is not None and (
            name in assignment.awaited or assignment.has_moved(name) or assignment.is_fresh(name)
        )
        users = (
            each for each, container in module.containers.items() if name in requirements_read(container)
        )
        absent = ", ".join(f"`{each}`" for each in users if each not in adoption.containers)
        if absent and not is_settled:
            how = (
                f"no container is running for {absent}, which uses `{name}`; start it and "
                "run this command again"
            )
            off = (
                "; or, if it stays stopped until the database is copied: --match "
                f"{adopted[0].name}={module.name}"
            )
            yield how + (off if name in found else "")
        elif name not in found and not is_settled:
            yield (
                f"the server for `{name}` is not among the running containers; start it and run this "
                "command again; or, if it runs elsewhere, copy the database yourself: --match "
                f"{adopted[0].name}={module.name}"
            )


def idle_servers(
    stopped: Iterable[tuple[Module, str]], unnamed: Sequence[RunningContainer], matched: Collection[str]
) -> Iterator[UnrecognizedContainer]:
    """Yield the old servers of imported modules whose clients are `stopped`, given as (module, project)."""
    for (module, project), server in product(stopped, unnamed):
        required = {each.contract for each in module.requires.values()}
        is_dependency = server.project == (project or module.name) and contract_of(server) in required
        if is_dependency and server.name not in matched:
            why = (
                f"this server belongs to `{module.name}`, but no running container uses it; stop it if the "
                "mesh now runs that service and the database is copied, otherwise start the service"
            )
            yield UnrecognizedContainer(server, why)
