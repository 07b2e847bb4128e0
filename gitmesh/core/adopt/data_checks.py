"""Check, before anything stops, that a module can use the running containers' data (E6, G13)."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping

from gitmesh.core.adopt.inspect_output import RunningContainer
from gitmesh.core.data.requirements import stateful_requirements
from gitmesh.core.definition.containers import named_paths
from gitmesh.core.model.database_images import (
    database_from_env,
    database_from_image,
    finds_data_by_hostname,
    reads_snapshot,
    writes_append_only,
)
from gitmesh.core.model.image_versions import (
    can_read_data,
    collation_differs,
    compare_versions,
    major_of,
    tag_of,
    version_in,
    version_of,
)
from gitmesh.core.model.mesh import Assignment, Container, Mesh, Module, ProviderKind, Upgrade
from gitmesh.core.model.paths import innermost_folder, is_at_or_below
from gitmesh.core.model.reference import Text
from gitmesh.core.resolve.upgrades import REINDEX_NOTE

_DOCS_PAGE = "`gitmesh help adopt-containers`"
_VERSION_LABEL = "org.opencontainers.image.version"
_DATABASE_CHECKS = ("postgres", "mariadb", "s3")
"""The credential checks that identify providers of persistent data."""
_DATA_VARIABLE = re.compile(
    r"(?i)(?:^|_)(?:DATA|DB|DATABASE|STORAGE|UPLOADS?|MEDIA)_*(?:DIR|DIRECTORY|FOLDER|PATH|FILE|ROOT)?$"
)
_DATABASE_VARIABLE = re.compile(r"(?i)(?:^|_)(?:DB|DATABASE)(?:_|$)")
_DATABASE_FILE = re.compile(r"sqlite|\.(?:db3?|boltdb|duckdb)(?![\w.])")


def names_data_outside(variable: str, text: str, mounts: Collection[str]) -> bool:
    """Return whether an environment variable appears to name a data path outside `mounts`."""
    paths = named_paths((text,)) if _DATA_VARIABLE.search(variable) or _DATABASE_FILE.search(text) else ()
    return any(not any(is_at_or_below(path, each) for each in mounts) for path in paths)


def data_obstacles(
    mesh: Mesh,
    node: str,
    module: Module,
    containers: Mapping[str, RunningContainer],
    supplied: Collection[str],
) -> Iterator[str]:
    """Yield the reasons why the module cannot use the running containers' data.

    `supplied` lists the requirements whose resource name at the provider is known.
    """
    existing = mesh.assignments.get(f"{module.name}@{node}")
    uses_files = any(_uses_sqlite(module.containers[name], running) for name, running in containers.items())
    yield from _missing_database_problems(mesh, node, module, () if uses_files else supplied, existing)
    for name, running in containers.items():
        container = module.containers[name]
        if _is_placed_elsewhere(container, running, existing):
            continue
        yield from _lost_database_problems(module, container, running)
        yield from _hostname_problems(module, container, running)
        versions = _data_versions(container, running)
        if versions is not None and not can_read_data(*versions):
            yield _version_mismatch_message(module, *versions)
        if _has_only_snapshot(container, running) and not _loads_snapshot(module):
            yield (
                "the module's Redis uses an append-only file, so it would ignore and overwrite the "
                f"snapshot of {running.name}; make the module load the snapshot first (see {_DOCS_PAGE})"
            )


def first_start_warnings(
    mesh: Mesh, module: Module, containers: Mapping[str, RunningContainer]
) -> Iterator[str]:
    """Yield warnings about irreversible changes at the first start and about data left behind."""
    lasting = {*database_requirements(mesh, module)}
    for name in stateful_requirements(module, mesh.contracts):
        requirement = module.requires[name]
        is_provided = requirement.kind is ProviderKind.MODULE and requirement.contract != "secret"
        if is_provided and not requirement.optional and name not in lasting:
            yield f"`{name}` starts empty: data in the existing `{requirement.contract}` is not copied"
    for name, running in containers.items():
        for variable, text in running.env.items():
            if names_data_outside(variable, text, running.mounts):
                yield (
                    f"`{variable}` names a path outside the mounts of {running.name}, so data written there "
                    f"is deleted with the container; save it with `{running.engine} cp`, mount the copy, "
                    "and run this command again"
                )
        versions = _data_versions(module.containers[name], running)
        if versions is not None and can_read_data(*versions) and compare_versions(versions[0], versions[1]):
            old, new, _ = versions
            yield (
                f"the data is upgraded from version {old} to {new}, which cannot be undone; back it up first"
            )
        image = module.containers[name].image
        if versions is None and (news := _describe_version_change(running.image, image)):
            yield f"{running.name} runs {tag_of(running.image)}, and the module's {tag_of(image)} is {news}"
        if versions is not None and versions[2].manual and collation_differs(running.image, image):
            yield f"the image changes from {tag_of(running.image)} to {tag_of(image)}: {REINDEX_NOTE}"
        if _has_only_snapshot(module.containers[name], running) and _loads_snapshot(module):
            yield "Redis loads the existing snapshot first, then switches to an append-only file"


def _describe_version_change(old: str, new: str) -> str:
    """Describe a downgrade or major version change between two image tags, or return an empty string."""
    previous, current = (version_of(each, Upgrade(3, manual=False)) for each in (old, new))
    if previous and current and compare_versions(current, previous) < 0:
        return "OLDER and may be unable to read the data"
    return "another MAJOR version" if len({major_of(old), major_of(new)} - {None}) > 1 else ""


def database_requirements(mesh: Mesh, module: Module) -> Iterator[str]:
    """Yield the names of the requirements whose providers store the module's persistent data."""
    for name, requirement in module.requires.items():
        contract = mesh.contracts.get(requirement.contract)
        credential = None if contract is None else contract.credential
        check = None if credential is None else credential.check
        if requirement.kind is ProviderKind.MODULE and not requirement.optional and check in _DATABASE_CHECKS:
            yield name


