"""The vault does not generate values that an external server expects or that may be settings."""

from __future__ import annotations

import pytest

from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.read.load import load
from tests.composefile.drafts import AnyImageRegistry, compose_text, draft_compose, template_mesh

MOUNTED = compose_text("volumes: ['./c:/c:ro']")


def made(of) -> list[str]:
    secrets = {name: each for name, each in of.module["requires"].items() if each.get("module") == "secret"}
    assert secrets
    return [name for name, each in secrets.items() if "source" not in each]


@pytest.mark.parametrize(
    "text",
    [
        "[mail]\nhost = smtp.example.net\npassword = GMCANARY1\n[ldap]\nbind_password = GMCANARY1\n",
        "<?php $wgSMTP = ['host' => 'ssl://smtp.example.net', 'password' => 'GMCANARY1'];",
        "storage:\n  access_key: GMCANARY1\n  secret_key: GMCANARY2\n",
    ],
)
def test_what_only_a_mounted_file_has_is_handed_over(folder, text):
    assert not made(draft_compose(folder, MOUNTED, c=text))


def test_a_file_does_not_change_who_makes_the_secret_of_a_variable(folder):
    text = compose_text("volumes: ['./c:/c:ro'], environment: {S3_SECRET: rose, JWT_SECRET: GMCANARY2}")
    assert made(draft_compose(folder, text, c="secret: rose\ntoken: GMCANARY2\n")) == ["jwt-secret"]


@pytest.mark.parametrize(
    "variables",
    [
        "DB_HOST: db.example.net, DB_PASSWORD: GMCANARY1",
        "DB_HOST: db.example.net, DB_PASSWORD: '${GIVEN_BY_THE_SHELL}'",
        "DB_HOST: 192.168.1.5, MYSQL_ROOT_PASSWORD: GMCANARY1",
        "PGHOST: db.example.net, PGPASSWORD: GMCANARY1",
        "DATASOURCE_URL: 'jdbc:postgresql://db.example.net/web', DATASOURCE_PASSWORD: GMCANARY1",
        "UNIFI_URL: 'https://wifi.example.net', UNIFI_PASS: GMCANARY1",
        "MQTT_HOST: 192.168.1.4, MQTT_PW: GMCANARY1",
        "INFLUX_TOKEN: GMCANARY1",
        "ONLYOFFICE_URL: 'https://office.example.net', ONLYOFFICE_JWT_SECRET: GMCANARY1",
        "MEILI_HOST: 'http://192.168.1.4:7700', MEILI_MASTER_KEY: GMCANARY1",
        "PASSWORD_DEFAULT: pbkdf2",
        "PASSWORD_PROD: p@ss.word",
    ],
)
def test_a_password_for_a_host_outside_or_a_possible_setting_is_handed_over(folder, variables):
    assert not made(draft_compose(folder, compose_text(f"environment: {{{variables}}}")))


def test_a_first_user_and_a_server_of_the_project_get_theirs_from_the_vault(folder):
    text = """services:
  web:
    image: x/web
    environment:
      {WEB_URL: 'https://a.example.org', WEB_ADMIN_PASSWORD: GMCANARY1, SECRET_KEY_BASE: GMCANARY2,
       REDIS_HOST: redis, REDIS_PASSWORD: GMCANARY3}
  redis: {image: redis, command: redis-server --requirepass GMCANARY3}
"""
    assert made(draft_compose(folder, text)) == ["web-admin-password", "secret-key-base", "redis-password"]


@pytest.mark.parametrize(
    ("image", "variables"),
    [
        ("woodpeckerci/woodpecker-agent", "WOODPECKER_AGENT_SECRET: GMCANARY1"),
        ("drone/drone-runner-docker", "DRONE_RPC_HOST: ci.example.net, DRONE_RPC_SECRET: GMCANARY1"),
        ("gitea/act_runner", "GITEA_RUNNER_REGISTRATION_TOKEN: GMCANARY1"),
    ],
)
def test_what_a_worker_alone_has_is_for_a_server_elsewhere(folder, image, variables):
    worker = f"services:\n  ci: {{image: {image}, environment: {{{variables}}}}}\n"
    assert not made(draft_compose(folder, worker))
    assert made(
        draft_compose(folder, f"{worker}  web: {{image: x/web, command: serve --secret GMCANARY1}}\n")
    )


@pytest.mark.parametrize("start", ["WEB", "NEXTAUTH", "APP", "BETTER_AUTH"])
def test_the_address_of_the_application_itself_is_no_host_outside(folder, start):
    variables = f"{start}_URL: 'https://a.example.org', {start}_SECRET: GMCANARY1, {start}_TOKEN: GMCANARY2"
    assert len(made(draft_compose(folder, compose_text(f"environment: {{{variables}}}")))) == 2


def test_the_sender_of_mail_about_passwords_stays(folder):
    text = compose_text("volumes: ['./c:/c:ro'], environment: {PASSWORD_RESET_FROM: no@example.org}")
    done = draft_compose(folder, text, c='<?php\n$wgPasswordSender = "wiki@example.org";\n')
    assert done.module["containers"]["web"]["env"] == {"PASSWORD_RESET_FROM": "no@example.org"}
    assert b"wiki@example.org" in b"".join(done.files.values())


def test_what_the_vault_has_made_since_the_last_import_stays_its_own(folder):
    text = compose_text(
        "volumes: ['./c:/c:ro'], environment: {DB_HOST: a.example.net, DB_PASSWORD: GMCANARY1}"
    )
    before = draft_compose(folder, text, c="secret_key: GMCANARY2\n").as_previous
    for each in before["requires"].values():
        each.pop("source", None)
    again = draft_module(
        load([folder / "compose.yaml"]), "app", template_mesh().mesh, images=AnyImageRegistry(), before=before
    )
    assert made(again) == ["db-password", "secret-key"]
