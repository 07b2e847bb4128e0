"""Write a pull's metrics as a text file for Prometheus's node_exporter.

If a node stops pulling, its time of last success stops advancing.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from gitmesh import __version__, fsops
from gitmesh.core.model.ids import assignment_of
from gitmesh.core.model.wal import LogState
from gitmesh.host.node.settings import OFF, Settings
from gitmesh.host.node.warning_state import WarningState, disk_percents

if TYPE_CHECKING:
    from gitmesh.host.pull.pull_result import PullResult

FOLDER = "var/lib/prometheus/node-exporter"
"""The text file directory of Debian's node_exporter, used only if it exists."""
NAME = "gitmesh.prom"
_SUCCESS = "gitmesh_last_success_timestamp_seconds"
_REPAIRED = "gitmesh_drift_repaired_total"
_MAX_FILE_BYTES = 1 << 20


def metrics_file(root: Path, settings: Settings) -> Path | None:
    """Return the path of the metrics file, or None if the node writes no metrics."""
    if settings.metrics == OFF:
        return None
    if settings.metrics is not None:
        return Path(settings.metrics)
    return root / FOLDER / NAME if (root / FOLDER).is_dir() else None


def write_metrics(path: Path, result: PullResult | None, code: int, now: int) -> None:
    """Write the metrics of a pull that exited with `code`; `result` is None if it could not start.

    Cumulative values are carried over from the existing file. Raises OSError.
    """
    before = _read_previous_metrics(path)
    success = now if code == 0 else _metric_value_or_zero(before, _SUCCESS)
    repaired = _metric_value_or_zero(before, _REPAIRED) + (_count_drift(result) if result else 0)
    lines = [
        *_metric_lines("gitmesh_last_pull_timestamp_seconds", "Time of this node's last pull.", now),
        *_metric_lines("gitmesh_last_pull_exit_code", "Exit code: 0 success, 1 failure, 75 stale.", code),
        *(_metric_lines(_SUCCESS, "Time of the last pull without failures.", success) if success else ()),
        *_metric_lines(_REPAIRED, "Number of manual changes that pulls repaired.", repaired, "counter"),
        *(() if result is None else _result_metrics(result)),
        *_backup_metrics(result, before),
        *(_warning_metrics(result.warnings) if result and result.warnings else ()),
        *_restart_metrics(result, before),
    ]
    fsops.write(path, "".join(f"{line}\n" for line in lines).encode(), 0o644)


def _result_metrics(result: PullResult) -> Iterator[str]:
    labels = f'{{node="{result.node}",version="{__version__}"}}'
    yield from _metric_lines("gitmesh_info", "Node name and gitmesh version.", 1, labels=labels)
    yield from _metric_lines("gitmesh_deploy_seq", "Number of the deploy that this node runs.", result.seq)
    yield from _metric_lines(
        "gitmesh_stale", "Whether fetching or verifying a deploy failed.", int(bool(result.stale))
    )
    yield from _metric_lines("gitmesh_paused", "Whether this node is paused.", int(bool(result.paused)))
    yield from _metric_lines(
        "gitmesh_waiting", "Number of requirements that are waiting.", len(result.waiting)
    )
    yield from _metric_lines("gitmesh_failed", "Number of failures in the last pull.", len(result.failed))
    yield "# HELP gitmesh_condition_since_timestamp_seconds Start time of each current condition."
    yield "# TYPE gitmesh_condition_since_timestamp_seconds gauge"
    # Merge series with equal labels, because node_exporter drops a file that has duplicates.
    since = {(each.subject, each.reason, each.severity): each.since for each in result.conditions}
    for (subject, reason, severity), seconds in sorted(since.items()):
        labels = f'subject="{subject}",reason="{reason}",severity="{severity}"'
        yield f"gitmesh_condition_since_timestamp_seconds{{{labels}}} {seconds}"
    if of_previews := {subject for subject, _, _ in since if assignment_of(subject) in result.previews}:
        yield "# HELP gitmesh_preview_condition Subjects of current conditions that belong to a preview."
        yield "# TYPE gitmesh_preview_condition gauge"
        yield from (f'gitmesh_preview_condition{{subject="{each}"}} 1' for each in sorted(of_previews))
    waits, fails = {each.assignment for each in result.waiting}, {each.subject for each in result.failed}
    yield "# HELP gitmesh_assignment State of each assignment: applied, waiting or failed."
    yield "# TYPE gitmesh_assignment gauge"
    for each in sorted({*waits, *(result.runs or ())}):
        state = "failed" if each in fails else "waiting" if each in waits else "applied"
        yield f'gitmesh_assignment{{assignment="{each}",state="{state}"}} 1'


