"""The gitea module's init job maintains the sign-on source, and succeeds even if that fails."""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from tests.host.adapters.gitea import Gitea
from tests.host.containers import Podman
from tests.processes import unique_secret

pytestmark = [pytest.mark.system, pytest.mark.real]


def read_client_ids(folder: Path) -> list[str]:
    with closing(sqlite3.connect(folder / "data/gitea.db")) as database:
        return [json.loads(row[0])["ClientID"] for row in database.execute("SELECT cfg FROM login_source")]


def test_failed_sign_on_setup_is_retried_at_the_next_start(podman: Podman, tmp_path: Path) -> None:
    gitea = Gitea(podman, tmp_path, unique_secret())
    gitea.mount_secret("sso/id", "forge")
    gitea.mount_secret("sso/secret", "--not-an-option")
    gitea.first_start()  # Gitea rejects a source without a discovery document
    assert read_client_ids(tmp_path) == []

    document = tmp_path / "data/public/assets/sso.json"
    document.parent.mkdir(parents=True)
    document.write_text('{"authorization_endpoint": "https://sso.example.org/authorize"}')
    gitea.first_start()
    assert read_client_ids(tmp_path) == ["forge"]
    assert gitea.asked(gitea.serve(), "/user/oauth2/sso") == "307"
