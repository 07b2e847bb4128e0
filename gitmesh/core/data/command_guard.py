"""Guard suggested shell commands against being run again later (G8).

A guarded command first tests for its own file in `AWAITED`, which exists only while the node suggests that
command. Repeating it from a shell's history therefore cannot overwrite newer data.
"""

from __future__ import annotations

import hashlib
import re

from gitmesh.core.model.frozen_text import NOT_DONE

AWAITED = "var/lib/gitmesh/awaited"
UNTIL = ".until-$(date +%s)"
"""The suffix for a replaced copy. The timestamp keeps earlier copies from being overwritten."""
_ELSE = f"; else echo '{NOT_DONE}' >&2; false; fi"
GUARDED = re.compile(
    rf"if (?:ssh root@\S+ \")?test -e [^;]*?/{AWAITED}'?/(?P<file>[0-9a-f]{{8}})\"?; "
    rf"then (?P<command>.*?){re.escape(_ELSE)}"
)
"""Matches a guarded command, capturing its guard `file` and the inner `command`."""


def guarded_here(command: str, awaited: str) -> str:
    """Guard a command that runs on the waiting node. `awaited` is the shell-quoted path of `AWAITED`."""
    return f"if test -e {awaited}/{_guard_file(command)}; then {command}{_ELSE}"


def guarded_by(node: str, command: str) -> str:
    """Guard a command that runs on any machine with SSH access to the waiting `node`."""
    return f'if ssh root@{node} "test -e /{AWAITED}/{_guard_file(command)}"; then {command}{_ELSE}'


def _guard_file(command: str) -> str:
    return hashlib.sha256(command.encode(errors="replace")).hexdigest()[:8]
