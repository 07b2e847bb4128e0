"""Everyday changes on the quick start's machines, with the shipped timers.

The tests share state and run in order. They print their durations, which mean something only on an idle host.
"""

from __future__ import annotations

import json
import re
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.lab.everyday_changes import check_everyday_changes, publish_patch
from tests.lab.lab import Lab
from tests.lab.quick_start import LAPTOP, SECOND, SECOND_SITE, SERVER, SITE, run_on_laptop
from tests.lab.snapshots import started_mesh
from tests.real import PROJECT

pytestmark = [pytest.mark.soak, pytest.mark.real]
MODULE = "modules/gitea/module.yaml"
SYNC = "git push -q 2> /dev/null && gitmesh sync --wait 5 --format json > ~/synced.json"
Timed = Callable[[str, str], None]
_LOAD = PROJECT / "tests/lab/programs/request_load.py"


@pytest.fixture(scope="module")
def booted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with started_mesh(tmp_path_factory) as made:
        yield made


@pytest.fixture
def timed(booted: Lab, capsys: pytest.CaptureFixture[str], record_property: Any) -> Timed:
    def measure(name: str, line: str) -> None:
        began = time.monotonic()
        run(booted, line)
        record_property(name, seconds := round(time.monotonic() - began, 1))
        with capsys.disabled():
            print(f"\n{name}: {seconds} s", file=sys.stderr)

    return measure


def run(booted: Lab, line: str) -> str:
    return run_on_laptop(booted, f"cd example; {line}").said


def last_sync(booted: Lab) -> Any:
    return json.loads((booted[LAPTOP].home / "synced.json").read_text())


def gitea_image(booted: Lab) -> str:
    return str(re.findall(r"image: (\S+)", (booted[LAPTOP].home / MODULE).read_text())[0])


def commit_variable(booted: Lab, node: str, name: str, value: str) -> None:
    run(booted, f"gitmesh set gitea@{node} env.{name} {value} && git commit -qam 'Set {name}'")


def test_add_with_a_cached_image(booted: Lab, timed: Timed) -> None:
    booted[SERVER].shell(f"podman pull --quiet {gitea_image(booted)}")
    timed("add gitea", "gitmesh add gitea --yes")
    assert f"https://{SITE}" in run(booted, "gitmesh list")
    assert "admin" in run(booted, """echo 'select name from "user"' | gitmesh exec gitea --db""")


def test_sync_applies_a_variable(booted: Lab, timed: Timed) -> None:
    commit_variable(booted, SERVER, "GREETING", "hello")
    timed("git push && gitmesh sync", SYNC)
    assert run(booted, "gitmesh exec gitea -- bash -c 'echo $GREETING'") == "hello\n"
    restart = f"ssh root@{booted.addresses[SERVER]} systemctl restart example.gitea.gitea"
    timed("the container's own restart", f"{restart} && curl -fsS https://{SITE}/api/healthz")


def test_crash_loop_is_rolled_back(booted: Lab, timed: Timed) -> None:
    commit_variable(
        booted, SERVER, "GITEA__git__PATH", "/missing"
    )  # the server exits, but the init job works
    timed("sync of a crash loop", f"! ({SYNC})")
    assert [each["reason"] for each in last_sync(booted)["status"]["causes"]] == ["rolled-back"]
    assert last_sync(booted)["serving"][f"gitea@{SERVER}"] == "previous"
    assert "restart counter is at 3" in booted[SERVER].shell("journalctl --unit example.gitea.gitea")
    run(booted, f"curl -fsS https://{SITE}/api/healthz && gitmesh rollback gitea --sync")


def test_failed_init_job_is_quoted_instead_of_the_old_container(booted: Lab) -> None:
    commit_variable(booted, SERVER, "GITEA__database__DB_TYPE", "postgress")
    run(booted, f"! ({SYNC})")
    assert "unknown database type" in run(booted, "! gitmesh status gitea")
    run(booted, "gitmesh rollback gitea --sync")


def test_image_update_fails_no_request(booted: Lab) -> None:
    """One service is on the edge's node with podman 4, and one on another node with podman 5."""
    run(booted, f"gitmesh node add {SECOND} --on root@{booted.addresses[SECOND]}")
    run(booted, f"git add -A && git commit -qm 'Add a node' && {SYNC}")
    run(booted, f"gitmesh add gitea --node {SECOND} --yes")
    old = gitea_image(booted)
    new = publish_patch(booted[SERVER], old, "29.0.1-rootless")
    digest = new.partition("@")[2]
    run(booted, f"sed -i 's|{old}|{new}|' {MODULE} && git commit -qam 'Update Gitea'")
    run(booted, f"python3 {_LOAD} '{SYNC}' https://{SITE}/ https://{SECOND_SITE}/ > ~/codes.json")
    assert last_sync(booted)["result"] == "healthy"
    for node in (SERVER, SECOND):
        assert digest in booted[node].shell("podman ps --no-trunc --format '{{.Image}}'")
    codes = json.loads((booted[LAPTOP].home / "codes.json").read_text())
    print(f"responses: {codes}")
    assert set(codes) == {"200"}


def test_unreachable_node_blocks_nobody_and_catches_up_at_boot(booted: Lab) -> None:
    # With the timer postponed, only the pull at boot and its follow-ups can apply the change.
    drop_in = "/etc/systemd/system/gitmesh.timer.d"
    booted[SECOND].shell(
        f"mkdir {drop_in} && printf '[Timer]\\nOnCalendar=\\nOnActiveSec=1d\\n' > {drop_in}/late.conf"
    )
    booted[SECOND].cut_power()
    for node in (SERVER, SECOND):
        commit_variable(booted, node, "GREETING", "again")
    run(booted, f"! ({SYNC})")
    assert list(last_sync(booted)["unreachable"]) == [SECOND]
    greeting = "gitmesh exec gitea@{} -- bash -c 'echo $GREETING'"
    assert run(booted, greeting.format(SERVER)) == "again\n"
    booted[SECOND].boot()
    run(booted, "timeout 300 sh -c 'until gitmesh status --watch; do sleep 5; done'")
    assert run(booted, greeting.format(SECOND)) == "again\n"
    follow_ups = "systemctl list-units --no-legend gitmesh-follow-up-*"
    booted[SECOND].shell(f"timeout 200 sh -c 'while {follow_ups} | grep .; do sleep 1; done'")


def test_each_everyday_change_takes_one_command(booted: Lab, timed: Timed) -> None:
    # The second Gitea will move to the first one's directories.
    run(booted, f"gitmesh remove gitea@{SERVER} --sync")
    orphans = " ".join(re.findall(r"(?m)^o\d+", run(booted, "git fetch -q && gitmesh purge")))
    run(booted, f"gitmesh purge {orphans} --sync && gitmesh purge {orphans} --done --sync")
    check_everyday_changes(booted, lambda line: timed(line, line))
