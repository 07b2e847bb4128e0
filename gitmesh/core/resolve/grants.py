"""Check the grants that assignments need (S64), and that private traffic and paths stay private."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from ipaddress import ip_address, ip_network

from gitmesh.core.definition.checker import address_fix
from gitmesh.core.model.mesh import Assignment, Container, Job, Mesh, Module, ProviderKind
from gitmesh.core.model.port_range import port_count
from gitmesh.core.model.refusal import At, Code, Cost, Fix, Put, Refusal, RelatedPlace
from gitmesh.core.model.system_folders import GITMESH_FOLDERS, overlaps_any
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.candidates import loaded_cleanly
from gitmesh.core.resolve.resolution_draft import ResolutionDraft

HOST_JOB = "host-job"
"""The grant for jobs that run on the node itself, without a sandbox."""
_DNS_PORT = 53


def check_grants(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse privileges beyond the container that the assignment does not grant."""
    mesh, bindings = draft.mesh, draft.bindings
    directories: dict[str, list[Binding]] = {}
    for each in bindings.values():
        if each.requirement.kind is ProviderKind.HOST and each.requirement.contract == "directory":
            directories.setdefault(each.consumer.node, []).append(each)
    for assignment in draft.demand.assignments:
        for grant, at in _required_grants(mesh, assignment, bindings, directories.get(assignment.node, ())):
            if grant not in assignment.grants and not assignment.disposable:  # a preview has its own refusal
                yield _grant_refusal(assignment, grant, at, _grant_fix(assignment, grant))


