"""Inspect both machines, and describe what a removal will do and what prevents it."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.checks.stages import check_stages, describe_refusal
from gitmesh.app.edits.data_outcomes import DataOutcome
from gitmesh.app.errors import CommandError
from gitmesh.app.images.architectures import image_set_command, missing_images
from gitmesh.app.nodes.install import parse_facts
from gitmesh.app.nodes.preflight import bare_repo, machine_conflicts, survey_first_node
from gitmesh.app.remote.access import route_in
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.remote.ssh import UnreachableError
from gitmesh.app.remove_node.final_mesh import with_node_retired
from gitmesh.app.remove_node.old_machine import OldMachine
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.roles.seats import CONTROLLER, GIT, find_holder
from gitmesh.app.status.removed_backups import restore_remarks, unsaved_on_node
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.deploy_hints import publish_command
from gitmesh.assess.hint import lost_node_command
from gitmesh.assess.what_if import private_queues
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.declare.relay_spec import ssh_relays
from gitmesh.core.model.behind_proxy import EDGE_SEAT
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Node, ProviderKind
from gitmesh.core.model.port_range import format_ports, port_count
from gitmesh.core.model.transfer import Storage
from gitmesh.core.plan.availability import Availability
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.plan.public_changes import public_changes
from gitmesh.core.resolve.bindings import Binding
from gitmesh.host.data.drivers.rsync import GROUP_PORTS, PORTS
from gitmesh.report.plans.risks import describe_public_changes
from gitmesh.trust.documents import FRESH_REF


class MovingData(Struct, frozen=True):
    """A directory's requirement ID, its paths on the old and new node, and its size in bytes."""

    name: str
    source: str
    target: str
    size: int


class DataLoss(Struct, frozen=True, kw_only=True):
    """What an assignment loses with a node: at most `age` seconds of writes after its `point`'s `time`.

    `empty` requirements start without data. `missing` ones have no backup, and wait for the operator.
    If the storage is `unlisted`, because it could not be read, they may have one.
    An `unchanged` service has been stopped since before its point. `queues` are the volumes of its own Redis.
    With `has_later_database`, `--latest-database` would lose fewer writes.
    """

    assignment: str
    point: str | None = None
    time: int = 0
    age: int = 0
    fallback: bool = False
    empty: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    unlisted: bool = False
    unchanged: bool = False
    queues: tuple[str, ...] = ()
    data: tuple[DataOutcome, ...] = ()
    has_later_database: bool = False


class RemovalPreview(Struct, kw_only=True):
    """The effects of a removal (schemas/node-remove.json). It cannot begin while there are `conflicts`."""

    services: list[str] = []
    roles: list[str] = []
    data: list[MovingData] = []
    left_behind: list[str] = []
    interruptions: list[str] = []
    public: list[str] = []
    warnings: list[str] = []
    conflicts: list[str] = []
    losses: list[DataLoss] = []
    skipped: list[str] = []
    credentials: list[str] = []


def preview_removal(removal: Removal) -> RemovalPreview:
    """Return the effects of the remaining stages, without changing anything. Raises `CommandError`."""
    left = list(left_behind(removal, restore_remarks(removal.checkout, removal.old)))
    preview = RemovalPreview(services=removal.copies, roles=removal.roles, left_behind=left)
    preview.public += dns_changes(removal)
    preview.warnings += unsaved_on_node(removal.checkout, removal.old, moving=removal.services)
    if not removal.node.retired and OldMachine(removal).needs_tunnel:
        preview.warnings.append(
            f"you reach {removal.old} only through WireGuard, "
            "so it is uninstalled before its retirement is merged or approved"
        )
    preview.warnings += redundancy_warnings(removal.redundant, removal.new)
    if not (removal.new and (removal.copies or removal.roles or removal.merged)):
        return preview
    preview.conflicts += _node_conflicts(removal)
    if preview.conflicts:
        return preview

    after = removal.with_services_moved()
    preview.conflicts += _move_conflicts(removal, after)
    preview.conflicts += image_problems(removal.checkout, after)
    changes = public_changes(removal.checkout.resolve()[0], after.resolve()[0])
    preview.public += describe_public_changes(changes)
    preview.interruptions += _interruptions(removal)
    if not preview.conflicts:
        preview.interruptions += copy_interruptions(removal.checkout, after)
        preview.losses = with_queues([], build_declarations(removal.checkout.resolve()[0]).get(removal.old))
    preview.data += _measure_data(removal, after)
    preview.conflicts += _space_conflicts(removal, preview.data)
    preview.conflicts += target_conflicts(removal, after, preview.data)
    if GIT in removal.roles:
        preview.conflicts += _git_conflicts(removal)
        preview.public.append(f"the mesh's repository moves to {removal.new}, so other clones need a new URL")
    for relay in ssh_relays(after.resolve()[0], removal.old):
        preview.warnings.append(
            f"{removal.old} will forward port {relay.port} for all clients that its firewall admits as input"
        )
    if removal.roles:
        preview.warnings.append("--cancel works only until the commit that moves the roles is on main")
    if len(removal.services) > len(PORTS):
        ports = f"{GROUP_PORTS[0]}-{GROUP_PORTS[-1]}"
        preview.warnings.append(f"a firewall on {removal.old} must admit {removal.new} to TCP ports {ports}")
    return preview