def _backup_metrics(result: PullResult | None, before: str) -> Iterator[str]:
    """Yield the backup metrics, repeating those in `before` if the pull did not look at backups."""
    if result is None or result.backups is None or result.backups.is_unknown:
        yield from re.findall(r"^(?:# \w+ )?gitmesh_backup_.*", before, re.MULTILINE)
    elif report := result.backups.report:
        sets = {name: each for name, each in report.sets.items() if each.due}
        last = {name: each.points[-1].time if each.points else 0 for name, each in sets.items()}
        verified = {name: each.verified for name, each in sets.items()}
        logs = {name: each for name, each in (report.logs or {}).items() if each.state != LogState.UNCOVERED}
        saving = {name: int(each.state in (LogState.SAVING, LogState.STOPPED)) for name, each in logs.items()}
        unsaved = {name: 0 if saving[name] else each.unsaved_since for name, each in logs.items()}
        replayed = {name: each.replayed for name, each in logs.items()}
        of_logs = (
            ("log_saved", "Whether a server's continuous backup is current.", saving),
            (
                "log_unsaved_since_timestamp_seconds",
                "Start of its unsaved writes if it is not, or 0.",
                unsaved,
            ),
            ("log_replayed_timestamp_seconds", "Time of its last successful test replay, or 0.", replayed),
        )
        for metric, about, values in (
            *(of_logs if logs else ()),
            ("last_timestamp_seconds", "Time of the newest restore point, or 0.", last),
            ("due_timestamp_seconds", "Time of the next backup.", {name: sets[name].due for name in sets}),
            ("verified_timestamp_seconds", "Time of the last successful verification, or 0.", verified),
            ("uncovered", "Data that no backup covers.", dict.fromkeys(report.uncovered, 1)),
        ):
            yield from _metric_lines(f"gitmesh_backup_{metric}", about, 0)[:2]
            for name, value in values.items():
                yield f'gitmesh_backup_{metric}{{name="{_escape_label(name)}"}} {value}'


def _warning_metrics(state: WarningState) -> Iterator[str]:
    disks = {mount: round(percent, 2) for mount, percent in disk_percents(state.mounts).items()}
    expiries = {each.subject or "": each.expires for each in state.certificates}
    for metric, about, label, values in (
        ("gitmesh_disk_used_percent", "Share in use of each disk with images or data.", "mount", disks),
        ("gitmesh_certificate_expiry_timestamp_seconds", "Expiry, if a renewal is due.", "name", expiries),
    ):
        yield from _metric_lines(metric, about, 0)[:2] if values else ()
        yield from (f'{metric}{{{label}="{_escape_label(name)}"}} {value}' for name, value in values.items())


def _escape_label(text: str) -> str:
    return text.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")


def _restart_metrics(result: PullResult | None, before: str) -> Iterator[str]:
    """Yield the metrics of restarted containers, repeating those in `before` if the pull did not look."""
    if result is None or result.restarts is None:
        yield from (each for each in before.splitlines() if "gitmesh_container_" in each)
        return
    tallies = {
        f'{{assignment="{each.assignment}",container="{each.container}"}}': each.tally
        for each in result.restarts
        if each.assignment not in result.previews
    }
    for metric, about, field in (
        ("restarts", "Unrequested restarts since the last requested start.", "count"),
        ("oom_kills", "Those of the latest restarts that followed an out-of-memory kill.", "oom_kills"),
        ("last_restart_timestamp_seconds", "Time of the last unrequested restart.", "last"),
        ("last_exit_code", "Exit status before that restart; 128 plus the number for a signal.", "status"),
    ):
        yield from _metric_lines(f"gitmesh_container_{metric}", about, 0)[:2] if tallies else ()
        for labels, tally in tallies.items():
            if (value := getattr(tally, field)) is not None:
                yield f"gitmesh_container_{metric}{labels} {value}"


def _metric_lines(
    name: str, about: str, value: int, kind: str = "gauge", labels: str = ""
) -> tuple[str, str, str]:
    return f"# HELP {name} {about}", f"# TYPE {name} {kind}", f"{name}{labels} {value}"


def _count_drift(result: PullResult) -> int:
    return sum(len(outcome.drifted) for outcome in result.outcomes)


def _read_previous_metrics(path: Path) -> str:
    try:
        with path.open("rb") as file:
            return file.read(_MAX_FILE_BYTES).decode("utf-8", "replace")
    except FileNotFoundError:
        return ""


def _metric_value_or_zero(text: str, name: str) -> int:
    found = re.search(rf"^{name} ([0-9]{{1,15}})$", text, re.MULTILINE)
    return int(found[1]) if found else 0
