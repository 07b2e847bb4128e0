"""Equal values can be separate secrets, and messages do not quote possible values."""

from __future__ import annotations

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.draft import draft
from gitmesh.composefile.read.load import load
from gitmesh.composefile.reconcile.carry_over import carry_over
from tests.composefile.drafts import Everything, drafted, project, said, template, with_image

DB = "image: postgres:16, environment: {POSTGRES_USER: shop, POSTGRES_DB: shop, POSTGRES_PASSWORD: GMCANARY1}"
LOGIN = "DB_HOST: db, DB_PORT: 5432, DB_USER: shop, DB_NAME: shop, DB_PASSWORD: GMCANARY1"


@pytest.mark.parametrize("own", ["ADMIN_PASSWORD", "JWT_SECRET"])
@pytest.mark.parametrize("issued", ["SMTP_PASSWORD", "AWS_SECRET_ACCESS_KEY", "OPENAI_API_KEY"])
@pytest.mark.parametrize("order", [1, -1])
def test_what_others_issued_is_handed_over_apart(folder, own, issued, order):
    lines = ", ".join(f"{each}: GMCANARY1" for each in (own, issued)[::order])
    requires = drafted(folder, project(f"environment: {{{lines}}}")).module["requires"]
    sources = [requires[each.lower().replace("_", "-")].get("source") for each in (own, issued)]
    assert sources == [None, "operator"]


def test_only_the_variables_of_a_database_get_its_login(folder):
    others = "APP_NAME: shop, ADMIN_USER: shop, SMTP_PASSWORD: GMCANARY1"
    done = drafted(folder, project(f"environment: {{{LOGIN}, {others}}}", db=DB))
    web = done.module["containers"]["web"]
    assert [web["env"][each] for each in ("APP_NAME", "ADMIN_USER")] == ["shop", "shop"]
    assert web["env"]["DB_NAME"] == "${database:database}"
    assert web["env-file"]["env"]["SMTP_PASSWORD"] == "${smtp-password:value}"


def test_a_password_in_an_outside_address_is_never_drawn(folder):
    done = drafted(folder, project(f"environment: {{{LOGIN}, M: 'smtp://a:GMCANARY1@mx.net'}}", db=DB))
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
    assert "GMCANARY" not in repr(drafted(folder, project(line))).upper()


def test_a_secret_whose_value_is_gone_stays_what_it_was(folder):
    text = project("environment: {ENCRYPTION_KEY: '${ENC_KEY}', SMTP_PASSWORD: '${MAIL_PW}'}")
    before = drafted(folder, text, __env=f"ENC_KEY={'a1' * 16}\nMAIL_PW=GMCANARY2\n")
    (folder / ".env").write_text("")
    now = draft(load([folder / "compose.yaml"]), "app", template().mesh, Everything(), {}, before.remembered)
    assert carry_over(now, before.remembered, before.module).module == before.module


def test_what_is_copied_from_an_image_is_said(folder):
    done = with_image(folder, project("""environment: {SMTP_PASSWORD: "a'b$$c"}"""), {"Cmd": ["run"]})
    assert "copied from the image" in said(done, Disposition.TAKEN)["web.entrypoint"]
    done = drafted(folder, "services: {web: {image: a/as-ann:1}}")
    assert "copied from the image" in said(done, Disposition.TAKEN)["web.user"]


@pytest.mark.parametrize(
    "line",
    [
        "volumes: ['./a.yml:/etc/a.yml:ro']",
        "command: 'a --smtp-password GMCANARY1'",
        "command: 'a --smtp-password=GMCANARY1'",
    ],
)
def test_a_mail_password_in_a_file_or_command_is_never_drawn(folder, line):
    text = project(f"environment: {{JWT_SECRET: GMCANARY1}}, {line}")
    done = drafted(folder, text, a__yml="smtp_password: GMCANARY1\n")
    assert done.module["requires"]["jwt-secret"]["source"] == "operator"


@pytest.mark.parametrize("said", ["depends_on: ['%s']", "secrets: ['%s']", "ulimits: {'%s': 1}"])
def test_a_variable_under_another_key_is_not_shown(folder, said):
    assert "GMCANARY" not in repr(drafted(folder, project(said % "PW=GMCANARY")))


@pytest.mark.parametrize(("value", "is_asked"), [("GMCANARY1", True), ("GMCANARY2", False)])
@pytest.mark.parametrize("name", ["ADMIN_PASSWORD", "ADMINPASS", "ADMINPASSWORD"])
def test_an_admin_with_the_password_of_the_database_is_asked_about(folder, name, value, is_asked):
    compose = project(f"environment: {{{LOGIN}, {name}: {value}}}", db=f"{DB}, x-gitmesh: container")
    assert (f"{name} and DB_PASSWORD" in said(drafted(folder, compose), Disposition.ASKS)) == is_asked


def test_a_switch_is_no_second_database(folder):
    done = drafted(folder, project(f"environment: {{{LOGIN}, DB_BACKUP_DATABASE: 'true'}}", db=DB))
    assert "db" not in done.module["containers"]


def test_an_env_file_has_one_name_by_whatever_way_it_is_reached(folder):
    (folder / "sub").mkdir()
    done = drafted(folder, project("env_file: sub/../a.env"), a__env="A=1")
    assert not any(".." in each.at.file for each in done.account.entries)


@pytest.mark.parametrize(("own", "is_left"), [("/app", False), ("/srv", True)])
def test_the_folder_that_its_image_starts_in_anyway_is_not_left_out(folder, own, is_left):
    done = with_image(folder, project("working_dir: /app"), {"WorkingDir": own})
    assert ("web.working_dir" in said(done, Disposition.LEFT)) == is_left
