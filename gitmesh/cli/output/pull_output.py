"""How a pull is told: as text, as JSON, to the journal, and to node_exporter.

What reads a command line is not loaded here: most pulls end before that is (`cli.entry_point`).
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from gitmesh.core.model.frozen_text import has_verification_code
from gitmesh.host.node.home import DamagedStateError
from gitmesh.host.node.settings import read_settings
from gitmesh.host.pull.metrics import metrics_file, write_metrics
from gitmesh.report.safe import safe
from gitmesh.trust.errors import RESTORED, VerificationReason

if TYPE_CHECKING:
    from gitmesh.host.pull.pull_result import PullResult

FORMS = ("text", "json", "journal")
STALE = 75
"""The exit code where newer documents do not count, or another pull is at work."""


def print_pull(root: Path, result: PullResult, form: str, now: int) -> int:
    """Tell a pull in one of the `FORMS`, and leave its metrics; returns the exit code."""
    code = STALE if result.stale else 1 if result.failed else 0
    save_metrics(root, result, code, now)
    if form == "journal":
        from gitmesh.cli.output import journal  # here, since it is the service's alone

        journal.write_journal(root, result.new, journal.open_problems(result), now, code == 1)
    else:
        print(as_json(result) if form == "json" else as_text(result))
    return code


def save_metrics(root: Path, result: PullResult | None, code: int, now: int) -> None:
    """Leave the metrics of a pull; that this fails is said and fails nothing else."""
    try:
        path = metrics_file(root, read_settings(root))
        if path is not None:
            write_metrics(path, result, code, now)
    except DamagedStateError as wrong:
        print(f"cannot write metrics: {wrong}; {wrong.way_out}", file=sys.stderr)
    except OSError as wrong:
        print(f"cannot write metrics: {wrong.filename}: {wrong.strerror}", file=sys.stderr)


def summary(result: PullResult) -> str:
    """The pull in one line."""
    if result.paused is not None:
        from gitmesh.report.report_summary import describe_pause

        return describe_pause(result.paused)
    if result.stale:
        return f"keeps running deploy {result.seq}: {result.stale}"
    parts = [*result.new[:3], *([f"and {len(result.new) - 3} more"] if len(result.new) > 3 else [])]
    waits = sorted({f"{each.assignment} on {each.on}" for each in result.waiting})
    line = "; ".join(parts) or "no changes"
    return line + (f"; waiting: {', '.join(waits)}" if waits else "")


def _heading(result: PullResult) -> str:
    """The first line of the text: how much follows it."""
    if result.stale or result.paused is not None:
        return summary(result)
    counts = {"new": len(result.new), "waiting": len(result.waiting), "failed": len(result.failed)}
    parts = [f"{count} {what}" for what, count in counts.items() if count]
    return f"deploy {result.seq}: {', '.join(parts) or 'no changes'}"


def as_json(result: PullResult) -> str:
    """The pull as a program reads it, in one line."""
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


def as_text(result: PullResult) -> str:
    """The pull as a person reads it."""
    lines = [f"{result.node}: {_heading(result)}"]
    if has_verification_code(result.stale, VerificationReason.ROLLBACK):
        lines.append(f"  see {RESTORED}")
    lines += [f"  new: {each}" for each in result.new]
    down = {(each.assignment, each.requirement) for each in result.unanswered}
    for each in result.waiting:
        why = (
            ": the provider's server is not responding" if (each.assignment, each.requirement) in down else ""
        )
        lines.append(f"  waiting: {each.assignment} on {each.on} for {each.requirement}{why}")
    lines += [f"  failed: {each.subject}: {each.message}" for each in result.failed]
    if result.remarks:
        from gitmesh.trust.documents import with_purge_command  # here, since a glance does without

        lines += [f"  note: {with_purge_command(each)}" for each in result.remarks]
    # What a backend or the vault's node says of a failure is theirs: no terminal is to obey it (F6).
    return "\n".join(map(safe, lines))
