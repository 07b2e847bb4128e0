"""Finds the line, column and source excerpt of each refusal.

Repository content is untrusted, so terminal control characters are escaped (F6). Files that may accidentally
contain a secret are cited by location only.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from msgspec import Struct

from gitmesh.core.model.refusal import At, Refusal, Span
from gitmesh.repo.yaml.document import locate
from gitmesh.text.decoding import decode_utf8
from gitmesh.text.safe import display_width, safe

MAX_LINE_COLUMNS = 100
"""The width of an excerpt. A longer line is cropped around the marked text."""

_MARGIN = 20
_TAB = "    "
_ELLIPSIS = "…"
_URL_CREDENTIALS = re.compile(r"(?<=://)[^/@\s:]*:[^/@\s]*(?=@)")
"""The user and password in a URL, which are masked with the same number of asterisks."""
_SECRET_ASSIGNMENT = re.compile(
    r"(?i)(pass(?:phrase)?|p[as]{1,4}[word]{2,5}|pwd?|s[ecr]{3,5}t|t[oke]{2,4}n"
    r"|(?:api|secret|access)[-_]?key)(['\"]?\s*[:=]\s*)(\S.*)"
)
"""A value after a possibly misspelt password-like name, which is masked in operators' value files."""
_VALUE_FOLDERS = ("assignments/", "spreads/", "values/")
_NEVER_QUOTED_FOLDERS = ("handed/", "trust/")


class SourceLine(Struct, frozen=True):
    """A terminal-safe source line. The marked text starts after `before` columns and spans `width`."""

    number: int
    text: str
    before: int
    width: int


class SourceLocation(Struct, frozen=True):
    """A refusal's location. `span` is None for a missing file, and `line` if it must not be quoted."""

    file: str
    label: str
    span: Span | None = None
    line: SourceLine | None = None

    def __str__(self) -> str:
        if self.span is None:
            return self.file
        return f"{self.file}:{self.span.line}:{self.span.column}"


class LocatedRefusal(Struct, frozen=True):
    """A refusal with its location, or None if it has none in the repository, and related locations."""

    refusal: Refusal
    place: SourceLocation | None
    related: tuple[SourceLocation, ...]


def locate_refusals(refusals: Iterable[Refusal], files: Mapping[str, bytes]) -> tuple[LocatedRefusal, ...]:
    """Return the refusals with their locations, in order. `files` is the checked content."""
    return tuple(
        LocatedRefusal(
            refusal,
            _source_location(refusal.at, refusal.label, files),
            tuple(
                place
                for each in refusal.related
                if (place := _source_location(each.at, each.label, files)) is not None
            ),
        )
        for refusal in refusals
    )


def plain_text(refusal: Refusal) -> str:
    """Render a refusal and its fixes, one per line, for formats that show the location separately."""
    fixes = [
        each.text if each.command is None else f"{each.text}: {each.command}" for each in refusal.answers
    ]
    return "\n".join(safe(each) for each in (f"{refusal.subject}: {refusal.message}", *fixes))


def _source_location(at: At, label: str, files: Mapping[str, bytes]) -> SourceLocation | None:
    if not at.file:
        return None
    file = safe(at.file)
    blob = files.get(at.file)
    if blob is None:
        return SourceLocation(file, safe(label), at.span)
    span = locate(blob, at)
    return SourceLocation(file, safe(label), span, _source_line(at.file, blob, span) if at.shown else None)


def _source_line(file: str, blob: bytes, span: Span) -> SourceLine | None:
    """Return the line at `span` with passwords masked, or None if the file must not be quoted."""
    if file.startswith(_NEVER_QUOTED_FOLDERS) or not file.endswith(".yaml"):
        return None
    lines = decode_utf8(blob).split("\n")
    if not 0 < span.line <= len(lines):
        return None
    line = _URL_CREDENTIALS.sub(lambda found: "*" * len(found[0]), lines[span.line - 1].removesuffix("\r"))
    if file.startswith(_VALUE_FOLDERS):
        line = _SECRET_ASSIGNMENT.sub(lambda found: found[1] + found[2] + "*" * len(found[3]), line)
    start = min(max(span.column - 1, 0), len(line))
    end = span.end_column - 1 if span.end_line == span.line else len(line)
    return _excerpt(span.line, line, start, min(max(end, start), len(line)))


def _excerpt(number: int, line: str, start: int, end: int) -> SourceLine:
    """Crop `line` to `MAX_LINE_COLUMNS` around the marked text from `start` to `end`.

    Distant characters are never examined, because a line may be a quarter of a megabyte long.
    """
    first = 0
    nearby = line[: start + MAX_LINE_COLUMNS]
    if (
        display_width("".join(map(_display_character, nearby[:end]))) > MAX_LINE_COLUMNS
        or len(nearby) > 4 * MAX_LINE_COLUMNS
    ):
        first = max(0, start - _MARGIN)
    lead = _ELLIPSIS if first else ""
    before = "".join(map(_display_character, line[first:start]))
    marked = "".join(map(_display_character, line[start : min(end, start + MAX_LINE_COLUMNS)]))
    text, whole = _clip(
        lead + before + "".join(map(_display_character, line[start : start + MAX_LINE_COLUMNS]))
    )
    tail = "" if whole and start + MAX_LINE_COLUMNS >= len(line) else _ELLIPSIS
    left = display_width(lead + before)
    width = min(display_width(marked), max(display_width(text) - left, 0))
    return SourceLine(number, text.rstrip() + tail, left, max(width, 1))


def _display_character(character: str) -> str:
    return _TAB if character == "\t" else safe(character)


def _clip(text: str) -> tuple[str, bool]:
    """Return the prefix of `text` that fits in `MAX_LINE_COLUMNS`, and whether nothing was cut."""
    taken = 0
    for index, character in enumerate(text):
        taken += display_width(character)
        if taken > MAX_LINE_COLUMNS:
            return text[:index], False
    return text, True
