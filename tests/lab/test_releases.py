"""Follow frameworks.md and own-application.md under load. No request may fail or reach a bad release.

The application runs on Debian 13, and reaches Caddy and PostgreSQL across WireGuard. `./dev soak` also runs
it beside them on Debian 12, and every change reaches both at once. The tests share state and run in order.
They print durations, which mean something only on an idle host.
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections import Counter
from collections.abc import Iterator
from typing import Any

import pytest

from gitmesh.assess.notices import TEST_KEY
from tests.lab.alert_receivers import AlertReceivers
from tests.lab.lab import Lab
from tests.lab.notes_project import COMMANDS, DEPLOY_SCRIPT, build, create_project, module
from tests.lab.notes_visitors import assert_served, start_visitors, summary, visits
from tests.lab.quick_start import LAPTOP, SECOND, SERVER, run_on_laptop
from tests.lab.snapshots import add_second_node, started_mesh
from tests.soak import IS_EXHAUSTIVE

pytestmark = [pytest.mark.system, pytest.mark.real]
SITES = {SECOND: "notes.example.org"} | ({SERVER: "notes-edge.example.org"} if IS_EXHAUSTIVE else {})
FAULTS = {2: "migration", 3: "crash", 4: "500"}
"""The bad versions, which follow the first."""
GOOD = range(5, 5 + int(os.environ.get("GITMESH_RELEASES", "2")))
"""The good versions that follow the bad ones. The rollback needs at least two."""
SYNC = "gitmesh sync --wait 5"
REPORT_JOB = (
    "  report: {at: yearly, like: web, command: [sh, -c, 'echo begin; sleep 10; echo end; exit 7']}\n"
)
"""A job that fails, so the test that runs it comes after every deployment."""


def run(booted: Lab, script: str) -> str:
    return run_on_laptop(booted, f"set -e; cd example\n{script}").said


def deploy_first_version(booted: Lab) -> None:
    laptop = booted[LAPTOP]
    laptop.shell(f"echo {booted.addresses[SERVER]} {' '.join(SITES.values())} >> /etc/hosts")
    laptop.shell("mkdir -p ~/example/modules/notes")
    (laptop.home / "example/modules/notes/module.yaml").write_text(module() + REPORT_JOB)
    run(booted, DEPLOY_SCRIPT)
    if SERVER in SITES:
        run(booted, f"gitmesh assign notes@{SERVER} --set web.name={SITES[SERVER]} --sync")
    for site in SITES.values():
        run(booted, f"curl -fsS --retry 8 --retry-all-errors https://{site}/static/admin/css/base.css")


@pytest.fixture(scope="module")
def booted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with started_mesh(tmp_path_factory, add_second_node) as made:
        create_project(made[LAPTOP])
        build(made[LAPTOP], 1)
        deploy_first_version(made)
        start_visitors(made, SITES)
        yield made


def events(booted: Lab, node: str, kind: str) -> list[dict[str, Any]]:
    """Return the version and time of each event that the application recorded, oldest first."""
    query = f"select to_json(events) from events where kind = '{kind}' order by at"
    rows = run(booted, f'gitmesh exec notes@{node} --db -- -Atc "{query}"')
    return [json.loads(row) for row in rows.splitlines()]


def serving(booted: Lab, key: str) -> set[Any]:
    """Return a property of the servers that now have each site's requests and WebSocket."""
    time.sleep(3)  # let the visitors notice the last change
    values = set()
    for node in SITES:
        latest = {each["kind"]: each.get("server") for each in visits(booted, node)}
        assert latest["quick"] == latest["websocket"]
        values.add(latest["quick"][key])
    return values


@pytest.fixture(autouse=True)
def no_request_fails(booted: Lab, capsys: pytest.CaptureFixture[str], request: Any) -> Iterator[None]:
    earlier = {node: len(visits(booted, node)) for node in SITES}
    yield
    seen = {node: visits(booted, node)[earlier[node] :] for node in SITES}
    with capsys.disabled():
        for node in SITES:
            print(f"\n{request.node.name} on {node}: {summary(seen[node])}", file=sys.stderr)
    for node in SITES:
        assert_served(seen[node])
        assert not {each["server"]["version"] for each in seen[node]} & FAULTS.keys()


