"""Run the importer's stages on a loaded project."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from gitmesh.composefile.analyse.analysis import index_project
from gitmesh.composefile.analyse.docker_proxies import remove_docker_proxies
from gitmesh.composefile.analyse.project import analyse_project
from gitmesh.composefile.analyse.unset_variables import without_invalid_paths
from gitmesh.composefile.common.ledger import Ledger
from gitmesh.composefile.common.previous_import import entry_of, section
from gitmesh.composefile.common.requirement_names import NameAllocator, choose_names
from gitmesh.composefile.common.services import image_of
from gitmesh.composefile.emit.module import ModuleDraft, emit_module
from gitmesh.composefile.read.load import Project
from gitmesh.composefile.secrets.classify import classify_secrets
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.credentials.words import to_module_name
from gitmesh.images import facts_of
from gitmesh.images.registry import Images

_NONE: Mapping[str, str] = {}


def draft_module(
    project: Project,
    name: str,
    mesh: Mesh,
    *,
    images: Images,
    image_errors: Mapping[str, str] = _NONE,
    before: Json = None,
    in_use: Collection[str] = (),
    handed: Collection[str] = (),
    plain: Collection[str] = (),
) -> ModuleDraft:
    """Draft the module `name` from `project`, using the contracts and providers of `mesh`.

    `image_errors` explains the lookups missing from `images`. Requirements keep their names from the previous
    draft `before`, and new ones avoid the names `in_use`. The secrets in `handed` keep their values.
    The variables in `plain` are not suspected of being secrets.
    """
    if before is not None:
        project = replace(
            project,
            services={service: project.services[service] for service in _previous_order(project, before)},
        )

    def run_stages(naming: NameAllocator) -> ModuleDraft:
        ledger = Ledger()
        active = remove_docker_proxies(project, before, ledger)
        services = {
            service: without_invalid_paths(service, each, ledger) for service, each in active.services.items()
        }
        classified, secrets = classify_secrets(
            replace(active, services=services), naming, before, handed, ledger, plain_variables=plain
        )
        ledger.record_problems(project.problems)
        facts = index_project(classified, mesh, images, image_errors, before)
        return emit_module(name, analyse_project(facts, mesh, secrets, ledger), secrets, ledger)

    # Requirement names depend on where each requirement is used, which only a first draft can show.
    previous = section(before, "requires")
    naming = NameAllocator(previous=previous)
    done = run_stages(naming)
    if before is None and not naming.numbered:
        return done
    naming = NameAllocator(choose_names(before or {}, done.as_previous, naming, in_use), previous)
    return run_stages(naming)


def _previous_order(project: Project, before: Json) -> list[str]:
    """Return the service names with containers in the order of the previous import.

    The first public container gets the route `web` and its host name. Jobs and servers keep their positions,
    which determine the names of secrets.
    """
    places = {each: index for index, each in enumerate(section(before, "containers"))}

    def may_move(service: str) -> bool:
        name, facts = to_module_name(service), facts_of(repository(image_of(project.services[service])))
        return name in places or not (entry_of(before, "jobs", name) or (facts and facts.contract))

    moved = sorted(
        filter(may_move, project.services),
        key=lambda service: places.get(to_module_name(service), len(places)),
    )
    return [moved.pop(0) if may_move(service) else service for service in project.services]
