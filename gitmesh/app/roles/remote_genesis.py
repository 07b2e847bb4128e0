"""Generate the vault and controller keys on a remote node, for `gitmesh genesis --on`."""

from __future__ import annotations

import json

from gitmesh.app.errors import CommandError
from gitmesh.app.keys.first_keys import CONTROLLER_KEY
from gitmesh.app.remote.access import Route
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.trust.documents import VaultRole


def generate_remote_keys(host: Route | str, node: str) -> tuple[VaultRole, str]:
    """Generate keys on `host`. Return the vault role and the controller's public key. Raises CommandError."""
    script = f"gitmesh vault keys --format json\ngitmesh trust key /{CONTROLLER_KEY} --format json"
    step = ShellStep(host, script)
    try:
        vault, controller = map(json.loads, step.run().splitlines()[-2:])
        sign, seal, age = (str(vault[each]) for each in ("sign", "seal", "age"))
        return VaultRole(sign, seal, age, 1, node), str(controller["key"])
    except (ValueError, KeyError, TypeError):
        raise CommandError(f"{step.route.host} did not return public keys; nothing was written") from None
