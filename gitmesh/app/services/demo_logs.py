"""Read the output of the demo's local processes, which have no journal."""

from __future__ import annotations

from pathlib import Path

from gitmesh.app.errors import UsageError
from gitmesh.app.services.log_query import LogQuery


def select_demo_lines(folder: Path, id_: str, query: LogQuery) -> list[str]:
    """Return the lines that `query` selects from an assignment's output. Raises `UsageError`."""
    if query.since is not None or query.until is not None:
        raise UsageError("the demo's logs have no times\nomit --since and --until")
    try:
        lines = (folder / f"{id_}.log").read_text("utf-8", "replace").splitlines()
    except FileNotFoundError:
        raise UsageError(f"the demo ran no process for {id_}", "gitmesh logs guestbook") from None
    return [each for each in reversed(lines) if query.matches(each)][: query.count][::-1]
