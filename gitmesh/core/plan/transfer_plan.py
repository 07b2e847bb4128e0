"""Plan steps for automatic transfers, and for the addresses that a move changes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gitmesh.core.model.ids import assignment_of, renamed_id
from gitmesh.core.model.mesh import Assignment, Mesh, ProviderKind
from gitmesh.core.model.plan_steps import Step, Verb
from gitmesh.core.model.record import Record
from gitmesh.core.model.transfer import Endpoint, Part, Storage
from gitmesh.core.resolve.bindings import Binding, format_bound_ports
from gitmesh.core.resolve.data_copies import data_keys, describe_key
from gitmesh.core.resolve.resolver import Resolution


def transfer_steps(before: Record, new: Resolution) -> Iterator[Step]:
    """Yield a step for each dataset that starts to move or is restored, and for each cancelled transfer."""
    for id_, transfer in sorted(new.record.transfers.items()):
        spec, known = transfer.spec, before.transfers.get(id_)
        if known and spec.cancelled and not known.spec.cancelled:
            yield Step(Verb.CANCEL_TRANSFER, spec.assignment, ("unless the handover has already happened",))
        for part in () if known else spec.parts:
            subject, request = f"{spec.assignment}.{part.name}", new.mesh.assignments[spec.assignment].restore
            if request and part.source.kind is Storage.POINT:
                point = f"from restore point {request.point[:8]}"
                lost = "all data" if spec.copy_of else f"the writes since {request.taken or 'that point'}"
                if log := part.source.log:
                    end = f"the end of {log.until}" if log.until else f"its snapshot {log.snapshot[:8]}"
                    point = f"from the log of {log.server} up to {end}"
                    lost = "all later writes"
                effect = f"replaces {lost} at {_describe(part.target)}"
                kept = "the replaced data is kept until purged"
                notes = (*_log_access(new.record, part), *_brief_starts(new.mesh, part))
                yield Step(Verb.RESTORE_DATA, subject, (point, effect, kept, *notes))
            elif part.source != part.target:
                route = f"from {_describe(part.source)}", f"to {_describe(part.target)}"
                when = "only if the cancelled move completed" if spec.undoes else "copied automatically"
                yield Step(Verb.MOVE_DATA, subject, (*route, when, *_brief_starts(new.mesh, part)))


def _log_access(record: Record, part: Part) -> Iterator[str]:
    log, receiver = part.source.log, part.target.provider
    if log and log.database:
        yield f"reads the database {log.database}"
    if log and log.server not in {each.as_ for each in record.assignments.values()}:
        yield f"lets {receiver} read all backups of {log.server} meanwhile"


def _brief_starts(mesh: Mesh, part: Part) -> Iterator[str]:
    for id_ in sorted({part.source.provider, part.target.provider} & mesh.assignments.keys()):
        if mesh.assignments[id_].stopped:
            yield f"the stopped {id_} runs meanwhile, closed to its consumers"


def copy_steps(before: Record, old: Resolution, new: Resolution) -> Iterator[Step]:
    """Yield a step for each new copy of another service's data, and for the keys that go or stay."""
    mesh = new.mesh
    for id_, transfer in new.record.transfers.items():
        if transfer.spec.copy_of and id_ not in before.transfers:
            source, target = (
                mesh.assignments[transfer.spec.copy_of],
                mesh.assignments[transfer.spec.assignment],
            )
            verb = "stays in" if source.environment == target.environment else "crosses into"
            route = f"{source.environment} data of {source.id} {verb} {target.environment}"
            yield Step(Verb.COPY_DATA, target.id, (route,))
            for name in data_keys(mesh.modules[source.module]):
                if (source.id, name) in new.bindings:
                    yield _key_step(mesh, source, target, name)
    for (id_, name), binding in new.bindings.items():
        was = old.bindings[id_, name].borrowed if (id_, name) in old.bindings else ""
        if binding.borrowed != was and (
            lender := mesh.assignments.get(assignment_of(binding.borrowed or was))
        ):
            yield _key_step(mesh, lender, binding.consumer, name)


def _key_step(mesh: Mesh, source: Assignment, target: Assignment, name: str) -> Step:
    is_shared, effect = describe_key(mesh, source, target, name)
    return Step(Verb.SHARE_KEY if is_shared else Verb.WITHHOLD_KEY, f"{source.id}.{name}", (effect,))


def _describe(endpoint: Endpoint) -> str:
    return endpoint.provider or f"{endpoint.location} on {endpoint.node}"


def address_steps(old: Resolution, new: Resolution, moved: Mapping[str, str]) -> Iterator[Step]:
    """Yield a step for each port of a moved assignment, and each provider's endpoint, whose address changes.

    `moved` maps old assignment IDs to new ones. A renamed node keeps its address and its former host name.
    """
    nodes = {each.was: name for name, each in new.mesh.nodes.items() if each.was}
    for (id_, name), before in old.bindings.items():
        after = new.bindings.get((moved.get(id_, id_), name))
        if after is not None and after.by != nodes.get(before.by, renamed_id(before.by, nodes)):
            previous, current = _address_of(old, before), _address_of(new, after)
            if previous and current and previous != current:
                yield Step(
                    Verb.CHANGE_ADDRESS, f"{after.consumer.id}.{name}", (f"from {previous}", f"to {current}")
                )


def _address_of(resolution: Resolution, binding: Binding) -> str | None:
    """Return the address at which clients reach a port or a provider, or None if there is none."""
    requirement, node = binding.requirement, resolution.mesh.nodes[binding.consumer.node]
    if requirement.kind is ProviderKind.HOST and requirement.contract == "port":
        ports = format_bound_ports(binding)
        by_reach = {
            "public": f"{node.public or node.address}:{ports}",
            "local": f"127.0.0.1:{ports} on {node.name}",
        }
        return by_reach.get(binding.rule, f"{binding.fields['host']}:{ports}")
    if {"host", "port"} <= binding.contract.fields.keys():
        host, port = (
            resolution.reader.field(binding.consumer.id, requirement.name, key) for key in ("host", "port")
        )
        if isinstance(host, str) and isinstance(port, str | int):  # not a provider's answer
            return f"{host}:{port}"
    return None
