"""Read a secret directly from the store on the vault's node, for `gitmesh reveal --now`."""

from __future__ import annotations

import os
import syslog
from pathlib import Path

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.names import select_id
from gitmesh.app.remote.access import HERE, Route, is_node_without_clone, node_errors, route_to
from gitmesh.fsops import RootDir
from gitmesh.host.node.state import StateStore
from gitmesh.trust.secret import Secret
from gitmesh.vault.local_reveal import UnknownSecretError, value_in_use
from gitmesh.vault.sops import SopsEncryptError, SopsReadError


def route_to_vault(on: str | None, root: Path, repo: Path | None, credentials: Path | None) -> Route:
    """Return the route to the host `on`, or else to the vault's node."""
    # On a node with no clone to locate the vault, assume that the vault is local.
    if on is None and root == Path("/") and not is_node_without_clone(root, repo):
        from gitmesh.app.status.published import fetch_published

        return route_to(fetch_published(repo, credentials).head.trusted.root.roles.vault.node, repo)
    return Route(on or HERE)


def read_local_secret(root: Path, name: str, back: int) -> Secret:
    """Return a secret's current value, or the one `back` versions ago, and log the access to syslog."""
    try:
        with node_errors("reveal"), RootDir(root) as files:
            value = value_in_use(root, StateStore(files).accepted() or {}, name, back)
    except UnknownSecretError as error:
        if error.known:
            return read_local_secret(root, select_id(name, error.known, "secret"), back)
        raise UsageError(str(error), "sudo gitmesh vault status") from None
    except (SopsReadError, SopsEncryptError) as error:
        raise CommandError(f"cannot read the vault's store: {error}", "sudo gitmesh doctor") from None
    syslog.openlog("gitmesh", facility=syslog.LOG_AUTHPRIV)
    syslog.syslog(syslog.LOG_NOTICE, f"revealed {name} to {os.environ.get('SUDO_USER', 'root')}")
    return value
