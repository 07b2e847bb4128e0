"""Shows a refusal's explanation page in a terminal."""

from __future__ import annotations

from typing import IO

MAX_PAGE_COLUMNS = 100
"""Longer lines are hard to read."""


def show(page: str, stream: IO[str], columns: int | None = None) -> None:
    """Write the Markdown `page` to a terminal in colour. `columns` defaults to the terminal's width."""
    from rich.console import Console  # lazy: slow to import, and not needed for a pipe
    from rich.markdown import Markdown

    console = Console(file=stream, force_terminal=True, width=columns, highlight=False)
    console.print(Markdown(page, code_theme="ansi_dark"), width=min(console.width, MAX_PAGE_COLUMNS))
