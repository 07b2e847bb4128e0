"""What `node adopt` must not do to a service that runs: in the mesh, or beside what it takes up."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import product

from gitmesh.cli.commands.node_adopt_server import contract_of, is_client
from gitmesh.cli.workspace.checkout import Checkout
from gitmesh.core.adopt.assignment import Adoption
from gitmesh.core.adopt.recognize import UnrecognizedContainer, is_same
from gitmesh.core.model.mesh import Json


def strangers(
    checkout: Checkout, node: str, adoption: Adoption, matched: Collection[str]
) -> list[UnrecognizedContainer]:
    """Its containers, where they have no more than the image in common with a deployed assignment."""
    own = checkout.mesh.modules[adoption.module].containers
    is_known = any(
        each.name in matched or is_same(each, adoption.module, name, own[name].image)
        for name, each in adoption.there.items()
    )
    if is_known or not _other_places(checkout, node, adoption):
        return []
    why = f"{adoption.module}@{node} has its image, and is deployed with other data or ports"
    return [UnrecognizedContainer(each, why) for each in adoption.there.values()]


def second_data(checkout: Checkout, node: str, adoption: Adoption) -> Iterator[str]:
    """A deployed assignment may have directories of its own, and another place asks to move them over what is
    adopted. git does not know whether it has run, or has waited for these containers."""
    own = checkout.record.of(f"{adoption.module}@{node}").places
    if other := [name for name in _other_places(checkout, node, adoption) if name in own]:
        moved = "".join(f" --moved {name}" for name in other)
        yield (
            "unless `gitmesh status` shows it waiting for these containers, it has data of its own, at "
            f"{', '.join(own[name] for name in other)}; to leave that behind: gitmesh assign "
            f"{adoption.module} {node}{moved}; once that is deployed, status asks whether this data is meant"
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
    for adoption in adoptions:
        there = adoption.there.values()
        for server, client in product(there, staying):
            if client in there or not is_client(client, server):
                continue
            lost = f"{client.name} is not taken up, and would no longer reach {server.name} by its name"
            if contract_of(server) and client in alone and server.name not in matched:
                adoption.against.append(
                    f"{lost}: take up both, as is said of {client.name} below, or this one all the same: "
                    f"--match {server.name}={adoption.module}"
                )
            else:
                adoption.first.append(f"{lost}: take it up too, or give it the node's address")
