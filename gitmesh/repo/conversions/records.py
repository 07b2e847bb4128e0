"""Complete the record of an earlier release, so that the resolver can build on it (G8).

A 0.1.0 record has no fixed secrets or data versions, but commits that endanger them must still be refused.
The vault node's slice lists all secrets, and the declarations name the running images.

Before 0.6.0, every database, bucket and virtual host was created under its default name, whichever name its
provider served, and the record has no trace of the served one.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from gitmesh.core.contract.values import DEFAULT_SECRET_LENGTH, generated_length
from gitmesh.core.model.database_images import IMAGES, database_from_image
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.image_versions import version_of
from gitmesh.core.model.mesh import Json, RotationMode
from gitmesh.core.model.record import FixedSecret, Record, Resource
from gitmesh.repo.conversions.releases import predates

_FixedSecretEntry = tuple[str, str, FixedSecret]
"""(assignment, requirement, generation settings)"""
_RECORDS_NAMES = "0.6.0"
_FIXED_MODES = frozenset(each.value for each in RotationMode if each.once)
_SEARCH_TERMS = (
    *(f'"{each}"'.encode() for each in _FIXED_MODES),
    *(name.encode() for each in IMAGES for name in each.repositories),
)


def supplement_paths(record: Record) -> tuple[str, ...]:
    """Return the deploy's files that may complete `record`; none from 0.2.0 on."""
    if not predates(record.formats, "0.2.0"):
        return ()
    vault = record.holders.get("mesh-vault")
    slices = () if vault is None else (f"nodes/{vault.partition('@')[2]}/slice.json",)
    nodes = sorted({node_of(id_) for id_, entry in record.assignments.items() if entry.places})
    return (*slices, *(f"nodes/{node}/declaration.json" for node in nodes))


def is_supplement(blob: bytes) -> bool:
    """Return whether a file mentions a fixed secret or database image, and so is worth parsing."""
    return any(each in blob for each in _SEARCH_TERMS)


def complete_record(record: Record, files: Mapping[str, bytes]) -> Record:
    """Return `record` with the secrets and versions in `files`, ignoring missing or malformed files."""
    if predates(record.formats, _RECORDS_NAMES):
        record = _mark_names_unknown(record)
    paths = supplement_paths(record)
    if not paths:
        return record
    secrets: dict[str, dict[str, FixedSecret]] = {}
    versions: dict[str, dict[str, str]] = {}
    for path in paths:
        if not is_supplement(blob := files.get(path, b"")):
            continue
        try:
            document = json.loads(blob)
            if path.endswith("/slice.json"):
                for id_, name, secret in tuple(_fixed_secrets(record, document["secrets"])):
                    secrets.setdefault(id_, {})[name] = secret
            else:
                for id_, name, version in tuple(_database_versions(document["assignments"])):
                    versions.setdefault(id_, {})[name] = version
        except (KeyError, TypeError, AttributeError, ValueError, RecursionError):
            continue
    assignments = {
        id_: replace(
            each,
            secrets=secrets.get(id_, {}),
            # During a move, the data may have either this version or the previous one.
            versions={} if each.moving else versions.get(id_, {}),
        )
        for id_, each in record.assignments.items()
    }
    return replace(record, assignments=assignments)


def as_once_deployed(replayed: Record) -> Record:
    """Return the record of a replayed commit, with the names that the commit's release gave to resources."""
    if not predates(replayed.gitmesh, _RECORDS_NAMES):
        return replayed
    assignments = {
        id_: replace(
            entry,
            resources={name: Resource(each.contract, each.as_) for name, each in entry.resources.items()},
        )
        for id_, entry in replayed.assignments.items()
    }
    return _mark_names_unknown(replace(replayed, assignments=assignments))


def _mark_names_unknown(record: Record) -> Record:
    return replace(record, lacks_served_names=any(each.resources for each in record.assignments.values()))


def _database_versions(assignments: Mapping[str, Mapping[str, Json]]) -> Iterator[tuple[str, str, str]]:
    """Yield (assignment, container, version) for each database server in a declaration."""
    for id_, each in assignments.items():
        for name, container in each.get("containers", {}).items():
            server = database_from_image(container["image"])
            version = None if server is None else version_of(container["image"], server.upgrade)
            if version is not None:
                yield id_, name, version


def _fixed_secrets(record: Record, secrets: Mapping[str, Mapping[str, Json]]) -> Iterator[_FixedSecretEntry]:
    """Yield the modules' own generated secrets in a slice that can never change."""
    for secret, each in secrets.items():
        id_, _, name = secret.partition(".")
        entry = record.assignments.get(id_)
        own = each["kind"] == "made" and "applier" not in each
        if entry is not None and own and each["takes"] in _FIXED_MODES and name not in entry.providers:
            length = generated_length(each["schema"], each.get("length") or DEFAULT_SECRET_LENGTH)
            yield id_, name, FixedSecret(str(each["form"]), length)
