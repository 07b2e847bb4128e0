"""What a container wrote, as far as it may go into a report, which all can read who read the repository.

The node's own secrets are known, and go in each spelling. What software made for itself is not, so whatever
looks like a secret goes too.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

from gitmesh.host.home import StateDamaged
from gitmesh.host.settings import OFF, read_settings
from gitmesh.host.take import Taken
from gitmesh.trust.secret import Secret

MASK = "********"
_WIDTH = 200
_COLOUR = re.compile(r"\x1b\[[0-9;]*[A-Za-z]")
_NAMED = re.compile(
    r"""((?:pass(?:word|wd|phrase)?|pwd|secret|token|(?<!\.)key|credentials?|authorization)["']?\s*(?:[=:]|\bis\b:?)\s*).+""",
    re.IGNORECASE,
)
_IN_ADDRESS = re.compile(r"(?<=:)[^\s:/@]+(?=@)")
_RANDOM = re.compile(r"(?=[A-Za-z+_=-]*[0-9])(?=[0-9+_=-]*[A-Za-z])[A-Za-z0-9+_=-]{20,}")
"""A long word of letters and digits."""


def may_say(root: Path, lines: tuple[str, ...], taken: Taken | None) -> tuple[str, ...]:
    """What the node below `root` reports of these lines; nothing where its settings can't be read."""
    with suppress(StateDamaged):
        if lines and taken is not None and read_settings(root).last_lines != OFF:
            held = (*taken.values.secrets.values(), *taken.applying.values())
            return redacted(lines, (one.value for each in held for one in (each, each.beside) if one))
    return ()


def redacted(lines: Iterable[str], secrets: Iterable[Secret]) -> tuple[str, ...]:
    """The lines without colours and secrets, each cut to a width."""
    known = sorted(
        {each for secret in secrets for each in _spellings(secret.reveal())}, key=len, reverse=True
    )
    found = []
    for line in lines:
        line = _COLOUR.sub("", line)
        for each in known:
            line = line.replace(each, MASK)
        line = _RANDOM.sub(MASK, _IN_ADDRESS.sub(MASK, _NAMED.sub(rf"\1{MASK}", line)))
        found.append(line[:_WIDTH])
    return tuple(found)


def _spellings(value: bytes) -> Iterator[str]:
    text = value.decode(errors="replace")
    # A key of several lines is logged a line at a time.
    spelled = (*text.splitlines(), quote(text, safe=""), base64.b64encode(value).decode(), value.hex())
    return (each.strip() for each in spelled if each.strip())
