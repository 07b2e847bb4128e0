"""Logins in server configuration and commands, and the origin of their passwords."""

from __future__ import annotations

import json

import pytest

from gitmesh.composefile.emit.module_yaml import format_document
from tests.composefile.drafts import compose_text, draft_compose, replaces_marked_secrets, without_markers

MOUNTED = compose_text("volumes: ['./c:/c:ro']")


@pytest.mark.parametrize(
    "text",
    [
        "CREATE USER 'a'@'%' IDENTIFIED BY '«red tulip»';",
        "ALTER USER a IDENTIFIED WITH mysql_native_password BY '«tulip»';",
        "user a on >«tulip» ~* +@all",
        "  stats auth a:«tulip»",
        "user=a:«tulip»\nuser=www-data:www-data",
        "rootpw «tulip»\nmasterauth «rose»\nfastcgi_pass app",
        "'passwordsalt' => '«tulip»',",
        'secret = """\n«tulip»\n"""',
        '{"password":\n  "«tulip»"}',
        "token: >-\n  «tulip»",
        "echo 'a:«tulip»' | chpasswd",
        "htpasswd -bc /a ann «tulip»",
        "rabbitmqctl add_user ann «tulip»",
        "mc alias set a http://b:9000 ann «tulip»; mc mb a/c",
        'curl -H "X-Api-Key:«tulip»" x',
        "jdbc:oracle:thin:ann/«tulip»@x:1521/a",
        "a «glpat-tuliptuliptuliptulip» b",
    ],
)
def test_login_in_a_file_is_replaced(tmp_path, text):
    written = draft_compose(tmp_path, MOUNTED, c=without_markers(text)).module["containers"]["web"]["files"][
        "/c"
    ]
    assert replaces_marked_secrets(text, written.get("text", "")), written


@pytest.mark.parametrize(
    "keys",
    [
        "environment: {USER: 'ann;tulip'}",
        "environment: {SFTP_USERS: 'ann:tulip:1001 bob:tulip2:::up'}",
        "environment: {PLEX_CLAIM: claim-tuliptulip}",
        "environment: {MNEMONIC: red tulip}",
        "entrypoint: [a], command: 'ann:tulip:1001'",
        "entrypoint: [a], command: '-u ann;tulip'",
        "entrypoint: [mc, alias, set, a, 'http://b', ann, tulip]",
        "environment: {PASSWORD: tulips}, entrypoint: [a, tulips]",
        "environment: {PASSWORD: redtulips, START: 'login ann redtulips'}",
    ],
)
def test_login_in_a_variable_or_command_is_replaced(tmp_path, keys):
    done = draft_compose(tmp_path, compose_text(keys))
    assert b"tulip" not in format_document(done.module) and not done.leaked_secret_at


@pytest.mark.parametrize("word", ["password", "postgres", "webmail"])
def test_common_word_password_is_not_replaced_elsewhere(tmp_path, word):
    text = compose_text(f"environment: [PASSWORD={word}], entrypoint: [a, {word}]", b="image: a/webmail:1")
    assert draft_compose(tmp_path, text).module["containers"]["web"]["entrypoint"] == ["a", word]


@pytest.mark.parametrize("name", ["userlist.txt", "auth.txt", "secrets.yaml", ".netrc"])
def test_a_file_of_logins_is_handed_over_with_the_passwords_that_it_repeats(tmp_path, name):
    text = compose_text(f"volumes: ['./c:/{name}:ro'], environment: [PASSWORD=rose]")
    done = draft_compose(tmp_path, text, c="ann tulip\nbob rose\n")
    assert not done.files
    assert [done.module["requires"][each].get("source") for each in ("c", "password")] == ["operator"] * 2


@pytest.mark.parametrize(
    ("host", "source"), [("192.168.1.9", "operator"), ("a.net", "operator"), ("web", None)]
)
def test_external_password_is_not_generated(tmp_path, host, source):
    text = compose_text(f"volumes: ['./c:/c:ro'], environment: [{json.dumps(f'A=rtsp://a:${{PW}}@{host}')}]")
    requires = draft_compose(tmp_path, text, env="PW=rose", c=f"rtsp://a:tulip@{host}/b").module["requires"]
    secrets = [each for each in requires.values() if each.get("module") == "secret"]
    assert [each.get("source") for each in secrets] == [source, "operator"]


@pytest.mark.parametrize(
    "login", ["postgres://sync:GMCANARY2@db/app", "Host=db;User=sync;Password=GMCANARY2"]
)
def test_password_only_in_a_url_is_not_rotated(tmp_path_factory, login):
    folder = tmp_path_factory.mktemp("composefile")
    compose = compose_text("env_file: .env", db="image: postgres:16, env_file: .env")
    done = draft_compose(folder, compose, __env=f"POSTGRES_PASSWORD=GMCANARY1\nSTORAGE_URI={login}")
    secrets = [each for each in done.module["requires"].values() if each.get("module") == "secret"]
    assert len(secrets) == 2
    assert all(each.get("source") == "operator" or each.get("takes") == "first-start" for each in secrets)
