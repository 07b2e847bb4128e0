"""A rendered script, and the scripts that it passes to other shells."""

from __future__ import annotations

import re
from collections.abc import Iterator

from msgspec import Struct

_PART = r"""'([^']*)'|"((?:\\.|[^"\\])*)"|\\(.)"""
_NESTED = re.compile(
    rf"""\b(?:(?P<shell>sh|bash) -(?P<errexit>e?)c|ssh \S+) (?=['"])(?P<word>(?:{_PART}|[^\s;|&)'"])+)""",
    re.DOTALL,
)
_UNIT_TEXT = re.compile(r"^(Exec\w+=|-/bin/sh -c )", re.MULTILINE)


class Script(Struct, frozen=True):
    """A script from the file `origin`. `errexit` is the shell's option `-e`."""

    origin: str
    line: int
    text: str
    shell: str = "sh"
    errexit: bool = False

    def with_nested(self) -> Iterator[Script]:
        """Yield this script, unless it is systemd's syntax, and each quoted argument of `sh -c` or `ssh`."""
        if not _UNIT_TEXT.search(self.text):
            yield self
        for found in _NESTED.finditer(self.text):
            text = re.sub(_PART, _unquote, found["word"], flags=re.DOTALL)
            nested = Script(self.origin, self.line, text, found["shell"] or "sh", bool(found["errexit"]))
            yield from nested.with_nested()


def _unquote(part: re.Match[str]) -> str:
    single, double, escaped = part.groups("")
    return single + re.sub(r'\\([$`"\\])', r"\1", double) + escaped
