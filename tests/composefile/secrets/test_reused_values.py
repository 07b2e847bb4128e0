"""Equal values can be separate secrets, and messages do not quote possible values."""

from __future__ import annotations

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.read.load import load
from gitmesh.composefile.reconcile.carry_over import carry_over
from tests.composefile.drafts import (
    AnyImageRegistry,
    compose_text,
    draft_compose,
    draft_with_image,
    ledger_messages,
    template_mesh,
)

DB = "image: postgres:16, environment: {POSTGRES_USER: shop, POSTGRES_DB: shop, POSTGRES_PASSWORD: GMCANARY1}"
LOGIN = "DB_HOST: db, DB_PORT: 5432, DB_USER: shop, DB_NAME: shop, DB_PASSWORD: GMCANARY1"


@pytest.mark.parametrize("own", ["ADMIN_PASSWORD", "JWT_SECRET"])
@pytest.mark.parametrize("issued", ["SMTP_PASSWORD", "AWS_SECRET_ACCESS_KEY", "OPENAI_API_KEY"])
@pytest.mark.parametrize("order", [1, -1])
def test_externally_issued_secret_is_supplied_separately(folder, own, issued, order):
    lines = ", ".join(f"{each}: GMCANARY1" for each in (own, issued)[::order])
    requires = draft_compose(folder, compose_text(f"environment: {{{lines}}}")).module["requires"]
    sources = [requires[each.lower().replace("_", "-")].get("source") for each in (own, issued)]
    assert sources == [None, "operator"]


def test_only_the_variables_of_a_database_get_its_login(folder):
    others = "APP_NAME: shop, ADMIN_USER: shop, SMTP_PASSWORD: GMCANARY1"
    done = draft_compose(folder, compose_text(f"environment: {{{LOGIN}, {others}}}", db=DB))
    web = done.module["containers"]["web"]
    assert [web["env"][each] for each in ("APP_NAME", "ADMIN_USER")] == ["shop", "shop"]
    assert web["env"]["DB_NAME"] == "${database:database}"
    assert web["env-file"]["env"]["SMTP_PASSWORD"] == "${smtp-password:value}"


def test_password_in_an_external_url_is_not_generated(folder):
    done = draft_compose(
        folder, compose_text(f"environment: {{{LOGIN}, M: 'smtp://a:GMCANARY1@mx.net'}}", db=DB)
    )
    assert done.module["requires"]["db-password"]["source"] == "operator"


@pytest.mark.parametrize(
    "line",
    [
        "environment: ['DB_PASSWORD:GMCANARY']",
        "environment: ['DB_PASSWORD: GMCANARY']",
        "environment: ['DB_PASSWORD GMCANARY']",
        "environment: ['GMCANARYx!']",
        "environment: {'DB_PASSWORD=GMCANARY': }",
        "environment: {'DB_PASSWORD=GMCANARY': [a]}",
        "environment: {'A=GMCANARY': 1, 'A=GMCANARY': 2}",
        "'DB_PASSWORD=GMCANARY': 1",
        "labels: ['traefik.http.middlewares.a.basicauth.users:GMCANARY']",
        "labels: ['backup.password GMCANARY']",
        "logging: {options: {'token=GMCANARY': a}}",
        "deploy: {'token=GMCANARY': a}",
    ],
)
def test_a_value_that_slipped_into_a_name_is_not_shown(folder, line):
    assert "GMCANARY" not in repr(draft_compose(folder, compose_text(line))).upper()


def test_reimport_keeps_a_secret_whose_value_is_missing(folder):
    text = compose_text("environment: {ENCRYPTION_KEY: '${ENC_KEY}', SMTP_PASSWORD: '${MAIL_PW}'}")
    before = draft_compose(folder, text, __env=f"ENC_KEY={'a1' * 16}\nMAIL_PW=GMCANARY2\n")
    (folder / ".env").write_text("")
    now = draft_module(
        load([folder / "compose.yaml"]),
        "app",
        template_mesh().mesh,
        images=AnyImageRegistry(),
        image_errors={},
        before=before.as_previous,
    )
    assert carry_over(now, before.as_previous, before.module).module == before.module


def test_settings_copied_from_the_image_are_reported(folder):
    done = draft_with_image(
        folder, compose_text("""environment: {SMTP_PASSWORD: "a'b$$c"}"""), {"Cmd": ["run"]}
    )
    assert "copied from the image" in ledger_messages(done, Disposition.TAKEN)["web.entrypoint"]
    done = draft_compose(folder, "services: {web: {image: a/as-ann:1}}")
    assert "copied from the image" in ledger_messages(done, Disposition.TAKEN)["web.user"]


@pytest.mark.parametrize(
    "line",
    [
        "volumes: ['./a.yml:/etc/a.yml:ro']",
        "command: 'a --smtp-password GMCANARY1'",
        "command: 'a --smtp-password=GMCANARY1'",
    ],
)
def test_mail_password_in_a_file_or_command_is_not_generated(folder, line):
    text = compose_text(f"environment: {{JWT_SECRET: GMCANARY1}}, {line}")
    done = draft_compose(folder, text, a__yml="smtp_password: GMCANARY1\n")
    assert done.module["requires"]["jwt-secret"]["source"] == "operator"


@pytest.mark.parametrize("said", ["depends_on: ['%s']", "secrets: ['%s']", "ulimits: {'%s': 1}"])
def test_a_variable_under_another_key_is_not_shown(folder, said):
    assert "GMCANARY" not in repr(draft_compose(folder, compose_text(said % "PW=GMCANARY")))


@pytest.mark.parametrize(("value", "is_asked"), [("GMCANARY1", True), ("GMCANARY2", False)])
@pytest.mark.parametrize("name", ["ADMIN_PASSWORD", "ADMINPASS", "ADMINPASSWORD"])
def test_an_admin_with_the_password_of_the_database_is_asked_about(folder, name, value, is_asked):
    compose = compose_text(f"environment: {{{LOGIN}, {name}: {value}}}", db=f"{DB}, x-gitmesh: container")
    assert (
        f"{name} and DB_PASSWORD" in ledger_messages(draft_compose(folder, compose), Disposition.ASKS)
    ) == is_asked


def test_boolean_is_not_a_second_database(folder):
    done = draft_compose(folder, compose_text(f"environment: {{{LOGIN}, DB_BACKUP_DATABASE: 'true'}}", db=DB))
    assert "db" not in done.module["containers"]


def test_env_file_path_is_normalised(folder):
    (folder / "sub").mkdir()
    done = draft_compose(folder, compose_text("env_file: sub/../a.env"), a__env="A=1")
    assert not any(".." in each.at.file for each in done.ledger.entries)


@pytest.mark.parametrize(("own", "workdir"), [("/app", None), ("/srv", "/app")])
def test_default_working_directory_is_not_repeated(folder, own, workdir):
    done = draft_with_image(folder, compose_text("working_dir: /app"), {"WorkingDir": own})
    assert done.module["containers"]["web"].get("workdir") == workdir
