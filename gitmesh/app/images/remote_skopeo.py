"""Query image registries with a node's skopeo, for workstations that have none."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from subprocess import CompletedProcess

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.remote.access import Route, route_to
from gitmesh.app.remote.ssh import run_as_root
from gitmesh.app.status.published import fetch_published
from gitmesh.core.model.mesh import Registry
from gitmesh.images import registry
from gitmesh.repo.git.run import RepoError
from gitmesh.trust.secret import Secret


def through_vault_node(
    clone: Path, registries: Mapping[str, Registry], node_login: Callable[[str], Secret | None]
) -> Mapping[str, Registry]:
    """Return `registries` set up for queries from the vault's node, or unchanged if that is impossible.

    The node sees registry passwords and chooses the digests, so no less trusted node may take its place.
    It may neither resolve nor trust the public name of the mesh's own registry, so it queries that as it
    pulls from it: at the deployed private addresses, with the host's read-only `node_login`.
    """
    try:
        published = fetch_published(clone, None)
        node = published.head.trusted.root.roles.vault.node
    except (CommandError, RepoError):
        return registries  # the mesh may not be deployed yet
    hosts = {host for host, each in registries.items() if each.assignment}
    declaration = published.declarations().get(node) if hosts else None
    own = {
        host: registry.RegistryWithLogin(
            assignment=each.assignment, login=partial(node_login, host), addresses=each.addresses
        )
        for host, each in (declaration.registries if declaration else {}).items()
        if each.addresses and host in hosts
    }
    remote = through_node(node, route_to(node, clone), {**registries, **own})
    return remote if isinstance(remote, registry.RemoteRegistries) else registries


def through_node(node: str, route: Route, registries: Mapping[str, Registry]) -> Mapping[str, Registry]:
    """Return `registries` set up for queries from a node, or unchanged if it cannot run skopeo."""
    run = partial(_run, route)
    try:
        # This also opens the login that the parallel queries share.
        probe = run([registry.SKOPEO, "--version"], b"", timeout=None)
    except registry.RegistryError as error:
        warn(f"cannot use skopeo on {node}: {error}")
        return registries
    if probe.returncode:
        warn(f"skopeo is not installed on {node}; run there: sudo apt-get install skopeo")
        return registries
    return registry.RemoteRegistries(registries, node, run)


def _run(
    route: Route, command: Sequence[str], stdin: bytes, *, timeout: float | None
) -> CompletedProcess[bytes]:
    # A manifest is hashed, so a NUL separates it from anything that a login script prints.
    marked = ["sh", "-c", r'printf "\0"; exec "$@"', "sh", *command]
    try:
        done = run_as_root(route, marked, stdin, timeout=timeout)
    except CommandError as error:
        raise registry.RegistryError(error.message, error.command) from None
    done.stdout = done.stdout.partition(b"\0")[2]
    return done
