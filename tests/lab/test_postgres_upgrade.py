"""Change the provider and upgrade PostgreSQL with one commit each, while an application writes.

The tests share state and run in order. The upgrade is from Debian's PostgreSQL to conda-forge's.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from itertools import pairwise

import pytest

from tests.host.backup.storage_servers import CREDENTIAL, WEED, seaweedfs_command
from tests.lab.lab import Lab, lab
from tests.lab.mesh import FIRST_NODE, LabMesh
from tests.lab.network import MESH
from tests.lab.postgres_mesh import BEFORE, INIT, MODULE, NEEDS_A_PATH, OLD, SERVER, both_images, run_sql
from tests.lab.registry import Registry
from tests.lab.software import POSTGRES
from tests.real import require

pytestmark = [pytest.mark.soak, pytest.mark.real, pytest.mark.rule("G8")]
NOTES = """\
module: notes
requires:
  database: {module: postgres-database}
  data: {host: directory, owner: '999:999', mode: '0750'}
containers:
  notes:
    image: IMAGE
    entrypoint:
      - bash
      - -c
      - |
        trap exit TERM INT
        while busybox sleep 1; do
          psql "`cat $URL`" -qAt -c 'CREATE TABLE IF NOT EXISTS notes (at numeric)' \\
            -c 'INSERT INTO notes VALUES (extract(epoch FROM now())) RETURNING at' >>/data/acknowledged
        done
    user: '999:999'
    env: {URL: {file: '${database:url}'}, PGCONNECT_TIMEOUT: '2'}
    mounts: {/data: data}
"""
LOADS_SLOWLY = """\
CREATE TABLE odd (one int CHECK (CASE WHEN version() ~ 'SQL 18' THEN pg_sleep(10) IS NOT NULL ELSE true END));
INSERT INTO odd VALUES (1);
"""


def set_up(booted: Lab) -> LabMesh:
    """Start with `notes` on the server `spare@sparta`. The clone's `.git/images` names both versions."""
    house, images = LabMesh(booted), both_images()
    house.prepare()
    old, new, client = (
        Registry(booted).publish_all(images | {"notes/notes:1": next(iter(images.values()))}).values()
    )
    house.sh(INIT.replace("systemctl disable --now gitmesh.timer\n", ""), folder="~")
    house.sh("echo 'isolation: enforce' >> mesh.yaml")
    house.use_image(POSTGRES, old)
    house.sh(
        f"echo {old} {new} >.git/images && git add -A && git commit -qm First && git push -qu origin main"
    )
    house.sh(f"gitmesh deploy && gitmesh node add sparta --address {MESH}.12 --on root@{MESH}.12")
    house.sh("mkdir modules/notes && cp -r modules/postgres modules/spare")
    house.edit("modules/spare/module.yaml", "module: postgres\n", "module: spare\n")
    house.file("modules/notes/module.yaml").write_text(NOTES.replace("IMAGE", client))
    house.sh("gitmesh assign spare sparta && gitmesh assign notes delphi")
    house.sh("gitmesh pin notes@delphi database spare@sparta")
    house.deploy("Notes")
    await_writes(house)
    return house


@pytest.fixture(scope="module")
def house(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabMesh]:
    with lab(tmp_path_factory.mktemp("lab") / "machines", {FIRST_NODE: 13, "sparta": 12}) as booted:
        yield set_up(booted)


def acknowledged(house: LabMesh) -> list[str]:
    return house.sh("cat /var/lib/mesh/notes/data/acknowledged 2>/dev/null", check=False).split()


def await_writes(house: LabMesh) -> None:
    count = len(acknowledged(house))
    house.until("the application writes", lambda: len(acknowledged(house)) > count + 1)


def rows(house: LabMesh, provider: str, database: str = "notes_delphi") -> set[str]:
    module, _, node = provider.partition("@")
    psql = f"podman exec hellas.{module}.postgres psql -U postgres -Atd {database} -c 'TABLE notes'"
    return set(house.lab[node].shell(psql).split())


