"""Commands that are right for one moment, and look whether that has passed (G8). Pure.

Each begins with a test for a file of its own in `AWAITED`, which a node has for as long as it says that very
command. From a shell's history, a day later, it does nothing and says so.
"""

from __future__ import annotations

import hashlib
import re

from gitmesh.core.model.frozen_text import NOT_DONE

AWAITED = "var/lib/gitmesh/awaited"
UNTIL = ".until-$(date +%s)"
"""What is added to the name of an older copy: no second one takes its place."""
_ELSE = f"; else echo '{NOT_DONE}' >&2; false; fi"
GUARDED = re.compile(
    rf"if (?:ssh root@\S+ \")?test -e [^;]*?/{AWAITED}'?/(?P<file>[0-9a-f]{{8}})\"?; "
    rf"then (?P<command>.*?){re.escape(_ELSE)}"
)
"""Finds one in a message: the name of its `file`, and the `command` that it guards."""


def guarded_here(command: str, awaited: str) -> str:
    """`command`, to be run on the node that waits, which has `AWAITED` at `awaited`, as a shell reads it."""
    return f"if test -e {awaited}/{_file(command)}; then {command}{_ELSE}"


def guarded_by(node: str, command: str) -> str:
    """`command`, to be run wherever one reaches the `node` that waits."""
    return f'if ssh root@{node} "test -e /{AWAITED}/{_file(command)}"; then {command}{_ELSE}'


def _file(command: str) -> str:
    return hashlib.sha256(command.encode(errors="replace")).hexdigest()[:8]
