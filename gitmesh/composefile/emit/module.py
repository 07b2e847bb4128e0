"""Run the steps of the emit stage in order, and assemble the draft."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.analyse.redis import RedisServer
from gitmesh.composefile.analyse.servers import Server
from gitmesh.composefile.analyse.unset_variables import display_unset
from gitmesh.composefile.common.ledger import Ledger
from gitmesh.composefile.common.previous_import import EMPTY_PASSWORDS, FOLDERS
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.emit.containers import convert_to_job, put_container
from gitmesh.composefile.emit.dependencies import put_dependencies
from gitmesh.composefile.emit.leak import describe_leak
from gitmesh.composefile.emit.module_yaml import format_document
from gitmesh.composefile.emit.remaining_keys import record_remaining_keys
from gitmesh.composefile.emit.review_notes import add_review_notes
from gitmesh.composefile.emit.secret_requirements import put_secrets
from gitmesh.composefile.emit.update_order import put_update_orders
from gitmesh.composefile.emit.variables import put_exports
from gitmesh.composefile.secrets.collect import Secrets
from gitmesh.core.model.mesh import Json


class ModuleDraft(Struct, frozen=True):
    """A module document, the files in its directory, its suggested assignment and the ledger.

    If `leaked_secret_at` names a line, that secret's value appears in the draft and only `ledger` may be
    shown.
    """

    module: dict[str, Json]
    files: Mapping[str, bytes]
    assignment: dict[str, Json]
    ledger: Ledger
    leaked_secret_at: str = ""
    leak_message: str = ""
    """The explanation of that leak, which is safe to print."""
    folders: Mapping[str, str] = {}
    env_files: tuple[str, ...] = ()
    empty_passwords: tuple[str, ...] = ()
    plain_variables: tuple[str, ...] = ()
    """The variables that the user confirmed to be settings."""
    likely_settings: Mapping[str, tuple[str, ...]] = {}
    """The variables of each required secret that is probably a setting too."""
    project: str = ""
    """The project name that Compose uses in container labels."""

    @property
    def as_previous(self) -> dict[str, Json]:
        """Return the document that a later import receives as `before`."""
        return {**self.module, FOLDERS: dict(self.folders), EMPTY_PASSWORDS: list(self.empty_passwords)}


def emit_module(name: str, analysis: Analysis, secrets: Secrets, ledger: Ledger) -> ModuleDraft:
    """Build the module `name` from a complete analysis."""
    builder = ModuleBuilder(analysis, ledger, secrets)
    for server in analysis.servers.values():
        extensions = {} if isinstance(server, RedisServer) else _extensions(analysis, server)
        builder.requires[server.requirement] = {"module": server.contract, **extensions}
    for service, value in analysis.project.services.items():
        if service not in analysis.servers:
            put_container(
                builder, service, value, analysis.public.get(service), is_job=service in analysis.run_once
            )
    for service in filter(builder.container_of, analysis.project.services):
        put_exports(builder, service)
    for service in analysis.run_once:
        convert_to_job(builder, service)
    put_dependencies(builder)
    add_review_notes(builder)
    record_remaining_keys(builder)
    put_secrets(builder)
    put_update_orders(builder)
    return _assemble_draft(builder, name)


def _extensions(analysis: Analysis, found: Server) -> dict[str, Json]:
    """Return the `extensions` parameter that the server's known clients need, or {}."""
    known = [analysis.facts(analysis.project.services[each]) for each in found.clients]
    wanted = sorted({name for each in known if each is not None for name in each.extensions})
    return {"extensions": list(wanted)} if wanted else {}


def _assemble_draft(builder: ModuleBuilder, name: str) -> ModuleDraft:
    """Assemble the draft. If it contains a secret value, set `leaked_secret_at` and mask the ledger."""
    analysis = builder.analysis
    how = "running containers" if analysis.project.is_running else "a Compose file"
    module: dict[str, Json] = {
        "module": name,
        "about": f"{name.replace('-', ' ').capitalize()}, imported from {how}.",
        "requires": builder.requires,
        "containers": builder.containers,
    }
    if builder.jobs:
        module["jobs"] = builder.jobs
    settings: dict[str, Json] = {"values": builder.values, "place": builder.place}
    assignment = {key: value for key, value in settings.items() if value}
    everything = [
        format_document(module),
        *builder.files.values(),
        repr((assignment, builder.ledger)).encode(),
    ]
    leak = builder.secrets.find_leak(b"\n".join(everything))
    ledger = builder.ledger.map_text(builder.secrets.masked) if leak else builder.ledger
    return ModuleDraft(
        module=module,
        files=builder.files,
        assignment=assignment,
        ledger=ledger.map_text(display_unset),
        leaked_secret_at=str(leak.at) if leak else "",
        leak_message=describe_leak(builder, leak, module | assignment) if leak else "",
        folders=builder.folders,
        empty_passwords=builder.secrets.empty_passwords,
        plain_variables=builder.secrets.plain_variables,
        likely_settings=builder.likely_settings,
        project=analysis.project.name,
        env_files=tuple(name for name, exists in analysis.project.env_files.items() if exists),
    )
