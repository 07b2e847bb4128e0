"""Report the number of crash points tried."""

from __future__ import annotations

from typing import Any


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Print the total of the counts recorded by all worker processes."""
    passed = terminalreporter.stats.get("passed", [])
    points = sum(value for each in passed for name, value in each.user_properties if name == "points")
    if points:
        terminalreporter.write_line(f"{points} crash points tried")