def image_problems(before: Checkout, after: Checkout) -> Iterator[str]:
    for id_, why in missing_images(before, after).items():
        fix = image_set_command(before, after, id_)
        yield f"{id_} cannot start: {why}; choose another node, or set an image that it can run: {fix}"


def with_queues(losses: list[DataLoss], declaration: Declaration | None) -> list[DataLoss]:
    """Return `losses` with the queues that the node's services keep in their own Redis, which never move."""
    found = {each.assignment: each for each in losses}
    for queue in private_queues(declaration.assignments) if declaration else ():
        loss = found.get(queue.assignment, DataLoss(assignment=queue.assignment))
        found[queue.assignment] = replace(loss, queues=(*loss.queues, queue.requirement))
    return list(found.values())


def redundancy_warnings(ids: Iterable[str], new: str) -> list[str]:
    return [f"{module_of(id_)} will have one copy fewer, because {new} already runs it" for id_ in ids]


def dns_changes(removal: Removal) -> list[str]:
    """Return what must point to the new node before the old one is retired."""
    now = removal.checkout.resolve()[0]
    changes = public_changes(removal.at_start().checkout.resolve()[0], now)
    lines = describe_public_changes(changes)
    edge = now.holders.get(EDGE_SEAT, "")
    if not lines and removal.old in (now.record.of(edge).forwarded_by or ()):
        return [f"{removal.old} will stop forwarding visitors, so DNS must point to {node_of(edge)}"]
    return lines


def inactive_node_conflict(node: Node) -> str:
    """Return why the node would not apply a deployment, or ""."""
    if not node.is_member:
        return f"{node.name} is not enrolled, or has left the mesh"
    return f"{node.name} is paused; run: gitmesh node resume {node.name}" if node.state == "paused" else ""


def _node_conflicts(removal: Removal) -> Iterator[str]:
    mesh = removal.checkout.mesh
    old, new = removal.node, mesh.nodes[removal.new]
    yield from filter(None, map(inactive_node_conflict, (old, new)))
    if new.successor:
        yield f"{new.name} is being removed itself"
    for id_ in removal.services:
        target = mesh.assignments.get(removal.target_of(id_))
        keep_both = f"to keep both: gitmesh move {id_} OTHER-NODE --sync"
        if target and target.environment != mesh.assignments[id_].environment:
            yield f"{target.id} already exists in the environment `{target.environment}`; {keep_both}"
        elif target:
            yield (
                f"{target.id} already exists, and each service on a node needs its own name; {keep_both}; "
                f"to continue without the data of {id_}: {_removal_commands(removal, id_)}"
            )
    callers = [
        each.name for each in mesh.nodes.values() if each.is_member and each.wireguard and not each.endpoint
    ]
    if old.endpoint and new.name in callers and len(callers) > 1:
        yield (f"{', '.join(callers)} cannot connect; set `wireguard.endpoint` in nodes/{new.name}.yaml")


def _removal_commands(removal: Removal, id_: str) -> str:
    commands = []
    for (consumer, name), binding in removal.checkout.resolve()[0].bindings.items():
        if binding.by == id_ != consumer:
            commands.append(f"gitmesh pin {consumer} {name} {removal.target_of(id_)}")
            if binding.contract.keeps_content:
                commands.append(f"gitmesh assign {consumer} --fresh {name}")
    if commands:
        commands.append(publish_command())
    commands.append(f"gitmesh remove {id_}")
    return " && ".join(commands)


