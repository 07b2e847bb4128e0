"""Check the calls between services through the contract `http-service` (B27)."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from gitmesh.core.definition.unused import contract_fields_read
from gitmesh.core.model.http_service import http_port
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.model.route import written_ask
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.checks.replica_checks import ReplicaObstacle, unsafe_refusal
from gitmesh.core.resolve.resolution_draft import ResolutionDraft
from gitmesh.core.resolve.service_calls import service_calls


def check_service_calls(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse calls that would miss the replicas."""
    obstacles: dict[str, list[ReplicaObstacle]] = {}
    for call in service_calls(draft.mesh, draft.bindings):
        if draft.mesh.assignments[call.by].replicas:
            obstacles.setdefault(call.by, []).extend(_route_obstacles(draft, call))
    for id_, found in obstacles.items():
        if found:
            yield unsafe_refusal(draft.mesh.assignments[id_], found)


def _route_obstacles(draft: ResolutionDraft, call: Binding) -> Iterator[ReplicaObstacle]:
    """Yield the reasons why the caller cannot use the service's route, which alone balances its copies."""
    caller, name, at = call.consumer, call.requirement.name, call.requirement.at
    service = draft.mesh.assignments[call.by]
    _, written = http_port(draft.mesh.modules[service.module])
    route = draft.bindings.get((service.id, written.name)) if written else None
    if route is None:
        how = f"`gitmesh assign {service.id} --use {written.name}`" if written else "`http: PORT`"
        fix = f"give it a route with {how}, and keep that private with `allow`"
        yield ReplicaObstacle(at, f"without a route, {caller.id} would reach only the lead", fix)
        return
    option = partial(written_ask, route.contract, service, route.requirement)
    if option("sign-in") and not option("public-paths"):
        cause = f"{caller.id} would call it through its route, which requires sign-in"
        fix = f"list the paths that it calls in `{route.requirement.name}.public-paths`"
        yield ReplicaObstacle(at, cause, fix)
    if contract_fields_read(draft.mesh.modules[caller.module], name, call.contract) - {"url"}:
        cause = f"{caller.id} reads its host or port, but its route needs HTTPS"
        yield ReplicaObstacle(at, cause, f"read only `${{{name}:url}}` in `{caller.source_module}`")
