"""Make keys safe to display. Typing `:` or a space instead of `=` puts a value into the key. Pure."""

from __future__ import annotations

import re

_NAME = re.compile(r"[\w./*\[\]-]*")


def redact_key(key: str) -> str:
    """Return `key` with anything after its leading name replaced by an ellipsis."""
    if _NAME.fullmatch(key):
        return key
    head = re.split(r"[\s:=]", key, maxsplit=1)[0]
    return f"{head}…" if _NAME.fullmatch(head) else "…"
