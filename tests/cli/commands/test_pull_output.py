"""Journal lines, metrics and exit codes of `gitmesh pull`."""

from __future__ import annotations

import fcntl
import json
import os
import re
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from gitmesh.app.nodes import this_machine
from gitmesh.cli.output.pull_output import as_text
from gitmesh.host.node.home import HOME
from gitmesh.host.node.settings import SETTINGS_FILE
from gitmesh.host.pull.reporting.metrics import FOLDER, NAME
from tests.cli.mesh_setup import gitmesh
from tests.host.settled_mesh import origin_offline, run_pull
from tests.world import DAY, NOW, World

pytestmark = pytest.mark.integration

LINE = re.compile(r"<[345]>\S.*")
SERVED = " postgres at "


def journal(world: World, node: str = "athens", code: int = 0) -> list[str]:
    """Pull with `--format journal` and return the lines."""
    done = run_pull(world, node, "--format", "journal")
    assert done.exit_code == code, done.output
    lines = done.output.splitlines()
    assert all(LINE.fullmatch(line) for line in lines), lines
    return lines


# --- the journal ---------------------------------------------------------------------------------------


def test_idle_pull_logs_nothing(world: World) -> None:
    journal(world)
    world.pass_time(60)
    assert journal(world) == []


def test_each_action_logs_one_line(world: World) -> None:
    journal(world)
    file = next((world.root("athens") / "var/lib/gitmesh/files/gitea@athens").rglob("*.json"))
    file.write_text("{}")
    did = ["wrote 1", "repaired 2", "started 1"]
    assert journal(world) == [f"<5>gitea@athens: {each}" for each in did]


def test_text_counts_files_only_if_verbose(world: World) -> None:
    next((world.root("athens") / "var/lib/gitmesh/files/gitea@athens").rglob("*.json")).write_text("{}")
    result = world.pull("athens")
    assert "wrote 1" in as_text(result, verbose=True)
    assert [each for each in as_text(result).splitlines() if "new:" in each] == [
        "  new: gitea@athens: repaired"
    ]


def test_waits_are_logged_when_new_and_hourly(world: World) -> None:
    first = journal(world, "sparta")
    waits = [line for line in first if SERVED in line]
    assert waits and all(line.startswith("<5>") for line in waits)
    world.pass_time(60)
    assert journal(world, "sparta") == []
    world.pass_time(3600)
    assert [line for line in journal(world, "sparta") if SERVED in line] == waits


def test_stale_state_logs_warning_and_resolution(world: World) -> None:
    journal(world)
    with origin_offline(world):
        (line,) = journal(world, code=75)
        assert line.startswith("<4>keeps running deploy 1: ")
        assert journal(world, code=75) == []
    assert journal(world) == [f"<5>resolved: {line[3:]}"]


def test_a_failure_is_an_error_in_one_line(world: World) -> None:
    key = world.root("athens") / "etc/gitmesh/keys/sign"
    key.chmod(0o644)
    (line,) = journal(world, code=1)
    assert line.startswith(f"<3>error: {key}: ") and line.endswith(f"(try: chmod 600 {key})")
    assert journal(world, code=1) == [line], "each time, since systemd says each time that it failed"
    key.chmod(0o600)


# --- two pulls -----------------------------------------------------------------------------------------


