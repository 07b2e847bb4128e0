"""Run the importer's stages on a loaded project."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from gitmesh.composefile.analyse.analysis import index_project
from gitmesh.composefile.analyse.project import analyse_project
from gitmesh.composefile.analyse.unset_variables import without_invalid_paths
from gitmesh.composefile.common.ledger import Ledger
from gitmesh.composefile.common.previous_import import entry_of, section
from gitmesh.composefile.common.requirement_names import NameAllocator, choose_names
from gitmesh.composefile.common.services import image_of
from gitmesh.composefile.common.words import (
    to_module_name,
)
from gitmesh.composefile.emit.module import ModuleDraft, emit_module
from gitmesh.composefile.read.load import Project
from gitmesh.composefile.secrets.classify import classify_secrets
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.images import facts_of
from gitmesh.images.registry import Images

_NONE: Mapping[str, str] = {}


def draft(
    project: Project,
    name: str,
    mesh: Mesh,
    images: Images,
    unseen: Mapping[str, str] = _NONE,
    before: Json = None,
    in_use: Collection[str] = (),
    handed: Collection[str] = (),
) -> ModuleDraft:
    """Draft the module `name` from `project`, using the contracts and providers of `mesh`.

    `image_errors` explains the lookups missing from `images`. Requirements keep their names from the previous
    draft `before`, and new ones avoid the names `in_use`. The secrets in `handed` keep their values.
    """
    if before is not None:
        project = replace(project, parts={part: project.parts[part] for part in _as_before(project, before)})

    def run_stages(naming: NameAllocator) -> ModuleDraft:
        ledger = Ledger()
        parts = {part: without_invalid_paths(part, each, ledger) for part, each in project.parts.items()}
        classified, secrets = classify_secrets(replace(project, parts=parts), naming, before, handed, ledger)
        ledger.leave_all(project.problems)
        facts = index_project(classified, mesh, images, unseen, before)
        return emit_module(name, analyse_project(facts, mesh, secrets, ledger), secrets, ledger)

    # Requirement names depend on where each requirement is used, which only a first draft can show.
    naming = NameAllocator()
    done = run_stages(naming)
    if before is None and not naming.numbered:
        return done
    naming = NameAllocator(choose_names(before or {}, done.remembered, naming, in_use))
    return run_stages(naming)


def _as_before(project: Project, before: Json) -> list[str]:
    """Return the service names with containers in the order of the previous import.

    The first public container gets the route `web` and its host name. Jobs and servers keep their positions,
    which determine the names of secrets.
    """
    places = {each: index for index, each in enumerate(section(before, "containers"))}

    def may_move(part: str) -> bool:
        name, facts = to_module_name(part), facts_of(repository(image_of(project.parts[part])))
        return name in places or not (entry_of(before, "jobs", name) or (facts and facts.contract))

    moved = sorted(
        filter(may_move, project.parts), key=lambda part: places.get(to_module_name(part), len(places))
    )
    return [moved.pop(0) if may_move(part) else part for part in project.parts]