def push_from_ci(booted: Lab, version: int) -> None:
    image = build(booted[LAPTOP], version, FAULTS.get(version, ""))
    script, _pull_request = COMMANDS["Release an image from another pipeline"]
    run(booted, f"IMAGE={image} MESH_URL=$(git remote get-url origin)\n{script}")
    run(booted, "git pull --quiet")


def release(booted: Lab, version: int) -> None:
    """Release a good version, and check the order of its migration, switch and worker replacement."""
    began = time.time()
    push_from_ci(booted, version)
    run(booted, SYNC)
    assert serving(booted, "version") == {version}
    for node in SITES:
        first = next(
            each for each in visits(booted, node) if each.get("server", {}).get("version") == version
        )
        (migrated,) = [each["at"] for each in events(booted, node, "migrate") if each["at"] > began]
        (worker_stopped,) = [each["at"] for each in events(booted, node, "worker-stop") if each["at"] > began]
        assert migrated < first["server"]["started"]
        # Caddy can reuse a connection to the old container for a second after the switch.
        assert worker_stopped > first["began"] - 2


def roll_back(booted: Lab) -> None:
    (command,) = COMMANDS["Recover from a bad release"]
    run(booted, command.replace("notes", f"notes@{SECOND} --yes"))  # both services share the module


@pytest.mark.parametrize("version", FAULTS, ids=FAULTS.get)
def test_bad_release_leaves_the_old_containers_running(booted: Lab, version: int) -> None:
    began, servers = time.time(), serving(booted, "started")
    push_from_ci(booted, version)
    synced = run_on_laptop(booted, f"cd example && {SYNC}", check=False)
    assert synced.status == 1, synced.said
    cause = {"migration": "division by zero", "crash": "this release crashes", "500": "fails every request"}
    output = synced.said if FAULTS[version] == "migration" else run(booted, f"gitmesh logs notes@{SECOND}")
    assert cause[FAULTS[version]] in output
    if version != max(FAULTS):  # the next release fixes the last one
        roll_back(booted)
    assert serving(booted, "started") == servers
    for node in SITES:
        assert not [each for each in events(booted, node, "worker-stop") if each["at"] >= began]


def test_good_release_replaces_a_bad_one(booted: Lab) -> None:
    release(booted, GOOD[0])


@pytest.fixture(scope="module")
def alerts(booted: Lab) -> AlertReceivers:
    """Turn alerts on after the bad releases, which would cause some."""
    receivers = AlertReceivers(booted)
    receivers.start()
    return receivers


@pytest.mark.usefixtures("alerts")
@pytest.mark.parametrize("version", GOOD[1:])
def test_good_release(booted: Lab, version: int) -> None:
    release(booted, version)


def test_rollback_keeps_the_newer_alembic_revision(booted: Lab) -> None:
    roll_back(booted)
    assert serving(booted, "version") == {GOOD[-2]}
    for node in SITES:
        revision = run(booted, f"gitmesh exec notes@{node} --db -- -Atc 'table alembic_version'")
        assert revision == f"v{GOOD[-1]}\n"


@pytest.mark.soak
def test_variable_change(booted: Lab) -> None:
    run(booted, "gitmesh set notes env.GREETING=hello --mesh --sync")
    assert serving(booted, "greeting") == {"hello"}


def test_database_password_rotation(booted: Lab) -> None:
    logins = serving(booted, "login")
    run(booted, "gitmesh rotate notes.database --yes --sync")
    assert not json.loads(run(booted, "gitmesh status --format json"))["rotations"]
    assert serving(booted, "login").isdisjoint(logins)


@pytest.mark.soak
def test_restart(booted: Lab) -> None:
    servers = serving(booted, "started")
    run(booted, f"printf 'notes@%s\\n' {' '.join(SITES)} | xargs -P 2 -n 1 gitmesh restart")
    assert serving(booted, "started").isdisjoint(servers)


