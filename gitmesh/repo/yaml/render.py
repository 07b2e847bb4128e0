"""Render JSON values as strict YAML."""

from __future__ import annotations

import json

from gitmesh.core.model.mesh import Json
from gitmesh.repo.yaml.parse import INVISIBLE
from gitmesh.repo.yaml.strict import is_plain_text

_PLAIN_START = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_/.+")
_PLAIN = _PLAIN_START | frozenset("-@:")
_YAML_1_1_BOOLEANS = frozenset(("yes", "no", "on", "off", "y", "n"))


def render(value: Json) -> str:
    """Return a JSON value as one line of YAML, quoting strings only if necessary."""
    if isinstance(value, dict):
        return "{" + ", ".join(f"{render_string(key)}: {render(each)}" for key, each in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(render, value)) + "]"
    return render_string(value) if isinstance(value, str) else json.dumps(value)


def render_string(text: str, quote: str = "") -> str:
    """Return `text` as a YAML scalar, using the `quote` style if given and possible."""
    if not quote and _needs_no_quotes(text):
        return text
    if (
        quote != '"'
        and "\n" not in text
        and "\r" not in text
        and "\t" not in text
        and not INVISIBLE.search(text)
    ):
        return "'" + text.replace("'", "''") + "'"
    quoted = json.dumps(text, ensure_ascii=False)
    return INVISIBLE.sub(lambda match: f"\\u{ord(match[0]):04x}", quoted)


def _needs_no_quotes(text: str) -> bool:
    if not text or text[0] not in _PLAIN_START or text[-1] == ":" or not _PLAIN.issuperset(text):
        return False
    return reads_as_string(text)


def reads_as_string(text: str) -> bool:
    """Return whether all parsers, including YAML 1.1 ones, read unquoted `text` as a string."""
    return is_plain_text(text) and text.lower() not in _YAML_1_1_BOOLEANS
