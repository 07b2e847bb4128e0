"""Backups with podman, systemd and S3, of an application whose two databases are on another node.

The tests share state and run in order. Set GITMESH_BACKUP_MB to the larger data size that is measured.
"""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.host.backup.storage_servers import CREDENTIAL
from tests.lab.backup_mesh import RESTIC, URL, backup_mesh
from tests.lab.mesh import FIRST_NODE, LabMesh
from tests.lab.network import MESH

pytestmark = [pytest.mark.soak, pytest.mark.real]
APP, CONTAINER = "notes@athens", "hellas.notes.notes"
DATA = "/root/notes"
MEGABYTES = int(os.environ.get("GITMESH_BACKUP_MB", "60"))
MODULE = """\
module: notes
requires:
  data: {host: directory, owner: '999:999', mode: '0700'}
  rows: {module: postgres-database}
  more: {module: mariadb-database}
containers:
  notes:
    image: IMAGE
    entrypoint: [sh, /write]
    stop: {within: 1s}
    env:
      PGHOST: '${rows:host}'
      PGPORT: '${rows:port}'
      PGUSER: '${rows:user}'
      PGDATABASE: '${rows:database}'
    user: '999:999'
    keep-capabilities: []
    files:
      /password: '${rows:password}'
      /more: '${more:host} ${more:port} ${more:database} ${more:user} ${more:password}'
      /write: |
        export PGPASSWORD=$(cat /password)
        (echo 'CREATE TABLE notes (name text);'; n=0
        while n=$((n + 1)); do : > /data/note$n; echo "INSERT INTO notes VALUES ('note$n');"; sleep 0.2; done
        ) | psql --quiet
    mounts: {/data: data}
    health: {command: [ls, /data/note1], within: 60s}
"""
MEASURED_RUN = """\
gitmesh backup run notes >&2 & while peak=$(grep -s VmHWM /proc/$!/status); do last=$peak; sleep 0.1; done
wait $! && echo $last
"""


@pytest.fixture(scope="module")
def house(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabMesh]:
    with backup_mesh(tmp_path_factory.mktemp("lab") / "machines") as house:
        house.file("modules/notes").mkdir()
        house.file("modules/notes/module.yaml").write_text(
            MODULE.replace("IMAGE", house.image_of("postgres"))
        )
        yield house


def status(house: LabMesh) -> Any:
    return json.loads(house.sh("gitmesh backup list --format json"))["sets"][APP]


def state(house: LabMesh) -> str:
    return house.lab["athens"].shell(
        f"podman inspect -f '{{{{.State.Status}}}} {{{{.State.Pid}}}}' {CONTAINER}"
    )


def test_enable_backs_up_and_verifies_without_a_restart(house: LabMesh) -> None:
    house.sh(f"gitmesh node add athens --address {MESH}.11 --on root@{MESH}.11")
    house.sh(f"gitmesh assign notes athens --place data={DATA}")
    house.deploy("Add notes")
    house.until("everything runs", house.is_settled, within=900)
    sql = "CREATE TABLE t AS SELECT 1 n; CREATE VIEW v AS SELECT * FROM t; CREATE PROCEDURE p() SELECT 1"
    sql += "; CREATE TABLE prices (n float) AS SELECT 1234567 n"
    house.sh(f"podman exec hellas.mariadb.mariadb mariadb -uroot -S /tmp/socket notes_athens -e '{sql}'")
    before = state(house)
    house.sh(
        f"gitmesh backup enable {URL} --storage-key <(echo {CREDENTIAL.text()}) "
        "--continuous off --wait 0; gitmesh deploy"
    )
    print(house.sh(f"gitmesh backup enable {URL}"))
    house.until("the point is verified", lambda: status(house)["verified"] or APP in house.causes())
    assert status(house)["verified"] and not status(house)["read_only"], house.told()
    assert state(house) == before


def test_rows_match_files_when_read_with_plain_restic(house: LabMesh) -> None:
    point = json.loads(house.sh("gitmesh backup run notes --format json 2>/dev/null"))["results"][0]["point"]
    opened = (
        f"export RESTIC_PASSWORD=$(gitmesh reveal {APP}.mesh-backup-1 --now --stdout)\n"
        f"{RESTIC} --repo {URL}/notes_athens-1-$(printf %s $RESTIC_PASSWORD | sha256sum | cut -c-8)"
    )
    commands = (
        f"ls {point['files']}",
        f"dump {point['id']} /var/cache/gitmesh/scratch/notes_athens/rows.sql",
    )
    files, rows = (set(re.findall(r"note\d+", house.sh(f"{opened} {each}"))) for each in commands)
    # The application writes each file before its row.
    assert rows and rows <= files and len(files - rows) <= 2


def test_files_and_dumps_are_extracted_over_ssh(house: LabMesh) -> None:
    before = state(house)
    for path in ("data", "rows"):
        house.sh(f"gitmesh restore notes --at latest --extract {path} --to ~/rescued")
    house.sh("test -f ~/rescued/data/note1 && grep -qx note1 ~/rescued/rows.sql")
    assert state(house) == before


def test_rounded_floats_are_reported(house: LabMesh) -> None:
    assert f"{APP}.more.prices.n" in json.loads(house.sh("gitmesh backup list --format json"))["uncovered"]


