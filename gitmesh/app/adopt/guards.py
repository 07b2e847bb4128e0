"""What `node adopt` must not do to a service that runs: in the mesh, or beside what it takes up."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import product

from gitmesh.app.adopt.server import (
    contract_of,
    database_containers,
    may_use,
    unnamed_servers,
)
from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.assignment_draft import known_module
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.composefile.reconcile.merge_edits import KEPT, previous_project
from gitmesh.core.adopt.assignment import Adoption
from gitmesh.core.adopt.data_checks import databases
from gitmesh.core.adopt.inspect_output import RunningContainer
from gitmesh.core.adopt.recognize import UnrecognizedContainer, is_same
from gitmesh.core.definition.reads import requirements_read
from gitmesh.core.model.mesh import Json, Mesh, Module


def imported_projects(checkout: Checkout) -> dict[str, str]:
    """By imported module, the compose project that it was made of; empty where that is not remembered."""
    kept = {name: checkout.files.get(f"modules/{name}/{KEPT}") for name in checkout.mesh.modules}
    return {name: previous_project(blob) for name, blob in kept.items() if blob is not None}


def require_readable_imports(checkout: Checkout, running: Iterable[RunningContainer]) -> None:
    """Raise CommandError where the module of a project that runs is refused: it would count as not there."""
    projects = {each.project for each in running} - {""}
    for folder in sorted(each for each in checkout.mesh.broken if each.startswith("modules/")):
        name = folder.removeprefix("modules/")
        if projects & {name, previous_project(checkout.files.get(f"{folder}/{KEPT}", b""))}:
            known_module(checkout.mesh, name)


def strangers(
    checkout: Checkout, node: str, adoption: Adoption, project: str | None, matched: Collection[str]
) -> list[UnrecognizedContainer]:
    """Its containers, where they have no more than the image in common with a deployed assignment, or
    with the import of a `project`."""
    own = checkout.mesh.modules[adoption.module].containers
    projects = {each.project for each in adoption.there.values() if each.project}
    is_known = project in projects or any(
        each.name in matched or is_same(each, adoption.module, name, own[name].image)
        for name, each in adoption.there.items()
    )
    if not is_known and _other_places(checkout, node, adoption):
        why = f"{adoption.module}@{node} uses the same image but is deployed with other data or ports"
        return [UnrecognizedContainer(each, why) for each in adoption.there.values()]
    if not is_known and project and projects:
        why = f"`{adoption.module}` uses the same image but was imported from another project, `{project}`"
        return [UnrecognizedContainer(each, why, (adoption.module,)) for each in adoption.there.values()]
    return []


def second_data(checkout: Checkout, node: str, adoption: Adoption) -> Iterator[str]:
    """A deployed assignment may have directories of its own, and another place asks to move them over what is
    adopted. git does not know whether it has run, or has waited for these containers."""
    own = checkout.record.of(f"{adoption.module}@{node}").places
    if other := [name for name in _other_places(checkout, node, adoption) if name in own]:
        moved = "".join(f" --moved {name}" for name in other)
        yield (
            "unless `gitmesh status` shows the service waiting for these containers, it has its own data "
            f"at {', '.join(own[name] for name in other)}; to leave that data behind: gitmesh assign "
            f"{adoption.module} {node}{moved}; after deployment, status asks you to confirm the adopted data"
        )


def _other_places(checkout: Checkout, node: str, adoption: Adoption) -> list[str]:
    """The directories and ports of what runs that are not the deployed ones."""
    record = checkout.record.of(f"{adoption.module}@{node}")
    deployed: dict[str, Json] = {**record.places, **record.ports}
    return [name for name, place in adoption.place.items() if deployed.get(name, place) != place]


def mind_clients(
    adoptions: Sequence[Adoption], rest: Iterable[UnrecognizedContainer], matched: Collection[str]
) -> None:
    """A container that is taken over leaves its network, and those who stay there lose its name. A server is
    not taken from under its application unless a person has `matched` it."""
    alone = [each.container for each in rest]
    staying = [*alone, *(one for each in adoptions if each.against for one in each.there.values())]
    unnamed = unnamed_servers([*alone, *(one for each in adoptions for one in each.there.values())])
    for adoption in adoptions:
        there = adoption.there.values()
        for server, client in product(there, staying):
            if client in there or not may_use(client, server, unnamed):
                continue
            lost = f"{client.name} is not adopted and would no longer reach {server.name} by name"
            if contract_of(server) and client in alone and server.name not in matched:
                adoption.against.append(
                    f"{lost}; adopt both (see {client.name} below), or adopt only the server: --match "
                    f"{server.name}={adoption.module}"
                )
            else:
                adoption.first.append(f"{lost}; adopt it too, or configure it with the node's address")


def require_whole_draft(
    name: str,
    drafted: Sequence[RunningContainer],
    inspected: Sequence[RunningContainer],
    matched: Collection[str],
) -> None:
    """Raise UsageError where a draft would lack what it uses of its project, unless that is `matched`."""
    unnamed, parts = unnamed_servers(inspected), {each.part for each in drafted}
    lacking = [
        peer
        for peer in inspected
        # Of what has ended, a job and what `compose run` has left are not missed.
        if peer.name not in matched and peer.part not in parts and (peer.runs or contract_of(peer))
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


def lost_peers(
    module: Module, adoption: Adoption, running: Sequence[RunningContainer], unnamed: Collection[str]
) -> Iterator[str]:
    """What its containers use beside them, where the module requires nothing in its place."""
    there, required = adoption.there.values(), {each.contract for each in module.requires.values()}
    for peer in running:
        is_apart = peer not in there and not peer.is_of_gitmesh and contract_of(peer) not in required
        # In another project the same word may be the name of one of its own.
        is_shadowed = any(peer.name in (each.part, *each.aliases) for each in there)
        if is_apart and not is_shadowed and any(may_use(each, peer, unnamed) for each in there):
            yield (
                f"the service will not reach {peer.name} by name; if it needs that container, "
                "configure another address"
            )


def missing_servers(
    mesh: Mesh, node: str, adoption: Adoption, running: Sequence[RunningContainer], matched: Collection[str]
) -> Iterator[str]:
    """An imported database had a container. While that is stopped, nothing would wait for its copy. And
    the copy stops only the users that are seen here: one that comes back later would write on meanwhile."""
    module, there = mesh.modules[adoption.module], list(adoption.there.values())
    said = mesh.assignments.get(f"{module.name}@{node}")
    found = dict(database_containers(mesh, module, there, running))
    for name in databases(mesh, module) if all(each.name not in matched for each in there) else ():
        is_settled = said is not None and (
            name in said.awaited or said.has_moved(name) or said.begins_anew(name)
        )
        users = (each for each, it in module.containers.items() if name in requirements_read(it))
        absent = ", ".join(f"`{each}`" for each in users if each not in adoption.there)
        if absent and not is_settled:
            how = (
                f"no container is running for {absent}, which uses `{name}`; start it and "
                "run this command again"
            )
            off = (
                "; or, if it stays stopped until the database is copied: --match "
                f"{there[0].name}={module.name}"
            )
            yield how + (off if name in found else "")
        elif name not in found and not is_settled:
            yield (
                f"the server for `{name}` is not among the running containers; start it and run this "
                "command again; or, if it runs elsewhere, copy the database yourself: --match "
                f"{there[0].name}={module.name}"
            )


def idle_servers(
    stopped: Iterable[tuple[Module, str]], unnamed: Sequence[RunningContainer], matched: Collection[str]
) -> Iterator[UnrecognizedContainer]:
    """The old servers of imported modules whose users of them are `stopped`, each beside its project."""
    for (module, project), server in product(stopped, unnamed):
        required = {each.contract for each in module.requires.values()}
        is_its = server.project == (project or module.name) and contract_of(server) in required
        if is_its and server.name not in matched:
            why = (
                f"this server belongs to `{module.name}`, but no running container uses it; stop it if the "
                "mesh now runs that service and the database is copied, otherwise start the service"
            )
            yield UnrecognizedContainer(server, why)
