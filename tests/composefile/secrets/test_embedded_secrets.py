"""Secrets inside longer texts are replaced whole, and the surrounding text is kept."""

from __future__ import annotations

import json
from subprocess import check_output

import pytest

from gitmesh.composefile.common.ledger import Disposition
from tests.composefile.drafts import (
    compose_text,
    draft_compose,
    ledger_messages,
    replaces_marked_secrets,
    without_markers,
)


@pytest.mark.parametrize(
    "line",
    [
        "A=Host=x;Password=«tulip»;Pooling=true",
        "A=jdbc:postgresql://x/a?user=a&password=«tulip»&ssl=true",
        "A=-Xmx1g -Dspring.datasource.password=«tulip»",
        "A=--api-key=«tulip» --password '«red tulip»'",
        "A=https://discord.com/api/webhooks/«123/tulip»",
        "A=telegram://«1:tulip@telegram» gotify://«example.org/rose»",
        "A=https://«tulip_tulip_tulip»@example.org/a",
        "A=u:«tulip»@tcp(x:3306)/a",
        "A=smtp://a@example.org:«tulip»@example.org",
        "A=postgres://a:«tu/lip»@x/a",
        "A=curl -u a:«tulip» -H Authorization: Bearer «rose»",
        'A=port: 1\nhmac_key: "«tulip»"\n',
        "USERS=a:«tulip»,b:«rose»",
        "NEO4J_AUTH=neo4j/«tulip»",
        "ADMIN_PW=«tulip»",
        "EMAIL_PASS=«tulip»",
        "SNMP_COMMUNITY=«tulip»",
        "VNC_PASSWORD=«123456»",
        "SECRET_KEY=«/tu+lip=»",
    ],
)
def test_secret_in_a_variable_is_replaced(tmp_path, line):
    name, _, text = line.partition("=")
    web = draft_compose(tmp_path, compose_text(f"environment: [{json.dumps(without_markers(line))}]")).module[
        "containers"
    ]["web"]
    written = web["env-file"]["env"][name] if "env-file" in web else web["env"][f"{name}_FILE"]["file"]
    assert replaces_marked_secrets(text, written), written


SETTINGS = """\
password: "«red tulip»"
secret: «a#b c» # why
token = «aster»
password=«a&b,c#d»
ALTER USER a WITH PASSWORD :'given';
requirepass «rose»
'password' => '«lily»',
define('DB_PASSWORD', '«iris»');
$password = '«daisy»';
<ApiKey>«poppy»</ApiKey>
<entry key='database.password'>«peony»</entry>
ann:«$apr1$salt$abcdefghijklmn»
password_file: /etc/a
proxy_pass http://x:80/a@b;
"""


@pytest.mark.parametrize("mount", ["volumes: ['./c:/c:ro']", "configs: [c]"])
def test_secrets_in_a_file_are_replaced(tmp_path, mount):
    configs = json.dumps({"c": {"content": without_markers(SETTINGS).replace("$", "$$")}})
    done = draft_compose(tmp_path, f"{compose_text(mount)}\nconfigs: {configs}", c=without_markers(SETTINGS))
    written = done.module["containers"]["web"]["files"]["/c"]
    assert replaces_marked_secrets(SETTINGS, written if isinstance(written, str) else written["text"]), (
        written
    )


def test_a_file_that_is_a_password_is_handed_over(tmp_path):
    done = draft_compose(
        tmp_path, compose_text("volumes: ['./c:/c:ro'], environment: [PASSWORD_FILE=/c]"), c="tulip\n"
    )
    assert not done.files and done.module["requires"]["c"]["source"] == "operator"


def test_a_granted_secret_reaches_each_service_and_its_old_value_is_asked_about(tmp_path):
    text = compose_text("secrets: [c]", worker="image: a/b:1, secrets: [c]")
    done = draft_compose(tmp_path, text + "\nsecrets: {c: {file: c}}", c="tulip")
    assert all("/run/secrets/c" in each["files"] for each in done.module["containers"].values())
    assert "source: operator" in ledger_messages(done, Disposition.ASKS)["c"]


@pytest.mark.parametrize(
    "word", ["'tulip-12'", '"tulip-12"', "tulip-12", '"it\'s tulip-12"', "'a tulip-12 b'"]
)
def test_a_script_reads_its_secret_in_any_quotes(tmp_path, word):
    command = ["sh", "-c", f"echo {word}"]
    done = draft_compose(
        tmp_path, compose_text(f"environment: [PASSWORD=tulip-12], command: {json.dumps(command)}")
    )
    written = [each.replace("$${", "${") for each in done.module["containers"]["web"]["command"]]
    assert check_output(written, env={"PASSWORD": "rose"}) == check_output(command).replace(
        b"tulip-12", b"rose"
    )


def test_random_key_in_a_file_keeps_its_value(tmp_path):
    done = draft_compose(
        tmp_path, compose_text("volumes: ['./c:/c:ro']"), c="encryption_key: a1b2c3d4e5f6g7h8i9\n"
    )
    assert done.module["requires"]["encryption-key"]["source"] == "operator"
