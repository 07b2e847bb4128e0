"""Remember the reports that were dated in the future, which would look fresh once their time has come."""

from __future__ import annotations

from contextlib import suppress

from gitmesh import fsops
from gitmesh.app.status.published import PublishedMesh
from gitmesh.assess.report_summary import is_postdated
from gitmesh.core.model.heartbeat import SILENT_AFTER_SECONDS
from gitmesh.trust.documents import Report


def was_postdated(report: Report, published: PublishedMesh) -> bool:
    """Return whether this clone has seen the report before its date, and note it if it does so now."""
    if (state := published.state_folder) is None:
        return False
    file, date = state / "postdated" / report.node, str(report.issued).encode()
    with suppress(OSError):  # a read-only clone still sees a report that is in the future now
        if is_postdated(report, published.now) and _is_local_clock_confirmed(published):
            fsops.make_directory(file.parent, 0o755)
            fsops.write(file, date)
        return file.read_bytes() == date
    return False


def _is_local_clock_confirmed(published: PublishedMesh) -> bool:
    """Return whether some node agrees with this machine, whose own wrong clock must leave no trace."""
    reports, now = filter(None, map(published.last_report, published.nodes())), published.now
    return any(now - each.issued <= SILENT_AFTER_SECONDS and not is_postdated(each, now) for each in reports)
