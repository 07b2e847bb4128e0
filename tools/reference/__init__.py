"""Generates the pages in docs/reference/ that are derived from the source."""

from collections.abc import Callable, Iterable
from pathlib import Path

from tools.reference import applications, codes, commands, configuration, defaults

FOLDER = Path(__file__).resolve().parents[2] / "docs" / "reference"

PAGES: dict[str, tuple[str, Callable[[], Iterable[str]]]] = {
    "applications.md": ("the bundled modules and their test results", applications.blocks),
    "cli.md": ("the commands' help texts", commands.blocks),
    "configuration.md": ("schemas/", configuration.blocks),
    "defaults-and-ports.md": ("tools/reference/defaults.py", defaults.blocks),
    "refusals.md": ("gitmesh/explain/", codes.refusal_blocks),
    "status-reasons.md": ("gitmesh/explain/reasons.md", codes.reason_blocks),
}
"""For each page, the source to edit and the function that yields its Markdown blocks."""


def render(name: str) -> str:
    """Return the up-to-date text of a page."""
    source, blocks = PAGES[name]
    title, *body = filter(None, blocks())
    notice = f"<!-- Generated from {source} by `python -m tools.reference`. Do not edit. -->"
    return "\n\n".join([title, notice, *body]) + "\n"