def test_management_command(booted: Lab) -> None:
    (command,) = COMMANDS["Run a management command"]
    for node in SITES:
        assert f"[X] v{GOOD[-2]}" in run(booted, command.replace("notes", f"notes@{node}"))


def test_good_changes_caused_no_alert(alerts: AlertReceivers) -> None:
    alerts.run_job()
    assert alerts.watched_sites() == {f"https://{each}" for each in SITES.values()}
    assert alerts.keys() == [TEST_KEY]


def test_scheduled_job_runs_now_and_never_beside_another_run(booted: Lab) -> None:
    command = f"gitmesh exec notes@{SECOND} --job report"
    said = run(booted, f"{command} & sleep 5; {command} || echo code=$?; wait $! || echo code=$?")
    assert said.split().count("begin") == said.split().count("end") == said.split().count("code=7") == 2
    logged = run(booted, f"gitmesh logs notes@{SECOND} --container report").split()
    assert [each for each in logged if each in ("begin", "end")] == ["begin", "end"] * 2
    before = len(events(booted, SECOND, "clearsessions"))
    run(booted, f"gitmesh exec notes@{SECOND} --job cleanup")
    assert len(events(booted, SECOND, "clearsessions")) > before


def through_forward(booted: Lab, options: str, client: str) -> str:
    """Return the output of `gitmesh exec OPTIONS`, which forwards the port 18000, and of `client`."""
    script = f"""
        : > ~/forward.log
        gitmesh exec notes@{SECOND} {options} > ~/forward.log & forward=$!
        trap 'kill $forward 2> /dev/null || true' EXIT
        until grep -q 127.0.0.1:18000 ~/forward.log; do kill -0 $forward; sleep 0.5; done
        {client}
        kill $forward; wait $forward || test $? = 130
        if (: < /dev/tcp/127.0.0.1/18000) 2> /dev/null; then exit 1; fi
        cat ~/forward.log
    """
    return run(booted, script)


def test_forwarded_ports_pass_isolation_and_reach_the_serving_slot(booted: Lab) -> None:
    through_forward(
        booted, "--forward 18000:8000", "curl -fsS http://localhost:18000/static/admin/css/base.css"
    )
    talk = "exec 3<> /dev/tcp/127.0.0.1/18000; printf '{}' >&3; timeout 10 head -c {} <&3; echo; exec 3<&-"
    unpublished = through_forward(
        booted, "--container redis --forward 18000:6379", talk.format(r"PING\r\n", 7)
    )
    assert "-NOAUTH" in unpublished.split()
    ssl_request = r"\x00\x00\x00\x08\x04\xd2\x16\x2f"
    words = through_forward(booted, "--db --forward 18000", talk.format(ssl_request, 1)).split()
    user = run(booted, f"gitmesh exec notes@{SECOND} --db -- -Atc 'select session_user'").strip()
    assert {"N", "S"} & set(words) and user in words


def test_each_migration_ran_once_and_no_task_was_lost(
    booted: Lab, capsys: pytest.CaptureFixture[str]
) -> None:
    run(booted, "podman stop --all --time 100")
    good = {1, *GOOD}
    for node in SITES:
        seen = visits(booted, node)
        with capsys.disabled():
            print(f"\nin total on {node}: {summary(seen)}", file=sys.stderr)
        assert_served(seen)
        assert {each["server"]["version"] for each in seen} == good
        assert [each["version"] for each in events(booted, node, "migrate")] == [1, *FAULTS, *GOOD]
        alembic_runs = Counter(each["version"] for each in events(booted, node, "alembic"))
        assert good <= alembic_runs.keys() and set(alembic_runs.values()) == {1}
        tasks = events(booted, node, "task")
        assert len(tasks) >= sum(each["kind"] == "task" for each in seen)
        assert {each["version"] for each in tasks} == good
        assert {each["version"] for each in events(booted, node, "worker-start")} == good
        scheduled = {each["version"] for each in events(booted, node, "clearsessions")}
        assert scheduled and scheduled <= good
