"""Gives each node an SSH account on the mesh's bare repository (C6, F7).

An account is an authorized_keys line whose forced command identifies the node to the hook and opens only this
repository. The command sets the hook path itself, so no repository setting can bypass the hook. Names and
keys are validated again before writing, so content from git cannot inject a command.
"""

from __future__ import annotations

import re
import stat
from pathlib import PurePosixPath

from gitmesh.core.model.declaration import AccountSpec, AccountsSpec
from gitmesh.core.model.frozen_text import ACCOUNTS_BEGIN, ACCOUNTS_END
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import RejectedError
from gitmesh.repo.git.run import AS_RECEIVER
from gitmesh.trust.keys import InvalidKeyError
from gitmesh.trust.sshsig import PLAIN, SshKey

FILE = "authorized_keys"
HOOKS = "gitmesh-nodes"
"""The repository directory that contains only the hook for pushes by nodes."""
PUSH_LIMIT, VAULT_LIMIT = "16m", "256m"
"""The `receive.maxInputSize` of a node's push and of the vault's push."""

_NODE = re.compile(r"[a-z]([a-z0-9-]{0,61}[a-z0-9])?", re.ASCII)
_PATH = re.compile(r"(/[A-Za-z0-9_+][A-Za-z0-9._+-]*)+", re.ASCII)
_MAX_KEYS_FILE_BYTES = 16 << 20


def grant(root: RootDir, repo: str, accounts: AccountsSpec, hook: bytes) -> bool:
    """Give exactly the nodes in `accounts` access to `repo`, and return whether anything changed.

    `hook` is the content of the pre-receive hook. Unmanaged lines are kept after gitmesh's lines, so they
    cannot give a node's key more access. Raises `RejectedError` and OSError.
    """
    lines = [account_line(repo, node, account) for node, account in sorted(accounts.nodes.items())]
    _check_keys_unique(accounts)
    if not root.exists(f"{repo}/HEAD"):
        raise RejectedError(
            f"there is no bare repository at {repo}; create it with: git init --bare --object-format=sha1 "
            f"{repo}"
        )
    changed = _install_hook(root, f"{repo}/{HOOKS}/pre-receive", hook)
    return _update_authorized_keys(root, accounts.keys, lines) or changed


def account_line(repo: str, node: str, account: AccountSpec) -> str:
    """Return the authorized_keys line for a node's access to `repo`. Raises `RejectedError`."""
    if not _NODE.fullmatch(node):
        raise RejectedError(f"{node!a} is not a valid node name")
    if not _PATH.fullmatch(repo):
        raise RejectedError(
            f"the path {repo!a} is not safe in a shell command; use a repository path without special "
            "characters"
        )
    hooks = f"{repo}/{HOOKS}"
    limit = VAULT_LIMIT if account.vault else PUSH_LIMIT
    settings = f"-c core.hooksPath={hooks} -c receive.fsckObjects=true -c receive.maxInputSize={limit}"
    settings += f" {AS_RECEIVER}"
    environment = f"GITMESH_NODE={node}" + " GITMESH_VAULT=1" * account.vault
    command = (
        # Protocol 2 sends a node only its own refs. Force it, because sshd may not pass GIT_PROTOCOL.
        f"case ${{SSH_ORIGINAL_COMMAND%% *}} in "
        f"git-upload-pack) exec env GIT_PROTOCOL=version=2 git upload-pack --strict {repo} ;; "
        f"git-receive-pack) test -x {hooks}/pre-receive && "
        f"exec env {environment} git {settings} receive-pack {repo} ;; esac; "
        f"echo 'gitmesh: this key opens one git repository, and no shell' >&2; exit 1"
    )
    return f'restrict,command="{command}" {_parse_key(node, account)} {node}'


def _parse_key(node: str, account: AccountSpec) -> SshKey:
    """Return the node's public SSH key. Raise `RejectedError` for an invalid or hardware key."""
    try:
        key = SshKey.parse(account.key)
    except InvalidKeyError:
        raise RejectedError(f"the git key of {node} is not an OpenSSH key; enrol the node again") from None
    if key.type != PLAIN:
        raise RejectedError(
            f"the git key of {node} is a hardware key that requires a touch; enrol the node again"
        )
    return key


def _check_keys_unique(accounts: AccountsSpec) -> None:
    """Raise `RejectedError` if two nodes share a key, which would let one impersonate the other."""
    owners: dict[bytes, str] = {}
    for node, account in sorted(accounts.nodes.items()):
        first = owners.setdefault(_parse_key(node, account).raw, node)
        if first != node:
            raise RejectedError(f"{first} and {node} have the same git key; enrol one of them again")


def _install_hook(root: RootDir, path: str, hook: bytes) -> bool:
    """Write the executable hook if it differs, and return whether it changed."""
    found = root.stat(path)
    if found is not None and stat.S_IMODE(found.st_mode) == 0o755 and root.read(path) == hook:
        return False
    root.write(path, hook, 0o755)
    return True


def _update_authorized_keys(root: RootDir, folder: str, lines: list[str]) -> bool:
    """Write `lines` as gitmesh's block of authorized_keys, and return whether the file changed."""
    file = str(PurePosixPath(folder) / FILE)
    parent, found = root.stat(folder), root.stat(file)
    if parent is None:
        raise RejectedError(
            f"the folder {folder} does not exist; create it with mode 0700 for the user that owns the "
            "repository"
        )
    if found is not None and (not stat.S_ISREG(found.st_mode) or found.st_nlink != 1):
        raise RejectedError(
            f"{file} is not a regular file or has several hard links; replace it with a regular file"
        )
    before = b"" if found is None else root.read(file, _MAX_KEYS_FILE_BYTES)
    content = _with_block(file, before, lines)
    if content == before:
        return False
    owner_source = found or parent
    mode = 0o600 if found is None else (found.st_mode & 0o644) | 0o600
    if not root.write(file, content, mode, (owner_source.st_uid, owner_source.st_gid)):
        raise RejectedError(f"{file} was written, but its owner could not be set; pull as the root user")
    return True


def _with_block(file: str, content: bytes, lines: list[str]) -> bytes:
    """Return `content` with a new gitmesh block first, followed by all unmanaged lines."""
    kept: list[bytes] = []
    inside = False
    for line in content.splitlines(keepends=True):
        if line.rstrip() == ACCOUNTS_BEGIN.encode():
            inside = True
        elif line.rstrip() == ACCOUNTS_END.encode() and inside:
            inside = False
        elif not inside:
            kept.append(line)
    if inside:
        raise RejectedError(
            f"{file}: gitmesh's block has no end marker; add this line after the block: {ACCOUNTS_END}"
        )
    return "".join(f"{line}\n" for line in (ACCOUNTS_BEGIN, *lines, ACCOUNTS_END)).encode() + b"".join(kept)
