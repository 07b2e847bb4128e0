"""Markdown that renders the same on a forge and in MkDocs."""

from collections.abc import Iterable, Sequence

from gitmesh.explain.manual import anchor_of


def heading_link(heading: str) -> str:
    """Return a link to a heading on the same page."""
    return f"[{heading}](#{anchor_of(heading)})"


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table, or an empty string if there are no rows."""
    body = [_row(each) for each in rows]
    return "\n".join([_row(header), "|---" * len(header) + "|", *body]) if body else ""


def _row(cells: Sequence[str]) -> str:
    escaped = (each.replace("|", r"\|").replace("\n\n", "<br><br>").replace("\n", " ") for each in cells)
    return f"| {' | '.join(escaped)} |"