@pytest.mark.parametrize("signal", ["KILL", "STOP"])
def test_the_application_resumes_if_the_backup_dies_or_hangs(house: LabMesh, signal: str) -> None:
    before, paused = state(house), '[ -n "$(podman ps -qf status=paused)" ]'
    script = (
        "gitmesh backup run notes --format json >/root/run.json 2>/dev/null &\n"
        f"until {paused}; do kill -0 $! || exit; done\n"
        f"kill -{signal} $!; while {paused}; do sleep 1; done; kill -CONT $!\n"
        "! wait $! || grep -q fallback /root/run.json"
    )
    house.lab["athens"].run("sh", "-c", script, within=300)
    # The node's own retry is already due, and may have paused the application again.
    house.until("the same process runs", lambda: state(house) == before)
    house.sh("gitmesh backup run notes")
    house.until("status is clean", lambda: APP not in house.causes())
    assert "unhealthy" not in house.lab["athens"].shell("journalctl -t gitmesh -o cat")


def test_a_long_task_does_not_block_other_backups(house: LabMesh) -> None:
    node, lock = house.lab[FIRST_NODE], "/run/gitmesh/backup/locks/postgres_delphi"
    occupy = f"systemd-run --quiet --collect --unit=gitmesh-backup flock {lock} sleep 1800"
    node.run("sh", "-c", f"mkdir -p {lock}; until {occupy}; do sleep 1; done", within=300)
    try:
        house.sh(f"gitmesh backup enable {URL} --schedule 03:00 --wait 0; gitmesh deploy")
        log = "journalctl --unit gitmesh-backup-2 -o cat"
        house.until("a second worker runs", lambda: "mesh: " in node.shell(log), within=600)
    finally:
        node.shell("systemctl stop gitmesh-backup")
    house.sh("gitmesh backup run notes --verify")
    assert not house.lab["athens"].shell("podman ps --all --quiet --filter=label=gitmesh.backup").strip()


def test_disposable_container_reaches_the_data_of_a_stopped_service(house: LabMesh) -> None:
    athens = house.lab["athens"]
    script = "PGPASSWORD=$(cat /password) psql -At > /data/answer; exit 7"
    house.sh("gitmesh stop notes --sync")
    house.sh(f"echo 'SELECT 6 * 7' | gitmesh exec notes --new -- sh -c '{script}' && exit 1 || test $? = 7")
    assert athens.shell(f"cat {DATA}/answer; stat -c %u {DATA}/answer").split() == ["42", "999"]
    assert house.sh("gitmesh exec notes --new -- grep CapBnd /proc/self/status").split()[1] == "0" * 16
    house.sh("gitmesh exec notes --new --user 0 -- chown 999:999 /data/answer")
    assert ".exec-" not in athens.shell("podman ps --all; find /run/gitmesh /var/lib/gitmesh", check=False)

    athens.shell(f"mv {DATA} {DATA}.aside; mkdir -m 777 {DATA}")  # like a disk that is not mounted
    athens.shell("! gitmesh exec notes --new -- sh -c ': > /data/answer' </dev/null")
    athens.shell(f"rmdir {DATA} && mv {DATA}.aside {DATA}")
    house.sh("gitmesh resume notes --sync", check=False)  # a backup may have noticed the empty directory
    house.sh("gitmesh exec notes -- ls /data/answer")


def test_restore_reaches_another_node_and_ends_disposable_containers(house: LabMesh) -> None:
    athens, psql = house.lab["athens"], "podman exec hellas.postgres.postgres psql -At notes_athens -c"
    athens.shell("systemd-run --unit=forgotten gitmesh exec notes --new -- sleep 3600")
    house.until("the command runs", lambda: ".exec-" in athens.shell("podman ps"))
    point = json.loads(house.sh("gitmesh backup run notes --format json 2>/dev/null"))["results"][0]["point"]
    house.sh(f"""{psql} "INSERT INTO notes VALUES ('rejected')" """)
    house.sh(f"gitmesh restore notes --at {point['id']} --only data --only rows --yes --wait 10")
    rows = house.sh(f"{psql} 'TABLE notes'").split()
    assert "note1" in rows and "rejected" not in rows
    assert ".exec-" not in athens.shell("podman ps --all")


def test_memory_does_not_grow_with_the_data(house: LabMesh, record_property: Callable[..., None]) -> None:
    athens, peaks = house.lab["athens"], []
    plain = f"RESTIC_PASSWORD=plain {RESTIC} --repo {URL}/plain"
    athens.shell(f"{plain} init")
    pg_dump = f"podman exec {CONTAINER} sh -c 'PGPASSWORD=$(cat /password) pg_dump' > /root/plain.sql"
    for megabytes in (20, MEGABYTES):
        athens.shell(
            f"head -c {megabytes}M /dev/urandom | split -b 200K -a 4 - {DATA}/{megabytes}-; sync -f {DATA}"
        )
        select = f"SELECT md5(n::text) FROM generate_series(1, {megabytes}000) n"
        rows = f"SET ROLE notes_athens; CREATE TABLE t{megabytes} AS {select}"
        house.sh(f"podman exec hellas.postgres.postgres psql notes_athens -c '{rows}'")
        start = time.monotonic()
        athens.run("sh", "-c", f"{pg_dump} && {plain} backup {DATA} /root/plain.sql", within=900)
        middle = time.monotonic()
        peaks.append(
            int(re.findall(r"VmHWM: (\d+)", athens.run("sh", "-c", MEASURED_RUN, within=900).said)[0])
        )
        ours = time.monotonic() - middle
        events = athens.shell(
            "podman events --stream=false -f event=pause -f event=unpause --format {{.Time.UnixMilli}}"
        )
        paused, resumed = map(int, events.split()[-2:])
        figures = {
            "pause_s": (resumed - paused) / 1000,
            "peak_kb": peaks[-1],
            "backup_s": ours,
            "ratio": ours / (middle - start),
        }
        record_property(f"{megabytes} MB", figures)
        print(megabytes, "MB:", figures)
    assert peaks[1] < peaks[0] * 1.1
