"""Run the steps that find and classify secrets in order."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from gitmesh.composefile.common.ledger import Ledger
from gitmesh.composefile.common.previous_import import section
from gitmesh.composefile.common.requirement_names import NameAllocator
from gitmesh.composefile.common.services import container_names
from gitmesh.composefile.read.host_names import host_names
from gitmesh.composefile.read.load import Project
from gitmesh.composefile.secrets.collect import Secrets, collect_secrets, find_suspected_secrets
from gitmesh.composefile.secrets.database_passwords import (
    separate_superuser_passwords,
    with_required_passwords,
)
from gitmesh.composefile.secrets.file_variables import normalise_file_variables
from gitmesh.core.model.mesh import Json
from gitmesh.credentials.words import looks_generated


def classify_secrets(
    project: Project,
    naming: NameAllocator,
    before: Json,
    handed: Collection[str],
    ledger: Ledger,
    *,
    plain_variables: Collection[str],
) -> tuple[Project, Secrets]:
    """Return the project with file variables and empty database passwords normalised, and its secrets.

    `before` is the previous import's module, and `handed` names the secrets that an operator now supplies.
    """
    project = replace(
        project,
        services={service: normalise_file_variables(each) for service, each in project.services.items()},
    )
    superusers: set[tuple[str, str]] = set()
    empty_passwords: tuple[str, ...] = ()
    if not project.is_running:
        project, empty_passwords = with_required_passwords(project, before)
        superusers = separate_superuser_passwords(project, before, ledger)
    names = container_names(project.services)
    plain = {*host_names(project), *names.values(), *_plain_values(project)}
    secrets = collect_secrets(project, plain, naming, superusers)
    for secret in secrets.by_value.values():
        # A secret that is in use must not become optional because the files no longer set it.
        was = ((before or {}).get("requires") or {}).get(secret.name) or {}
        secret.optional &= was.get("module") != "secret" or bool(was.get("optional"))
    secrets.generated_before = {
        name
        for name, was in section(before, "requires").items()
        if was.get("module") == "secret" and "source" not in was
    }
    secrets.now_supplied = handed
    secrets.suspects = find_suspected_secrets(project, plain, plain_variables)
    secrets.plain_variables = tuple(sorted(plain_variables))
    secrets.empty_passwords = empty_passwords
    return project, secrets


def _plain_values(project: Project) -> Iterable[str]:
    """Yield user, database and host names, which also occur in places that are not secret."""
    for variable, setting in project.settings:
        if variable.upper().endswith(("USER", "USERNAME", "DB", "DATABASE", "_NAME", "TYPE", "HOST")):
            yield from () if looks_generated(setting.text) else (setting.text,)
