"""In mounted files, only whole literals become secrets. Uncertain code is kept and reported."""

from __future__ import annotations

import json

import pytest

from gitmesh.composefile.common.ledger import Disposition
from tests.composefile.drafts import compose_text, draft_compose, replaces_marked_secrets, without_markers


def import_mounted_file(folder, name, text):
    """Return the imported file, the questions about its lines, and the draft."""
    web = f"environment: {{DB_PASSWORD: GMCANARY1}}, volumes: ['./{name}:/{name}:ro']"
    done = draft_compose(folder, compose_text(web), **{name: text})
    file = done.module["containers"]["web"]["files"][f"/{name}"]
    written = file["text"].replace("$${", "${") if "text" in file else done.files[file["from"]].decode()
    return (
        written,
        [each for each in done.ledger.with_outcome(Disposition.ASKS) if "in plain text" in each.message],
        done,
    )


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.sh", 'test -n "${DB_PASSWORD:-}" || exit 1'),
        ("a.sh", ': "${DB_PASSWORD:?must be set}"'),
        ("a.yaml", "password: !secret mqtt_password"),
        ("a.yaml", "api_key: !env_var KEY"),
        ("a.yaml", "api_key: os.environ/OPENAI_API_KEY"),
        ("a.py", 'SECRET_KEY = os.environ["SECRET_KEY"]'),
        ("a.py", "PASSWORD = os.getenv('DB_PASSWORD', '')"),
        ("a.js", "module.exports = {\n  password: process.env.DB_PASSWORD,\n}"),
        ("a.rb", "secret_key = ENV['SECRET_KEY']"),
    ],
)
def test_secret_reference_is_kept_without_review(folder, name, text):
    written, asked, done = import_mounted_file(folder, name, text)
    assert (written, asked) == (text, [])
    assert [key for key, each in done.module["requires"].items() if "secret" in each.values()] == [
        "db-password"
    ]


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.sh", "API_KEY=`cat /k`"),
        ("a.sh", "PASSWORD=${ADMIN_PASSWORD:-tulip}"),
        ("a.sh", 'TOKEN="tulip-$HOST"'),
        ("a.sh", "TOKEN=tulip$HOST"),
        ("a.sh", 'read -p "Password: " word; echo "ok"'),
        ("a.sh", 'echo "Token: missing"'),
        ("a.py", "PASSWORD = os.getenv('X', 'tulip')"),
        ("a.py", "connect(password=given, port=1)"),
        ("a.py", "if password == other: pass"),
        ("a.py", 'SECRET = "tulip" + rest'),
        ("a.py", 'URL = f"postgres://a:{word}@db/a"'),
        ("a.py", 'URL = "postgres://a:%s@db/a" % word'),
        ("a.php", "$password = 'tulip' . $rest;"),
        ("a.js", "const token = await fetchToken();"),
        ("a.lua", "local secret = ngx.var.secret"),
        ("a.yaml", "password: &shared tulip"),
        ("a.yaml", "password: *shared"),
        ("a.yaml", "password: tulip\n  rose"),
        ("a.yaml", "password: pre-{{ word }}"),
        ("a.yaml", "api_key_env: OPENAI_API_KEY"),
        ("a.conf", "password = red tulip"),
        ("a.conf", "password = settings.password"),
        ("run", "#!/usr/bin/env python3\npassword = word"),
    ],
)
def test_partial_literal_is_kept_and_reported_by_line(folder, name, text):
    written, asked, done = import_mounted_file(folder, name, text)
    assert written == text
    assert [each.about for each in asked] == ["web.volumes"]
    assert f"line {1 + text.startswith('#!')} of /{name}" in asked[0].message
    assert "tulip" not in repr(done.ledger)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.sh", "export TOKEN=«tulip»; PGPASSWORD='«ro$e»' psql"),
        ("a.sh", "P=${DB_PASSWORD:-«GMCANARY1»}"),
        ("a.py", "PASSWORD = os.getenv('DB_PASSWORD','«GMCANARY1»')"),
        ("a.py", "SECRET = os.getenv('X','«a1b2c3d4e5f6g7h8i9»')"),
        ("a.py", 'connect(password="«tulip»", url="postgres://a:«rose»@db/a")'),
        ("a.json", '{"password": "«tulip»", "db": "Host=a;Password=«rose»;Port=1"}'),
        ("a.yaml", "a: {password: «tulip», b: 1}\r\nsecret: «ro(se» # why\r\n"),
        ("a.ini", "[a]\npassword = «red tulip»\n"),
        ("a.toml", 'token = "«tulip»" # why'),
        ("a.php", "$password = '«tulip»'; // why"),
    ],
)
def test_a_whole_literal_and_a_known_value_become_secrets(folder, name, text):
    written, _, _ = import_mounted_file(folder, name, without_markers(text))
    assert replaces_marked_secrets(text, written), written


def test_inline_config_is_treated_like_a_file(folder):
    configs = json.dumps({"c": {"content": "password: !secret a\ntoken: GMCANARY1\n"}})
    done = draft_compose(folder, f"{compose_text('configs: [c]')}\nconfigs: {configs}")
    assert done.module["containers"]["web"]["files"]["/c"] == "password: !secret a\ntoken: ${token:value}\n"


def test_a_password_in_a_comment_is_dropped(folder):
    written, asked, _ = import_mounted_file(
        folder, "a.ini", "# password = GMCANARY2\n;token = GMCANARY3\na = 1\n"
    )
    assert (written, asked) == ("# password = ...\n;token = ...\na = 1\n", [])
