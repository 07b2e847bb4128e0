"""Stored data is checked against the new image before any container is stopped (E6, G8)."""

from __future__ import annotations

from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest

from gitmesh.core.data.marker import Marker
from gitmesh.core.model.declaration import (
    AssignmentSpec,
    ContainerSpec,
    Declaration,
    DirectorySpec,
    JobSpec,
    MountSpec,
)
from gitmesh.core.model.record import DataOrigin
from gitmesh.fsops import RootDir
from gitmesh.host.data.manual_copy import with_older_data
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.node.markers import marker_blob
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import APPLIED, AppliedAssignment, ManagedDirectory
from gitmesh.host.runtimes.data_versions import check_data_versions

DATA = "/var/lib/mesh/store/data"
POSTGRES_18 = {"PG_MAJOR": "18", "PG_VERSION": "18.1-1.pgdg13+1", "PGDATA": "/var/lib/postgresql/18/docker"}
MARIADB = {"MARIADB_VERSION": "1:11.4.8+maria~ubu2404"}


def refusal_message(
    root: Path,
    container: ContainerSpec,
    variables: dict[str, str],
    moving: DataOrigin | None = None,
    jobs: dict[str, JobSpec] | None = None,
    begun: int = 0,
) -> str:
    """Return why the container may not start on the data under `root`, or an empty string."""
    directory = DirectorySpec(DATA, "0:0", "0700", moving=moving, begun=begun)
    spec = AssignmentSpec("store_athens", {"data": directory}, {"db": container}, jobs or {})
    declared = Declaration(
        "5" * 32, "hellas", "athens", "10.7.0.11", "/var/lib/mesh", {}, {"store@athens": spec}
    )
    filled = fill(declared, Values({})).assignments["store@athens"]
    with RootDir(root) as opened:
        try:
            check_data_versions(opened, filled, "db", variables)
        except ContainerError as why:
            return str(why)
    return ""


def put(root: Path, path: str, text: str) -> None:
    file = root / path.lstrip("/")
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)


@pytest.mark.rule("E6", "G8")
def test_postgres_requires_data_of_its_own_major_version(tmp_path: Path) -> None:
    at = "/var/lib/postgresql/data"
    server = ContainerSpec("postgres:18.1", env={"PGDATA": f"{at}/pgdata"}, mounts={at: MountSpec(DATA)})
    assert not refusal_message(tmp_path, server, POSTGRES_18), "it begins with an empty directory"
    put(tmp_path, f"{DATA}/pgdata/PG_VERSION", "17\n")
    output = refusal_message(tmp_path, server, POSTGRES_18)
    assert (
        f"the data in {tmp_path}{DATA}/pgdata is from PostgreSQL 17, which version 18 cannot read; set"
        in output
    )
    assert not refusal_message(tmp_path, server, {**POSTGRES_18, "PG_MAJOR": "17"})
    assert not refusal_message(tmp_path, server, {}), "an image that is no server's"


@pytest.mark.rule("G8")
def test_pending_move_checks_the_old_location(tmp_path: Path) -> None:
    server = ContainerSpec("postgres:18.1", env={"PGDATA": "/data"}, mounts={"/data": MountSpec(DATA)})
    put(tmp_path, "/srv/old/PG_VERSION", "17\n")
    put(tmp_path, f"{DATA}/PG_VERSION", "18\n")
    assert "/srv/old is from PostgreSQL 17" in refusal_message(
        tmp_path, server, POSTGRES_18, DataOrigin("athens", "/srv/old")
    )
    assert not refusal_message(tmp_path, server, POSTGRES_18)
    assert not refusal_message(tmp_path, server, POSTGRES_18, DataOrigin("sparta", "/srv/old")), (
        "that is another machine's"
    )


@pytest.mark.rule("E6", "G8")
def test_mariadb_accepts_older_data_but_not_newer(tmp_path: Path) -> None:
    server = ContainerSpec("mariadb:11.4.8", mounts={"/var/lib/mysql": MountSpec(DATA)})
    put(tmp_path, f"{DATA}/mysql_upgrade_info", "10.11.6-MariaDB")
    assert not refusal_message(tmp_path, server, MARIADB)
    older = {**MARIADB, "MARIADB_VERSION": "1:10.6.22+maria~ubu2204"}
    assert "is from MariaDB 10.11, which version 10.6 cannot read" in refusal_message(tmp_path, server, older)
    put(tmp_path, f"{DATA}/mariadb_upgrade_info", "11.8.2-MariaDB")
    assert "is from MariaDB 11.8, which version 11.4 cannot read; set the module" in refusal_message(
        tmp_path, server, MARIADB
    )


