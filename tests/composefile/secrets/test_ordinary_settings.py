"""Ordinary settings of an environment file stay plain, by default or with one printed command."""

from __future__ import annotations

import json
import shlex
from pathlib import Path

import pytest

from gitmesh.composefile.secrets.suspected import suspected_secrets
from tests.cli.mesh_setup import gitmesh
from tests.composefile.drafts import compose_text, draft_compose, inspect_any_images, run_import

SETTINGS = "LOG_IP_VAR=remote_addr\nPDF_GENERATOR=snappdf\nPDF_FALLBACK=snappdf\n"
SECRETS = "ADMIN_PASSWORD=daffodil\nBANNER=daffodil\nDOOR=marigold42\nLEGACY_AUTH=snowdrop\n"


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A project with settings and secrets in one file. Printed commands use the fake registry."""
    (tmp_path / "compose.yaml").write_text(compose_text("env_file: .env"))
    (tmp_path / ".env").write_text(SETTINGS + SECRETS)
    monkeypatch.setattr("gitmesh.app.compose_import.drafting.inspect_images", inspect_any_images)
    return tmp_path


def plain_commands(shop: Path) -> list[list[str]]:
    asked = json.loads(run_import(shop, "--format", "json").stdout)["lists"]["asks"]
    return [shlex.split(each["command"]) for each in asked if "--plain" in (each["command"] or "")]


def written(shop: Path) -> str:
    return "".join(each.read_text() for each in (shop / "mesh/modules/app").iterdir())


@pytest.mark.parametrize(
    ("options", "is_secret"),
    [
        ("--workers 3 --threads 2 --worker-class gthread --timeout 240", False),
        ("--max-old-space-size=4096 --enable-source-maps", False),
        ("-w 4 --bind 0.0.0.0:8000 --log-level warning", False),
        ("-Xmx512m -XX:+UseSerialGC -Duser.language=german", False),
        ("--workers 3 --password tulip", True),
        ("--workers 3 --pin 1234", True),
        ("--requirepass 12345", True),
        ("--auth=a.bc", True),
        ("--user ann:tulip", True),
        ("--user ann:1234", True),
        ("--basicauth admin:48213", True),
        ("--account=ann.lee:4711", True),
        ("--unlock tulip", True),
        ("--verbose -p 12345", True),
        ("--verbose -ptulip", True),
        ("--workers 3 tulip", True),
        ("-tulip", True),
    ],
)
def test_options_without_a_credential_are_a_setting(options: str, is_secret: bool) -> None:
    assert any(suspected_secrets("SERVER_ARGS", options, (), from_env_file=True)) == is_secret


@pytest.mark.parametrize("other", ["IN_USER_EMAIL: a@b.net", "REDIS_PASSWORD: 'null'"])
def test_password_of_an_account_is_not_a_login_for_the_store(tmp_path: Path, other: str) -> None:
    web = f"environment: {{REDIS_HOST: redis, IN_PASSWORD: daffodil, {other}}}"
    done = draft_compose(tmp_path, compose_text(web, redis="image: redis"))
    assert "source" not in done.module["requires"]["in-password"]


def test_printed_command_keeps_only_the_listed_settings_plain(shop: Path) -> None:
    (command,) = plain_commands(shop)
    listed = [command[index + 1] for index, each in enumerate(command) if each == "--plain"]
    assert listed == ["LOG_IP_VAR", "PDF_GENERATOR", "PDF_FALLBACK"]
    assert "snappdf" not in written(shop)

    assert gitmesh(*command[1:], "--repo", shop / "mesh").exit_code == 0
    module = written(shop)
    assert "LOG_IP_VAR: remote_addr" in module and "PDF_FALLBACK: snappdf" in module
    assert not [each for each in ("log-ip-var", "pdf-generator", "daffodil", "marigold") if each in module]

    assert plain_commands(shop) == []
    assert run_import(shop, "--yes").exit_code == 0 and written(shop) == module


def test_plain_never_uncovers_a_variable_that_it_does_not_name(shop: Path) -> None:
    assert run_import(shop, "--plain", "BANNER", "--plain", "PDF_GENERATOR").exit_code == 0
    assert "daffodil" not in written(shop) and "snappdf" not in written(shop)


def test_plain_variable_that_later_holds_a_key_becomes_secret(shop: Path) -> None:
    assert run_import(shop, "--plain", "LOG_IP_VAR").exit_code == 0
    (shop / ".env").write_text("LOG_IP_VAR=Xk29dLq0Pz71W81mNv")
    assert run_import(shop, "--yes").exit_code == 0
    assert "Xk29dLq0Pz71W81mNv" not in written(shop)


def test_plain_rejects_an_unknown_variable_without_quoting_a_value(shop: Path) -> None:
    result = run_import(shop, "--plain", "LOG_IP=tulip")
    assert result.exit_code == 2 and "LOG_IP_VAR" in result.output and "tulip" not in result.output
    assert not (shop / "mesh/modules/app").exists()