def await_outcome(house: LabMesh, attempt: int = 1) -> dict:
    """Wait until the attempt at the declared transfer has ended, and return the leader's progress."""
    (id_,) = json.loads(house.sh("git show origin/deploy:nodes/delphi/declaration.json"))["transfers"]
    journal: dict = {}

    def has_ended() -> bool:
        journal.clear()
        journal.update(
            json.loads(house.sh(f"cat /var/lib/gitmesh/transfers/{id_}/journal.json 2>&- || echo {{}}"))
        )
        return journal.get("settled", False) and journal["progress"].get("attempt", 1) == attempt

    house.until("the transfer ends", has_ended)
    return journal["progress"]


def check_no_write_is_lost(house: LabMesh, provider: str, since: int) -> None:
    await_writes(house)
    written = acknowledged(house)
    assert set(written) <= rows(house, provider)
    print(f"longest pause: {max(b - a for a, b in pairwise(map(float, written[since - 1 :]))):.1f} s")
    house.until(
        "status is healthy",
        lambda: (
            not house.lab[FIRST_NODE].run("sh", "-c", "cd ~/hellas && gitmesh status", check=False).status
        ),
    )


def change_provider(house: LabMesh, old: str, new: str) -> dict:
    since = len(acknowledged(house))
    house.sh(f"gitmesh pin notes@delphi database {new}")
    house.deploy("Change the provider")
    progress = await_outcome(house)
    assert progress["phase"] == "done", progress
    check_no_write_is_lost(house, new, since)
    assert set() < rows(house, old) < rows(house, new)
    return progress


def purge(house: LabMesh, name: str) -> None:
    (orphan,) = re.findall(
        rf"(?m)^(o\d+) +`?{name}`? ", house.sh("gitmesh deploy && git fetch -q && gitmesh purge")
    )
    house.sh(f"gitmesh purge {orphan} --yes")
    house.deploy("Purge")


def test_database_follows_a_pin_to_another_node(house: LabMesh) -> None:
    change_provider(house, "spare@sparta", "postgres@delphi")


def test_failed_rehearsal_never_stops_the_old_server(house: LabMesh) -> None:
    run_sql(house, BEFORE + "\\connect postgres\n" + NEEDS_A_PATH)
    running = house.sh("podman ps --all --quiet")
    house.edit(MODULE, *house.file(".git/images").read_text().split())
    house.edit(MODULE, "      PGDATA: '${cluster:value}'\n", "")
    house.edit(MODULE, "/var/lib/postgresql/data: data", "/var/lib/postgresql: data")
    house.edit(MODULE, "999:999", "70:70")
    house.deploy("PostgreSQL 18")
    assert await_outcome(house)["phase"] == "aborted"
    house.until("status has the fix", lambda: "ALTER FUNCTION plain" in house.why("postgres@delphi"))
    assert house.sh("podman ps --all --quiet") == running and house.sh(f"ls {OLD}/..") == "data\n"
    run_sql(house, LOADS_SLOWLY + "\\connect first\nALTER FUNCTION plain SET search_path = public")


def enable_backups(house: LabMesh) -> None:
    require(WEED.exists(), "SeaweedFS is not installed")
    folder = house.lab.folder / "s3"
    house.lab.network.enclosure.start(*seaweedfs_command(folder, f"{MESH}.1", 8333), log=folder / "log")
    url, key = f"s3:http://{MESH}.1:8333/backups", f"<(echo {CREDENTIAL.text()})"
    house.sh(f"until (: </dev/tcp/{MESH}.1/8333) 2>&-; do sleep 1; done")
    house.sh(f"gitmesh backup enable {url} --storage-key {key} --continuous off --wait 0")
    house.sh("gitmesh deploy && git fetch -q")
    house.next_minute()