@pytest.mark.rule("E6")
def test_redis_snapshot_is_not_overwritten(tmp_path: Path) -> None:
    command = ("redis-server", "--dir", "/data", "--appendonly", "yes")
    server = ContainerSpec("redis:8.2.1", command=command, mounts={"/data": MountSpec(DATA)})
    assert not refusal_message(tmp_path, server, {})
    put(tmp_path, f"{DATA}/dump.rdb", "REDIS0012")
    assert f"would ignore the snapshot {tmp_path}{DATA}/dump.rdb and overwrite it" in refusal_message(
        tmp_path, server, {}
    )
    loads = JobSpec("init", "like", "db", ContainerSpec("redis:8.2.1", command=("load", "/data/dump.rdb")))
    assert not refusal_message(tmp_path, server, {}, jobs={"snapshot": loads})
    put(tmp_path, f"{DATA}/appendonlydir/appendonly.aof.manifest", "")
    assert not refusal_message(tmp_path, server, {}), "it has both"


@pytest.mark.rule("G8")
@pytest.mark.parametrize(
    ("said", "lies", "begins_as"),
    [
        ({}, [], ""),
        ({}, ["rabbit@db", "rabbit@0123456789ab"], ""),
        ({}, ["rabbit@mq"], "rabbit@db"),
        ({"hostname": "mq.example.org"}, ["rabbit@mq"], ""),
        ({"hostname": "other"}, ["rabbit@db"], "rabbit@other"),
        ({"env": {"RABBITMQ_NODENAME": "hare"}}, ["rabbit@db"], "hare@db"),
        ({"env": {"RABBITMQ_NODENAME": "hare@localhost"}}, ["hare@localhost"], ""),
        ({"env": {"RABBITMQ_MNESIA_DIR": "/var/lib/rabbitmq/mnesia/rabbit@mq"}}, ["rabbit@mq"], ""),
        ({"plain": {"network": "host"}}, ["rabbit@db"], "rabbit@athens"),
        ({"plain": {"network": "host"}}, ["rabbit@athens"], ""),
        ({"command": ("sleep", "infinity")}, ["rabbit@mq"], ""),
    ],
)
def test_rabbitmq_refuses_data_under_another_node_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, said: dict[str, Any], lies: list[str], begins_as: str
) -> None:
    monkeypatch.setattr("socket.gethostname", lambda: "athens")
    for each in lies:
        put(tmp_path, f"{DATA}/mnesia/{each}/msg_stores/vhosts/.config", "")
        put(tmp_path, f"{DATA}/mnesia/{each}-feature_flags", "")
    server = ContainerSpec("example.org/mq:1", mounts={"/var/lib/rabbitmq": MountSpec(DATA)}, **said)
    why = refusal_message(tmp_path, server, {"RABBITMQ_DATA_DIR": "/var/lib/rabbitmq"})
    assert f"empty as {begins_as}, ignoring the data of {lies[0]} in" in why if begins_as else not why


@pytest.mark.rule("G8")
@pytest.mark.parametrize(
    ("said", "lies", "begins"),
    [
        ({"env": {"PGDATA": "/data/pg"}}, "pgdata", f"{DATA}/pg,"),
        ({"env": {"PGDATA": "/data/pg"}, "command": ("postgres", "-c", "a=b")}, ".", f"{DATA}/pg,"),
        ({"env": {"PGDATA": "/data"}}, "data/18/docker", f"{DATA},"),
        ({}, "pgdata", "outside its directories, in /var/lib/postgresql/18/docker,"),
        ({"env": {"PGDATA": "/data/pg"}}, "pg", ""),
        ({"command": ("postgres", "-D", "/data/pg")}, "pg", ""),
        ({"command": ("pg_basebackup", "-U", "postgres", "--pgdata=/data/monday")}, "sunday", ""),
        ({"command": ("sh", "-c", "while :; do pg_dump -U postgres postgres; done")}, "sunday", ""),
        (
            {"env": {"PGDATA": "/data/a"}, "command": ("sh", "-ec", "a; exec /bin/postgres")},
            "b",
            f"{DATA}/a,",
        ),
        ({"env": {"PGDATA": "/data/a"}, "command": ("-c", "cluster_name=MY-DB")}, "b", f"{DATA}/a,"),
    ],
)
def test_postgres_refuses_to_start_empty_beside_its_data(
    tmp_path: Path, said: dict[str, Any], lies: str, begins: str
) -> None:
    put(tmp_path, f"{DATA}/{lies}/PG_VERSION", "18\n")
    why = refusal_message(
        tmp_path, ContainerSpec("postgres:18.1", mounts={"/data": MountSpec(DATA)}, **said), POSTGRES_18
    )
    assert f"{begins} ignoring the data in {tmp_path / DATA[1:] / lies};" in why if begins else not why


