"""What the images of database servers tell of their version, and what their data tells of its own. Pure.

A module may say nothing of it (`core.resolve.upgrades`), a tag may be `latest`, and a folder may come from a
backup: an image's own variables and a server's own files are right all the same.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise

from msgspec import Struct

from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Upgrade

SNAPSHOT = "dump.rdb"
"""Redis' snapshot, which a server that writes an append-only file does not read at its start."""
APPEND_ONLY = ("appendonlydir/appendonly.aof.manifest", "appendonly.aof")
"""One of these is there once it has written such a file: from Redis 7 on, and before."""
RABBITMQ = "docker.io/library/rabbitmq"
_RABBITMQ_DATA = "/var/lib/rabbitmq"


class DatabaseImage(Struct, frozen=True):
    """A server whose images have its version in the variable `version`. Its data is in the folder that the
    variable `folder` names, else in `usual`, and tells its own version in one of `files`, the first that is
    there. `repositories` are its makers', and those of well-known images that add to it. Every folder of its
    data has the file `sign`; `options` name another folder than the variable does, the first one also in a
    file; `programs` start it."""

    name: str
    repositories: tuple[str, ...]
    version: str
    folder: str
    usual: str
    files: tuple[str, ...]
    upgrade: Upgrade
    sign: str
    options: tuple[str, ...]
    programs: tuple[str, ...]


POSTGRESQL = DatabaseImage(
    name="PostgreSQL",
    repositories=(
        "docker.io/library/postgres",
        "docker.io/pgvector/pgvector",
        "docker.io/postgis/postgis",
        "ghcr.io/immich-app/postgres",
    ),
    version="PG_MAJOR",
    folder="PGDATA",
    usual="/var/lib/postgresql/data",
    files=("PG_VERSION",),
    upgrade=Upgrade(1, manual=True),
    sign="PG_VERSION",
    options=("data_directory", "-D"),
    programs=("postgres",),
)
IMAGES = (
    POSTGRESQL,
    DatabaseImage(
        name="MariaDB",
        repositories=("docker.io/library/mariadb",),
        version="MARIADB_VERSION",
        folder="MARIADB_DATADIR",
        usual="/var/lib/mysql",
        files=("mariadb_upgrade_info", "mysql_upgrade_info"),  # the second up to 10.11
        upgrade=Upgrade(2, manual=False, confirmed=True),
        sign="mysql/db.frm",
        options=("datadir",),
        programs=("mariadbd", "mysqld"),
    ),
)


def image_of(variables: Mapping[str, str]) -> DatabaseImage | None:
    """Whose image has these variables; None for all others."""
    return next((each for each in IMAGES if each.version in variables), None)


def server_in(image: str) -> DatabaseImage | None:
    """The server that `image` is known to be by its name."""
    name = repository(image)
    return next((each for each in IMAGES if name in each.repositories), None)


def finds_data_by_hostname(image: str, variables: Mapping[str, object]) -> bool:
    """Whether it begins anew under another host name: RabbitMQ calls the folder of its data `rabbit@HOST`,
    unless it is told that whole name."""
    return _is_rabbitmq(image, variables) and "@" not in str(variables.get("RABBITMQ_NODENAME"))


def rabbitmq_folder(image: str, variables: Mapping[str, str], hostname: str) -> str | None:
    """The folder of a RabbitMQ's data, where that is called after the server; None of all other images."""
    if not _is_rabbitmq(image, variables) or variables.get("RABBITMQ_MNESIA_DIR"):
        return None
    base = variables.get("RABBITMQ_MNESIA_BASE") or f"{_RABBITMQ_DATA}/mnesia"
    name = variables.get("RABBITMQ_NODENAME") or "rabbit"
    return f"{base}/{name}" if "@" in name else f"{base}/{name}@{hostname}"


def _is_rabbitmq(image: str, variables: Mapping[str, object]) -> bool:
    """A mirror's image, or one that adds to its makers', is told by a variable of theirs."""
    return repository(image) == RABBITMQ or variables.get("RABBITMQ_DATA_DIR") == _RABBITMQ_DATA


def writes_append_only(command: Sequence[str]) -> bool:
    """Whether a command starts Redis with an append-only file."""
    return ("--appendonly", "yes") in pairwise(command)


def reads_snapshot(command: Sequence[str]) -> bool:
    """Whether a job that comes first sees to Redis' snapshot: it names the file."""
    return any(SNAPSHOT in each for each in command)
