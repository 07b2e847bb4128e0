"""Commands for a node as they are typed where status is read, by the reader's own ssh (G8). Pure.

A node words them for itself and names machines as the mesh does, since it can't know how a person reaches
them. What it means for its own shell is quoted, so that the reader's shell only passes it on.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable

from gitmesh.core.model.frozen_text import NOT_DONE, RSYNC
from gitmesh.core.model.guarded_command import GUARDED, UNTIL
from gitmesh.report.hint import Hint

Ssh = Callable[[str], str]
"""For a node, the command that has root there run its one argument: ssh, or a shell on the node itself."""
_BY_NAME = re.compile(r"\bssh root@([a-z0-9-]+)(?= )")
# ACLs are among these attributes, with users by number, which --acls has by name.
_KEEPING = '--numeric-owner --xattrs "--xattrs-include=*"'


def with_ssh(text: str, node: str, ssh: Ssh | None) -> str:
    """What `node` says, with each of its guarded commands as it is typed here; without `ssh`, as it is."""
    return text if ssh is None else GUARDED.sub(lambda found: _guarded(found, node, ssh), text)


def hint_with_ssh(hint: Hint, ssh: Ssh | None) -> str:
    """Render a hint, wrapped in ssh if it must run on another machine."""
    if not hint.node or ssh is None or not (there := ssh(hint.node)).startswith("ssh "):
        return str(hint)
    if hint.needs_key_file:
        return f"{hint}, after copying the key file there; to connect: {there}"
    return str(Hint(f"{there} {shlex.quote(hint.command)}", remark=hint.remark))


def _guarded(found: re.Match[str], node: str, ssh: Ssh) -> str:
    whole = found[0]
    if _BY_NAME.match(whole, len("if ")):
        return _BY_NAME.sub(lambda each: ssh(each[1]), whole)
    # In single quotes, double ones are easier to read.
    whole = whole.replace(f"'{NOT_DONE}'", f'"{NOT_DONE}"')
    copy = _copy_in(found["command"])
    if copy is None:
        return f"{ssh(node)} {shlex.quote(whole)}"
    origin, source, location = copy
    unpack = whole.replace(found["command"], _unpack(location), 1)
    return f"{ssh(origin)} {shlex.quote(_pack(source))} | {ssh(node)} {shlex.quote(unpack)}"


def _copy_in(command: str) -> tuple[str, str, str] | None:
    """Of an rsync from another node: that node, the directory there, and the one that it is copied to."""
    try:
        *_, source, location = shlex.split(command)
    except ValueError:
        return None
    found = re.fullmatch(r"([a-z0-9][a-z0-9-]*):(/.*)", source)
    return (found[1], found[2], location.rstrip("/")) if found and command.startswith(RSYNC) else None


def _pack(source: str) -> str:
    """The reader's shell may have no pipefail, so the stream tells whether it is whole: gzip refuses one that
    was cut off, which tar alone would take between two files, and one with a word after its end. The copy of
    mere folders, as of a disk that is not mounted, would put a good one aside."""
    folder, says = shlex.quote(source), 'echo "not done: the source has no files" >&2'
    has_any = f"find {folder} ! -type d -print -quit | grep -q . || ! {says}"
    return f"({has_any}) && tar -czS {_KEEPING} -C {folder} . || echo failed"


def _unpack(location: str) -> str:
    """Beside its place until it is whole. It can be renamed only onto nothing or an empty folder: into an
    older copy, or a disk's own folder, rsync brings it, and keeps what it replaces. `-@-1` has it
    compare times to the nanosecond."""
    return (
        f'd={shlex.quote(location)} && mkdir -p "${{d%/*}}/" && t=$(mktemp -d "$d.coming-XXXXXX") && '
        f'trap "rm -rf \\"\\$t\\"" EXIT && trap "exit 1" HUP INT TERM && '
        f'tar -xz {_KEEPING} -C "$t" && {{ mv -T "$t" "$d" 2>/dev/null || '
        f'{RSYNC} -S -@-1 --delete -b --backup-dir="$d{UNTIL}" "$t/" "$d/"; }}'
    )
