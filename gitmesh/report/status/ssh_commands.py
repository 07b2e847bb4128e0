"""Rewrites a node's suggested commands to run from the operator's machine over SSH (G8). Pure.

A node writes commands for itself and uses mesh names, because it cannot know how the operator connects. Parts
meant for the node's shell are quoted, so the local shell only passes them on.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable

from gitmesh.assess.hint import Hint
from gitmesh.core.data.command_guard import GUARDED, UNTIL
from gitmesh.core.model.frozen_text import NOT_DONE, RSYNC

Ssh = Callable[[str], str]
"""A function from a node to the prefix that runs one argument there as root: ssh, or a local shell."""
SUDO_SHELL = " sudo sh -c"
"""The end of an ssh prefix that logs in as another user than root."""
_SSH_TO_NODE = re.compile(r'\bssh root@([a-z0-9-]+) ("(?:[^"\\]|\\.)*")')
_QUOTED_PLAIN_WORDS = re.compile(r"'(\w[\w @:./-]*)'", re.ASCII)
_SPECIAL_IN_DOUBLE_QUOTES = frozenset('"$`\\!')
# Extended attributes include ACLs with numeric user IDs, whereas --acls uses names.
_TAR_PRESERVE_OPTIONS = '--numeric-owner --xattrs "--xattrs-include=*"'


def with_ssh(text: str, node: str, ssh: Ssh | None) -> str:
    """Return a message from `node` with its guarded commands wrapped in `ssh`, if that is given."""
    return text if ssh is None else GUARDED.sub(lambda found: _wrap_guarded_command(found, node, ssh), text)


def hint_with_ssh(hint: Hint, ssh: Ssh | None) -> str:
    """Render a hint, wrapped in ssh if it must run on another machine."""
    if not hint.node or ssh is None or not (ssh_prefix := ssh(hint.node)).startswith("ssh "):
        return str(hint)
    if hint.needs_key_file:
        login = (
            f"{ssh_prefix.removesuffix(SUDO_SHELL)} -t sudo -i" if SUDO_SHELL in ssh_prefix else ssh_prefix
        )
        return f"{hint}, after copying the key file there; to connect: {login}"
    return str(Hint(_prefixed(ssh_prefix, shlex.quote(hint.command)), remark=hint.remark))


def _wrap_guarded_command(found: re.Match[str], node: str, ssh: Ssh) -> str:
    """Return a guarded command wrapped in SSH. An rsync between nodes becomes a tar pipeline."""
    script = found[0]
    if _SSH_TO_NODE.match(script, len("if ")):
        return _SSH_TO_NODE.sub(lambda each: _prefixed(ssh(each[1]), each[2]), script)
    # Double quotes are easier to read inside single quotes.
    script = script.replace(f"'{NOT_DONE}'", f'"{NOT_DONE}"')
    copy = _parse_rsync(found["command"])
    if copy is None:
        return _prefixed(ssh(node), shlex.quote(script))
    origin, source, location = copy
    unpack = script.replace(found["command"], _unpack_command(location), 1)
    pack = _prefixed(ssh(origin), shlex.quote(_pack_command(source)))
    return f"{pack} | {_prefixed(ssh(node), shlex.quote(unpack))}"


def _prefixed(prefix: str, quoted: str) -> str:
    """Append a quoted script. Before sudo starts its shell, the login shell removes one level of quotes."""
    if not prefix.endswith(SUDO_SHELL):
        return f"{prefix} {quoted}"
    if plain := _QUOTED_PLAIN_WORDS.fullmatch(quoted):
        return f"{prefix.removesuffix(SUDO_SHELL)} sudo {plain[1]}"
    if _SPECIAL_IN_DOUBLE_QUOTES.isdisjoint(quoted):
        return f'{prefix} "{quoted}"'
    return f"{prefix} {shlex.quote(quoted)}"


def _parse_rsync(command: str) -> tuple[str, str, str] | None:
    """Return (source node, source path, target path) of an rsync from another node, or None."""
    try:
        *_, source, location = shlex.split(command)
    except ValueError:
        return None
    found = re.fullmatch(r"([a-z0-9][a-z0-9-]*):(/.*)", source)
    return (found[1], found[2], location.rstrip("/")) if found and command.startswith(RSYNC) else None


def _pack_command(source: str) -> str:
    """Return a shell command that streams the directory `source` as a gzipped tar.

    The local shell may lack pipefail, so the stream itself signals failure: gzip rejects trailing text and
    truncation, which tar would miss between two files. A source without files, such as an unmounted disk,
    fails because its copy would displace good data.
    """
    folder, complain = shlex.quote(source), 'echo "not done: the source has no files" >&2'
    has_any = f"find {folder} ! -type d -print -quit | grep -q . || ! {complain}"
    return f"({has_any}) && tar -czS {_TAR_PRESERVE_OPTIONS} -C {folder} . || echo failed"


def _unpack_command(location: str) -> str:
    """Return a shell command that unpacks a tar stream next to `location` and moves it in once complete.

    Renaming works only onto a missing or empty directory. For an older copy or a mount point, rsync transfers
    the files and backs up those it replaces. `-@-1` compares times to the nanosecond.
    """
    return (
        f'd={shlex.quote(location)} && mkdir -p "${{d%/*}}/" && t=$(mktemp -d "$d.coming-XXXXXX") && '
        f'trap "rm -rf \\"\\$t\\"" EXIT && trap "exit 1" HUP INT TERM && '
        f'tar -xz {_TAR_PRESERVE_OPTIONS} -C "$t" && {{ mv -T "$t" "$d" 2>/dev/null || '
        f'{RSYNC} -S -@-1 --delete -b --backup-dir="$d{UNTIL}" "$t/" "$d/"; }}'
    )
