"""What a message may repeat of a key. A `:` or a blank in place of `=` makes a value part of one. Pure."""

from __future__ import annotations

import re

_NAME = re.compile(r"[\w./*\[\]-]*")


def quotable(key: str) -> str:
    """The key where it is a name; else the name before what may be a value, if it begins with one."""
    if _NAME.fullmatch(key):
        return key
    head = re.split(r"[\s:=]", key, maxsplit=1)[0]
    return f"{head}…" if _NAME.fullmatch(head) else "…"
