"""Warn before a deploy that a Redis server may not give a consumer the database that it needs."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator

from gitmesh.core.model.exclusive_database import DATABASE_NUMBERS, EXCLUSIVE, is_exclusive
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.core.resolve.bindings import Binding, consumer_identity


def full_redis_warnings(bindings: Iterable[Binding], planned: Record, deployed: Record) -> Iterator[Refusal]:
    """Yield no refusal, because only the server knows which numbers its consumers share."""
    clients = defaultdict(list)
    for each in bindings:
        if each.contract.name == "redis":
            clients[each.by].append(each)
    served = _served_identities(deployed)
    for provider, consumers in clients.items():
        kept = [
            each for each in planned.orphans.values() if (each.contract, each.where) == ("redis", provider)
        ]
        total = len(consumers) + len(kept)
        if total <= len(DATABASE_NUMBERS):
            continue
        owners = sum(is_exclusive(each.requirement) for each in consumers)
        for each in consumers:
            can_share = not is_exclusive(each.requirement) and owners < len(DATABASE_NUMBERS)
            if not can_share and (module_of(provider), consumer_identity(each)) not in served:
                yield _warning(each, total, len(kept))


def ignored_exclusive_warnings(mesh: Mesh, bindings: Iterable[Binding]) -> Iterator[Refusal]:
    """Warn if a queue's provider neither has the `redis` adapter nor lists `exclusive` under `accepts`."""
    for each in bindings:
        if not is_exclusive(each.requirement):
            continue
        provision = mesh.modules[mesh.assignments[each.by].module].provides["redis"]
        has_adapter = provision.provisioner is not None and provision.provisioner.adapter == "redis"
        if not has_adapter and EXCLUSIVE not in provision.accepts:
            message = f"{each.by} may ignore `{EXCLUSIVE}`, so that other services could take this one's jobs"
            fixes = (
                Fix("use the bundled `redis` module"),
                Fix(f"if it separates databases, add `accepts: {{{EXCLUSIVE}: {{type: boolean}}}}` to it"),
            )
            subject = f"{each.consumer.id}.{each.requirement.name}"
            yield Refusal(Code.NO_PROVIDER, subject, message, provision.at, answers=fixes)


def _served_identities(record: Record) -> set[tuple[str, str]]:
    """Return each provider's name, which survives a move, with each identity that has data there."""
    found = {(module_of(each.where), each.as_) for each in record.orphans.values() if each.as_}
    for entry in record.assignments.values():
        for name, resource in entry.resources.items():
            found.add((module_of(entry.providers.get(name, "")), resource.as_))
    return found


def _warning(binding: Binding, total: int, removed: int) -> Refusal:
    message = (
        f"{binding.by} has {len(DATABASE_NUMBERS)} databases for {total} consumers, of which {removed} are "
        "removed but not purged; without a free database, this service does not start"
    )
    fix = Fix("purge the data of removed services, or use another Redis server")
    subject = f"{binding.consumer.id}.{binding.requirement.name}"
    return Refusal(Code.NO_PROVIDER, subject, message, binding.requirement.at, answers=(fix,))
