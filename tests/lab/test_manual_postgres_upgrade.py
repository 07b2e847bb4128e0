"""`gitmesh pull --upgrade`, from Debian's PostgreSQL to conda-forge's, with podman and systemd.

The tests share state and run in order. The node's pull timer is disabled.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator

import pytest

from tests.lab.lab import lab
from tests.lab.mesh import FIRST_NODE, LabMesh
from tests.lab.postgres_mesh import BEFORE, INIT, MODULE, NEEDS_A_PATH, NEW, OLD, SERVER, both_images, run_sql
from tests.lab.registry import Registry
from tests.lab.software import POSTGRES
from tests.recipe_runner import recipes

pytestmark = [pytest.mark.soak, pytest.mark.real, pytest.mark.rule("G8")]
BEGIN, UPGRADE, FINISH = (
    each.partition("\n")[2].replace("sparta", FIRST_NODE) for each in recipes()["Upgrade PostgreSQL manually"]
)
NEVER_LOADS = """\
CREATE TABLE odd (one int CHECK (CASE WHEN version() ~ 'SQL 18' THEN pg_sleep(600) IS NULL ELSE true END));
INSERT INTO odd VALUES (1);
"""
INTERRUPTIONS = ("a hang-up", "a kill", "a kill and a start", "a power cut")
"""The first two run by default. Set GITMESH_BROKEN_UPGRADES=4 to run all."""


@pytest.fixture(scope="module")
def house(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabMesh]:
    """A mesh whose old server has data, with the new image uncommitted in the clone."""
    # A recognised image would be upgraded automatically.
    both = {name.replace("postgres:18", "database:18"): each for name, each in both_images().items()}
    with lab(tmp_path_factory.mktemp("lab") / "machines", {FIRST_NODE: 13}) as booted:
        house = LabMesh(booted)
        house.prepare()
        old, new = Registry(booted).publish_all(both).values()
        house.sh(INIT, folder="~")
        house.use_image(POSTGRES, old)
        house.sh("git add -A && git commit -qm First && git push -qu origin main && gitmesh deploy")
        house.until("it works", lambda: pull_and_check(house), within=120)
        run_sql(house, BEFORE)
        house.edit(MODULE, old, new)
        house.edit(MODULE, "      PGDATA: '${cluster:value}'\n", "      POSTGRES_DB: first\n")
        house.edit(MODULE, "/var/lib/postgresql/data: data", "/var/lib/postgresql: data")
        house.edit(MODULE, "999:999", "70:70")
        yield house


def pull_and_check(house: LabMesh) -> bool:
    house.lab[FIRST_NODE].shell(f"podman healthcheck run {SERVER}; gitmesh pull", check=False)
    return house.stands("postgres@delphi") == "applied"


def upgrade_error(house: LabMesh) -> str:
    result = house.lab[FIRST_NODE].run("sh", "-c", UPGRADE, check=False)
    assert result.status == 1 and "Traceback" not in result.said, result.said
    return result.said


def is_cleaned_up(house: LabMesh) -> bool:
    run_sql(house, "SELECT")
    left = house.sh(f"podman ps --all --format {{{{.Names}}}}; ls -A {NEW}; ls /run/gitmesh/secrets")
    return left.split() == [SERVER, "postgres@delphi"]


def test_preflight_failures_leave_the_old_server_running(house: LabMesh) -> None:
    running = house.sh("podman ps --quiet")
    assert "no upgrade is pending" in upgrade_error(house)
    house.sh("gitmesh node pause --reason upgrade --until 2099-01-01")
    assert upgrade_error(house).endswith("gitmesh node resume\n")
    house.sh("gitmesh node resume")
    house.sh(f"{BEGIN}gitmesh deploy\nmkdir {NEW} && mount -t tmpfs -o size=4m tmpfs {NEW}")
    assert "has 4 MiB free" in upgrade_error(house)
    house.sh(f"umount {NEW}")
    run_sql(house, "CREATE EXTENSION citext; ALTER DATABASE first ALLOW_CONNECTIONS false")
    assert "would omit first" in upgrade_error(house)
    run_sql(house, "ALTER DATABASE first ALLOW_CONNECTIONS true")
    assert "the extension citext" in upgrade_error(house)
    run_sql(house, "DROP EXTENSION citext; SET password_encryption = md5; CREATE USER aged PASSWORD 'b'")
    house.sh(f"echo 'host all aged all md5' >> {OLD}/pgdata/pg_hba.conf")
    assert "the password of aged" in upgrade_error(house)
    house.sh(f"sed -i '$d' {OLD}/pgdata/pg_hba.conf")
    assert is_cleaned_up(house) and house.sh("podman ps --quiet") == running


def test_upgrade_rejects_data_that_may_be_in_use(house: LabMesh) -> None:
    house.sh(f"systemctl stop {SERVER} && echo 1 > {OLD}/pgdata/postmaster.pid")
    assert "or was killed" in upgrade_error(house) and not house.sh("podman ps --all --quiet")
    house.sh(f"rm {OLD}/pgdata/postmaster.pid && systemctl start {SERVER}")


def test_the_old_server_runs_again_after_an_error(house: LabMesh) -> None:
    run_sql(house, NEEDS_A_PATH)
    output = upgrade_error(house)
    assert 'in the database "first"' in output and is_cleaned_up(house)
    run_sql(house, f"{NEVER_LOADS}\\connect first\n{output[output.index('ALTER FUNCTION') :]}")


@pytest.mark.parametrize("how", INTERRUPTIONS[: int(os.environ.get("GITMESH_BROKEN_UPGRADES", "2"))])
def test_old_server_restarts_after_an_interruption(house: LabMesh, how: str) -> None:
    machine = house.lab[FIRST_NODE]
    machine.shell(f"systemd-run --collect --unit=typed --property=KillMode=process {UPGRADE}")
    house.until("it loads", lambda: machine.shell("pgrep -f '^postgres: .* COPY'", check=False), within=90)
    if how == "a power cut":
        machine.cut_power()
        machine.boot()
        run_sql(house, "SELECT")
    else:
        for each in house.sh("podman ps --quiet").split():
            made = house.sh(f"podman inspect {each}")
            assert '"NetworkMode": "none"' in made and "max_connections=300" in made
            assert f'"ShmSize": {128 << 20}' in made
        machine.shell(f"systemctl kill --kill-who=main --signal={'KILL' if 'kill' in how else 'HUP'} typed")
        machine.shell("while systemctl -q is-active typed; do sleep 0.2; done")
    if how == "a kill and a start":
        house.sh(f"systemctl start {SERVER}")
        run_sql(house, "SELECT")
        assert "not properly shut down" not in house.sh(f"journalctl --unit={SERVER}"), "one after the other"
    if how != "a hang-up":
        house.sh("gitmesh pull", check=False)
    assert is_cleaned_up(house)


def test_old_server_is_blocked_after_migration_until_a_revert(house: LabMesh) -> None:
    run_sql(house, "DROP TABLE odd")
    output = house.sh(UPGRADE)
    assert output.splitlines()[-1].strip() == FINISH.splitlines()[0].replace("@", " ")
    assert re.findall("not migrated: .*/(.*)", output) == ["postgresql.auto.conf"]
    assert "not migrated: ALTER ROLE ALL SET DateStyle" in output
    assert house.sh(UPGRADE).splitlines() == output.splitlines()[-2:], "once more, it says what comes next"
    assert house.lab[FIRST_NODE].run("systemctl", "start", SERVER, check=False).status
    house.sh(f"systemctl stop {SERVER}\ngit revert --no-edit HEAD && git push -q && gitmesh deploy")
    house.until("it works", lambda: pull_and_check(house), within=120)
    run_sql(house, "CREATE TABLE since AS SELECT 'the revert' AS text")


def test_upgrade_keeps_all_data_despite_early_confirmation(house: LabMesh) -> None:
    house.sh(f"systemctl stop {SERVER} && tar -C / -cf ~/backup.tar var/lib/gitmesh {OLD[1:]}")
    house.sh(f"systemctl start {SERVER}")
    house.sh("git revert --no-edit HEAD && git push -q && gitmesh deploy")
    assert "older copy" in upgrade_error(house)
    house.sh(f"rm -r {NEW}\ngit fetch -q\n{FINISH}gitmesh deploy")
    assert "starts within the next few pulls" in house.sh(UPGRADE)
    house.until("it works", lambda: pull_and_check(house), within=120)
    assert run_sql(house, "SELECT text, version() ~ 'SQL 18' FROM since") == "the revert|t\n"
    assert run_sql(house, "SHOW timezone") == "Asia/Tokyo\n", "pg_dumpall has no setting of `postgres`"
    login = "dbname='git ea=' host=127.0.0.1 user=gitea_a password=GMCANARYa"
    assert run_sql(house, f'\\connect "{login}"\nTABLE pages') == "CREATE ROLE postgres;\n"


def test_old_backup_can_be_upgraded_after_the_purge(house: LabMesh) -> None:
    deploy = "git add -A && git commit -qm Purge && git push -q && gitmesh deploy"
    (orphan,) = re.findall(
        rf"^(o\d+) +{OLD} ", house.sh("gitmesh deploy && git fetch -q && gitmesh purge"), re.M
    )
    house.sh(f"gitmesh purge {orphan} --yes && {deploy}\ngitmesh pull\ngitmesh deploy && git fetch -q")
    house.sh(f"gitmesh purge {orphan} --done && {deploy}\ntest ! -e {OLD}")
    house.sh(f"systemctl stop {SERVER} && rm -r /var/lib/gitmesh {NEW} && tar -C / -xf ~/backup.tar")
    output = house.sh("gitmesh pull", check=False)
    assert "the new image cannot read it" in output and "mv -T" not in output
    house.sh(UPGRADE)
    house.until("it works", lambda: pull_and_check(house), within=120)
    assert run_sql(house, "SELECT text, version() ~ 'SQL 18' FROM since") == "the revert|t\n"
