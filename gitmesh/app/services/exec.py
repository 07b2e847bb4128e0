"""Select the container or database for `gitmesh exec`, and run the command on this node.

A database client runs in the container of its server, because an application's image rarely has one. The
server's node already holds each consumer's login, so the password never leaves that node. For a
hosted server, the client runs on the node that administers it.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.log import warn
from gitmesh.app.names import candidates_hint, matching_ids, select_id
from gitmesh.app.remote import access
from gitmesh.app.signals import interrupt_only_once
from gitmesh.core.model.codec import decode
from gitmesh.core.model.connection_limit import LIMITING_ADAPTERS
from gitmesh.core.model.declaration import ConsumerSpec, ContainerSpec, Declaration, ProvisionSpec
from gitmesh.core.model.hosted import HOSTED, HostedServer
from gitmesh.core.model.ids import assignment_of, module_of, node_of
from gitmesh.core.model.rotation import Phase
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import Backend
from gitmesh.host.node.state import StateStore
from gitmesh.host.runtimes.container_exec import NotRunningError
from gitmesh.host.runtimes.operator_exec import (
    CLIENTS,
    DatabaseLogin,
    await_backup_pause,
    run_database_client,
    run_hosted_client,
    run_in_container,
    run_in_new_container,
)
from gitmesh.host.runtimes.units import MeshOwner


def exec_in_service(
    root: Path, name: str, command: Sequence[str], *, container: str | None, user: str | None, terminal: bool
) -> int:
    """Run `command` (default: a shell) in a service's container. Raises `CommandError`."""
    with access.node_errors("exec"):
        declaration, id_ = access.local_assignment(root, name)
    chosen = select_container(id_, declaration.assignments[id_].containers, container)
    with access.node_errors("exec"), RootDir(root) as files:
        serving = StateStore(files).slots(id_).get(chosen, chosen)
    with running_container(declaration, id_, serving) as unit:
        return run_in_container(unit, command, user, terminal=terminal)


def exec_in_copy(
    root: Path, name: str, command: Sequence[str], *, container: str | None, user: str | None, terminal: bool
) -> int:
    """Like `exec_in_service`, in a disposable container of the version that was last applied."""
    from gitmesh.host.data.journal import load_journals
    from gitmesh.host.node.data_lock import is_fenced
    from gitmesh.host.node.installation import read_installation
    from gitmesh.host.node.programs import ContainerError, has_systemd
    from gitmesh.host.pull.last_applied import last_applied
    from gitmesh.host.pull.local_node import LocalNode
    from gitmesh.host.runtimes.podman.disposable import disposable_container

    with access.node_errors("exec"), RootDir(root) as files:
        declaration, id_ = access.local_assignment(root, name)
        await_backup_pause()  # first, or the checks below would be outdated
        node = LocalNode.read(read_installation(root), files, int(time.time()))
        filled, applied = last_applied(node).get(id_), node.applied_declaration(id_) or declaration
        for journal in load_journals(files).values():
            if id_ in journal.writers and is_fenced(root, journal.transfer.as_):
                raise CommandError(f"the data of {id_} is being moved or restored", f"gitmesh status {id_}")
        if filled is None or not has_systemd(root):
            raise CommandError(f"{id_} has never been started on this node", f"gitmesh status {id_}")
        chosen = select_container(id_, filled.spec.containers, container)
        run_as = user or filled.containers[chosen].spec.user
        try:
            with disposable_container(files, applied, filled, chosen, user) as arguments:
                return run_in_new_container(arguments, command, run_as, terminal=terminal)
        except ContainerError as error:
            raise CommandError(str(error), f"gitmesh status {id_}") from None


