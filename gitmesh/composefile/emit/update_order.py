"""Import `deploy.update_config.order: start-first` wherever `gitmesh check` would accept it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gitmesh.composefile.common.ledger import DraftedAs
from gitmesh.composefile.common.value import ComposeValue
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.core.definition.start_first import start_first_obstacles
from gitmesh.core.model.declaration import START_FIRST
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.schedule import RELEASE
from gitmesh.repo.load.module import read_module


def asks_to_start_first(deploy: ComposeValue) -> bool:
    return deploy.text_at("update_config", "order") == START_FIRST


def put_update_orders(builder: ModuleBuilder) -> None:
    """Set `update` on the containers that ask for it. All containers and jobs must be complete."""
    for service, value in builder.analysis.project.services.items():
        deploy = value.get("deploy")
        if deploy is None or not asks_to_start_first(deploy) or not builder.container_of(service):
            continue
        name, about = builder.analysis.names[service], f"{service}.deploy"
        at = deploy.map["update_config"].map["order"].at
        if name in builder.jobs:
            builder.ledger.imported(at, about, "`update_config.order` is not needed for a job")
            continue
        migrations = {job: builder.jobs[job] | {"at": RELEASE} for job in _migrations_of(builder, value)}
        parts = {
            "requires": builder.requires,
            "containers": builder.containers,
            "jobs": builder.jobs | migrations,
        }
        if why := why_stop_first(parts, name, builder.files):
            message = f"`update_config.order`: the old container stops first, because {why}"
            builder.ledger.left_out(at, about, message)
        else:
            builder.containers[name]["update"] = START_FIRST
            builder.ledger.imported(at, about, f"`update: {START_FIRST}`", DraftedAs(keys=(("update",),)))
            builder.jobs.update(migrations)
            for job in migrations:
                question = f"`{job}` runs once per release, so it must not break the version that is serving"
                builder.ledger.ask(at, about, question)


def _migrations_of(builder: ModuleBuilder, service: ComposeValue) -> Iterator[str]:
    """Yield the jobs that the service waits for, except those that may need to write to its directories."""
    for dependency in service.under("depends_on"):
        name = builder.analysis.names.get(dependency, "")
        if name in builder.jobs and not builder.jobs[name].get("mounts"):
            yield name


def why_stop_first(
    parts: Mapping[str, Json], name: str, files: Mapping[str, bytes] | None = None
) -> str | None:
    """Return why a drafted container cannot start first, or None if it can."""
    module, _ = read_module("modules/draft/module.yaml", {"module": "draft", **parts}, files or {})
    if obstacle := next(start_first_obstacles(module, module.containers[name]), None):
        return f"{obstacle.cause}; to use `update: {START_FIRST}`, {obstacle.fix}"
    return None