def retry_until_the_final_load(house: LabMesh) -> None:
    house.sh("gitmesh pull --retry", check=False)
    loads = f"! systemctl -q is-active {SERVER} && pgrep -f '^postgres: postgres postgres .* COPY'"
    house.sh(f"until {loads}; do sleep 0.5; done")


def test_old_server_returns_after_a_power_cut(house: LabMesh) -> None:
    retry_until_the_final_load(house)
    house.lab[FIRST_NODE].cut_power()
    house.lab[FIRST_NODE].boot()
    assert await_outcome(house, attempt=2)["phase"] == "aborted"
    assert run_sql(house, "SELECT version() ~ 'SQL 18'") == "f\n"
    await_writes(house)


def test_upgrade_resumes_after_a_kill_and_keeps_the_old_cluster(house: LabMesh) -> None:
    enable_backups(house)
    since = len(acknowledged(house))
    retry_until_the_final_load(house)
    house.sh("systemctl kill --kill-who=main --signal=KILL 'gitmesh-transfer-*'")
    progress = await_outcome(house, attempt=3)
    assert progress["phase"] == "done", progress
    await_writes(house)
    # Backups were enabled during the transfer, so the dump login appears once the new server is healthy.
    backup = "gitmesh backup run notes >/dev/null 2>&1 || echo failed"
    house.until("the application is backed up", lambda: not house.sh(backup))
    check_no_write_is_lost(house, "postgres@delphi", since)
    login = "dbname='git ea=' host=127.0.0.1 user=gitea_a password=GMCANARYa"
    assert run_sql(house, f"\\connect \"{login}\"\nSELECT version() ~ 'SQL 18' FROM pages") == "t\n"
    assert json.loads(house.sh("gitmesh backup list --format json"))["sets"]["postgres@delphi"]["points"]
    kept = progress["kept"]["data"]
    assert f"{kept}/pgdata/postgresql.auto.conf" in house.sh("gitmesh status")
    house.sh(f"test -f {kept}/pgdata/PG_VERSION")
    purge(house, kept)
    house.until("the old cluster is gone", lambda: house.sh(f"ls {OLD}/..") == "data\n")


def test_database_follows_a_pin_to_a_new_server_on_the_same_node(house: LabMesh) -> None:
    house.sh("gitmesh assign spare delphi")
    change_provider(house, "postgres@delphi", "spare@delphi")


def test_earlier_copy_at_the_target_is_kept_until_purged(house: LabMesh) -> None:
    earlier = rows(house, "spare@sparta")
    change_provider(house, "spare@delphi", "spare@sparta")
    listing = "podman exec hellas.spare.postgres psql -U postgres -Atl"
    (kept,) = re.findall(r"notes_delphi_until_\d+", house.lab["sparta"].shell(listing))
    assert rows(house, "spare@sparta", kept) == earlier
    purge(house, kept)
    house.until("the earlier copy is gone", lambda: kept not in house.lab["sparta"].shell(listing))
    await_writes(house)


def test_failed_provider_change_survives_a_reboot_and_a_revert(house: LabMesh) -> None:
    since, psql = len(acknowledged(house)), "podman exec hellas.spare.postgres psql -U postgres notes_delphi"
    table = "CREATE TABLE odd (n int CHECK (version() !~ 'SQL 18')); INSERT INTO odd VALUES (1)"
    house.lab["sparta"].shell(f'{psql} -c "SET ROLE notes_delphi; {table}"')
    house.sh("gitmesh pin notes@delphi database postgres@delphi")
    house.deploy("Change to a server that cannot load the data")
    assert await_outcome(house)["phase"] == "aborted"
    house.lab[FIRST_NODE].cut_power()
    house.lab[FIRST_NODE].boot()
    await_writes(house)
    house.sh("git revert --no-commit HEAD")
    house.deploy("Revert")
    house.until("the revert is applied", lambda: house.stands("notes@delphi") == "applied")
    check_no_write_is_lost(house, "spare@sparta", since)