def _uses_sqlite(container: Container, running: RunningContainer) -> bool:
    """Return whether any of the module's database variables names SQLite in the running container."""
    variables = (*container.env, *container.env_file)
    return any(
        "sqlite" in running.env.get(each, "").lower() for each in variables if _DATABASE_VARIABLE.search(each)
    )


def _missing_database_problems(
    mesh: Mesh, node: str, module: Module, supplied: Collection[str], existing: Assignment | None
) -> Iterator[str]:
    """Yield a problem for each database that would start empty because no existing one is known."""
    if existing is not None and existing.as_ is not None:
        return
    for name in database_requirements(mesh, module):
        if name not in supplied and not (existing is not None and existing.is_fresh(name)):
            file = f"assignments/{node}/{module.name}.yaml"
            yield (
                f"the module stores its data in a `{module.requires[name].contract}`, but the running "
                "containers name none; if the data is in files (as with SQLite), migrate it to a database "
                f"first (see {_DOCS_PAGE}); if a database exists, set `as: NAME` to its name in {file}"
            )


def _lost_database_problems(module: Module, container: Container, running: RunningContainer) -> Iterator[str]:
    """Yield a problem if adoption would lose a database server's data directory.

    The data is in the innermost mount around that directory, which may be an anonymous volume.
    """
    known = database_from_env(running.env) or database_from_image(running.image)
    if known is None:
        return
    folder = running.env.get(known.folder, known.usual).rstrip("/")
    in_memory = running.host_config.get("Tmpfs") or ()
    path = innermost_folder(folder, (*running.mounts, *in_memory))
    if path is None:
        yield (
            f"{running.name} stores its database outside any volume, so adoption would delete it; stop the "
            f"container, run `{running.engine} cp {running.name}:{folder} FOLDER`, recreate it with FOLDER "
            f"mounted at {folder}, and run this command again"
        )
    elif path in running.mounts and (
        path not in container.mounts
        or module.requires[container.mounts[path].requirement].contract == "volume"
    ):
        yield (
            f"{running.name} stores its database in {running.mounts[path].source}; mount a directory at "
            f"{path} in {module.at.file}"
        )


def _hostname_problems(module: Module, container: Container, running: RunningContainer) -> Iterator[str]:
    """Yield a problem if data is stored under a host name (even a generated one) that would change."""
    keeps_data = any(path in running.mounts for path in container.mounts)
    if not keeps_data or container.plain.get("network") == "host":
        return
    was = running.config.get("Hostname")
    (called,) = _literal_arguments((container.hostname or (container.name,),))
    if was and was != called and finds_data_by_hostname(running.image, running.env):
        yield (
            f"{running.name} locates its data by host name and would start empty under a different name; "
            f"set `hostname: '{was}'` for `{container.name}` in {module.at.file}"
        )


def _is_placed_elsewhere(
    container: Container, running: RunningContainer, existing: Assignment | None
) -> bool:
    """Return whether the operator placed a directory at a path other than the running mount's."""
    if existing is None:
        return False
    places = [
        (existing.place.get(mount.requirement), running.mounts[path].source)
        for path, mount in container.mounts.items()
        if path in running.mounts
    ]
    return any(place not in (None, source) for place, source in places)


def _data_versions(container: Container, running: RunningContainer) -> tuple[str, str, Upgrade] | None:
    """Return (data version, module's image version, upgrade rule), or None if any is unknown."""
    known = database_from_env(running.env)
    upgrade = container.upgrade
    if upgrade is None and known is not None and database_from_image(container.image) is known:
        upgrade = known.upgrade
    if upgrade is None:
        return None
    if known is not None:
        old = version_in(running.env[known.version], upgrade)
    else:
        plain = Upgrade(upgrade.numbers, upgrade.manual)
        old = version_of(running.image, plain) or version_in(running.labels.get(_VERSION_LABEL, ""), upgrade)
    new = version_of(container.image, upgrade)
    return None if old is None or new is None else (old, new, upgrade)


def _version_mismatch_message(module: Module, old: str, new: str, upgrade: Upgrade) -> str:
    what = f"the data is from version {old}, and the module's image (version {new}) cannot read it"
    if upgrade.manual:
        first = f"use an image of version {old} in {module.at.file} and upgrade after adoption"
        return f"{what}; {first}, or first migrate the data to a separate directory (see {_DOCS_PAGE})"
    return f"{what}; use an image of version {old} or later in {module.at.file}"


def _has_only_snapshot(container: Container, running: RunningContainer) -> bool:
    """Return whether the module enables Redis's append-only file but the running command does not."""
    return writes_append_only(_literal_arguments(container.command)) and not writes_append_only(
        running.command
    )


def _loads_snapshot(module: Module) -> bool:
    """Return whether an `init` job's command mentions the Redis snapshot file."""
    first = (each.spec.command for each in module.jobs.values() if each.schedule == "init")
    return any(reads_snapshot(_literal_arguments(each)) for each in first)


def _literal_arguments(command: tuple[Text, ...]) -> tuple[str, ...]:
    """Return the command's arguments with references removed."""
    return tuple("".join(each for each in text if isinstance(each, str)) for text in command)