@pytest.mark.rule("G8")
def test_changed_datadir_needs_moved_data_or_fresh_start(
    tmp_path: Path,
) -> None:
    server = ContainerSpec(
        "mariadb:11.4.8", command=("--datadir=/data/new",), mounts={"/data": MountSpec(DATA)}
    )
    top = tmp_path / DATA[1:]
    put(tmp_path, f"{DATA}/old/mysql/db.frm", "")
    (top / "old/.gitmesh").write_bytes(marker_blob(Marker("5" * 32, "store_athens", "data")))
    assert not refusal_message(tmp_path, server, MARIADB), (
        "a copy that lies too deep is told its command elsewhere"
    )
    (top / "old/.gitmesh").rename(top / ".gitmesh")
    assert "would start empty" in refusal_message(tmp_path, server, MARIADB)
    assert not refusal_message(tmp_path, server, MARIADB, begun=1)
    (top / "old").rename(top / "new")
    assert not refusal_message(tmp_path, server, MARIADB)


@pytest.mark.parametrize("image", ["postgres:18.1", "example.org/backups:18"])
def test_backup_directory_does_not_block_the_start(tmp_path, image):
    put(tmp_path, "/backups/sunday/PG_VERSION", "18\n")
    mounts = {"/b": MountSpec("/backups")} | (
        {"/var/lib/postgresql": MountSpec(DATA)} if "18." in image else {}
    )
    directories = {"data": DirectorySpec(DATA, "0:0", "0700"), "b": DirectorySpec("/backups", "0:0", "0700")}
    spec = AssignmentSpec("store_athens", directories, {"db": ContainerSpec(image, mounts=mounts)})
    declared = Declaration(
        "5" * 32, "hellas", "athens", "10.7.0.11", "/var/lib/mesh", {}, {"store@athens": spec}
    )
    with RootDir(tmp_path) as root:
        check_data_versions(root, fill(declared, Values({})).assignments["store@athens"], "db", POSTGRES_18)
        put(tmp_path, f"{DATA}/17/docker/PG_VERSION", "17\n")
        with pytest.raises(ContainerError) if "18." in image else nullcontext():
            check_data_versions(
                root, fill(declared, Values({})).assignments["store@athens"], "db", POSTGRES_18
            )


@pytest.mark.rule("G8")
@pytest.mark.parametrize(
    ("image", "last", "earlier"),
    [
        ("postgres:18.1", "/srv/old", "17"),
        ("postgres:17.6", "/srv/old", None),
        ("postgres:latest", "/srv/old", None),
        ("postgres:18.1", DATA, None),
    ],
)
def test_data_version_is_detected_at_the_previous_location(
    tmp_path: Path, image: str, last: str, earlier: str | None
) -> None:
    server = ContainerSpec(image, mounts={"/var/lib/postgresql": MountSpec(DATA)})
    spec = AssignmentSpec("store_athens", {"data": DirectorySpec(DATA, "0:0", "0700")}, {"db": server})
    declared = Declaration("5" * 32, "hellas", "athens", "10.7.0.11", "/", {}, {"store@athens": spec})
    before = AppliedAssignment(APPLIED, directories={"data": ManagedDirectory(last, (0, 0), 0o700)})
    put(tmp_path, f"{last}/17/docker/PG_VERSION", "17\n")
    with RootDir(tmp_path) as root:
        found = with_older_data(root, fill(declared, Values({})), {"store@athens": before})
    directory = found.assignments["store@athens"].directories["data"]
    assert (directory.earlier, directory.left) == (earlier, earlier and last)
