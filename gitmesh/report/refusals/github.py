"""Renders refusals as GitHub workflow commands, which annotate the lines of a pull request."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from gitmesh.core.model.refusal import Refusal
from gitmesh.report.refusals.locations import LocatedRefusal, locate_refusals, plain_text

MAX_ANNOTATIONS = 10
"""The runner's limit per level and step. It silently drops further annotations."""
_OVERFLOW_HINTS = {
    "error": "refusals; see the job summary or run `gitmesh check`",
    "warning": "warnings; run `gitmesh catalogue lint` to see them",
}


def render(refusals: Iterable[Refusal], files: Mapping[str, bytes], level: str = "error") -> str:
    """Return a `::LEVEL` line per refusal in `files`. Over the runner's limit, the last counts the rest."""
    found = locate_refusals(refusals, files)
    kept = found if len(found) <= MAX_ANNOTATIONS else found[: MAX_ANNOTATIONS - 1]
    lines = [_annotation(each, level) for each in kept]
    if len(found) > len(kept):
        left = f"{len(found) - len(kept)} more {_OVERFLOW_HINTS[level]}"
        lines.append(f"::{level} title=gitmesh::{escape_message(left)}")
    return "".join(f"{line}\n" for line in lines)


def _annotation(found: LocatedRefusal, level: str) -> str:
    refusal = found.refusal
    properties = {"title": refusal.code.value}
    if found.place is not None:
        properties = {"file": found.place.file, **_position_properties(found), **properties}
    head = ",".join(f"{name}={escape_property(value)}" for name, value in properties.items())
    return f"::{level} {head}::{escape_message(plain_text(refusal))}"


def _position_properties(found: LocatedRefusal) -> dict[str, str]:
    span = None if found.place is None else found.place.span
    if span is None:
        return {}
    lines = {"line": str(span.line), "endLine": str(span.end_line)}
    # Forges accept columns only for a single line.
    if span.line == span.end_line:
        lines |= {"col": str(span.column), "endColumn": str(span.end_column)}
    return lines


def escape_message(text: str) -> str:
    """Escape a workflow command's message, in which a newline would start another command."""
    return text.replace("%", "%25").replace("\r", "%0D").replace("\n", "%0A")


def escape_property(text: str) -> str:
    """Escape a workflow command's property, which ends at a comma or two colons."""
    return escape_message(text).replace(":", "%3A").replace(",", "%2C")
