"""Resolution of the base mesh with some files changed."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Refusal, sort_refusals
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.repo.load.commit import load
from tests.cases.support import HERE, mesh_files
from tests.formats import with_release

APP = "assignments/athens/app.yaml"
BASE_CASE = HERE / "resolved" / "the-base"
MESH_YAML = mesh_files(BASE_CASE)["mesh.yaml"].decode()


def base_at(release: str | None, more: str = "") -> dict[str, str]:
    """Return the change that makes the base mesh name `release`. `more` has further lines of mesh.yaml."""
    return {"mesh.yaml": with_release(MESH_YAML, release) + more}


def resolved(
    changes: Mapping[str, str | None] | None = None, record: Record | None = None
) -> tuple[Resolution, tuple[Refusal, ...]]:
    """Return (resolution, refusals) for the changed base mesh. A change of None deletes the file."""
    files = mesh_files(BASE_CASE)
    for path, text in (changes or {}).items():
        if text is None:
            del files[path]
        else:
            files[path] = text.encode()
    mesh, refusals = load(files)
    resolution = resolve(mesh, record or Record())
    return resolution, sort_refusals([*refusals, *resolution.refusals])


def declarations(changes: Mapping[str, str | None] | None = None) -> dict[str, Declaration]:
    """Return the declarations, asserting that nothing is refused."""
    resolution, refusals = resolved(changes)
    assert refusals == ()
    return build_declarations(resolution)
