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
from gitmesh.report.safe import columns, safe

WIDEST = 100
"""The width of an excerpt. A longer line is cropped around the marked text."""

_MARGIN = 20
_TAB = "    "
_ELLIPSIS = "…"
_PASSWORD = re.compile(r"(?<=://)[^/@\s:]*:[^/@\s]*(?=@)")
"""The user and password in a URL, which are masked with the same number of asterisks."""
_NAMED = re.compile(
    r"(?i)(pass(?:phrase)?|p[as]{1,4}[word]{2,5}|pwd?|s[ecr]{3,5}t|t[oke]{2,4}n"
    r"|(?:api|secret|access)[-_]?key)(['\"]?\s*[:=]\s*)(\S.*)"
)
"""A value after a possibly misspelt password-like name, which is masked in operators' value files."""
_WITH_VALUES = ("assignments/", "spreads/", "values/")
_UNQUOTED = ("handed/", "trust/")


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
            _place(refusal.at, refusal.label, files),
            tuple(
                place for each in refusal.related if (place := _place(each.at, each.label, files)) is not None
            ),
        )
        for refusal in refusals
    )


def plain_text(refusal: Refusal) -> str:
    """Render a refusal and its fixes, one per line, for formats that show the location separately."""
    ways = [each.text if each.command is None else f"{each.text}: {each.command}" for each in refusal.answers]
    return "\n".join(safe(each) for each in (f"{refusal.subject}: {refusal.message}", *ways))


def _place(at: At, label: str, files: Mapping[str, bytes]) -> SourceLocation | None:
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
    if file.startswith(_UNQUOTED) or not file.endswith(".yaml"):
        return None
    lines = blob.decode("utf-8", "replace").removeprefix("\ufeff").split("\n")
    if not 0 < span.line <= len(lines):
        return None
    line = _PASSWORD.sub(lambda found: "*" * len(found[0]), lines[span.line - 1].removesuffix("\r"))
    if file.startswith(_WITH_VALUES):
        line = _NAMED.sub(lambda found: found[1] + found[2] + "*" * len(found[3]), line)
    start = min(max(span.column - 1, 0), len(line))
    end = span.end_column - 1 if span.end_line == span.line else len(line)
    return _cut(span.line, line, start, min(max(end, start), len(line)))


def _cut(number: int, line: str, start: int, end: int) -> SourceLine:
    """Crop `line` to `MAX_LINE_COLUMNS` around the marked text from `start` to `end`.

    Distant characters are never examined, because a line may be a quarter of a megabyte long.
    """
    first = 0
    nearby = line[: start + WIDEST]
    if columns("".join(map(_display, nearby[:end]))) > WIDEST or len(nearby) > 4 * WIDEST:
        first = max(0, start - _MARGIN)
    lead = _ELLIPSIS if first else ""
    before = "".join(map(_display, line[first:start]))
    marked = "".join(map(_display, line[start : min(end, start + WIDEST)]))
    text, whole = _clip(lead + before + "".join(map(_display, line[start : start + WIDEST])))
    tail = "" if whole and start + WIDEST >= len(line) else _ELLIPSIS
    left = columns(lead + before)
    width = min(columns(marked), max(columns(text) - left, 0))
    return SourceLine(number, text.rstrip() + tail, left, max(width, 1))


def _display(character: str) -> str:
    return _TAB if character == "\t" else safe(character)


def _clip(text: str) -> tuple[str, bool]:
    """Return the prefix of `text` that fits in `MAX_LINE_COLUMNS`, and whether nothing was cut."""
    taken = 0
    for index, character in enumerate(text):
        taken += columns(character)
        if taken > WIDEST:
            return text[:index], False
    return text, True