def _move_conflicts(removal: Removal, after: Checkout) -> Iterator[str]:
    resolution, stages = after.resolve()[0], (lambda _: after, partial(with_node_retired, removal))
    refusals = check_stages(removal.checkout, *stages, signs_root=bool(removal.roles))
    yield from map(describe_refusal, refusals)
    targets = {id_: id_ for id_, _ in removal.databases} | {
        id_: removal.target_of(id_) for id_ in removal.services
    }
    for id_, target in () if refusals else targets.items():
        entry = resolution.record.of(target)
        if names := [*entry.moving, *entry.data_at]:
            yield (
                f"{id_} would be down until you copy {', '.join(names)}; finish its earlier move or upgrade, "
                f"or move it first: gitmesh move {id_} {removal.new}"
            )


def left_behind(removal: Removal, remarks: Mapping[str, str]) -> Iterator[str]:
    """Yield what stays on the old node. `remarks` are appended to the orphans with their IDs."""
    record = removal.checkout.record
    for each in removal.assignments:
        if each.spread:
            places = "".join(f", {path}" for path in record.of(each.id).places.values())
            yield f"{each.id}, which belongs to a spread{places}"
    for id_ in removal.spare_certificates:
        yield f"{id_}, because {removal.target_of(id_)} has its own certificate"
    for id_ in removal.merged:
        yield f"{id_}, except for the data of its consumers, which moves to {removal.target_of(id_)}"
    for binding in _host_bindings(removal.checkout, removal.services, "access"):
        yield f"{binding.fields['location']}, which {binding.consumer.id} uses but gitmesh does not manage"
    for id_, orphan in record.orphans.items():
        if orphan.node == removal.old and orphan.kind == "directory":
            yield f"{orphan.where}, the orphan {id_}{remarks.get(id_, '')}"


def _interruptions(removal: Removal) -> Iterator[str]:
    moving = [id_ for id_ in removal.services if id_ not in removal.redundant]
    assignments = removal.checkout.mesh.assignments
    if running := [id_ for id_ in moving if not (id_ in assignments and assignments[id_].stopped)]:
        yield f"{', '.join(running)}: stopped for the final copy and a restart"
    for id_, entry in sorted(removal.checkout.record.assignments.items()):
        if node_of(id_) != removal.old and (used := sorted({*entry.providers.values()} & {*moving})):
            yield f"{id_}: without {', '.join(used)} during that time"
    for (id_, name), server in sorted(removal.databases.items()):
        yield f"{id_}: stopped while `{name}` is copied from {server} to {removal.target_of(server)}"
    if GIT in removal.roles:
        yield "git: rejects pushes while the repository is copied"
    yield f"services whose secrets {removal.old} knew: restarted when these rotate"


def copy_interruptions(before: Checkout, after: Checkout) -> Iterator[str]:
    """Yield the remaining copies of replicated services that may not keep serving during this change."""
    old, new = before.resolve()[0], after.resolve()[0]
    replicated = {each.module for each in old.mesh.assignments.values() if each.replicas}
    forecasts = plan_mesh(old, new).availability if replicated else {}
    for id_, each in sorted(forecasts.items()):
        if module_of(id_) in replicated and each.state is not Availability.SERVING:
            effect = "interrupted" if each.state is Availability.INTERRUPTED else "may be interrupted"
            yield f"{id_}: {effect} ({', '.join(each.why)})"


def _measure_data(removal: Removal, after: Checkout) -> Iterator[MovingData]:
    parts = {}
    for transfer in after.resolve()[0].record.transfers.values():
        for part in transfer.spec.parts:
            if transfer.spec.writer in removal.services and part.source.kind is Storage.DIRECTORY:
                parts[f"{transfer.spec.writer}.{part.name}"] = part
    commands = {
        name: f"du -sB1 {shlex.quote(part.source.location)}/ | cut -f1" for name, part in parts.items()
    }
    try:
        sizes = _query(removal, removal.old, commands)
    except UnreachableError as error:
        advice = f"if {removal.old} is permanently lost, restore its services from their backups"
        raise CommandError(
            f"{error.message}\n{advice}", lost_node_command(removal.old, removal.new)
        ) from None
    for name, part in sorted(parts.items()):
        yield MovingData(name, part.source.location, part.target.location, int(sizes[name] or 0))


