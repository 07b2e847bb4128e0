"""Mounted files keep working and leak no secrets."""

from __future__ import annotations

from base64 import b64encode
from hashlib import sha384

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.emit.module_yaml import format_document
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import put
from tests.composefile.drafts import compose_text, draft_compose, ledger_messages, refusals_for

MOUNT = "volumes: ['./a.conf:/a.conf:ro']"


@pytest.mark.parametrize(
    "text",
    [
        "a:\n  - client_secret: >-\n      GMCANARY1\n      GMCANARY2\n    stays: 1",
        "password:\n  GMCANARY1\nstays: 1",
        "tokens:\n- GMCANARY1\n- 'GMCANARY2'\nstays: 1",
        "network_key:\n  - 201\n  - 17\nstays: 1",
        "network_key: [201, 17]\nstays: 1",
        'api_keys = [\n "GMCANARY1",\n "GMCANARY2"\n]\nstays = 1',
        "password:\n  stays: 1",
        '<add key="Password" value="GMCANARY1"/><stays/>',
        "mysqldump -uroot -pGMCANARY1 stays",
        "sshpass -p 'GMCANARY1' ssh -p stays",
        'mongosh -p \\"GMCANARY1\\" stays',
        "mosquitto_sub -p stays -P GMCANARY1",
    ],
)
def test_secret_separated_from_its_name_is_found(folder, text):
    done = draft_compose(folder, compose_text(MOUNT), a__conf=text)
    written = repr((done.module, done.files))
    assert "GMCANARY" not in written and "201" not in written and "stays" in written
    assert all("handed-missing" in each for each in refusals_for(done, values={"web.name": "a.example.net"}))


def test_a_password_behind_a_short_option_is_found_in_a_list_of_words(folder):
    done = draft_compose(folder, compose_text("healthcheck: {test: [CMD, mosquitto_sub, -P, GMCANARY1]}"))
    assert "GMCANARY" not in repr(done)


@pytest.mark.parametrize(("mode", "kept"), [(0o755, "0555"), (0o644, "0444"), (0o700, "0500")])
def test_file_with_a_secret_keeps_its_permissions(folder, mode, kept):
    (folder / "a.conf").touch()
    (folder / "a.conf").chmod(mode)
    done = draft_compose(
        folder, compose_text("", kv=f"image: redis, {MOUNT}"), a__conf="requirepass GMCANARY1"
    )
    kv = done.module["containers"]["kv"]
    assert (kv["files"]["/a.conf"]["mode"], kv["reads-as"]) == (kept, "999:999")


def test_file_uses_the_new_container_names(folder):
    text = compose_text(MOUNT, kv_store="image: redis, container_name: my_kv")
    done = draft_compose(
        folder, text, a__conf='to kv_store:80 http://my_kv;\n"kv_host": "my_kv", "user": "my_kv"'
    )
    assert done.files["a.conf"] == b'to kv-store:80 http://kv-store;\n"kv_host": "kv-store", "user": "my_kv"'
    assert "`my_kv`" in ledger_messages(done, Disposition.ASKS)["kv_store"]


@pytest.mark.parametrize("web", [MOUNT, "environment: {DB_PASS: GMCANARY1}"])
def test_secret_file_value_is_one_secret_everywhere(folder, web):
    db = "image: a/db, secrets: [db], environment: {PASSWORD_FILE: /run/secrets/db}"
    text = compose_text(web, db=db) + "secrets: {db: {file: db.txt}}"
    done = draft_compose(folder, text, db__txt="GMCANARY1\n", a__conf="password: GMCANARY1\nsay GMCANARY1")
    assert sum(each.get("module") == "secret" for each in done.module["requires"].values()) == 1
    assert "GMCANARY" not in repr(done)


def test_options_of_a_replaced_server_need_review(folder):
    web = f"environment: {{DB: 'postgres://postgres:GMCANARY1@db/postgres'}}, {MOUNT}"
    db = "image: postgres, command: -c fsync=off, environment: {POSTGRES_PASSWORD: GMCANARY1}"
    done = draft_compose(folder, compose_text(web, db=db), a__conf="db: 1")
    assert "without `command`" in ledger_messages(done, Disposition.ASKS)["db"]


