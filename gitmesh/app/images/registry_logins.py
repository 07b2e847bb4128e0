"""Read image registry credentials from the vault. This requires root access to the vault's node."""

from __future__ import annotations

import threading
from collections.abc import Mapping
from contextlib import suppress
from functools import cache, partial

from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.declaration import SecretHole, holes
from gitmesh.core.model.mesh import Mesh, Registry
from gitmesh.core.model.mesh_registry import NODE_LOGIN, PUSH_LOGIN, PUSH_SECRET
from gitmesh.images.registry import RegistryWithLogin, RemoteRegistries, why_unavailable
from gitmesh.repo.git.run import RepoError
from gitmesh.trust.secret import Secret


def with_logins(checkout: Checkout, given: Mapping[str, Secret] | None = None) -> Mesh:
    """Return the checkout's mesh with registries that fetch their login from the vault on first use.

    `given` has logins by host that the caller already knows.
    If this machine has no skopeo, the registries are queried from the vault's node.
    """
    if isinstance(checkout.mesh.registries, RemoteRegistries):
        return checkout.mesh
    known: dict[str, Secret | None] = dict(given or {})
    lock = threading.Lock()

    def login(host: str) -> Secret | None:
        with lock:
            if host not in known:
                known[host] = _read_registry_login(checkout, host)
            return known[host]

    read_once = cache(partial(_read_registry_login, checkout))

    def node_login(host: str) -> Secret | None:
        with lock:
            return read_once(host)

    configured = {**dict.fromkeys(known, Registry()), **checkout.mesh.registries}
    private = {
        host: RegistryWithLogin(each.mirror, each.credential, each.assignment, login=partial(login, host))
        for host, each in configured.items()
        if (each.has_login or host in known) and not isinstance(each, RegistryWithLogin)
    }
    registries = {**checkout.mesh.registries, **private}
    if why_unavailable(registries):
        from gitmesh.app.images.remote_skopeo import through_vault_node

        return replace(checkout.mesh, registries=through_vault_node(checkout.folder, registries, node_login))
    return replace(checkout.mesh, registries=registries)


def read_push_login(checkout: Checkout, host: str) -> Secret | None:
    """Return `USER:PASSWORD` for pushing to the mesh's registry `host`, or None if it cannot be read.

    The registry must be deployed under that name, or a branch could send the password to another server.
    """
    from gitmesh.app.nodes.site import read_secret
    from gitmesh.app.remote.access import route_to
    from gitmesh.app.status.published import fetch_published

    with suppress(CommandError, RepoError):
        published = fetch_published(checkout.folder, None)
        vault = published.head.trusted.root.roles.vault.node
        slice_ = published.slice(vault)  # the vault's node uses all of the mesh's registries
        deployed = published.declaration(slice_).registries.get(host) if slice_ else None
        if deployed and deployed.assignment:
            password = read_secret(route_to(vault, checkout.folder), f"{deployed.assignment}.{PUSH_SECRET}")
            return None if password is None else Secret(f"{PUSH_LOGIN}:".encode() + password.reveal())
    return None


def _read_registry_login(checkout: Checkout, host: str) -> Secret | None:
    """Return the deployed credential for the registry `host`, or None if it cannot be read.

    The mirror must match the deployed one, or a branch could send the password to another server.
    """
    # Imported late because most registries need no login.
    from gitmesh.app.nodes.site import read_secret
    from gitmesh.app.remote.access import route_to
    from gitmesh.app.status.published import fetch_published

    with suppress(CommandError, RepoError):
        published = fetch_published(checkout.folder, None)
        for declaration in published.declarations().values():
            deployed = declaration.registries.get(host)
            if deployed is None or deployed.mirror != checkout.mesh.registries[host].mirror:
                continue
            for hole in holes(deployed.credential or ""):
                if isinstance(hole, SecretHole):
                    vault = published.head.trusted.root.roles.vault.node
                    warn(f"requesting the registry login for {host} from the vault on {vault}")
                    secret = read_secret(route_to(vault, checkout.folder), hole.secret)
                    if secret is not None and deployed.assignment:
                        return Secret(f"{NODE_LOGIN}:".encode() + secret.reveal())
                    return secret
    return None