@pytest.mark.rule("E1")
def test_a_second_pull_waits_for_the_first(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    home = world.root("athens") / HOME
    held = os.open(home, os.O_RDONLY)
    fcntl.flock(held, fcntl.LOCK_EX)
    said: list[str] = []

    def waits(who: str) -> None:
        said.append(who)
        os.close(held)

    monkeypatch.setattr(this_machine, "announce_lock_wait", waits)
    done = run_pull(world, "athens")
    assert (done.exit_code, said) == (0, ["another gitmesh process"]), done.output


# --- metrics -------------------------------------------------------------------------------------------


def metrics(path: Path) -> dict[str, float]:
    """Parse a metrics file with the Prometheus client and return values by name and labels."""
    families = text_string_to_metric_families(path.read_text())
    samples = [sample for family in families for sample in family.samples]
    return {
        " ".join([each.name, *(f"{key}={value}" for key, value in sorted(each.labels.items()))]): each.value
        for each in samples
    }


@pytest.fixture
def exporter(world: World) -> Path:
    """The file that athens's node_exporter reads."""
    (world.root("athens") / FOLDER).mkdir(parents=True)
    return world.root("athens") / FOLDER / NAME


def test_metrics_describe_current_state(world: World, exporter: Path) -> None:
    assert run_pull(world, "athens").exit_code == 0
    assert exporter.stat().st_mode & 0o777 == 0o644
    said = metrics(exporter)
    info = next(each for each in said if each.startswith("gitmesh_info "))
    assert re.fullmatch(r"gitmesh_info node=athens version=\S+", info)
    del said[info]
    assert said == {
        "gitmesh_last_pull_timestamp_seconds": world.now,
        "gitmesh_last_success_timestamp_seconds": world.now,
        "gitmesh_last_pull_exit_code": 0,
        "gitmesh_drift_repaired_total": 0,
        "gitmesh_deploy_seq": 1,
        "gitmesh_stale": 0,
        "gitmesh_paused": 0,
        "gitmesh_waiting": 1,
        "gitmesh_failed": 0,
        "gitmesh_assignment assignment=gitea@athens state=waiting": 1,
        "gitmesh_condition_since_timestamp_seconds reason=awaits-provider severity=waiting "
        "subject=gitea@athens": NOW,
    }


def test_metrics_keep_last_success_time(world: World, exporter: Path) -> None:
    run_pull(world, "athens")
    before = world.now
    world.pass_time(DAY // 2)
    with origin_offline(world):
        assert run_pull(world, "athens").exit_code == 75
    said = metrics(exporter)
    assert (said["gitmesh_stale"], said["gitmesh_last_pull_exit_code"]) == (1, 75)
    assert said["gitmesh_last_success_timestamp_seconds"] == before
    assert said["gitmesh_last_pull_timestamp_seconds"] == world.now
    key = world.root("athens") / "etc/gitmesh/keys/sign"
    key.chmod(0o644)
    assert run_pull(world, "athens").exit_code == 1
    key.chmod(0o600)
    said = metrics(exporter)
    assert said["gitmesh_last_success_timestamp_seconds"] == before
    assert "gitmesh_waiting" not in said, "of a pull that could not begin nothing is known"


def test_repaired_drift_is_counted_over_pulls(world: World, exporter: Path) -> None:
    file = next((world.root("athens") / "var/lib/gitmesh/files/gitea@athens").rglob("*.json"))
    for count in (2, 4):  # the file, and the container that reads it
        file.write_text("{}")
        run_pull(world, "athens")
        assert metrics(exporter)["gitmesh_drift_repaired_total"] == count
    run_pull(world, "athens")
    assert metrics(exporter)["gitmesh_drift_repaired_total"] == 4


def test_metrics_report_pause(world: World, exporter: Path) -> None:
    why = ("--reason", "disk", "--until", "2030-01-31")
    assert gitmesh("node", "pause", "athens", "--repo", world.mesh, *why).exit_code == 0
    world.commit_push()
    world.deploy()
    run_pull(world, "athens")
    assert metrics(exporter)["gitmesh_paused"] == 1


def test_metrics_can_be_redirected_or_disabled(world: World, exporter: Path, tmp_path: Path) -> None:
    settings = world.root("athens") / SETTINGS_FILE
    settings.write_text(f"metrics: {tmp_path}/other.prom\n")
    run_pull(world, "athens")
    assert not exporter.exists() and metrics(tmp_path / "other.prom")["gitmesh_deploy_seq"] == 1
    (tmp_path / "other.prom").unlink()
    settings.write_text("metrics: off\n")
    run_pull(world, "athens")
    assert not exporter.exists() and not (tmp_path / "other.prom").exists()


@pytest.mark.parametrize("text", ["metrics: 1\n", "metrics: prom\n", "[", "metric: /x\n", "metrics: null\n"])
def test_invalid_settings_do_not_fail_pull(world: World, exporter: Path, text: str) -> None:
    (world.root("athens") / SETTINGS_FILE).write_text(text)
    done = run_pull(world, "athens", "--format", "json")
    assert done.exit_code == 0 and json.loads(done.stdout)["deploy"] == 1
    assert "not a valid settings file" in done.stderr and not exporter.exists()


def test_unwritable_metrics_do_not_fail_pull(world: World) -> None:
    (world.root("athens") / SETTINGS_FILE).write_text("metrics: /nowhere/at/all.prom\n")
    done = run_pull(world, "athens")
    assert (done.exit_code, done.stderr) == (
        0,
        "cannot write metrics: /nowhere/at/all.prom: No such file or directory\n",
    )


# --- Taking over containers ---------------------------------------------------------------------------

PODMAN = """\
#!/bin/sh
case "$1" in
ps) echo 1f2e ;;
*) echo '[{"Id": "1f2e", "Name": "forge", "ImageName": "f:1", "Config": {}, "State": {"Running": true}}]' ;;
esac
"""
"""A fake podman with one running container."""


@pytest.mark.rule("G12", "E6")
def test_take_over_records_container_id(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "podman").write_text(PODMAN)
    (tmp_path / "podman").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    kept = world.root("athens") / HOME / "taken-over.json"
    done = run_pull(world, "athens", "--take-over", "forge", "--take-over", "wiki")
    assert done.exit_code == 2 and not kept.exists()
    assert "no running unmanaged container is named wiki; running: forge" in done.output
    assert run_pull(world, "athens", "--take-over", "forge").exit_code == 0
    assert json.loads(kept.read_text()) == {"1f2e": "podman"}
    kept.write_text("[")
    assert run_pull(world, "athens", "--take-over", "forge").exit_code == 0
    assert json.loads(kept.read_text()) == {"1f2e": "podman"}, "what is damaged is said again"
