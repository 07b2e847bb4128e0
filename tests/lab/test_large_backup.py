"""Back up and restore a large library while clients add files, each before its row.

`./dev soak` raises the file counts in GITMESH_LIBRARY_FILES. With `-s`, each case prints its figures.
"""

from __future__ import annotations

import json
import os
import re
import sys
import time

import pytest

from tests.host.backup.storage_servers import CREDENTIAL
from tests.lab.backup_mesh import RESTIC, URL, backup_mesh
from tests.lab.mesh import FIRST_NODE

COUNTS = [int(each) for each in os.environ.get("GITMESH_LIBRARY_FILES", "1000").split(",")]
pytestmark = [pytest.mark.soak, pytest.mark.real]
RESTICS = {"debian": "/usr/bin/restic", "0.18": f"{sys.prefix}/forge/bin/restic"}
DATA = "/root/library"
MODULE = """\
module: library
requires:
  data: {host: directory, owner: '999:999', mode: '0700', backup-live: [uploads]}
  rows: {module: postgres-database}
  more: {module: mariadb-database}
containers:
"""
CLIENT = """\
  NAME:
    image: IMAGE
    entrypoint: [sh, /write]
    stop: {signal: KILL}
    user: '999:999'
    mounts: {/data: data}
    health: {command: [ls, /data/NAME.last], within: 60s}
    files:
      /write: |
        mkdir -p /data/uploads
        (echo 'CREATE TABLE IF NOT EXISTS files (name text);'
        while name=$(cat /proc/sys/kernel/random/uuid); do
          echo $name > /data/uploads/$name && echo "INSERT INTO files VALUES ('$name');"
          echo $name > /data/NAME.last; sleep 0.2
        done) | CONNECT
"""
CONNECT = {
    "postgres": "PGPASSWORD=${rows:password} psql -qh${rows:host} -p${rows:port} "
    "${rows:database} ${rows:user}",
    "mariadb": "mariadb -h${more:host} -P${more:port} -u${more:user} -p${more:password} ${more:database}",
}
POSTGRES, MARIADB = (f"podman exec -i hellas.{each}.{each}" for each in CONNECT)
PSQL, MYSQL = f"{POSTGRES} psql -qAt", f"{MARIADB} mariadb -uroot -S /tmp/socket -N"
DATABASE = "library_delphi"
PLAIN = f"RESTIC_PASSWORD=plain {RESTIC} --repo {URL}/plain"
PLAIN_BACKUP = f"""\
{POSTGRES} pg_dump {DATABASE} > /root/rows.sql </dev/null
{MARIADB} mariadb-dump -uroot -S /tmp/socket --single-transaction {DATABASE} > /root/more.sql </dev/null
{PLAIN} backup {DATA} /root/rows.sql /root/more.sql
"""
PLAIN_RESTORE = f"""\
{PLAIN} restore latest --target /root/plain
{PSQL} -c 'DROP DATABASE IF EXISTS plain' -c 'CREATE DATABASE plain' </dev/null
{PSQL} plain < /root/plain/root/rows.sql
{MYSQL} -e 'CREATE OR REPLACE DATABASE plain' </dev/null
{MYSQL} plain < /root/plain/root/more.sql
sync --file-system /root/plain
"""
RESTORE = f"""\
systemctl reset-failed gitmesh.service
systemctl start --no-block gitmesh.service
while [ -e {DATA}/rejected ]; do
  if grep -s '"phase": "aborted"' /var/lib/gitmesh/transfers/*/journal.json; then exit 1; fi
  sleep 0.5
done
for each in postgres mariadb; do
  until [ {DATA}/$each.last -nt /root/point.json ]; do sleep 0.5; done
done
"""
# A restore signs in as in the official image: at the default socket, with the password.
OPEN_MARIADB = """\
run=/proc/$(podman inspect -f {{.State.Pid}} hellas.mariadb.mariadb)/root/run/mysqld
mkdir -p $run && ln -sf /tmp/socket $run/mysqld.sock
password=$(podman exec hellas.mariadb.mariadb sh -c 'cat $MARIADB_ROOT_PASSWORD_FILE')
podman exec hellas.mariadb.mariadb mariadb -uroot -e "ALTER USER root@localhost IDENTIFIED VIA
  mysql_native_password USING PASSWORD('$password') OR mysql_native_password USING PASSWORD('')"
"""
SAMPLE_MEMORY = """\
while sleep 1 >/dev/null 2>&1; do
  for pid in $(pgrep -f '^[^ ]*python.* (backup run|pull --transfer)'); do
    grep -s VmHWM /proc/$pid/status
  done
done & trap "kill $!" EXIT
set -e
"""


@pytest.fixture(scope="module")
def house(tmp_path_factory):
    with backup_mesh(tmp_path_factory.mktemp("lab") / "machines") as house:
        yield house


