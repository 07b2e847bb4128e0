"""Report a pull as text, JSON, journal lines and node_exporter metrics.

This module must not import Click, because most pulls end before it is loaded (`cli.entry_point`).
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from gitmesh.core.model.frozen_text import has_verification_code
from gitmesh.host.node.home import DamagedStateError
from gitmesh.host.node.settings import read_settings
from gitmesh.host.pull.manual_pull import record_manual_pull
from gitmesh.host.pull.reporting.metrics import metrics_file, write_metrics
from gitmesh.host.pull.reporting.summaries import summarise_result, without_change_counts
from gitmesh.text.safe import safe
from gitmesh.trust.errors import RESTORE_GUIDE, VerificationReason

if TYPE_CHECKING:
    from gitmesh.host.pull.pull_result import PullResult

FORMS = ("text", "json", "journal")
STALE = 75
"""The exit code if newer documents fail verification or another pull is running."""


def print_pull(root: Path, result: PullResult, form: str, now: int, *, verbose: bool = False) -> int:
    """Print a pull's result in one of `FORMS`, write its metrics, and return the exit code."""
    code = STALE if result.stale else 1 if result.failed else 0
    save_metrics(root, result, code, now)
    if form == "journal":
        from gitmesh.cli.output import journal  # imported late because only the systemd unit needs it

        shown = result if verbose else summarise_result(result)
        journal.write_journal(root, shown.new, journal.open_problems(shown), now, code == 1)
    else:
        print(as_json(result) if form == "json" else as_text(result, verbose=verbose))
        if code == 0:
            record_manual_pull(root)
    return code


def save_metrics(root: Path, result: PullResult | None, code: int, now: int) -> None:
    """Write a pull's metrics. A failure is printed but does not fail the pull."""
    try:
        path = metrics_file(root, read_settings(root))
        if path is not None:
            write_metrics(path, result, code, now)
    except DamagedStateError as error:
        print(f"cannot write metrics: {error}; {error.fix}", file=sys.stderr)
    except OSError as error:
        print(f"cannot write metrics: {error.filename}: {error.strerror}", file=sys.stderr)


def summary(result: PullResult) -> str:
    """Summarise the pull in one line."""
    if result.paused is not None:
        from gitmesh.assess.report_summary import describe_pause

        return describe_pause(result.paused)
    if result.stale:
        return f"keeps running deploy {result.seq}: {result.stale}"
    parts = [*result.new[:3], *([f"and {len(result.new) - 3} more"] if len(result.new) > 3 else [])]
    waits = sorted({f"{each.assignment} on {each.on}" for each in result.waiting})
    line = "; ".join(parts) or "no changes"
    return line + (f"; waiting: {', '.join(waits)}" if waits else "")


def _heading(result: PullResult) -> str:
    """Return the first line of the text output, with the counts of new, waiting and failed items."""
    if result.stale or result.paused is not None:
        return summary(result)
    counts = {"new": len(result.new), "waiting": len(result.waiting), "failed": len(result.failed)}
    parts = [f"{count} {what}" for what, count in counts.items() if count]
    return f"deploy {result.seq}: {', '.join(parts) or 'no changes'}"


def as_json(result: PullResult) -> str:
    return json.dumps(
        {
            "v": 1,
            "node": result.node,
            "deploy": result.seq,
            "changed": result.changed,
            "summary": summary(result),
            "stale": result.stale,
            "new": result.new,
            "waiting": [
                {
                    "assignment": each.assignment,
                    "on": each.on,
                    "requirement": each.requirement,
                    "since": each.since,
                }
                for each in result.waiting
            ],
            "failed": [{"subject": each.subject, "message": each.message} for each in result.failed],
            "remarks": result.remarks,
        }
    )


def as_text(pulled: PullResult, *, verbose: bool = False) -> str:
    complete = pulled if verbose else without_change_counts(pulled)
    result = complete if verbose else summarise_result(complete)
    lines = [f"{result.node}: {_heading(complete)}"]
    if has_verification_code(result.stale, VerificationReason.ROLLBACK):
        lines.append(f"  see {RESTORE_GUIDE}")
    lines += [f"  new: {each}" for each in result.new]
    down = {(each.assignment, each.requirement) for each in result.unanswered}
    for each in result.waiting:
        why = (
            ": the provider's server is not responding" if (each.assignment, each.requirement) in down else ""
        )
        lines.append(f"  waiting: {each.assignment} on {each.on} for {each.requirement}{why}")
    lines += [f"  failed: {each.subject}: {each.message}" for each in result.failed]
    if result.remarks:
        from gitmesh.trust.documents import with_purge_command  # imported late to keep idle pulls fast

        lines += [f"  note: {with_purge_command(each)}" for each in result.remarks]
    if result != complete:
        lines.append("  similar lines were summarised; use --verbose to list them")
    # Backends and the vault's node supply failure messages, so escape control characters (F6).
    return "\n".join(map(safe, lines))
