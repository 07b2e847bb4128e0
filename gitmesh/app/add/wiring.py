"""Describe how a new service is connected to the mesh, and which further connections are possible."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import Struct

from gitmesh.assess.status import ALERTS
from gitmesh.catalogue.listing import list_entries
from gitmesh.core.model.hosted import BUNDLED_MODULE, administers_hosted_server
from gitmesh.core.model.mesh import PRODUCTION, Mesh, ProviderKind
from gitmesh.core.model.route import with_sign_in
from gitmesh.core.resolve.candidates import candidates_of
from gitmesh.core.resolve.resolver import Resolution


class Connection(Struct, frozen=True, kw_only=True):
    """A requirement with its `provider`, or with the `command` that leads to one (schemas/added.json)."""

    requirement: str
    provider: str | None = None
    automatic: bool = False
    command: str | None = None


def providing_modules(mesh: Mesh, contract: str) -> list[str]:
    """Return the mesh's modules that run a provider of the contract, or else the bundled ones."""
    servers = (each for each in mesh.modules.values() if not administers_hosted_server(each))
    own = sorted({each.source_name for each in servers if contract in each.provides})
    excluded = {*mesh.modules, BUNDLED_MODULE}
    return own or [
        each.name for each in list_entries() if contract in each.provides and each.name not in excluded
    ]


def connections(resolution: Resolution, id_: str) -> Iterator[Connection]:
    """Yield the assignment's requirements on other services, then the requirements that it can satisfy."""
    mesh = resolution.mesh
    provided = mesh.modules[mesh.assignments[id_].module].provides
    for consumer in sorted(mesh.assignments.values(), key=lambda each: (each.id != id_, each.id)):
        for name, wanted in with_sign_in(mesh.modules[consumer.module]).items():
            is_service = wanted.kind is ProviderKind.MODULE and wanted.contract != "secret"
            if (
                not is_service
                or name in consumer.without
                or (consumer.id == id_) == (wanted.contract in provided)
            ):
                continue
            subject = f"{consumer.id}.{name}"
            if binding := resolution.bindings.get((consumer.id, name)):
                if id_ in (consumer.id, binding.by):
                    yield Connection(
                        requirement=subject, provider=binding.by, automatic=name in consumer.automatic
                    )
            elif not wanted.optional or mesh.contracts[wanted.contract].keeps_content:
                continue  # switching a service's storage would leave its data behind
            elif consumer.source_module == ALERTS:
                continue  # `add alerts` connects the relay if a destination needs it
            elif (candidates := candidates_of(mesh, wanted, consumer.environment)).able:
                yield Connection(
                    requirement=subject,
                    command=f"gitmesh assign {consumer.module} {consumer.node} --use {name}",
                )
            elif consumer.id == id_ and candidates.foreign:
                yield Connection(
                    requirement=subject, command=f"gitmesh assign {min(candidates.foreign)} --shared"
                )
            elif consumer.id == id_ and (modules := providing_modules(mesh, wanted.contract)):
                shared = "" if consumer.environment == PRODUCTION else " --shared"
                yield Connection(requirement=subject, command=f"gitmesh add {modules[0]}{shared}")
