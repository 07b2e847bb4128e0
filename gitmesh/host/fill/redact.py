"""Redact container output for reports, which anyone with access to the repository can read.

The node's secrets are masked in their common encodings. Secrets that software generates are unknown, so text
that looks like a secret is masked too.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

from msgspec.structs import replace

from gitmesh.core.model.condition import Condition
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.home import DamagedStateError
from gitmesh.host.node.settings import OFF, read_settings
from gitmesh.trust.secret import Secret

MASK = "********"
_WIDTH = 200
"""Lines are truncated after masking, so that truncation cannot make a secret unrecognisable."""
_A_WORD = 16
"""Shorter secrets may match ordinary words, so `without_secrets` does not mask them."""
_COLOUR = re.compile(r"\x1b\[[0-9;]*[A-Za-z]")
_NAMED = re.compile(
    r"((?:pass(?:word|wd|phrase)?|pwd|secret|token|[\w-]key|credentials?|authorization)[\"']?\s*(?:[=:]|\bis\b:?)\s*"
    r"|\bkey=|--[\w-]*(?:pass(?:word)?|secret|token) +|(?:password|identified by) +(?=[\"']))(?:.+)",
    re.IGNORECASE,
)
_IN_ADDRESS = re.compile(r"(?<=:)[^\s:/@]+(?=@)")
_RANDOM = re.compile(r"(?=[A-Za-z+_=-]*[0-9])(?=[0-9+_=-]*[A-Za-z])[A-Za-z0-9+_=-]{20,}")
"""A long token that mixes letters and digits."""


def redact_condition(root: Path, condition: Condition, bundle: OpenedBundle | None) -> Condition:
    """Mask secrets in a condition. Drop its log lines if the node's settings forbid them or are invalid."""
    lines: tuple[str, ...] = ()
    with suppress(DamagedStateError):
        if condition.lines and bundle is not None and read_settings(root).last_lines != OFF:
            lines = redacted(condition.lines, _secrets(bundle))
    return replace(condition, message=without_secrets(condition.message, bundle), lines=lines)


def without_secrets(message: str, bundle: OpenedBundle | None) -> str:
    """Mask the bundle's secrets in a podman or server message, which may quote its input.

    Short secrets are not masked, because that would also hide commands and names.
    """
    known = _known(() if bundle is None else _secrets(bundle))
    return _masked(message, [each for each in known if len(each) >= _A_WORD])


def redacted(lines: Iterable[str], secrets: Iterable[Secret]) -> tuple[str, ...]:
    """Return the lines with colours removed, secrets masked and length limited."""
    known = _known(secrets)
    plain = (_masked(_COLOUR.sub("", line), known) for line in lines)
    return tuple(
        _RANDOM.sub(MASK, _IN_ADDRESS.sub(MASK, _NAMED.sub(rf"\1{MASK}", each)))[:_WIDTH] for each in plain
    )


def _secrets(bundle: OpenedBundle) -> Iterator[Secret]:
    secrets = (*bundle.values.secrets.values(), *bundle.applying.values())
    return (one.value for each in secrets for one in (each, each.beside) if one)


def _known(secrets: Iterable[Secret]) -> list[str]:
    return sorted({each for secret in secrets for each in _spellings(secret.reveal())}, key=len, reverse=True)


def _masked(text: str, known: Iterable[str]) -> str:
    for each in known:
        text = text.replace(each, MASK)
    return text


def _spellings(value: bytes) -> Iterator[str]:
    text = value.decode(errors="replace")
    # A multi-line key is logged one line at a time.
    spelled = (
        *text.splitlines(),
        quote(text, safe=""),
        json.dumps(text)[1:-1],
        base64.b64encode(value).decode(),
        value.hex(),
    )
    return (each.strip() for each in spelled if each.strip())
