"""Collect the credential and host key of a backup location from the operator."""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections.abc import Callable
from pathlib import Path

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.keys.hand import read_secret_file
from gitmesh.app.log import warn
from gitmesh.app.nodes.access import missing_ssh_errors
from gitmesh.assets import asset
from gitmesh.host.backup.restic import sftp_address
from gitmesh.trust.secret import Secret

AskSecret = Callable[[str], str]
"""A function that prompts for the named value."""
_LOGINS = {
    "s3": {"AWS_ACCESS_KEY_ID": "Access key ID", "AWS_SECRET_ACCESS_KEY": "Secret access key"},
    "rest": {"RESTIC_REST_USERNAME": "User name", "RESTIC_REST_PASSWORD": "Password"},
}
"""The environment variables that restic itself reads, with their prompts."""


def check_storage_url(url: str) -> None:
    """Raise `UsageError` for an invalid URL, without quoting it, because it may contain a password."""
    schema = json.loads((asset("schemas") / "mesh.json").read_bytes())
    rule = schema["properties"]["backup"]["properties"]["url"]
    if not re.fullmatch(rule["pattern"], url):
        raise UsageError(f"invalid storage URL\n{rule['errorMessage']}")


def read_credential(url: str, file: Path | None, ask: AskSecret | None) -> Secret:
    """Return the credential from `file`, restic's environment variables or prompts. Raises `UsageError`."""
    kind = url.partition(":")[0]
    if kind == "sftp":
        return _read_ssh_key(file)
    if file is not None:
        login = read_secret_file(file).reveal().strip()
    elif all(map(os.environ.get, _LOGINS[kind])):
        warn(f"using the credential in {' and '.join(_LOGINS[kind])}")
        login = os.fsencode(":".join(os.environ[each] for each in _LOGINS[kind]))
    elif ask is not None:
        login = ":".join(ask(each).strip() for each in _LOGINS[kind].values()).encode()
    else:
        raise UsageError(
            f"the storage needs a credential\nset {' and '.join(_LOGINS[kind])}, or pass --storage-key FILE"
        )
    if not re.fullmatch(rb"[^:\s]+:.+", login):
        raise UsageError("the credential must be one line, USER:PASSWORD or KEY_ID:SECRET")
    return Secret(login)


def _read_ssh_key(file: Path | None) -> Secret:
    create = "ssh-keygen -t ed25519 -N '' -f ~/.ssh/gitmesh-backup  # then authorise it on the server"
    if file is None:
        raise UsageError("SFTP needs --storage-key with an SSH key that is used only for backups", create)
    key = read_secret_file(file)
    if not _ssh_output("ssh-keygen", "-y", "-P", "", "-f", str(file)):
        raise UsageError(f"{file} must be an SSH private key with mode 0600 and no passphrase", create)
    return key


def find_host_key(url: str) -> str:
    """Return an SFTP server's key from the operator's known hosts, or else from the server; "" for others."""
    if not url.startswith("sftp:"):
        return ""
    _, host, port = sftp_address(url)
    known = _host_keys("ssh-keygen", "-F", host if port == 22 else f"[{host}]:{port}")
    keys = known or _host_keys("ssh-keyscan", "-p", str(port), host)
    if not keys:
        raise CommandError(
            f"no SSH server responds at {host}:{port}\nif only nodes can reach it, pass --host-key"
        )
    key = max(keys, key=lambda each: each.startswith("ssh-ed25519"))
    if not known:
        warn(f"warning: {host} is not in your known hosts, so its current key is trusted: {key}")
    return key


def _host_keys(*command: str) -> list[str]:
    return re.findall(r"^[^#@\s]\S* ([a-z0-9-]+ [\w+/=]+)", _ssh_output(*command), re.MULTILINE)


def _ssh_output(*command: str) -> str:
    with missing_ssh_errors():
        return subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
        ).stdout
