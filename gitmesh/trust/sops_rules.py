"""Generate `.sops.yaml`, which lists the recipients that `sops` uses for files in handed/.

The trust root is the only authority for these keys. This file repeats them so that `sops edit
handed/relay.yaml` works, and `gitmesh check` refuses any other content.
"""

from __future__ import annotations

from gitmesh.trust.documents import Root

RULES = ".sops.yaml"
"""The file's path in a mesh repository."""


def sops_rules(root: Root) -> bytes:
    """Return `.sops.yaml` for `root`, listing the vault's age key and then the recovery keys."""
    recipients = ",".join((root.roles.vault.age, *root.recovery.age))
    return (
        "# Written by gitmesh from the newest root in trust/; gitmesh check refuses any other.\n"
        "creation_rules:\n"
        "  - path_regex: '^handed/.*\\.yaml$'\n"
        "    encrypted_regex: '.*'\n"
        f"    age: {recipients}\n"
    ).encode()
