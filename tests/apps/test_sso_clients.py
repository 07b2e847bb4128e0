"""The sso module's SQL keeps one grant per user and client, with each of Gitea's unique indexes."""

from __future__ import annotations

import json
import shutil
import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.real import PROJECT, require

SCOPE = "openid profile email groups read:user"
TABLES = """
CREATE TABLE user (
    id INTEGER PRIMARY KEY AUTOINCREMENT, type DEFAULT 0, is_active DEFAULT 1, prohibit_login DEFAULT 0
);
CREATE TABLE oauth2_application (
    id INTEGER PRIMARY KEY AUTOINCREMENT, uid, name, client_id UNIQUE, client_secret, confidential_client,
    skip_secondary_authorization, redirect_uris
);
CREATE TABLE oauth2_authorization_code (id INTEGER PRIMARY KEY, grant_id);
CREATE TABLE oauth2_grant (
    id INTEGER PRIMARY KEY AUTOINCREMENT, user_id, application_id, scope, created_unix
);
INSERT INTO user DEFAULT VALUES;
"""
GITEA_28 = "CREATE UNIQUE INDEX user_application ON oauth2_grant (user_id, application_id);"
GITEA_29 = """
ALTER TABLE oauth2_grant ADD device_code_hash NOT NULL DEFAULT '';
DROP INDEX IF EXISTS user_application;
CREATE UNIQUE INDEX user_application_device ON oauth2_grant (user_id, application_id, device_code_hash);
"""


@pytest.fixture
def database(tmp_path: Path) -> Iterator[sqlite3.Connection]:
    require(shutil.which("sqlite3"), "sqlite3 is not installed")
    for folder in ("clients", "routes"):
        (tmp_path / folder).mkdir()
    client = {"id": "gitmesh-app-wiki", "hash": "hash", "redirects": []}
    (tmp_path / "clients/wiki.json").write_text(json.dumps(client))
    with closing(sqlite3.connect(tmp_path / "sso.db", isolation_level=None)) as connection:
        connection.executescript(TABLES)
        yield connection


def register_clients(folder: Path) -> None:
    script = (PROJECT / "catalogue/modules/sso/clients.sql").read_text().replace("/opt/mesh", str(folder))
    subprocess.run(["sqlite3", "-bail", folder / "sso.db"], input=script, text=True, check=True)


def grants(database: sqlite3.Connection) -> list[tuple[int, str]]:
    return database.execute("SELECT id, scope FROM oauth2_grant ORDER BY id").fetchall()


@pytest.mark.integration
@pytest.mark.parametrize("index", [GITEA_28, GITEA_29], ids=["28", "29"])
def test_grants_follow_the_users_and_keep_their_scope(
    database: sqlite3.Connection, tmp_path: Path, index: str
) -> None:
    database.executescript(index)
    register_clients(tmp_path)
    first = grants(database)
    assert [scope for _, scope in first] == [SCOPE, SCOPE]
    database.execute("UPDATE oauth2_grant SET scope = 'all'")
    assert grants(database) == first
    database.execute("INSERT INTO user DEFAULT VALUES")
    assert len(grants(database)) == 4
    database.execute("UPDATE user SET prohibit_login = TRUE WHERE id != 1")
    assert grants(database) == first


@pytest.mark.integration
def test_grants_survive_the_upgrade_to_gitea_29(database: sqlite3.Connection, tmp_path: Path) -> None:
    database.executescript(GITEA_28)
    register_clients(tmp_path)
    before = grants(database)
    database.executescript(GITEA_29)
    register_clients(tmp_path)
    assert grants(database) == before
