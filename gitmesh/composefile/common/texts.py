"""Texts in which parts become answers: `${requirement:field}`. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable

from gitmesh.core.model.reference import Ref, Text, references

Swap = Callable[[re.Match[str]], Text | None]
"""What stands for a match; None leaves it."""


def replace_matches(text: Text, pattern: re.Pattern[str], by: Swap) -> Text:
    """The text with each match in its literal pieces replaced."""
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
    """The pieces with literal neighbours made one, and without empty ones."""
    joined: list[str | Ref] = []
    for each in pieces:
        if isinstance(each, str) and joined and isinstance(joined[-1], str):
            joined[-1] += each
        elif each:
            joined.append(each)
    return tuple(joined)


def format_text(text: Text) -> str:
    """The text as a module's file has it."""
    return "".join(str(each) if isinstance(each, Ref) else each.replace("${", "$${") for each in text)


def answers_in(written: str) -> str:
    """For the end of a sentence, the answers in what a module says; empty where it has none."""
    found = dict.fromkeys(re.findall(r"(?<!\$)\$\{[a-z0-9-]+:[a-z0-9-]+\}", written))
    return f", with {', '.join(f'`{each}`' for each in found)}" if found else ""


def requirements_read(written: str) -> tuple[str, ...]:
    """Return the names of the requirements that a module's text refers to."""
    return tuple(dict.fromkeys(re.findall(r"(?<!\$)\$\{([a-z0-9-]+):[a-z]", written)))


def fields_read(text: Text, requirement: str) -> set[str]:
    """The fields of a requirement that the text reads."""
    return {each.field for each in references(text) if each.requirement == requirement}
