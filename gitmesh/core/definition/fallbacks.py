"""Find absolute paths that a module's code uses as defaults for environment variables (A3).

If the variable is unset, such a path stores data outside the declared mounts. The search matches common
idioms of shell, Python, JavaScript, Ruby and PHP, and misses paths that are built in other ways.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from msgspec import Struct

from gitmesh.core.model.mesh import Module
from gitmesh.core.model.refusal import At, Span

_NAMED = r"[\"'](?P<name>\w+)[\"']"
_PATH = r"[\"'`](?P<path>/[^\"'`\s]*)[\"'`]"
_DEFAULT = rf"\(\s*{_NAMED}\s*,\s*{_PATH}"
_OR = rf"\(\s*{_NAMED}\s*\)\s*(?:or|\?:)\s*{_PATH}"
_ELSE = rf"\s*(?:\|\||\?\?)\s*{_PATH}"
_FORMS = (
    ("${", r"(?P<name>\w+):?[-=][\"']?(?P<path>/[^}\"'\s]*)"),
    *((word, rest) for word in ("environ.get", "getenv") for rest in (_DEFAULT, _OR)),
    ("ENV.fetch", _DEFAULT),
    ("process.env.", rf"(?P<name>\w+){_ELSE}"),
    *((word, rf"{_NAMED}\]{_ELSE}") for word in ("process.env[", "ENV[")),
)
"""Each idiom as (literal prefix, pattern of the rest). The prefixes rule out most files cheaply."""


class Fallback(Struct, frozen=True):
    """A `path` that the code uses if `variable` is unset."""

    variable: str
    path: str
    at: At


def find_fallback_paths(module: Module) -> tuple[Fallback, ...]:
    """Return the fallback paths in the module's source files, ordered by file and position."""
    folder = module.at.file.rpartition("/")[0]
    return tuple(
        found
        for name, blob in sorted(module.sources.items())
        for found in _fallbacks_in_file(f"{folder}/{name}", blob.decode("utf-8", "replace"))
    )


def _fallbacks_in_file(file: str, code: str) -> Iterator[Fallback]:
    forms = (re.escape(word) + rest for word, rest in _FORMS if word in code)
    matches = [match for form in forms for match in re.finditer(form, code, re.ASCII)]
    for match in sorted(matches, key=re.Match.start):
        yield Fallback(match["name"], match["path"], At(file, span=_span(code, *match.span("path"))))


def _span(code: str, start: int, end: int) -> Span:
    """Convert two offsets on the same line of `code` to a line and column span."""
    line = code.count("\n", 0, start) + 1
    column = start - code.rfind("\n", 0, start)
    return Span(line, column, line, column + end - start)
