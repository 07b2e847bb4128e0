"""Find the input files that a module's own provisioner program reads (D5)."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

_MENTION = re.compile(r"""(?:/|["'](?=\w+["'])|\b(?=\w+/))(asks|serves)\b/?([\w-]*)""")
"""A folder of inputs in a path or in quotes, and the start of a file's name. Prose does not match."""


def mentioned_inputs(command: Sequence[object], files: Mapping[str, str]) -> tuple[str, ...]:
    """Return the prefixes of the inputs that the command and its container's `files` mention.

    A program that is neither a declared file nor a script in the command may read any input. Its
    prefixes have no slash, unlike the folders that a program is known to read.
    """
    if not any(word in files or " " in str(word) for word in command):
        return ("asks", "serves")
    texts = (*map(str, command), *files.values())
    return tuple(f"{folder}/{name}" for text in texts for folder, name in _MENTION.findall(text))
