"""The vault does not generate values that an external server expects or that may be settings."""

from __future__ import annotations

import pytest

from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.read.load import load
from tests.composefile.drafts import AnyImageRegistry, compose_text, draft_compose, template_mesh

MOUNTED = compose_text("volumes: ['./c:/c:ro']")


def generated_secrets(of) -> list[str]:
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
def test_secret_found_only_in_a_mounted_file_is_supplied(folder, text):
    assert not generated_secrets(draft_compose(folder, MOUNTED, c=text))


def test_file_does_not_change_the_origin_of_a_secret(folder):
    text = compose_text("volumes: ['./c:/c:ro'], environment: {S3_SECRET: rose, JWT_SECRET: GMCANARY2}")
    assert generated_secrets(draft_compose(folder, text, c="secret: rose\ntoken: GMCANARY2\n")) == [
        "jwt-secret"
    ]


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
def test_external_or_uncertain_password_is_supplied(folder, variables):
    assert not generated_secrets(draft_compose(folder, compose_text(f"environment: {{{variables}}}")))


def test_initial_user_and_own_server_get_generated_passwords(folder):
    text = """services:
  web:
    image: x/web
    environment:
      {WEB_URL: 'https://a.example.org', WEB_ADMIN_PASSWORD: GMCANARY1, SECRET_KEY_BASE: GMCANARY2,
       REDIS_HOST: redis, REDIS_PASSWORD: GMCANARY3}
  redis: {image: redis, command: redis-server --requirepass GMCANARY3}
"""
    assert generated_secrets(draft_compose(folder, text)) == [
        "web-admin-password",
        "secret-key-base",
        "redis-password",
    ]


@pytest.mark.parametrize(
    ("image", "variables"),
    [
        ("woodpeckerci/woodpecker-agent", "WOODPECKER_AGENT_SECRET: GMCANARY1"),
        ("drone/drone-runner-docker", "DRONE_RPC_HOST: ci.example.net, DRONE_RPC_SECRET: GMCANARY1"),
        ("gitea/act_runner", "GITEA_RUNNER_REGISTRATION_TOKEN: GMCANARY1"),
    ],
)
def test_worker_only_password_is_external(folder, image, variables):
    worker = f"services:\n  ci: {{image: {image}, environment: {{{variables}}}}}\n"
    assert not generated_secrets(draft_compose(folder, worker))
    assert generated_secrets(
        draft_compose(folder, f"{worker}  web: {{image: x/web, command: serve --secret GMCANARY1}}\n")
    )


@pytest.mark.parametrize("start", ["WEB", "NEXTAUTH", "APP", "BETTER_AUTH"])
def test_own_address_is_not_an_external_host(folder, start):
    variables = f"{start}_URL: 'https://a.example.org', {start}_SECRET: GMCANARY1, {start}_TOKEN: GMCANARY2"
    assert len(generated_secrets(draft_compose(folder, compose_text(f"environment: {{{variables}}}")))) == 2


def test_password_mail_sender_is_not_a_secret(folder):
    text = compose_text("volumes: ['./c:/c:ro'], environment: {PASSWORD_RESET_FROM: no@example.org}")
    done = draft_compose(folder, text, c='<?php\n$wgPasswordSender = "wiki@example.org";\n')
    assert done.module["containers"]["web"]["env"] == {"PASSWORD_RESET_FROM": "no@example.org"}
    assert b"wiki@example.org" in b"".join(done.files.values())


def test_reimport_keeps_generated_secrets_generated(folder):
    text = compose_text(
        "volumes: ['./c:/c:ro'], environment: {DB_HOST: a.example.net, DB_PASSWORD: GMCANARY1}"
    )
    before = draft_compose(folder, text, c="secret_key: GMCANARY2\n").as_previous
    for each in before["requires"].values():
        each.pop("source", None)
    again = draft_module(
        load([folder / "compose.yaml"]), "app", template_mesh().mesh, images=AnyImageRegistry(), before=before
    )
    assert generated_secrets(again) == ["db-password", "secret-key"]