def _space_conflicts(removal: Removal, data: list[MovingData]) -> Iterator[str]:
    find_disk = (
        'until test -e "$at"; do at=$(dirname "$at"); done; df -B1 --output=avail,target "$at" | tail -1'
    )
    disks = _query(
        removal, removal.new, {each.name: f"at={shlex.quote(each.target)}; {find_disk}" for each in data}
    )
    needed, free = Counter[str](), {}
    for each in data:
        available, mount = disks[each.name].split(maxsplit=1)
        needed[mount] += each.size
        free[mount] = int(available)
    for mount, size in needed.items():
        if size > free[mount]:
            yield f"{mount} on {removal.new} needs {(size - free[mount]) // 10**6 + 1:,} MB more free space"


def target_conflicts(removal: Removal, after: Checkout, data: list[MovingData]) -> Iterator[str]:
    """Yield the conflicts with things on the new machine that the mesh does not know about."""
    new = removal.new
    targets = [removal.target_of(id_) for id_ in removal.copies if id_ not in removal.redundant]
    tests = {}
    for each in data:
        path = shlex.quote(each.target)
        problem = f"{each.target} on {new} contains other data; move that data away"
        tests[problem] = f"test ! -e {path}/.gitmesh && ls {path} | grep -qvx lost+found"
    for binding in _host_bindings(after, targets, "access", "device"):
        location = str(binding.fields["location"])
        problem = f"{binding.consumer.id} needs {location}; create, copy or mount it on {new}"
        tests[problem] = f"test ! -e {shlex.quote(location)}"
    for binding in _host_bindings(after, targets, "port"):
        port, is_udp = binding.fields["port"], binding.requirement.asks.get("protocol") == "udp"
        count = port_count(binding.requirement)
        ports = format_ports(port, count)
        problem = f"{binding.consumer.id} needs port {ports}; stop the program that uses it on {new}"
        match = port if count == 1 else f"ge {port} and sport le {port + count - 1}"
        tests[problem] = f"ss -Hln{'u' if is_udp else 't'} sport {match} | grep -q ."
    commands = {str(number): f"{test} && echo yes" for number, test in enumerate(tests.values())}
    answers = _query(removal, new, commands).values()
    yield from (problem for problem, answer in zip(tests, answers, strict=True) if answer)


def _git_conflicts(removal: Removal) -> Iterator[str]:
    checkout, new = removal.checkout, removal.new
    route, repo = route_in(checkout, new), bare_repo(checkout.mesh.name)
    if route.jump:
        yield f"{new} needs direct SSH access to host git; set `public` in nodes/{new}.yaml"
        return
    for each in machine_conflicts(survey_first_node(route.host, checkout.mesh.name)):
        yield f"{new}: {each.problem}; {each.fix}"
    if _query(removal, new, {"deployed": f"git --git-dir={repo} for-each-ref {FRESH_REF}"})["deployed"]:
        yield f"{repo} on {new} is an earlier repository of a mesh; move it away"
    if (holder := find_holder(checkout, CONTROLLER)) and holder.node not in (removal.old, new):
        yield f"git can move only to the controller's node; pass --to {holder.node}"


def _host_bindings(checkout: Checkout, ids: list[str], *contracts: str) -> Iterator[Binding]:
    resolution = checkout.resolve()[0]
    of_replicas = (each for bindings in resolution.replicas.values() for each in bindings.values())
    for each in (*resolution.bindings.values(), *of_replicas):
        if (
            each.consumer.id in ids
            and each.requirement.kind is ProviderKind.HOST
            and each.requirement.contract in contracts
        ):
            yield each


def _query(removal: Removal, node: str, commands: dict[str, str]) -> dict[str, str]:
    """Run shell commands on the node, and return the first line of each by the same key."""
    script = "\n".join(f'echo "{key} $({command})"' for key, command in commands.items())
    facts = parse_facts(ShellStep(route_in(removal.checkout, node), script).run())
    return {key: facts[key][0] for key in commands}
