"""Prometheus's rules warn at the same thresholds as the nodes."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from gitmesh.core.model import node_warning as limits
from gitmesh.core.model.node_warning import NodeWarning, WarningKind
from gitmesh.host.node.warning_state import WarningState
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.host.pull.reporting import metrics
from gitmesh.repo.yaml.document import read
from tests.real import PROJECT, require

RULES = PROJECT / "catalogue/modules/prometheus/alerts.yml"
ALERTS = ("GitmeshDiskNearlyFull", "GitmeshMemoryLow", "GitmeshCertificateExpiring")


def test_thresholds_match_the_code() -> None:
    (group,) = read(RULES.name, RULES.read_bytes())[0]["groups"]
    rules = {each["alert"]: each for each in group["rules"]}
    thresholds = {
        "GitmeshDiskNearlyFull": str(limits.DISK_WARN_PERCENT),
        "GitmeshMemoryLow": str(limits.MEMORY_WARN_PERCENT),
        "GitmeshCertificateExpiring": f"{limits.CERTIFICATE_WARN_SECONDS // 86400} * 86400",
        "GitmeshBackupLate": str(limits.BACKUP_LATE_SECONDS),
    }
    assert {name: re.search(r"[<>] (.*)", rules[name]["expr"])[1] for name in thresholds} == thresholds
    assert rules["GitmeshMemoryLow"]["for"] == f"{limits.MEMORY_WARN_SECONDS // 60}m"


@pytest.mark.real
@pytest.mark.parametrize(
    ("disk", "memory", "expires", "fires"),
    [
        (85, [90] * 11, 0, None),
        (50, [50] * 7 + [99] * 4, 0, None),
        (85.5, [50] * 11, 0, "GitmeshDiskNearlyFull"),
        (50, [91] * 11, 0, "GitmeshMemoryLow"),
        (50, [50] * 11, 86400, "GitmeshCertificateExpiring"),
    ],
)
def test_just_the_right_warning_fires(tmp_path: Path, monkeypatch, *, disk, memory, expires, fires) -> None:
    require(shutil.which("promtool"), "no promtool here (Debian: prometheus)")
    monkeypatch.setattr(metrics, "disk_percents", lambda mounts: dict.fromkeys(mounts, disk))
    certificate = NodeWarning(WarningKind.AUTOMATIC_CERTIFICATE, "a.example.org", expires=expires)
    state = WarningState(mounts=('/a"b',), certificates=(certificate,) if expires else ())
    metrics.write_metrics(tmp_path / "gitmesh.prom", PullResult("sparta", warnings=state), 0, 0)
    lines = [each for each in (tmp_path / "gitmesh.prom").read_text().splitlines() if each[0] != "#"]
    series = {name: f"{value}+0x10" for name, _, value in (each.rpartition(" ") for each in lines)}
    series["node_memory_MemTotal_bytes"] = "100+0x10"
    series["node_memory_MemAvailable_bytes"] = " ".join(str(100 - each) for each in memory)
    asked = [
        {
            "expr": f'count(ALERTS{{alertname="{each}", alertstate="firing"}}) or vector(0)',
            "eval_time": "10m",
            "exp_samples": [{"labels": "{}", "value": int(each == fires)}],
        }
        for each in ALERTS
    ]
    given = [{"series": name, "values": values} for name, values in series.items()]
    case = {"interval": "1m", "input_series": given, "promql_expr_test": asked}
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [case]}))
    command = ["promtool", "test", "rules", tmp_path / "test.yml"]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
