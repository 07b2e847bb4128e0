"""The condition that skips a scheduled job, with fake systemctl and podman commands."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from gitmesh.host.runtimes import job_condition
from gitmesh.host.runtimes.units import PODMAN


@pytest.mark.rule("G7")
@pytest.mark.parametrize(
    ("paused", "runs"), [("", True), ("hellas.web.web2", True), ("hellas.web.db", False)]
)
def test_job_is_skipped_while_a_container_is_paused(tmp_path: Path, paused: str, runs: bool) -> None:
    stand_ins = f"systemctl() {{ echo active; }}\npodman() {{ echo {paused}; }}\n"
    script = stand_ins + job_condition.TEXT.replace("/run/", f"{tmp_path}/").replace(PODMAN, "podman")
    asked = ["sh", "-c", script, "sh", "dump.timer", "hellas.web.web.service", "hellas.web.db.service"]
    assert subprocess.run(asked, check=False, capture_output=True).returncode == (0 if runs else 1)
