"""Parse text that contains `${requirement:field}` references (A4)."""

from __future__ import annotations

import re

from msgspec import Struct

from gitmesh.core.model.ids import NAME

_FORM = re.compile(r"\$(?:\$\{|\{([^{}]*)\})")
_REFERENCE = re.compile(rf"({NAME}):({NAME})(?::({NAME}))?", re.ASCII)


class Ref(Struct, frozen=True):
    """A `${requirement:field}` reference. Only `consumer` takes an alphabet: `${consumer:as:dns}`."""

    requirement: str
    field: str
    alphabet: str | None = None

    def __str__(self) -> str:
        tail = f":{self.alphabet}" if self.alphabet else ""
        return f"${{{self.requirement}:{self.field}{tail}}}"


Text = tuple[str | Ref, ...]
"""Literal pieces and references in order; an empty tuple is the empty text."""


class ReferenceSyntaxError(Exception):
    """A `${` starts an invalid reference (A4)."""


def parse(text: str) -> Text:
    """Split `text` into literals and references, or raise `ReferenceSyntaxError`. `$${` escapes `${`."""
    pieces: list[str | Ref] = []
    literal = ""
    position = 0
    while (start := text.find("$", position)) >= 0:
        literal += text[position:start]
        match = _FORM.match(text, start)
        if match is None:
            if text.startswith("${", start):
                raise ReferenceSyntaxError(text[start : start + 40].split("\n")[0])
            literal += "$"
            position = start + 1
            continue
        position = match.end()
        if match.group(1) is None:
            literal += "${"
            continue
        pieces += [literal] if literal else []
        literal = ""
        pieces.append(_parse_reference(match.group(1)))
    literal += text[position:]
    return (*pieces, literal) if literal else tuple(pieces)


def _parse_reference(inside: str) -> Ref:
    match = _REFERENCE.fullmatch(inside)
    head = inside.partition(":")[0]
    if match is None or (match.group(3) and head != "consumer"):
        raise ReferenceSyntaxError(f"${{{inside}}}")
    return Ref(match.group(1), match.group(2), match.group(3))


def references(text: Text) -> tuple[Ref, ...]:
    """Return the references in `text`, in order."""
    return tuple([piece for piece in text if isinstance(piece, Ref)])


def with_placeholders(text: Text, placeholder: str = "x") -> str:
    """Return `text` as a string, with each reference replaced by `placeholder`."""
    return "".join([each if isinstance(each, str) else placeholder for each in text])
