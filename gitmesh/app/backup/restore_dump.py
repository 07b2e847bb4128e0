"""Replace a service's database with a dump, on the node of its database server."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import IO, TYPE_CHECKING

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.log import announce_lock_wait
from gitmesh.app.names import candidates_hint, matching_ids, only_match
from gitmesh.app.remote import access
from gitmesh.app.remote.ssh import run_over_ssh
from gitmesh.core.model.ids import assignment_of, node_of
from gitmesh.core.model.schedule import RELEASE

if TYPE_CHECKING:
    from gitmesh.core.model.declaration import Declaration
    from gitmesh.host.data.drivers.database import Database, Restored


def locate_database(
    name: str, on: str | None, root: Path, repo: Path | None, credentials: Path | None
) -> tuple[access.Target, access.Target | None]:
    """Return the database that `name` selects and the route to its server. The SSH host `on` overrides it.

    The second result is the database's service, if it is known to have release jobs on another node.
    """
    route, service = access.Route(on or access.HERE), None
    if on is None and root == Path("/") and not access.is_node_without_clone(root, repo):
        from gitmesh.app.backup.stopped_copies import require_stopped_copies
        from gitmesh.app.status.published import fetch_published, fetch_with_reports
        from gitmesh.host.data.drivers.database import databases_of

        published = fetch_published(repo, credentials)
        deployed = published.declarations().values()
        database = _select_database(
            name, [each for one in deployed for each in databases_of(one)], "the mesh"
        )
        name, route = database.to, access.route_to(database.server.node, repo)
        id_ = assignment_of(database.to)
        if published.record.of(id_).replicas or published.record.of(id_).former_replicas:
            require_stopped_copies(fetch_with_reports(repo, credentials), id_)
        if node_of(id_) != database.server.node and any(_has_release_jobs(each, id_) for each in deployed):
            service = access.Target(id_, access.route_to(node_of(id_), repo))
    elif route.host != access.HERE and (repo or access.in_a_clone()):
        from gitmesh.app.backup.stopped_copies import require_stopped_if_replicated

        require_stopped_if_replicated(name, repo, credentials)
    return access.Target(name, route), service


def _has_release_jobs(declaration: Declaration, id_: str) -> bool:
    spec = declaration.assignments.get(id_)
    return spec is not None and any(job.schedule == RELEASE for job in spec.jobs.values())


def _select_database(name: str, databases: Sequence[Database], where: str) -> Database:
    """Return the one database whose requirement, assignment, module or name is `name`, or raise an error."""
    by_id = {each.to: each for each in databases}
    matching = matching_ids(name, by_id)
    found = [each.to for each in databases if each.to in matching or each.name == name]
    if not found:
        hint = candidates_hint(name, by_id)
        raise UsageError(
            f"{where} has no PostgreSQL or MariaDB database for `{name}`{hint}", "gitmesh status"
        )
    return by_id[only_match(name, sorted(found))]


def restore_database(
    root: Path,
    name: str,
    source: str | None,
    file: IO[bytes],
    progress: AbstractContextManager[Callable[[str], None]],
    *,
    trust_dump: bool = False,
) -> tuple[Database, Restored]:
    """Load a dump into the database that `name` selects on this node. Raises `CommandError`.

    `source` is the database's name in the dump. `progress` is entered once the restore lock is held, and
    provides a function that receives the current activity.
    """
    from gitmesh.app.backup.stopped_server import running_server
    from gitmesh.core.model.transfer import Endpoint, Part, Storage, Transfer
    from gitmesh.fsops import RootDir, exclusive_lock
    from gitmesh.host.data.drivers.base import TransferError
    from gitmesh.host.data.drivers.database import databases_of
    from gitmesh.host.data.drivers.database_target import DatabaseTarget
    from gitmesh.host.data.drivers.mariadb import DroppedError
    from gitmesh.host.data.executor import run_local
    from gitmesh.host.node.home import HOME, BusyError

    declaration = access.local_declaration(root)
    node = declaration.node
    database = _select_database(name, list(databases_of(declaration)), node)
    into = Endpoint(Storage.DATABASE, node, database.owner, database.provider)
    part = Part(database.to.rpartition(".")[2], Endpoint(Storage.FILE, node, ""), into)
    transfer = Transfer(
        id=f"file-{database.owner}",
        as_=database.owner,
        assignment=database.provider,
        parts=(part,),
        trust_dump=trust_dump,
    )
    results: list[Restored] = []
    target = partial(DatabaseTarget, database=database, source=source, file=file, on_restored=results.append)

    lock = exclusive_lock(root / HOME / "restore.lock", announce_lock_wait)
    with lock, progress as on_progress, RootDir(root) as files:
        is_stopped = declaration.assignments[database.provider].stopped
        try:
            with running_server(files, database, on_progress) if is_stopped else nullcontext():
                run_local(files, transfer, target, int(time.time()), on_progress)
        except BusyError as why:
            raise CommandError(f"the dump was not loaded: {why}", "gitmesh status") from None
        except TransferError as error:
            state = "" if isinstance(error, DroppedError) else f"\n{database.name} is unchanged"
            raise CommandError(f"the dump was not loaded: {error}{state}", error.command) from None
    return database, results[0]


def repeat_release_jobs(root: Path, service: access.Target, on_start: Callable[[str], None]) -> None:
    """Have the service's node migrate a loaded dump. A stopped service does so when it starts."""
    from gitmesh.fsops import RootDir, exclusive_lock
    from gitmesh.host.node.home import HOME, SERVICE
    from gitmesh.host.node.programs import ContainerError, has_systemd, run
    from gitmesh.host.node.release_ledger import record_restore
    from gitmesh.host.pull.glance import GLANCE_FILE

    id_ = service.name
    if service.route.host != access.HERE:
        if run_over_ssh(service.route, ["restore", "--loaded", "--", id_]) != 0:
            raise CommandError("the dump is loaded, but its release jobs have not run", repeat_command(id_))
        return
    with access.node_errors("restore"), RootDir(root) as files:
        if not _has_release_jobs(access.local_declaration(root), id_):
            return
        with exclusive_lock(root / HOME, announce_lock_wait):
            files.remove(GLANCE_FILE)
            record_restore(files, id_, f"file {time.time_ns()}")
    on_start(id_)
    if has_systemd(root):
        with suppress(ContainerError):  # a slow pull continues in the background
            run("systemctl", "start", SERVICE)


def repeat_command(id_: str) -> str:
    return f"gitmesh restore {id_} --loaded  # as root on {node_of(id_)}"
