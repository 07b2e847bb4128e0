"""Refuse `replicas` for a service that is unsafe to run on several nodes at once (B26)."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import Struct

from gitmesh.core.definition.checker import suggest
from gitmesh.core.definition.reads import tree_references
from gitmesh.core.model.behind_proxy import EDGE_SEAT
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Assignment, Mesh, Module, ProviderKind, Provision
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, RelatedPlace, drop_fix
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.checks.alert_checks import watcher_obstacles
from gitmesh.core.resolve.checks.architecture_checks import provides_postgres
from gitmesh.core.resolve.checks.lead_only import check_lead_only
from gitmesh.core.resolve.resolution_draft import ResolutionDraft

_USE_HOSTED = "for a database that survives a node, use a hosted server (see `gitmesh help hosted-postgres`)"


class ReplicaObstacle(Struct, frozen=True):
    """A setting that rules out replicas."""

    at: At
    cause: str
    fix: str


def check_replicas(draft: ResolutionDraft) -> Iterator[Refusal]:
    for lead in draft.demand.assignments:
        yield from check_lead_only(draft, lead)
        if not lead.replicas:
            continue
        yield from _node_refusals(draft, lead)
        bindings = own_bindings(draft, lead)
        obstacles = [
            *_assignment_obstacles(draft, lead),
            *_role_obstacles(draft.mesh.modules[lead.module], lead),
            *_storage_obstacles(draft.mesh.modules[lead.module], bindings),
            *_route_obstacles(draft.mesh.modules[lead.module], bindings),
            *_provider_obstacles(draft, lead, bindings),
        ]
        if obstacles:
            yield unsafe_refusal(lead, obstacles)


def check_watchers(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse two alerts services on one node, whose jobs would overwrite each other's files."""
    for lead in (each for each in draft.demand.assignments if each.replicas):
        obstacles = [
            ReplicaObstacle(
                sender.at,
                f"{sender.module} also sends alerts from {node}",
                f"remove `{node}` from `replicas`, because two alerts services already watch each other",
            )
            for sender, node in watcher_obstacles(draft, lead)
        ]
        if obstacles:
            yield unsafe_refusal(lead, obstacles)


def private_server_warnings(mesh: Mesh) -> Iterator[Refusal]:
    """Warn about a server inside a replicated module, such as a private Redis, which every copy runs."""
    for lead in mesh.assignments.values():
        if not lead.replicas or (module := mesh.modules.get(lead.module)) is None:
            continue
        volumes = {name for name, each in module.requires.items() if each.contract == "volume"}
        containers = module.containers.values()
        # The application's own volumes are taken for caches.
        serving = [each for each in containers if each.starts_first] or list(containers)[:1]
        application = {each.image for each in serving}
        for each in containers:
            has_volume = any(mount.requirement in volumes for mount in each.mounts.values())
            if has_volume and (each.sidecar or each.image not in application):
                message = f"each node runs its own `{each.name}`, so the copies do not share its data"
                fix = Fix("keep sessions, locks and jobs outside the module, for example with `--with queue`")
                related = (RelatedPlace(each.at, f"`{each.name}` stores data in a volume"),)
                at = lead.at.child("replicas")
                yield Refusal(Code.REPLICA_UNSAFE, lead.id, message, at, related=related, answers=(fix,))


def own_bindings(draft: ResolutionDraft, lead: Assignment) -> list[Binding]:
    return [each for (id_, _), each in draft.bindings.items() if id_ == lead.id]


def unsafe_refusal(lead: Assignment, obstacles: list[ReplicaObstacle]) -> Refusal:
    """Return one refusal that names all `obstacles`."""
    causes = dict.fromkeys(each.cause for each in obstacles)
    fixes = dict.fromkeys(each.fix for each in obstacles)
    return Refusal(
        Code.REPLICA_UNSAFE,
        lead.id,
        f"`{lead.module}` cannot have replicas: {'; '.join(causes)}",
        lead.at.child("replicas"),
        related=tuple(RelatedPlace(each.at, each.cause) for each in obstacles),
        answers=(Fix("; ".join(fixes)), drop_fix("or remove `replicas`, so that one copy runs")),
    )


def is_edge(module: Module) -> bool:
    return any(map(_is_edge_provision, module.provides.values()))


def _is_edge_provision(provision: Provision) -> bool:
    return provision.provisioner is not None and provision.provisioner.adapter == "edge"


