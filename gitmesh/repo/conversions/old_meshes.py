"""Decide which changes an old mesh takes before its upgrade.

Its controller may be of any release, so this one cannot tell what other changes would do. The exceptions
protect the mesh's keys and nodes, or finish what is under way.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import PurePosixPath

from msgspec import Struct

from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import At, Code, Fix, Refusal
from gitmesh.repo.conversions.releases import FIRST_RELEASE
from gitmesh.repo.yaml.document import read

RETIRED_FILES = frozenset({"catalogue-ratchet.yaml"})
"""The files that no release reads any longer. The upgrade deletes them."""
_REMOTES = ("origin", "mailbox")
_MOVE_KEYS = ("as", "moved", "fresh", "from", "pins", "place", "restore")


class MeshFiles(Struct, frozen=True):
    files: Mapping[str, bytes]
    mesh: Mesh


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
                return _read_without(before, path, _REMOTES) == _read_without(after, path, _REMOTES)
            case "rotations":
                return replaces_keys or not _starts_rotation(before.mesh, after.mesh)
            case "handed":
                return replaces_keys
            case "purges":
                return set(after.mesh.purges) <= set(before.mesh.purges)
            case "assignments":
                return _lasting_settings(before, paths, moving) == _lasting_settings(after, paths, moving)
            case _:
                return path.startswith("trust/") or path == ".sops.yaml"

    return all(map(is_permitted, paths))


def _read_without(version: MeshFiles, path: str, keys: Collection[str]) -> dict[str, Json]:
    settings, _ = read(path, version.files[path])
    entries = settings.items() if isinstance(settings, dict) else ()
    return {key: value for key, value in entries if key not in keys}


def _lasting_settings(version: MeshFiles, paths: Collection[str], moving: Collection[str]) -> list[Json]:
    """Return what the assignments among `paths` say, except what finishing or cancelling a move changes."""
    found = []
    for path in sorted(paths, key=lambda each: PurePosixPath(each).name):
        if path.startswith("assignments/") and path in version.files:
            module = PurePosixPath(path).stem
            if module in moving:
                found.append([module, _read_without(version, path, _MOVE_KEYS)])
            else:  # a consumer's pin follows its provider
                found.append([path, _read_without(version, path, ["pins"] if moving else [])])
    return found


def _moving_modules(record: Record) -> set[str]:
    """Return the modules with an unfinished move, import, restore or upgrade of their data."""
    return {
        module_of(id_)
        for id_, each in record.assignments.items()
        if any((each.moving, each.data_at, each.leaving, each.unconfirmed, each.awaited))
        or record.transfers_of(each.as_)
    }


def _starts_rotation(before: Mesh, after: Mesh) -> bool:
    """Return whether a secret gets a new generation. An emergency rotation finishes one that is stuck."""
    raised = (id_ for id_, number in after.rotations.items() if number > before.rotations.get(id_, 0))
    return any(id_ not in after.cut_off for id_ in raised)