def select_container(id_: str, specs: Mapping[str, ContainerSpec], container: str | None) -> str:
    """Return `container`, the module's namesake, or the only one with ports. Raises `UsageError`."""
    names = list(specs)
    if not names:
        raise UsageError(f"{id_} has no long-running container", f"gitmesh show {id_}")
    chosen = container or module_of(id_)
    servers = [name for name in names if specs[name].publish] or names
    if not container and chosen not in names and len(servers) == 1:
        return servers[0]
    if chosen not in names:
        problem = f"no container `{container}`" if container else "several containers"
        raise UsageError(f"{id_} has {problem}\npass --container with one of: {', '.join(names)}")
    return chosen


def locate_database_server(
    name: str, on: str | None, root: Path, repo: Path | None, credentials: Path | None
) -> access.Target:
    """Return the database requirement that `name` selects, and the route to the node of its server."""
    if on is not None or root != Path("/"):
        return access.Target(name, access.Route(on or access.HERE))
    if access.is_node_without_clone(root, repo):
        with access.node_errors("exec"):
            id_, provider = _select_database(name, [access.local_declaration(root)])
    else:
        from gitmesh.app.status.published import fetch_published

        id_, provider = _select_database(name, fetch_published(repo, credentials).declarations().values())
    return access.Target(id_, access.route_to(node_of(provider), repo))


def _served_databases(declaration: Declaration) -> Iterator[tuple[str, ProvisionSpec, ConsumerSpec]]:
    for id_, spec in declaration.assignments.items():
        for provision in spec.provides.values():
            if provision.adapter in CLIENTS:
                yield from ((id_, provision, each) for each in provision.consumers if each.secret)


def _select_database(name: str, declarations: Iterable[Declaration]) -> tuple[str, str]:
    """Return (requirement ID, provider) for `MODULE[@NODE][.REQUIREMENT]`. Raises `UsageError`."""
    providers: dict[str, str] = {}
    for each in declarations:
        checks = (check for spec in each.assignments.values() for check in spec.checks.values())
        ids = [check.secret for check in checks if check.check in CLIENTS]
        ids += [consumer.to for _, _, consumer in _served_databases(each)]
        providers |= {id_: by for id_ in ids if (by := each.secrets[id_].by)}
    service = assignment_of(name)
    if not matching_ids(service, providers):
        hint = candidates_hint(service, {assignment_of(each) for each in providers})
        raise UsageError(
            f"no deployed service named `{service}` has a PostgreSQL, MariaDB or Redis login{hint}\n"
            "pass the application that uses the database, not the server",
            "gitmesh list",
        )
    id_ = select_id(name, providers, "database")
    return id_, providers[id_]


class LocalDatabase(Struct, frozen=True):
    """The database requirement `id`, whose server `provider` runs on this node."""

    declaration: Declaration
    id: str
    provider: str
    provision: ProvisionSpec
    consumer: ConsumerSpec


def find_local_database(root: Path, name: str) -> LocalDatabase:
    """Return the database that `name` selects. Raises `CommandError` unless this node serves it."""
    declaration = access.local_declaration(root)
    id_, provider = _select_database(name, [declaration])
    if node_of(provider) != declaration.node:
        raise UsageError(
            f"the server of {id_} runs on {node_of(provider)}, not on {declaration.node}",
            f"gitmesh exec {id_} --db",
        )
    for by, provision, consumer in _served_databases(declaration):
        if (by, consumer.to) == (provider, id_):
            return LocalDatabase(declaration, id_, provider, provision, consumer)
    raise unknown_server_error(id_, provider)


def unknown_server_error(id_: str, provider: str) -> CommandError:
    return CommandError(
        f"{provider} does not run the database server in a container that gitmesh can identify\n"
        f"use your own client with the address and login from `gitmesh explain {id_}`",
        f"gitmesh reveal {id_} --now",
    )


def open_database(root: Path, name: str, arguments: Sequence[str], *, terminal: bool) -> int:
    """Run the client of a database on this node with its consumer's login. Raises `CommandError`."""
    with access.node_errors("exec"):
        found = find_local_database(root, name)
        if HOSTED in found.provision.options:
            return _open_hosted_database(root, found, arguments)
        for container, spec in found.declaration.assignments[found.provider].containers.items():
            if port := next(
                (each.listens for each in spec.publish if each.port == found.provision.port), None
            ):
                own, backend = read_database_login(root, found, port)
                with (
                    running_container(found.declaration, found.provider, container) as unit,
                    _with_connection(own, backend) as login,
                ):
                    return run_database_client(unit, spec.reads_as, login, arguments, terminal=terminal)
    raise unknown_server_error(found.id, found.provider)


