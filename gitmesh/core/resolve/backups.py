"""Decide what each application's backups contain, and which secrets protect them.

An application starts a new *generation*, with its own repository and password, whenever it runs under another
node key. Its node receives the passwords of all generations, and a former node knows only the old ones.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.core.model.backup import CREDENTIAL, PASSWORD_PREFIX, borrowed_password_id
from gitmesh.core.model.database_images import POSTGRESQL, database_or_mirror
from gitmesh.core.model.declaration import MESH_MODULE
from gitmesh.core.model.hosted import is_hosted
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Mesh, Provision
from gitmesh.core.model.record import Record
from gitmesh.core.resolve.bindings import ResolvedSecret

BUCKET = "bucket"
_MESH_SEATS = frozenset({"mesh-vault", "mesh-git", "mesh-controller"})


def is_application(mesh: Mesh, id_: str) -> bool:
    """Return False for previews, and the mesh's own services, whose directories may hold keys (C3)."""
    if id_ in mesh.assignments and mesh.assignments[id_].disposable:
        return False
    return not _MESH_SEATS.intersection(mesh.modules[module_of(id_)].seats)


def exclusions(mesh: Mesh, id_: str, requirement: str) -> tuple[str, ...] | None:
    """Return the patterns excluded inside a requirement's data, or None if all of it is excluded."""
    names = {name for each in (id_, module_of(id_)) for name in (each, f"{each}.{requirement}")}
    entries = (each.partition("/") for each in (mesh.backup.exclude if mesh.backup else ()))
    patterns = tuple(pattern for name, _, pattern in entries if name in names)
    return None if "" in patterns else patterns


def is_dumped(provision: Provision) -> bool:
    """Return whether each consumer's database or bucket is saved with the consumer, not with the server."""
    if (provisioner := provision.provisioner) is None or is_hosted(provision):
        return False
    is_bucket = provision.contract == BUCKET and provisioner.adapter == "s3" and bool(provisioner.keys)
    return is_bucket or provisioner.adapter in ("postgres", "mariadb")


def dumped_requirements(mesh: Mesh, record: Record, id_: str) -> Iterator[str]:
    """Yield the assignment's requirements that a PostgreSQL, MariaDB or SeaweedFS server satisfies."""
    entry = record.of(id_)
    for name, resource in entry.resources.items():
        module = mesh.modules.get(module_of(entry.providers.get(name, "")))
        provision = module.provides.get(resource.contract) if module else None
        if provision and is_dumped(provision):
            yield name


def why_no_log(mesh: Mesh, id_: str) -> str | None:
    """Return why `continuous` cannot cover a database server: empty if it can, None for other services."""
    module = mesh.modules[module_of(id_)]
    served = {each.provisioner.adapter: each for each in module.provides.values() if each.provisioner}
    images = [database_or_mirror(each.image) for each in module.containers.values()]
    if not is_application(mesh, id_) or not (any(images) or served.keys() & {"postgres", "mariadb"}):
        return None
    if any(map(is_hosted, served.values())):
        return "a hosted server"
    if "postgres" not in served:
        return "a server inside an application" if POSTGRESQL in images else "not PostgreSQL"
    if POSTGRESQL not in images:
        return "not a known PostgreSQL image"
    directories = [each.name for each in module.requires.values() if each.contract == "directory"]
    if not directories:
        return "its data is not in a directory of the mesh"
    if any(exclusions(mesh, id_, name) is None for name in directories):
        return "excluded in mesh.yaml"
    return ""


def saves_before_release(mesh: Mesh, record: Record, id_: str) -> bool:
    """Return whether the assignment's release jobs wait for a restore point, which needs data to save."""
    if mesh.backup is None or module_of(id_) not in mesh.backup.before_release:
        return False
    data = (*record.of(id_).places, *dumped_requirements(mesh, record, id_))
    return is_application(mesh, id_) and any(exclusions(mesh, id_, name) is not None for name in data)


def with_generations(mesh: Mesh, before: Record, record: Record) -> Record:
    """Return `record` with the node key and architecture of each generation, which outlive its assignment."""
    generations = dict(before.backups)
    for id_, entry in record.assignments.items() if mesh.backup else ():
        node, known = mesh.nodes[node_of(id_)], generations.get(entry.as_, ())
        has_data = entry.places or any(dumped_requirements(mesh, record, id_))
        if has_data and is_application(mesh, id_) and node.keys and known[-1:] != (node.keys.sign,):
            generations[entry.as_] = (*known, node.keys.sign)
    known_machines = key_architectures(mesh, before)
    writers = {key for keys in generations.values() for key in keys}
    architectures = {key: arch for key, arch in sorted(known_machines.items()) if key in writers}
    return replace(record, backups=generations, architectures=architectures)


def key_architectures(mesh: Mesh, record: Record) -> dict[str, str]:
    """Return the known CPU architectures of present and former machines, by their signing key."""
    found = dict(record.architectures)
    for node in mesh.nodes.values():
        # While a token is open, the node's file may already describe the next machine.
        if node.keys and not (node.enrol and node.keys.sign in found):
            found[node.keys.sign] = str(node.machine.get("arch", ""))
    return {key: arch for key, arch in found.items() if arch}


def password_ids(record: Record, id_: str) -> tuple[str, ...]:
    """Return the secret ID of each generation's repository password, oldest first."""
    count = len(record.backups.get(record.of(id_).as_, ()))
    return tuple(f"{id_}.{PASSWORD_PREFIX}{generation}" for generation in range(1, count + 1))


def dump_password_id(record: Record, id_: str, requirement: str) -> str:
    """Return the secret ID of a dump login's password, which changes with the generation."""
    return f"{id_}.mesh-dump-{len(password_ids(record, id_))}-{requirement[-48:]}"


def credential_id(node: str) -> str:
    return f"{MESH_MODULE}@{node}.{CREDENTIAL}"


def backup_secrets(mesh: Mesh, record: Record) -> dict[str, ResolvedSecret]:
    """Return the storage credential of each node and the passwords of each application, by ID."""
    if mesh.backup is None:
        return {}
    found = [
        replace(
            _generated_secret(credential_id(node)),
            kind="handed",
            handed=CREDENTIAL,
            schema={"type": "string", "lines": "many", "minLength": 3},
        )
        for node in mesh.nodes
    ]
    for id_ in record.assignments:
        if passwords := password_ids(record, id_):
            dumps = (dump_password_id(record, id_, name) for name in dumped_requirements(mesh, record, id_))
            found += map(_generated_secret, (*passwords, *dumps))
    found += map(_generated_secret, borrowed_passwords(record))
    return {each.id: each for each in found}


def borrowed_passwords(record: Record) -> list[str]:
    """Return the secrets with which servers replay the logs of unassigned ones, until those restores end."""
    receivers: dict[tuple[str, int], str] = {}  # the vault keeps a value under only one ID
    for receiver, log in record.replays():
        if log.server in record.removed_backups and receiver in record.assignments:
            key = (log.server, log.generation)
            receivers[key] = min(receiver, receivers.get(key, receiver))
    return sorted(borrowed_password_id(receiver, *key) for key, receiver in receivers.items())


def _generated_secret(id_: str) -> ResolvedSecret:
    return ResolvedSecret(
        id=id_,
        kind="made",
        assignment=id_.partition(".")[0],
        contract="secret",
        field="value",
        schema={"type": "string"},
        form="alnum",
        length=None,
        takes="start",
        rotation="never",
        own=True,
    )
