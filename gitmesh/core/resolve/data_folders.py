"""Refuse commits that change where a server looks for data inside its directory (G8).

Such a server would silently start empty next to its data. This check sees only the module and its values. The
node also inspects the actual files (`gitmesh.host.runtimes.data_versions`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from gitmesh.core.model.container_settings import configured_module
from gitmesh.core.model.database_images import POSTGRESQL, RABBITMQ, database_from_image, rabbitmq_folder
from gitmesh.core.model.image_versions import compare_versions, repository, version_of
from gitmesh.core.model.mesh import Assignment, Container, EnvFile, Module
from gitmesh.core.model.paths import innermost_folder
from gitmesh.core.model.record import AssignmentRecord, Record
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.core.resolve.fields import FieldReader, UnreadableFieldError
from gitmesh.core.resolve.upgrades import versioned_containers

_OUTSIDE = "/"
"""The folder of a server that mounts the directory but looks for its data elsewhere."""


def with_folders(reader: FieldReader, before: Record, after: Record) -> tuple[Record, list[Refusal]]:
    """Return `after` with data folders, and refusals for unconfirmed changes."""
    assignments, refused = dict(after.assignments), list[Refusal]()
    servers = {name: _known_servers(module) for name, module in reader.mesh.modules.items()}
    for id_, entry in after.assignments.items():
        assignment = reader.mesh.assignments[id_]
        own = [
            configured_module(reader.mesh, assignment).containers[each.name]
            for each in servers[assignment.module]
        ]
        found = _data_folders(reader, id_, own, entry)
        if found:
            folders = {entry.was.get(name, name): each for name, each in found.items() if each != _OUTSIDE}
            assignments[id_] = replace(entry, folders=folders)
            refused += _folder_change_refusals(assignment, before.of(id_), entry, found)
    return replace(after, assignments=assignments), refused


def _known_servers(module: Module) -> list[Container]:
    """Return the containers whose images have a known data folder: databases and RabbitMQ."""
    databases = {
        name for name, each in versioned_containers(module).items() if database_from_image(each.image)
    }
    return [
        each
        for each in module.containers.values()
        if each.name in databases or repository(each.image) == RABBITMQ
    ]


def _data_folders(
    reader: FieldReader, id_: str, servers: Iterable[Container], entry: AssignmentRecord
) -> dict[str, str]:
    """Return the relative data folder in each directory that exactly one server writes to."""
    found: dict[str, list[str]] = {}
    for each in servers:
        try:
            path = _server_data_path(reader, id_, each)
        except UnreadableFieldError:
            continue  # the field has its own refusal
        for name, folder in _relative_to_mounts(each, path).items() if path else ():
            found.setdefault(name, []).append(folder)
    return {name: all_[0] for name, all_ in found.items() if name in entry.places and len(all_) == 1}


def _relative_to_mounts(container: Container, path: str) -> dict[str, str]:
    """Map each writably mounted requirement to `path` relative to its root, or to `_OUTSIDE`."""
    mounts = {at: each for at, each in container.mounts.items() if not each.read_only}
    found = {each.requirement: _OUTSIDE for each in mounts.values()}
    if at := innermost_folder(path, mounts):
        parts = f"{mounts[at].sub}/{path.removeprefix(at.rstrip('/'))}".split("/")
        found[mounts[at].requirement] = "/".join(each for each in parts if each not in ("", "."))
    return found


def _server_data_path(reader: FieldReader, id_: str, container: Container) -> str | None:
    """Return the server's data path in its container, or None if the module does not determine it."""
    server = database_from_image(container.image)
    given = reader.field(id_, container.env_from, "value") if container.env_from else {}
    module_env = {
        name: None if isinstance(text, EnvFile) else reader.text(text, id_)
        for name, text in container.env.items()
    }
    hidden = [name for part in container.when.values() for name in (*part.env, *part.env_file)]
    env = {**(given if isinstance(given, Mapping) else {}), **module_env}
    env |= dict.fromkeys((*hidden, *container.env_file))
    command = " ".join(str(reader.text(each, id_)) for each in (*container.entrypoint, *container.command))
    if server is not None:
        if any(each in command for each in server.options):
            return None
        version = version_of(container.image, server.upgrade)
        # From PostgreSQL 18, each version has its own folder. For `latest`, the mount is the only clue.
        is_older = (
            server.usual in container.mounts if version is None else compare_versions(version, "18") < 0
        )
        is_usual = server is not POSTGRESQL or is_older
        folder = env.get(server.folder, server.usual if is_usual else None)
        return folder if isinstance(folder, str) else None
    hostname = reader.text(container.hostname, id_) if container.hostname else container.name
    own = {name: each for name, each in env.items() if name.startswith(("RABBITMQ_NODE", "RABBITMQ_MNESIA"))}
    plain = {name: each for name, each in own.items() if isinstance(each, str)}
    if plain != own or not isinstance(hostname, str) or container.plain.get("network") == "host":
        return None
    base, _, name = (rabbitmq_folder(container.image, plain, hostname) or "").rpartition("/")
    return f"{base}/{name.partition('.')[0]}" if name else None


def _folder_change_refusals(
    assignment: Assignment, before: AssignmentRecord, after: AssignmentRecord, folders: Mapping[str, str]
) -> Iterator[Refusal]:
    """Yield a refusal for each data folder that changed without `moved` or `fresh`.

    An earlier `moved` also counts, even for its revert, because the node verifies it. Directories that change
    path or version are skipped, because the operator lays out the copy.
    """
    if before.earlier or before.versions != after.versions:
        return
    for name, new in folders.items():
        old = before.folders.get(after.was.get(name, name), new)
        if old == new or name in after.moving or before.places.get(name) != after.places[name]:
            continue
        is_confirmed = assignment.has_moved(name) or before.has_moved(name)
        if is_confirmed or after.begun.get(name, 0) > before.begun.get(name, 0):
            continue
        was, now = (f"{after.places[name].rstrip('/')}/{each}".rstrip("/") for each in (old, new))
        destination = "outside that directory" if new == _OUTSIDE else f"in {now}"
        command = f"gitmesh assign {assignment.module} {assignment.node}"
        first = f"remove `{name}` from `fresh`, " if name in before.fresh else ""
        answers = [
            Fix("revert this change"),
            Fix(
                f"or {first}stop the service, move its data, and confirm the move",
                f"{command} --moved {name}",
            ),
        ]
        if not first:
            answers.append(Fix("or start empty and keep the old data on disk", f"{command} --fresh {name}"))
        yield Refusal(
            Code.MOVE_UNSAID,
            f"{assignment.id}.{name}",
            f"the data is in {was}, but the service would start empty {destination}",
            assignment.at,
            answers=tuple(answers),
        )