def test_a_tmpfs_among_the_volumes_keeps_its_size(tmp_path):
    text = "services: {a: {image: a/b:1, volumes: [{type: tmpfs, target: /a, tmpfs: {size: 1g}}]}}"
    assert draft_compose(tmp_path, text).module["containers"]["a"]["tmpfs"] == {"/a": "1g"}


BODY = "\n".join(b64encode(sha384(bytes([each])).digest()).decode() for each in range(9))


@pytest.mark.parametrize(
    "text",
    [
        f"-----BEGIN CERTIFICATE-----\n{BODY}\n-----END CERTIFICATE-----\n" * 2,
        f"-----BEGIN PUBLIC KEY-----\n{BODY}\n-----END PUBLIC KEY-----\n",
        f"ssh-rsa AAAA{''.join(BODY.split())}== ann@laptop\n",
    ],
    ids=["certificates", "key", "ssh"],
)
def test_a_certificate_or_a_public_key_is_copied_whole(folder, text):
    compose = f"services: {{app: {{image: a/b:1, restart: always, {MOUNT}}}}}"
    done = draft_compose(folder, compose, a__conf=text)
    assert done.files == {"a.conf": text.encode()} and "app.volumes" not in ledger_messages(
        done, Disposition.ASKS
    )
    beside = draft_compose(folder, compose, a__conf=f"{text}Xk29dLq0PzW81mNv\n")
    assert "token" in beside.module["requires"] and "Xk29" not in repr(beside)


@pytest.mark.parametrize(
    ("name", "file"), [("KEY_FILENAME", "dev_key"), ("TLS_KEY", "dev_1.key"), ("CERT", "dev_cert.pem")]
)
def test_key_file_name_is_not_a_secret(folder, name, file):
    compose = f"services: {{app: {{image: a/b:1, env_file: .env, volumes: ['./a.conf:/c/{file}:ro']}}}}"
    done = draft_compose(folder, compose, a__conf="a b\n", __env=f"{name}={file}\n")
    assert done.module["containers"]["app"]["env"] == {name: file} and not done.leaked_secret_at


def test_a_key_that_two_services_mount_is_handed_over_once(tmp_path):
    service = "{image: a/b:1, volumes: ['./token:/run/secrets/token:ro']}"
    done = draft_compose(tmp_path, f"services: {{a: {service}, b: {service}}}", token="tulip")
    assert [name for name, each in done.module["requires"].items() if "source" in each] == ["token"]
    assert done.module["containers"]["a"]["files"] == done.module["containers"]["b"]["files"]


@pytest.mark.parametrize("mount", ["/data:./data", "/data:data"])
def test_a_reversed_mount_is_left_out(tmp_path, mount):
    done = draft_compose(tmp_path, f"services: {{a: {{image: a/b:1, volumes: ['{mount}']}}}}")
    assert "mounts" not in done.module["containers"]["a"]
    assert any("must come second" in each.message for each in done.ledger.with_outcome(Disposition.LEFT))


@pytest.mark.parametrize("rest", ["\texit;\n", "a = 1 \n  \nb = 2\n", "\t\n", "b\n  "])
def test_a_file_with_tabs_or_blanks_keeps_its_lines_in_a_module_that_can_be_edited(folder, rest):
    done = draft_compose(
        folder, compose_text(MOUNT), a__conf="port = 1\n" * 9 + f"password = GMCANARY1\n{rest}"
    )
    blob = format_document(done.module)
    assert b" port = 1\n" in blob
    assert read("a", put(blob, ["about"], "Other.")) == (done.module | {"about": "Other."}, [])


def test_the_name_of_a_variable_of_php_is_not_taken_for_a_secret(folder):
    done = draft_compose(
        folder, compose_text(MOUNT), a__conf="<?php\n$wgEnotifUserTalk = false;\n$wgDBssl = false;\n"
    )
    assert not any(
        "may contain a secret" in each.message for each in done.ledger.with_outcome(Disposition.ASKS)
    )
