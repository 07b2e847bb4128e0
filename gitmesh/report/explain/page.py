"""Shows an explanation or a page of the manual in a terminal."""

from __future__ import annotations

import re
from collections.abc import Iterator
from textwrap import dedent, indent
from typing import IO

MAX_PAGE_COLUMNS = 100
"""Longer lines are hard to read."""
_TABLE = re.compile(r"^\|.*\|\n\|[-:| ]+\|\n(?:\|.*\|\n)+", re.MULTILINE)
_CODE_BLOCK = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
_LEADING_INDENTED_LINES = re.compile(r"\A(?:(?: .*)?\n)+")


def show(page: str, stream: IO[str], columns: int | None = None) -> None:
    """Write the Markdown `page` to a terminal in colour. `columns` defaults to the terminal's width."""
    from rich.console import Console  # lazy: slow to import, and not needed for a pipe
    from rich.markdown import Markdown
    from rich.syntax import Syntax

    console = Console(file=stream, force_terminal=True, width=columns, highlight=False)
    width = min(console.width, MAX_PAGE_COLUMNS)
    for number, (language, text) in enumerate(_split_at_code(page)):
        if number:
            console.line()
        if language:
            # Rich would break a long command into lines, which would run separately when pasted.
            margin = "" if "<<" in text else "  "  # an indented here-document never ends
            code = Syntax("", language, theme="ansi_dark").highlight(indent(text, margin))
            console.print(code, soft_wrap=True, end="")
        else:
            prose = _TABLE.sub(lambda table: _fit_table(table[0], width), text)
            console.print(Markdown(prose, hyperlinks=False), width=width)


def _split_at_code(page: str) -> Iterator[tuple[str, str]]:
    """Yield (language, text) for each code block, and for the prose between them, which has no language."""
    start = 0
    for block in (*_CODE_BLOCK.finditer(page), None):
        prose = page[start : block.start() if block else None]
        if prose.strip():  # the rest of a list item would otherwise count as indented code
            yield "", _LEADING_INDENTED_LINES.sub(lambda lines: dedent(lines[0]), prose)
        if block:
            yield block[1] or "text", dedent(block[2])
            start = block.end()


def _fit_table(table: str, width: int) -> str:
    """Return a table that is too wide as a list, because Rich would truncate its names and commands."""
    header, _, *rows = (_cells(line) for line in table.splitlines())
    needed = sum(max(map(len, column)) + len(" | ") for column in zip(header, *rows, strict=False))
    if needed < width:
        return table
    lines = []
    for first, *others in rows:
        lines.append(f"- **{header[0]}:** {first}" if header[0] else f"- {first}")
        lines += [f"  - {name}: {cell}" for name, cell in zip(header[1:], others, strict=False) if cell]
    return "\n".join(lines) + "\n"


def _cells(row: str) -> list[str]:
    return [each.strip().replace(r"\|", "|") for each in re.split(r"(?<!\\)\|", row)[1:-1]]