def _open_hosted_database(root: Path, found: LocalDatabase, arguments: Sequence[str]) -> int:
    server = decode(HostedServer, found.provision.options[HOSTED])
    if shutil.which("psql") is None:
        raise CommandError(
            f"a hosted server has no container with a client, and {found.declaration.node} has no psql\n"
            "install postgresql-client on that node, or forward a port for your own client:",
            f"gitmesh exec {found.id} --db --forward 5433",
        )
    login, _ = read_database_login(root, found, server.port)
    return run_hosted_client(server, login, arguments)


@contextmanager
def _with_connection(own: DatabaseLogin, backend: Backend | None) -> Iterator[DatabaseLogin]:
    """Provide the service's `own` login, or a temporary one if the server has no connection left for it."""
    if backend is None or own.adapter not in LIMITING_ADAPTERS:
        yield own
        return
    from gitmesh.host.operate.console_logins import SERVER_ERRORS, usable_login

    with interrupt_only_once(), ExitStack() as stack:
        try:
            login = stack.enter_context(usable_login(backend, own))
        except SERVER_ERRORS as error:
            raise CommandError(
                f"{own.user} gets no connection, and neither does a temporary login: {error}",
                "gitmesh status",
            ) from None
        if login.user != own.user:
            warn(f"warning: {own.user} gets no connection; using a temporary login with the same rights")
        yield login


def read_database_login(root: Path, found: LocalDatabase, port: int) -> tuple[DatabaseLogin, Backend | None]:
    """Decrypt the consumer's login and its server's from the documents that this node last accepted."""
    from gitmesh.host.node.installation import read_installation
    from gitmesh.host.node.outbox import load_outbox
    from gitmesh.host.providers.backends import backend_of
    from gitmesh.host.pull.local_node import LocalNode
    from gitmesh.host.pull.pull_result import Notes
    from gitmesh.host.pull.reporting.node_documents import last_answers
    from gitmesh.host.pull.steps.fetch import last_accepted
    from gitmesh.host.pull.steps.verify import reopen

    provider, provision, consumer = found.provider, found.provision, found.consumer
    with RootDir(root) as files:
        node = LocalNode.read(read_installation(root), files, int(time.time()))
        bundle = reopen(node, last_accepted(node).accepted, Notes(), older_root=True)
        fields = {**consumer.serves, **last_answers(load_outbox(files), node.name).get(consumer.to, {})}
    value = bundle.applying.get(consumer.to) if bundle else None
    if bundle is None or value is None:
        raise CommandError(
            f"{node.name} has not received the password of {consumer.to} yet",
            f"gitmesh status {assignment_of(consumer.to)}",
        )
    if value.phase is Phase.ENSURE and value.beside:
        value = value.beside  # the next login may not exist yet
    user = bundle.declaration.secrets[consumer.to].login(value.slot) or consumer.as_
    database = str(fields.get("db", 0)) if provision.adapter == "redis" else provision.name_of(consumer.as_)
    backend = backend_of(
        bundle.declaration, provider, provision, applying=bundle.applying, enter=None, root=root
    )
    return DatabaseLogin(
        provision.adapter or "", port, user, value.value, database, owner=consumer.as_
    ), backend


@contextmanager
def running_container(declaration: Declaration, id_: str, container: str) -> Iterator[str]:
    """Provide the container's name in podman, and convert `NotRunningError` into `CommandError`."""
    access.require_running(declaration, id_)
    try:
        yield MeshOwner(declaration.mesh, declaration.name).unit(id_, container)
    except NotRunningError as error:
        raise CommandError(str(error), f"gitmesh status {id_}") from None
