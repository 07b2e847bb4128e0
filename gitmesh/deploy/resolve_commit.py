"""Resolve a commit, and refuse it if it cannot be published, so that no commit stops the controller (G5).

The resolver and the builders are imported on use, because `status` rarely needs them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from msgspec.structs import replace

from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Refusal
from gitmesh.repo.conversions.releases import is_old_mesh
from gitmesh.repo.load.failures import internal_error_refusal
from gitmesh.repo.yaml.normal_form import may_not_be_normal, normal_form_refusals
from gitmesh.trust.canonical import NotCanonicalError

if TYPE_CHECKING:
    from gitmesh.core.resolve.resolver import Resolution

_Builder = Callable[["Resolution", Mapping[str, bytes]], Mapping[str, bytes]]


def resolve_commit(
    mesh: Mesh, record: Record, files: Mapping[str, bytes], *, is_refused: bool, is_past: bool = False
) -> Resolution:
    """Resolve the mesh that `files` describe. Unpublishable text and unexpected errors become refusals.

    `is_refused` says that the loader has refused something. An old mesh takes no new changes, so it keeps the
    rules under which it was deployed. So does a commit that `is_past`.
    """
    from gitmesh.core.resolve.resolver import Resolution, resolve
    from gitmesh.repo.conversions.rules import checks_added_since

    skipped = checks_added_since(mesh.gitmesh) if is_past or is_old_mesh(mesh, record) else []
    try:
        resolution = resolve(mesh, record, skipped=skipped)
    except Exception as error:  # a fault in gitmesh must refuse one commit, not stop the controller
        refusals = (internal_error_refusal(error),)
        return Resolution(
            mesh=mesh, bindings={}, secrets={}, holders={}, record=record, refusals=refusals, complete=False
        )
    # Composing is slow, but only it shows which text is published. A description, for example, is not.
    if is_refused or resolution.refusals or not may_not_be_normal(files):
        return resolution
    return replace(resolution, refusals=compose_or_refuse(resolution, files)[1])


def compose_or_refuse(
    resolution: Resolution, files: Mapping[str, bytes], build: _Builder | None = None
) -> tuple[Mapping[str, bytes], tuple[Refusal, ...]]:
    """Return the result of `build` (default: `build_deploy_files`), or no files and the refusals."""
    from gitmesh.deploy.content import build_deploy_files
    from gitmesh.repo.git.transport import RepoError

    try:
        return (build or build_deploy_files)(resolution, files), ()
    except (RepoError, OSError):
        raise  # the commit is not at fault
    except Exception as error:  # any other error would recur in every run, so the commit is refused
        texts = error.texts if isinstance(error, NotCanonicalError) else ()
        return {}, tuple(normal_form_refusals(files, texts)) or (internal_error_refusal(error),)
