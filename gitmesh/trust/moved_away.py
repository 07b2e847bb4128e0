"""Check a node's report for an assignment that has moved away (G8)."""

from __future__ import annotations

from gitmesh.core.model.ids import module_of
from gitmesh.trust.documents import Report


def may_run(report: Report | None, assignment: str) -> bool | None:
    """Return whether the node still has any part of `assignment`, or None if unknown.

    Only module names are compared, because a renamed machine may report the assignment under its old name.
    """
    if report is None or report.runs is None:
        return None
    return any(module_of(each) == module_of(assignment) for each in report.runs)