def _node_refusals(draft: ResolutionDraft, lead: Assignment) -> Iterator[Refusal]:
    mesh, at = draft.mesh, lead.at.child("replicas").of_value()
    for node in lead.replicas:
        if node == lead.node:
            message = f"`{node}` already runs the lead, so it cannot have a replica"
            fix = Fix(f"remove `{node}` from `replicas`, which lists only the other nodes")
            yield Refusal(Code.REPLICA_UNSAFE, lead.id, message, at, answers=(fix,))
        elif node not in mesh.nodes and f"nodes/{node}" not in mesh.broken:
            free = mesh.nodes.keys() - {lead.node, *lead.replicas}
            fixes = [suggest(node, free, "node")] if free else []
            fixes.append(Fix(f"remove `{node}` from `replicas`, or restore nodes/{node}.yaml"))
            yield Refusal(Code.NODE_UNKNOWN, lead.id, f"there is no node `{node}`", at, answers=tuple(fixes))


def _assignment_obstacles(draft: ResolutionDraft, lead: Assignment) -> Iterator[ReplicaObstacle]:
    if lead.disposable is not None:
        cause = "a preview runs on one node"
        yield ReplicaObstacle(lead.at.child("disposable"), cause, "replicate the original service instead")
    # Rollouts and the fencing of data identify a service by its name.
    for other in draft.mesh.assignments.values():
        if other.module == lead.module and other.id != lead.id:
            fix = "keep the assignment that has the data, and remove the other or make it a named instance"
            yield ReplicaObstacle(other.at, f"{other.id} is a separate service of the same name", fix)
            return


def _role_obstacles(module: Module, lead: Assignment) -> Iterator[ReplicaObstacle]:
    for seat in lead.holds:
        if seat != EDGE_SEAT or not is_edge(module):
            cause = f"the seat `{seat}` has only one holder"
            yield ReplicaObstacle(lead.at.child("holds"), cause, f"let another service hold `{seat}`")
    for name, provision in module.provides.items():
        if not _is_edge_provision(provision):
            cause = f"the consumers of `{name}` would reach only the lead"
            fix = _USE_HOSTED if provides_postgres(module) else f"provide `{name}` from another module"
            yield ReplicaObstacle(provision.at, cause, fix)


def _storage_obstacles(module: Module, bindings: list[Binding]) -> Iterator[ReplicaObstacle]:
    for each in (binding.requirement for binding in bindings):
        if each.kind is not ProviderKind.HOST:
            continue
        if each.contract == "directory" and not is_edge(module):
            cause = f"each node would have different data in the directory `{each.name}`"
            fix = f"replace `{each.name}` with a database or bucket, or with a volume if it is a cache"
            yield ReplicaObstacle(each.at, cause, _USE_HOSTED if provides_postgres(module) else fix)
        elif each.contract == "access" and each.asks.get("allow") != "read":
            cause = f"each node would have different data in the host path `{each.name}`"
            yield ReplicaObstacle(each.at, cause, f"set `allow: read` for `{each.name}`")


def _route_obstacles(module: Module, bindings: list[Binding]) -> Iterator[ReplicaObstacle]:
    routes = (each.requirement for each in bindings if each.contract.name == "route")
    routed = {read.requirement for each in routes for read in tree_references(each.asks)}
    for name, container in module.containers.items():
        if routed.intersection(container.all_ports) and not container.starts_first:
            cause = f"a release would interrupt the requests to `{name}`"
            yield ReplicaObstacle(container.at, cause, f"set `update: start-first` for `{name}`")


def _provider_obstacles(
    draft: ResolutionDraft, lead: Assignment, bindings: list[Binding]
) -> Iterator[ReplicaObstacle]:
    modules = draft.mesh.modules
    for each in bindings:
        # If the provider is on another node, `local-port-leaves` already refuses the lead.
        if each.requirement.kind is ProviderKind.MODULE and node_of(each.by) == lead.node:
            yield from _local_port_obstacles(modules[lead.module], modules[module_of(each.by)], each)


def _local_port_obstacles(consumer: Module, provider: Module, binding: Binding) -> Iterator[ReplicaObstacle]:
    provision = provider.provides.get(binding.contract.name)
    sides = (consumer, binding.requirement.asks), (provider, provision.serves if provision else {})
    for module, texts in sides:
        for read in tree_references(texts):
            port = module.requires.get(read.requirement)
            if port is not None and port.contract == "port" and port.asks.get("reach") == "local":
                cause = f"other nodes cannot reach the local port `{port.name}` of `{module.name}`"
                yield ReplicaObstacle(port.at.child("reach"), cause, f"set `reach: mesh` for `{port.name}`")
