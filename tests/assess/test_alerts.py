"""Test the alert rules with promtool, using the metrics that pulls write."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.core.model.backup import BackupReport, BackupStatus
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.restarts import ContainerRestarts, Ending, Restart
from gitmesh.host.pull.pull_result import BackupFindings, PullResult
from gitmesh.host.pull.reporting.metrics import write_metrics
from gitmesh.trust.documents import ReportedPause
from tests.real import PROJECT, require

DOWN = Condition("postgres@sparta", Reason.BACKEND_DOWN, "is down", Severity.FAILED, 60)
WAITS = Condition("gitea@sparta", Reason.AWAITS_VAULT, "waits", since=60)
LATE = Condition("gitea@sparta", Reason.BACKUP_OVERDUE, "is late", since=60)
NUMBERED = replace(DOWN, subject="shop-pr-1@sparta.database")
PAUSED = PullResult("sparta", paused=ReportedPause("repair", 9999))
ALERTS = (
    "GitmeshNodeSilent",
    "GitmeshFailed",
    "GitmeshTakesNoDeploys",
    "GitmeshBackupLate",
    "GitmeshDataNotBackedUp",
    "GitmeshContainerRestarts",
)


def with_backup(due: int, *uncovered: str) -> PullResult:
    report = BackupReport({"gitea@sparta": BackupStatus(due=due)}, dict.fromkeys(uncovered, ""))
    return PullResult("sparta", backups=BackupFindings(report))


def restarting(minutes: tuple[int, ...], status: int):
    """Return a function from the time in minutes to the pull of a container that restarts at `minutes`."""

    def pull_at(now: int) -> PullResult:
        past = tuple(Restart(n, at * 60, Ending(status)) for n, at in enumerate(minutes, 1) if at <= now)
        return PullResult("sparta", restarts=(ContainerRestarts("shop@sparta", "web", past),))

    return pull_at


@pytest.mark.real
@pytest.mark.rule("G10")
@pytest.mark.parametrize(
    ("pulled", "code", "minutes", "fires"),
    [
        (PullResult("sparta", conditions=[WAITS]), 0, 60, None),
        (PullResult("sparta"), 0, 5, "GitmeshNodeSilent"),
        (with_backup(-43200), 0, 60, "GitmeshBackupLate"),
        (with_backup(60, 'postgres@sparta.a"b'), 0, 60, "GitmeshDataNotBackedUp"),
        (replace(with_backup(-7200), conditions=[LATE]), 0, 60, "GitmeshBackupLate"),
        (PAUSED, 0, 5, None),
        (PullResult("sparta", conditions=[NUMBERED]), 1, 60, "GitmeshFailed"),
        (PullResult("sparta", conditions=[NUMBERED], previews=("shop-pr-1@sparta",)), 1, 60, None),
        (PullResult("sparta", conditions=[DOWN, DOWN]), 1, 60, "GitmeshFailed"),
        (PullResult("sparta", stale="git is gone"), 75, 60, "GitmeshTakesNoDeploys"),
        (None, 1, 60, "GitmeshTakesNoDeploys"),
        (restarting((0, 20, 40), 1), 0, 60, "GitmeshContainerRestarts"),
        (restarting((0, 20, 40), 0), 0, 60, None),
        (restarting((0, 1, 2, 3), 1), 0, 60, None),
    ],
)
def test_an_hour_later_just_the_right_alert_fires(tmp_path: Path, pulled, code, minutes, fires) -> None:
    """The node pulls for `minutes` minutes, and then its time series end."""
    require(shutil.which("promtool"), "no promtool here (Debian: prometheus)")
    series: dict[str, list[str]] = {}
    for minute in range(minutes + 1):
        result = pulled(minute) if callable(pulled) else pulled
        write_metrics(tmp_path / "gitmesh.prom", result, code, minute * 60)
        lines = [each for each in (tmp_path / "gitmesh.prom").read_text().splitlines() if each[0] != "#"]
        for name, _, value in (each.rpartition(" ") for each in lines):
            name = name.replace("{", '{instance="a",') if "{" in name else name + '{instance="a"}'
            series.setdefault(name, []).append(value)
    assert {len(each) for each in series.values()} <= {minutes, minutes + 1}, "no series stands twice"
    asked = [
        {
            "expr": f'count(ALERTS{{alertname="{each}", alertstate="firing"}}) or vector(0)',
            "eval_time": "1h",
            "exp_samples": [{"labels": "{}", "value": int(each == fires)}],
        }
        for each in ALERTS
    ]
    given = [{"series": name, "values": " ".join(values)} for name, values in series.items()]
    case = {"interval": "1m", "input_series": given, "promql_expr_test": asked}
    (tmp_path / "test.yml").write_text(
        json.dumps({"rule_files": [f"{PROJECT}/catalogue/modules/prometheus/alerts.yml"], "tests": [case]})
    )
    done = subprocess.run(
        ["promtool", "test", "rules", tmp_path / "test.yml"], capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout + done.stderr