@pytest.fixture(scope="module")
def library(house):
    node, module = house.lab[FIRST_NODE], MODULE
    # This disk holds restic's cache and every copy of the databases.
    node.enclosure.run("mount", "-o", "remount,size=4g", f"{node.folder}/overlay")
    for name, connect in CONNECT.items():
        image = house.image_of(name)
        module += CLIENT.replace("NAME", name).replace("IMAGE", image).replace("CONNECT", connect)
    house.file("modules/library").mkdir()
    house.file("modules/library/module.yaml").write_text(module)
    house.sh(f"gitmesh assign library {FIRST_NODE} --place data={DATA}")
    house.deploy("Add the library")
    house.until("everything runs", house.is_settled, within=900)
    house.sh(OPEN_MARIADB)
    key = f"--storage-key <(echo {CREDENTIAL.text()})"
    house.sh(f"gitmesh backup enable {URL} {key} --continuous off --schedule yearly --wait 0; gitmesh deploy")
    house.sh(f"gitmesh backup enable {URL} && {PLAIN} init")
    return house


def add_files(node, count):
    """Add `count` files of 1,000 bytes, a hundred to a folder, and their rows in both databases."""
    uploads, names = node.home / "library/uploads", []
    for number in range(count):
        name = f"bulk/{number // 10_000}/{number // 100}/{number}"
        if number % 100 == 0:
            (uploads / name).parent.mkdir(parents=True)
        (uploads / name).write_bytes(f"{name}\n".encode() + os.urandom(999 - len(name)))
        names.append(f"('{name}')")
    for client in (PSQL, MYSQL):
        node.run("sh", "-c", f"{client} {DATABASE}", given=f"INSERT INTO files VALUES {','.join(names)};")
    node.shell(f"sync --file-system {DATA}")


def remove_files(node):
    for client in (PSQL, MYSQL):
        node.run("sh", "-c", f"{client} {DATABASE}", given="DELETE FROM files WHERE name LIKE 'bulk/%';")
    node.run("sh", "-c", f"rm -rf {DATA}/uploads/bulk /root/plain", within=900)


def read_rows(node, client):
    query = f"{client} {DATABASE} 2>/dev/null"  # podman may print warnings
    return set(node.run("sh", "-c", query, given="SELECT name FROM files;").said.split())


def run_measured(node, script):
    """Return the script's duration, and the peak memory of gitmesh's workers in MiB."""
    start = time.monotonic()
    output = node.run("sh", "-c", SAMPLE_MEMORY + script, within=1800).said
    peak = max(map(int, re.findall(r"VmHWM:\s+(\d+)", output)), default=0)
    return round(time.monotonic() - start, 1), peak // 1024


def last_pause(node):
    events = "podman events --stream=false -f event=pause -f event=unpause --format {{.Time.UnixMilli}}"
    times = [int(each) for each in node.shell(events).split()[-2 * len(CONNECT) :]]
    return (max(times) - min(times)) / 1000


@pytest.mark.parametrize("restic", ["debian", "0.18"])
@pytest.mark.parametrize("count", COUNTS)
def test_every_restored_row_has_its_file(library, count, restic):
    node, peaks = library.lab[FIRST_NODE], []
    workers = "systemctl list-units --no-legend 'gitmesh-backup*'"
    library.until("the node is idle", lambda: library.is_settled() and not node.shell(workers).strip(), 1800)
    node.shell(f"ln -sf {RESTICS[restic]} /usr/local/bin/restic")
    print(f"\n{count} files, {node.shell('restic version').strip()}")
    add_files(node, count)

    for step in ("first backup", "second backup"):
        plain, _ = run_measured(node, PLAIN_BACKUP)
        saved = {client: read_rows(node, client) for client in (PSQL, MYSQL)}
        ours, memory = run_measured(node, "gitmesh backup run library --format json > /root/point.json")
        print(f"{step}: {ours} s, {ours / plain:.2f}x plain, {memory} MiB, paused for {last_pause(node)} s")
        point = json.loads((node.home / "point.json").read_text())["results"][0]["point"]
        assert not point.get("fallback")
        peaks.append(memory)
    print(node.shell("du -sm /var/cache/gitmesh /root/rows.sql", check=False))

    plain, _ = run_measured(node, PLAIN_RESTORE)
    remove_files(node)
    listing = "gitmesh backup list --format json"
    library.until("the point is listed", lambda: point["id"] in library.sh(listing, check=False))
    library.sh(f"touch {DATA}/rejected; gitmesh restore library --at latest --yes --wait 0; gitmesh deploy")
    ours, memory = run_measured(node, RESTORE)
    print(f"restore: {ours} s, {ours / plain:.2f}x plain, {memory} MiB")

    for client, rows in saved.items():
        restored = read_rows(node, client)
        assert len(rows) > count and not rows - restored
        for name in restored:
            assert (node.home / "library/uploads" / name).read_bytes().startswith(f"{name}\n".encode())
    remove_files(node)
    library.next_minute()
    library.sh("gitmesh deploy && git fetch --quiet")
    assert all(0 < each < 100 for each in (*peaks, memory))
