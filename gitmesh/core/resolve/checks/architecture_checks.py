"""Refuse to copy PostgreSQL's files to another CPU architecture (G8).

The server would start, but `char` is signed on x86-64 and unsigned on arm64, so indexes such as those of
pg_trgm would miss rows. Dumps are portable, and so is a replayed log, which is only ever dumped.
"""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.core.data.orphans import is_trusted
from gitmesh.core.model.database_images import POSTGRESQL, database_or_mirror
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Mesh, Module, Node, has_other_architecture
from gitmesh.core.model.record import DataOrigin, Record
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.core.model.transfer import Storage
from gitmesh.core.resolve.backups import key_architectures
from gitmesh.core.resolve.resolution_draft import ResolutionDraft

_DATA_FOLDERS = ("/var/lib/postgresql", "/bitnami/postgresql")
"""Where derived images, such as TimescaleDB's, keep their files."""
_REINDEX = "rebuild all indexes (see `gitmesh help move-service`)"


def postgres_directories(module: Module) -> set[str]:
    """Return the requirements to which a PostgreSQL server of the module writes."""
    is_server = provides_postgres(module)
    return {
        mount.requirement
        for each in module.containers.values()
        for path, mount in each.mounts.items()
        if not mount.read_only
        and (is_server or database_or_mirror(each.image) is POSTGRESQL or path.startswith(_DATA_FOLDERS))
    }


def foreign_postgres_servers(mesh: Mesh, node: Node, machine: str) -> list[str]:
    """Return the node's services whose PostgreSQL files would not fit a new `machine`.

    A shared server is not one of them, because its consumers' dumps refill it.
    """
    own = {id_: mesh.modules.get(module_of(id_)) for id_ in mesh.assignments if node_of(id_) == node.name}
    found = [
        id_
        for id_, module in own.items()
        if module and postgres_directories(module) and not provides_postgres(module)
    ]
    return found if has_other_architecture(node, machine) else []


def provides_postgres(module: Module) -> bool:
    return any(
        each.provisioner and each.provisioner.adapter == "postgres" for each in module.provides.values()
    )


def check_architectures(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse the manual moves and new transfers that would do so. A reverted transfer may return."""
    mesh, record = draft.mesh, draft.next_record
    for id_, entry in record.assignments.items():
        copied = dict(_declared_copies(draft, id_))
        for name, origin in {**copied, **entry.moving}.items():
            if is_trusted(mesh, origin.node):  # a lost node's data starts empty or is restored
                arch = mesh.nodes[origin.node].machine.get("arch")
                yield from _check_copy(mesh, Code.MOVE_UNSAID, id_, name, arch)
    for spec in (each.spec for id_, each in record.transfers.items() if id_ not in draft.record.transfers):
        for part in () if spec.undoes else spec.parts:
            if part.source.kind is Storage.POINT:
                owner = record.of(spec.copy_of or spec.assignment).as_
                arch = point_architecture(mesh, draft.record, owner, part.source.generation)
                yield from _check_copy(mesh, Code.RESTORE_REFUSED, spec.assignment, part.name, arch)
            elif source := mesh.nodes.get(part.source.node):
                yield from _check_copy(
                    mesh, Code.MOVE_UNSAID, spec.assignment, part.name, source.machine.get("arch")
                )


def _declared_copies(draft: ResolutionDraft, id_: str) -> Iterator[tuple[str, DataOrigin]]:
    """Yield the origins of the directories whose copy this commit confirms with `moved`."""
    assignment, before = draft.mesh.assignments.get(id_), draft.record.of(id_)
    for name, origins in draft.next_record.of(id_).unconfirmed.items():
        if assignment and assignment.has_moved(name):
            yield from ((name, each) for each in origins if each not in before.unconfirmed.get(name, ()))


def point_architecture(mesh: Mesh, record: Record, identity: str, generation: int) -> str | None:
    """Return the architecture of the machine that took the points of a backup generation, if it is known."""
    key = dict(enumerate(record.backups.get(identity, ()), 1)).get(generation, "")
    return key_architectures(mesh, record).get(key)


def _check_copy(mesh: Mesh, code: Code, id_: str, name: str, arch: str | None) -> Iterator[Refusal]:
    """Refuse to bring the directory `name` from a machine of the architecture `arch`, if that is unsafe."""
    module, target = mesh.modules[module_of(id_)], mesh.nodes[node_of(id_)]
    if name not in postgres_directories(module) or not has_other_architecture(target, arch):
        return
    fix = f"choose a node that is {arch}"
    if provides_postgres(module):
        verb = "restore each consumer" if code is Code.RESTORE_REFUSED else "pin each consumer"
        fix = f"instead, assign a new {module.name} to {target.name}, and {verb} there, which loads a dump"
    override = f"set `machine.arch: {arch}` in {target.at.file} until they are there"
    yield Refusal(
        code,
        f"{id_}.{name}",
        f"PostgreSQL's files from {arch} can give wrong query results on {target.name} "
        f"({target.machine['arch']})",
        mesh.assignments[id_].at,
        answers=(Fix(fix), Fix(f"or, to copy the files anyway, {override}, and then {_REINDEX}")),
    )
