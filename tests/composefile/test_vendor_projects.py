"""Patterns in vendors' Compose files, and common mistakes in filling them in."""

from __future__ import annotations

import os
import subprocess

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.emit.module_yaml import format_document
from tests.composefile.drafts import (
    compose_text,
    draft_compose,
    draft_with_image,
    ledger_messages,
    refusals_for,
    settings_to_review,
)

NAMED = {"web.name": "app.example.org"}


@pytest.mark.parametrize(
    ("name", "value", "text"),
    [
        ("APPS", '{"id": "p", "secret": "GMCANARY-x"}', '{"id": "p", "secret": "${apps-secret:value}"}'),
        ("PASSWORD_HASH", "$$2a$$GMCANARY", "${password-hash:value}"),
    ],
)
def test_a_secret_that_no_env_file_can_hold_reaches_the_program(folder, name, value, text):
    compose = compose_text(f"environment: {{{name}: '{value}'}}")
    done = draft_with_image(folder, compose, {"Entrypoint": ["printenv"], "Cmd": [name]})
    assert b"GMCANARY" not in format_document(done.module)
    assert not ledger_messages(done, Disposition.LEFT)
    assert [each.split()[0] for each in refusals_for(done, values=NAMED)] == ["handed-missing"]
    web = done.module["containers"]["web"]
    assert web["env"] == {f"{name}_FILE": {"file": text}}
    (folder / "filled").write_text(value)
    env = {**os.environ, f"{name}_FILE": str(folder / "filled")}
    assert subprocess.check_output([*web["entrypoint"], *web["command"]], env=env, text=True) == f"{value}\n"
    assert (
        "`entrypoint`"
        in ledger_messages(draft_with_image(folder, compose, None), Disposition.LEFT)[
            f"web.environment.{name}"
        ]
    )


def test_a_one_shot_keeps_its_own_image_entrypoint_and_secrets(folder):
    waits = "depends_on: {m: {condition: service_completed_successfully}}"
    own = "image: a/tool:1, entrypoint: app up, environment: {SESSION_SECRET: GMCANARYx1}, shm_size: 1g"
    done = draft_compose(folder, compose_text(waits, m=own))
    job = done.module["jobs"]["m"]
    assert job["image"].startswith("docker.io/a/tool:1@") and job["entrypoint"] == ["app", "up"]
    assert job["env-file"]["env"] == {"SESSION_SECRET": "${session-secret:value}"}
    assert set(ledger_messages(done, Disposition.LEFT)) == {"m.shm_size"}


def test_ports_with_reduced_reach_need_review(folder):
    text = "services:\n  web: {image: a/b, ports: ['21115:21115', '21118:21118', '3479:3478/udp']}\n"
    done = draft_compose(folder, text + "  db: {image: mongo, ports: ['27017:27017']}\n")
    asked = "\n".join(each.message for each in done.ledger.with_outcome(Disposition.ASKS))
    assert "`reach: public, number: 3479`" in asked and "port 21115 serves HTTP" in asked
    assert "`mongo`" in asked and "reach" not in done.module["requires"]["mongo"]


def test_a_root_password_is_no_public_name(folder):
    done = draft_compose(
        folder, compose_text("environment: {ROOT_PASSWORD: GMCANARY.x, APP_URL: 'http://localhost'}")
    )
    assert not done.leaked_secret_at
    assert done.module["containers"]["web"]["env"] == {"APP_URL": "${web:url}"}


def test_an_empty_password_and_an_old_address_are_asked_about(folder):
    doubtful = "DB_PASSWD: '', TA_HOST: 192.0.2.1, ISSUER: 'http://127.0.0.1:4444'"
    done = draft_compose(
        folder, compose_text(f"environment: {{{doubtful}, SMTP_PASSWORD: '', HOST: 0.0.0.0, V: 1.2.3}}")
    )
    assert "web.environment.DB_PASSWD" in ledger_messages(done, Disposition.ASKS)
    assert settings_to_review(done) == "`TA_HOST`, `ISSUER`"


def test_only_invalid_env_lines_are_dropped(folder):
    env = 'A=1\nGMCANARY pasted\nGMCANARYab==\nK="GMCANARY\nM=${x\nB=2\nEMPTY=\n'
    done = draft_compose(folder, compose_text("env_file: .env"), __env=env)
    assert done.module["containers"]["web"]["env"] == {"A": "1", "B": "2", "EMPTY": ""}
    assert [each.at.line for each in done.ledger.with_outcome(Disposition.LEFT)] == [2, 3, 4, 5]
    assert "GMCANARY" not in repr(done)


