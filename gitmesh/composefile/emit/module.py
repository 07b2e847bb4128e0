"""Run the steps of the emit stage in order, and assemble the draft."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.analyse.redis import RedisServer
from gitmesh.composefile.analyse.servers import Server
from gitmesh.composefile.analyse.unset_variables import as_written
from gitmesh.composefile.common.ledger import Ledger
from gitmesh.composefile.common.previous_import import EMPTY_PASSWORDS, FOLDERS
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.emit.containers import convert_to_job, put_container
from gitmesh.composefile.emit.dependencies import put_order
from gitmesh.composefile.emit.module_yaml import format_document
from gitmesh.composefile.emit.remaining_keys import record_remaining_keys
from gitmesh.composefile.emit.review_notes import ask_of_leftovers
from gitmesh.composefile.emit.secret_requirements import put_secrets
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
    account: Ledger
    tells_secret: str = ""
    folders: Mapping[str, str] = {}
    env_files: tuple[str, ...] = ()
    empty_passwords: tuple[str, ...] = ()
    project: str = ""
    """The project name that Compose uses in container labels."""

    @property
    def remembered(self) -> dict[str, Json]:
        """The document that a later import receives as `before`."""
        return {**self.module, FOLDERS: dict(self.folders), EMPTY_PASSWORDS: list(self.empty_passwords)}


def emit_module(name: str, analysis: Analysis, secrets: Secrets, ledger: Ledger) -> ModuleDraft:
    """Build the module `name` from a complete analysis."""
    builder = ModuleBuilder(analysis, ledger, secrets)
    for server in analysis.servers.values():
        extensions = {} if isinstance(server, RedisServer) else _extensions(analysis, server)
        builder.requires[server.requirement] = {"module": server.contract, **extensions}
    for part, value in analysis.project.parts.items():
        if part not in analysis.servers:
            put_container(builder, part, value, analysis.public.get(part), once=part in analysis.run_once)
    for part in filter(builder.container_of, analysis.project.parts):
        put_exports(builder, part)
    for part in analysis.run_once:
        convert_to_job(builder, part)
    put_order(builder)
    ask_of_leftovers(builder)
    record_remaining_keys(builder)
    put_secrets(builder)
    return _drafted(builder, name)


def _extensions(analysis: Analysis, found: Server) -> dict[str, Json]:
    """Return the `extensions` parameter that the server's known clients need, or {}."""
    known = [analysis.facts(analysis.project.parts[each]) for each in found.users]
    wanted = sorted({name for each in known if each is not None for name in each.extensions})
    return {"extensions": list(wanted)} if wanted else {}


def _drafted(builder: ModuleBuilder, name: str) -> ModuleDraft:
    """Assemble the draft from `builder`, and check that it contains no secret value."""
    analysis = builder.analysis
    how = "running containers" if analysis.project.runs else "a Compose file"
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
    leak = builder.secrets.written_in(b"\n".join(everything))
    account = builder.ledger.reworded(builder.secrets.masked) if leak else builder.ledger
    return ModuleDraft(
        module=module,
        files=builder.files,
        assignment=assignment,
        account=account.reworded(as_written),
        tells_secret=leak,
        folders=builder.folders,
        empty_passwords=builder.secrets.empty_passwords,
        project=analysis.project.name,
        env_files=tuple(name for name, is_there in analysis.project.env_files.items() if is_there),
    )
