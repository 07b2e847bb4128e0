"""Decide which changes an old mesh takes before its upgrade.

Its controller may be of any release, so this one cannot tell what other changes would do. The exceptions
protect the mesh's keys, finish what is under way, or remove an obstacle to the upgrade.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import PurePosixPath

from msgspec import Struct

from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import At, Code, Fix, Refusal
from gitmesh.repo.conversions.releases import FIRST_RELEASE
from gitmesh.repo.yaml.document import read
from gitmesh.trust.sops_rules import RULES

RETIRED_FILES = frozenset({"catalogue-ratchet.yaml"})
"""The files that no release reads any longer. The upgrade deletes them."""


class MeshFiles(Struct, frozen=True):
    files: Mapping[str, bytes]
    mesh: Mesh
    refused: tuple[Refusal, ...]


def upgrade_refusal(mesh: Mesh) -> Refusal:
    return Refusal(
        Code.RELEASE_NEEDED,
        mesh.name,
        f"the mesh uses gitmesh {mesh.gitmesh or FIRST_RELEASE}, and needs an upgrade before this change",
        At("mesh.yaml", ("gitmesh",) if mesh.gitmesh else ()),
        answers=(Fix("upgrade the mesh, which restarts no service", "gitmesh upgrade"),),
    )


def is_maintenance(before: MeshFiles, after: MeshFiles, record: Record) -> bool:
    """Return whether the change only maintains keys and nodes, or finishes a move, rotation or purge."""
    paths = {path for path, _ in before.files.items() ^ after.files.items()}
    has_revocation = any(node.state == "revoked" for node in after.mesh.nodes.values())
    replaces_keys = has_revocation or any(path.startswith("trust/") for path in paths)
    moving = _moving_modules(record)

    def is_permitted(path: str) -> bool:
        match PurePosixPath(path).parts[0].removesuffix(".yaml").removesuffix(".d"):
            case "nodes":
                return path in before.files and path in after.files
            case "mesh":  # the upgrade needs the git host, also at a new address
                return _without_remotes(before) == _without_remotes(after)
            case "rotations":
                return replaces_keys or not _starts_rotation(before.mesh, after.mesh)
            case "handed":
                return replaces_keys
            case "purges":
                return set(after.mesh.purges) <= set(before.mesh.purges)
            case "assignments":  # cancelling a move also changes its consumers' pins
                text = before.files.get(path, b"")
                return any(PurePosixPath(path).stem == each or f"{each}@".encode() in text for each in moving)
            case _:
                return path.startswith(("trust/", RULES))

    return all(map(is_permitted, paths))


def removes_obstacle(before: MeshFiles, after: MeshFiles, record: Record) -> bool:
    """Return whether the change fixes something that this release refuses, and causes no refusal."""
    return _refusals(after, record) < _refusals(before, record)


def _refusals(version: MeshFiles, record: Record) -> set[tuple[Code, str]]:
    from gitmesh.core.resolve.resolver import resolve  # imported late: `status` rarely resolves

    return {(each.code, each.subject) for each in (*version.refused, *resolve(version.mesh, record).refusals)}


def _without_remotes(version: MeshFiles) -> dict[str, Json]:
    settings, _ = read("mesh.yaml", version.files["mesh.yaml"])
    return {key: value for key, value in (settings or {}).items() if key not in ("origin", "mailbox")}


def _moving_modules(record: Record) -> set[str]:
    """Return the modules with an unfinished move, import, restore or upgrade of their data."""
    return {
        module_of(id_)
        for id_, each in record.assignments.items()
        if each.moving or each.data_at or each.leaving or each.unconfirmed or record.transfers_of(each.as_)
    }


def _starts_rotation(before: Mesh, after: Mesh) -> bool:
    """Return whether a secret gets a new generation. An emergency rotation finishes one that is stuck."""
    raised = (id_ for id_, number in after.rotations.items() if number > before.rotations.get(id_, 0))
    return any(id_ not in after.cut_off for id_ in raised)