def test_first_duplicate_key_wins(folder):
    done = draft_compose(folder, compose_text("environment: {A: 1}") + "  web: {image: c}\n")
    assert done.module["containers"]["web"]["env"] == {"A": "1"}
    [left] = done.ledger.with_outcome(Disposition.LEFT)
    assert left.at.line == 3 and "line 2" in left.message


@pytest.mark.parametrize(
    ("base", "web", "is_asked"),
    [
        ("", "", True),
        (", restart: always", "", False),
        (", expose: [9000]", "", False),
        ("", ", depends_on: [base]", False),
        ("", ", environment: {PEER: 'http://base:9000'}", False),
    ],
)
def test_unused_service_without_restart_needs_review(folder, base, web, is_asked):
    services = f"base: {{image: 'a/b:1'{base}}}, web: {{image: 'a/b:1', ports: ['80:80']{web}}}"
    done = draft_compose(folder, f"services: {{{services}}}")
    assert ("whenever it exits" in ledger_messages(done, Disposition.ASKS).get("base", "")) is is_asked
    assert "base" in done.module["containers"]


@pytest.mark.parametrize("files", [{"u": "shop"}, {"u": "other"}, {"u": ""}, {}], ids=str)
def test_user_name_in_a_secret_file_is_supplied_to_all(folder, files):
    """Zabbix does this. The value may also be the database's name, or be unavailable."""
    both = "environment: {POSTGRES_USER_FILE: /run/secrets/u, POSTGRES_DB: shop}, secrets: [u]"
    services = f"{{app: {{image: a, {both}}}, db: {{image: 'postgres:16', {both}}}}}"
    module = draft_compose(folder, f"services: {services}\nsecrets: {{u: {{file: ./u}}}}\n", **files).module
    assert module["requires"]["u"] == {"module": "secret", "source": "operator"}
    for each in module["containers"].values():
        assert each["env"]["POSTGRES_USER_FILE"] == {"file": "${u:value}"}


def test_password_pattern_is_a_setting(folder):
    module = draft_compose(
        folder, "services: {a: {image: a, environment: {PASSWORD_REGEX: '^.{5,}'}}}"
    ).module
    assert module["containers"]["a"]["env"] == {"PASSWORD_REGEX": "^.{5,}"}


def test_a_secret_that_is_known_by_its_form_alone_is_not_rotated(folder):
    """Dolibarr encrypts with its id."""
    env = "{INSTANCE_UNIQUE_ID: 84b5bc91fd3a4f1ab1c2d07e6a59c3e8, SESSION_SECRET: GMCANARY1}"
    requires = draft_compose(folder, f"services: {{a: {{image: a, environment: {env}}}}}").module["requires"]
    assert requires["instance-unique-id"]["takes"] == "never" and "takes" not in requires["session-secret"]


def test_the_secret_key_beside_a_public_one_is_half_of_a_pair(folder):
    env = "{A_PUBLIC_KEY: GMCANARY1, A_SECRET_KEY: GMCANARY2, B_SECRET_KEY: GMCANARY3}"
    requires = draft_compose(folder, f"services: {{a: {{image: a, environment: {env}}}}}").module["requires"]
    assert (requires["a-secret-key"].get("source"), requires["b-secret-key"].get("source")) == (
        "operator",
        None,
    )


def test_environment_secret_is_shared_by_all_its_uses(folder):
    app = "{image: a, environment: {URL: 'x://u:${DB_PASSWORD}@db/d'}}"
    db = "{image: b, environment: {PASSWORD_FILE: /run/secrets/pw}, secrets: [pw]}"
    text = f"services: {{app: {app}, db: {db}}}\nsecrets: {{pw: {{environment: DB_PASSWORD}}}}\n"
    done = draft_compose(folder, text, __env="DB_PASSWORD=GMCANARY1\n")
    (name,) = (name for name, each in done.module["requires"].items() if each.get("module") == "secret")
    assert all(f"${{{name}:value}}" in str(each) for each in done.module["containers"].values())
    assert "GMCANARY" not in str(done.module) and "secret has no value" not in str(
        ledger_messages(done, Disposition.ASKS)
    )
