"""Helpers for text that contains `${requirement:field}` references. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable

from gitmesh.core.model.reference import Ref, Text, references

Replacer = Callable[[re.Match[str]], Text | None]
"""Returns the replacement for a match, or None to keep it."""


def replace_matches(text: Text, pattern: re.Pattern[str], by: Replacer) -> Text:
    """Replace each match of `pattern` in the literal pieces of `text`."""
    pieces: list[str | Ref] = []
    for piece in text:
        if isinstance(piece, Ref):
            pieces.append(piece)
            continue
        position = 0
        for match in pattern.finditer(piece):
            new = by(match)
            if new is not None:
                pieces += [piece[position : match.start()], *new]
                position = match.end()
        pieces.append(piece[position:])
    return join_literals(pieces)


def join_literals(pieces: list[str | Ref]) -> Text:
    """Merge adjacent literal pieces and drop empty ones."""
    joined: list[str | Ref] = []
    for each in pieces:
        if isinstance(each, str) and joined and isinstance(joined[-1], str):
            joined[-1] += each
        elif each:
            joined.append(each)
    return tuple(joined)


def format_text(text: Text) -> str:
    """Format `text` for module.yaml, escaping literal `${`."""
    return "".join(str(each) if isinstance(each, Ref) else each.replace("${", "$${") for each in text)


def references_suffix(written: str) -> str:
    """Return a message suffix that lists the references in `written`, or an empty string."""
    found = dict.fromkeys(re.findall(r"(?<!\$)\$\{[a-z0-9-]+:[a-z0-9-]+\}", written))
    return f", with {', '.join(f'`{each}`' for each in found)}" if found else ""


def requirements_read(written: str) -> tuple[str, ...]:
    """Return the names of the requirements that a module's text refers to."""
    return tuple(dict.fromkeys(re.findall(r"(?<!\$)\$\{([a-z0-9-]+):[a-z]", written)))


def fields_read(text: Text, requirement: str) -> set[str]:
    """Return the fields of `requirement` that `text` refers to."""
    return {each.field for each in references(text) if each.requirement == requirement}
