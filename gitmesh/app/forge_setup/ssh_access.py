"""SSH access to a forge, and the forge's host keys."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from urllib.parse import SplitResult, urlsplit

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.remote.access import missing_ssh_errors
from gitmesh.app.workspace.input_text import decode_input
from gitmesh.forge.base import DeployKey, Forge, ForgeChange
from gitmesh.forge.settings import plan_keys
from gitmesh.trust.keys import SigningKey
from gitmesh.trust.sshsig import PLAIN, SshKey, raw_key

_KEY_TYPES = ("ssh-", "ecdsa-", "sk-")


def split_remote(url: str) -> SplitResult:
    """Parse a git URL, including the form `user@host:path`."""
    return urlsplit(url if "://" in url else f"ssh://{url.replace(':', '/', 1)}")


def is_same_repository(first: str, second: str) -> bool:
    """Return whether two URLs have the same host and path, whatever their protocols."""
    parts = (split_remote(each.lower().rstrip("/").removesuffix(".git")) for each in (first, second))
    return len({(each.hostname, each.path) for each in parts}) == 1


def read_public_key(path: Path) -> str:
    """Return the key in an OpenSSH public key file. Raise `UsageError` for any other file."""
    words = decode_input(path.read_bytes(), path).split()[:2]
    if len(words) < 2 or not words[0].startswith(_KEY_TYPES):
        raise UsageError(f"{path} is not an SSH public key\npass the file whose name ends in .pub")
    return " ".join(words)


def plan_user_key(forge: Forge, key: str) -> Iterator[ForgeChange]:
    """Plan to add a public key to the token's account."""
    if not any(each["key"].startswith(key) for each in forge.api.paginate("/user/keys")):
        add = partial(forge.api.request, "POST", "/user/keys", {"title": f"gitmesh {key[-8:]}", "key": key})
        yield ForgeChange(forge.user(), "user-key", "add your SSH key to this account", add)


def check_deploy_keys(forge: Forge) -> None:
    """Add and remove a key that nobody holds. Raise `ForgeError` if a policy or the token prevents it."""
    unused = SshKey(PLAIN, raw_key(SigningKey.generate().public_text))
    key = DeployKey("access test", str(unused), writable=False)
    for change in plan_keys(forge, [key]):
        change.apply()
    for change in plan_keys(forge, [], remove=[key.title]):
        change.apply()


def find_host_keys(url: str) -> list[str]:
    """Return known_hosts lines for the host of `url`: those that the operator trusts, or else the host's."""
    parts = split_remote(url)
    host, port = parts.hostname or "", parts.port or 22
    name = host if port == 22 else f"[{host}]:{port}"
    for command in (["ssh-keygen", "-F", name], ["ssh-keyscan", "-p", str(port), "--", host]):
        with missing_ssh_errors():
            output = subprocess.run(command, capture_output=True, text=True, check=False).stdout
        lines = (line.split() for line in output.splitlines() if not line.startswith(("#", "@")))
        if keys := {f"{name} {words[1]} {words[2]}" for words in lines}:
            return sorted(keys)
    raise CommandError(f"cannot read the SSH host keys of {name}", f"ssh-keyscan -p {port} {host}")