def check_host_jobs(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse jobs on the host that the assignment does not grant."""
    mesh = draft.mesh
    for assignment in lacking_host_job_grant(mesh):
        fix = _grant_fix(assignment, HOST_JOB)
        for job in host_jobs(mesh.modules[assignment.module]):
            yield _grant_refusal(assignment, HOST_JOB, job.at.child("host"), fix)


def host_jobs(module: Module) -> list[Job]:
    return [each for each in module.jobs.values() if each.where == "host"]


def lacking_host_job_grant(mesh: Mesh) -> list[Assignment]:
    """Return the assignments that need `host-job` and lack it, except previews, which cannot have it."""
    modules = {name for name, module in mesh.modules.items() if host_jobs(module)}
    with_jobs = (each for each in mesh.assignments.values() if each.module in modules)
    return [
        each
        for each in with_jobs
        if HOST_JOB not in each.grants and not each.disposable and loaded_cleanly(mesh, each)
    ]


def _grant_refusal(assignment: Assignment, grant: str, needed_at: At, fix: Fix) -> Refusal:
    return Refusal(
        Code.GRANT_MISSING,
        assignment.id,
        f"`{assignment.module}` needs `{grant}`, but the assignment does not grant it",
        assignment.at.child("grants"),
        f"no grant of `{grant}`",
        related=(RelatedPlace(needed_at, "needed here"),),
        answers=(fix,),
        root=f"grant {assignment.id} {grant}",
    )


def _grant_fix(assignment: Assignment, grant: str) -> Fix:
    if assignment.spread is not None:
        return Fix(
            f"to allow this, set `grants: [{grant}]` in {assignment.at.file}",
            edits=(Put(assignment.at.child("grants"), [*assignment.grants, grant]),),
            cost=Cost.WIDENS_ACCESS,
        )
    return Fix(
        "to allow this, add the grant",
        f"gitmesh assign {assignment.module} {assignment.node} --grant {grant}",
    )


def possible_grants(module: Module) -> list[str]:
    """Return every grant that an assignment of `module` could need, whatever paths it uses."""
    found = [grant for each in module.runs for grant, _ in container_grants(each)]
    found += [HOST_JOB] if host_jobs(module) else []
    reached = [each for each in module.requires.values() if each.contract in ("device", "access")]
    return sorted({*found, *(f"{each.contract}:{each.name}" for each in reached)})


def _required_grants(
    mesh: Mesh,
    assignment: Assignment,
    bindings: Mapping[tuple[str, str], Binding],
    directories: Iterable[Binding],
) -> Iterator[tuple[str, At]]:
    """Yield (grant, source location) for each needed grant. `directories` are all those on the node."""
    module = mesh.modules[assignment.module]
    for container in module.runs:
        yield from container_grants(container)
    for requirement in module.requires.values():
        if requirement.kind is not ProviderKind.HOST or requirement.contract not in ("device", "access"):
            continue
        binding = bindings.get((assignment.id, requirement.name))
        if binding is None:
            continue
        if requirement.contract == "device":
            yield f"device:{requirement.name}", requirement.at
        location = str(binding.fields.get("location", ""))
        writes = requirement.asks.get("allow") == "write"
        others = (str(each.fields["location"]) for each in directories if each.consumer.id != assignment.id)
        if requirement.contract == "access" and (
            _is_sensitive_path(location) or (writes and overlaps_any(location, others))
        ):
            yield f"access:{requirement.name}", requirement.at


def _is_sensitive_path(location: str) -> bool:
    """Return whether a path exposes the whole node, a socket, `/run` or gitmesh's own directories."""
    path = location.rstrip("/")
    return (
        path in ("", "/run", "/var/run")
        or path.endswith((".sock", ".socket"))
        or overlaps_any(path, GITMESH_FOLDERS)
    )


def container_grants(container: Container) -> Iterator[tuple[str, At]]:
    plain = container.plain
    if plain.get("network") == "host":
        yield "host-network", container.at.child("network")
    if plain.get("pid") == "host":
        yield "host-pid", container.at.child("pid")
    if plain.get("privileged"):
        yield "privileged", container.at.child("privileged")
    for capability in plain.get("capabilities", ()):
        yield f"cap:{capability}", container.at.child("capabilities")


_PRIVATE = tuple(
    ip_network(each)
    for each in (
        "10.0.0.0/8",
        "172.16.0.0/12",
        "192.168.0.0/16",
        "100.64.0.0/10",  # used by mesh VPNs
        "127.0.0.0/8",
        "169.254.0.0/16",
        "fc00::/7",
        "fe80::/10",
        "::1/128",
    )
)


def is_private_address(address: str) -> bool:
    """Return whether `address` is in a private network. A host name is assumed to be private."""
    try:
        parsed = ip_address(address)
    except ValueError:
        return True
    return any(parsed in each for each in _PRIVATE if each.version == parsed.version)


def public_address_warnings(mesh: Mesh) -> Iterator[Refusal]:
    """Yield a warning for each node with mesh-only ports on a public address.

    This is not an error: earlier releases accepted it, and the hosting provider may have a firewall.
    """
    public = {name for name, node in mesh.nodes.items() if not is_private_address(node.address)}
    exposed: dict[str, list[str]] = {}
    for id_, each in sorted(mesh.assignments.items()):
        module = mesh.modules.get(each.module)
        if each.node in public and module and _has_private_port(module, each):
            exposed.setdefault(each.node, []).append(id_)
    for name, ids in exposed.items():
        yield Refusal(
            Code.ADDRESS_PUBLIC,
            f"nodes/{name}",
            f"the mesh-only ports of {', '.join(ids)} are open to the internet",
            mesh.nodes[name].at.child("address"),
            "a public address",
            answers=(
                Fix(
                    "give the node a private address, for example with WireGuard "
                    "(see `gitmesh help manage-nodes connect-nodes-with-wireguard`)"
                ),
            ),
        )


def name_server_warnings(mesh: Mesh) -> Iterator[Refusal]:
    """Yield a warning for each public port 53, which podman's DNS server uses unless reconfigured."""
    for id_, each in sorted(mesh.assignments.items()):
        for name, port in mesh.modules[each.module].requires.items():
            is_public = port.asks.get("reach") == "public" and (not port.optional or each.opts_into(name))
            first = each.place.get(name, port.asks.get("number"))
            if is_public and isinstance(first, int) and first <= _DNS_PORT < first + port_count(port):
                yield Refusal(
                    Code.PORT_HELD,
                    f"{id_}.{name}",
                    "the service cannot start because podman's DNS server uses port 53 on every container "
                    "network",
                    port.at.child("reach").of_value(),
                    answers=(Fix("set `reach: mesh` to listen only on the node's `address`"),),
                )


def _has_private_port(module: Module, assignment: Assignment) -> bool:
    """Return whether the assignment uses a port with `reach: mesh`. Local ports do not count."""
    return any(
        each.kind is ProviderKind.HOST
        and each.contract == "port"
        and each.asks.get("reach", "mesh") == "mesh"
        and (not each.optional or assignment.opts_into(each.name))
        for each in module.requires.values()
    )


def check_addresses(draft: ResolutionDraft) -> list[Refusal]:
    """Refuse a public address on a node that serves a contract without TLS to another node."""
    mesh = draft.mesh
    public = {name for name, node in mesh.nodes.items() if not is_private_address(node.address)}
    refused: dict[str, Refusal] = {}
    if not public:
        return []
    for _, binding in sorted(draft.bindings.items(), key=lambda item: item[0]):
        requirement = binding.requirement
        if (
            requirement.kind is not ProviderKind.MODULE
            or binding.contract.tls
            or requirement.contract == "secret"
        ):
            continue
        provider = mesh.nodes[mesh.assignments[binding.by].node]
        if provider.name == binding.consumer.node or provider.name not in public:
            continue
        refused.setdefault(
            provider.name,
            Refusal(
                Code.ADDRESS_PUBLIC,
                f"nodes/{provider.name}",
                f"`{binding.contract.name}` traffic to `{provider.name}` would use a public address",
                provider.at.child("address"),
                "a public address",
                related=(
                    RelatedPlace(binding.consumer.at, f"{binding.consumer.id} reaches it from another node"),
                ),
                answers=(
                    address_fix(provider, f"set a private address in {provider.at.file}"),
                    Fix(
                        f"if the traffic is encrypted, set `tls: true` in {binding.contract.at.file}",
                        edits=(Put(binding.contract.at.child("tls"), True),),
                        cost=Cost.WIDENS_ACCESS,
                    ),
                ),
            ),
        )
    return list(refused.values())
