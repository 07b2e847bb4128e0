"""Uncertain secrets, access restrictions and one-off services produce questions."""

from __future__ import annotations

import re

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.emit.module_yaml import format_document
from tests.composefile.drafts import (
    compose_text,
    draft_compose,
    ledger_messages,
    refusals_for,
    settings_to_review,
)


def draft_with_mounted_file(folder, file, text):
    return draft_compose(
        folder, compose_text(f"volumes: ['./{file}:/{file}:ro']"), **{file.replace(".", "__"): text}
    )


@pytest.mark.parametrize(
    "keys",
    [
        "env_file: .env",
        "environment: [DOOR]",
        "environment: ['A=x${DOOR}']",
        "command: [run, '${DOOR}']",
        "healthcheck: {test: 'knock $DOOR'}",
        "volumes: ['./app.conf:/app.conf:ro'], environment: [DOOR]",
    ],
)
@pytest.mark.parametrize("value", ["GMCANARYsesame", "GMCANARY and more", "https://a.org/push/GMCANARY1"])
def test_env_file_values_stay_out_of_the_module(folder, keys, value):
    done = draft_compose(folder, compose_text(keys), __env=f"DOOR={value}", app__conf=f"say {value}")
    assert "GMCANARY" not in repr(done)
    assert done.module["requires"]["door"] == {"module": "secret", "source": "operator"}
    assert "may be a secret" in ledger_messages(done, Disposition.ASKS)["DOOR"]


@pytest.mark.parametrize(
    "line",
    [
        "DOOR: GMCANARY-s3same",
        "SIM_PIN: 4711",
        "WLAN: GMCANARYs!x",
        "HEADER_VALUE: my-password123",
        "TSIG_SECRET_ZONE: sesame",
    ],
)
def test_password_like_literal_stays_out_of_the_module(folder, line):
    done = draft_compose(folder, compose_text(f"environment: {{{line}}}"))
    assert line.split()[1].encode() not in format_document(done.module)


def test_plain_settings_are_written(folder):
    lines = (
        "A=true B=8080 C=/data D=ada@a.org E=10.0.0.0/8,::1 F=web:80 G=https://a.org/api/v1 LOG_LEVEL=loud"
    )
    done = draft_compose(
        folder, compose_text("env_file: .env, environment: {H: fast}"), __env=lines.replace(" ", "\n")
    )
    assert len(done.module["containers"]["web"]["env"]) == 9


@pytest.mark.parametrize(
    ("line", "is_plain"),
    [
        ("TRAEFIK_ENTRYPOINT=websecure", True),
        ("ENTRYPOINTS=web,websecure", True),
        ("TRAEFIK_CERTRESOLVER=letsencrypt", True),
        ("TRAEFIK_MIDDLEWARES=secure-headers@file", True),
        ("FILESYSTEM_DISK=local_public", True),
        ("DOOR=websecure", False),
        ("TRAEFIK_ENTRYPOINT=GMCANARY7x", False),
        ("PASSWORD_STORE=sesame", False),
    ],
)
def test_ordinary_word_is_plain_if_its_variable_selects_something(folder, line, is_plain):
    done = draft_compose(folder, compose_text("env_file: .env"), __env=line)
    assert (line.partition("=")[2].encode() in format_document(done.module)) is is_plain
    assert any(each.get("module") == "secret" for each in done.module["requires"].values()) is not is_plain


@pytest.mark.parametrize(
    ("volumes", "is_asked"),
    [
        ("'/mnt/storage/documents/app:/media'", True),
        ("'/home/ada/paperless:/media'", True),
        ("'/mnt/storage/documents/app:/copy:ro', '/mnt/storage/documents/app:/media'", True),
        ("'/mnt/storage/documents/app:/media:ro'", False),
        ("'/var/run/docker.sock:/var/run/docker.sock'", False),
    ],
)
def test_writable_host_path_is_reported_as_having_no_backups(folder, volumes, is_asked):
    done = draft_compose(folder, compose_text(f"volumes: [{volumes}]"))
    asked = [each.about for each in done.ledger.with_outcome(Disposition.ASKS) if not each.answers]
    assert asked.count("web.volumes") == is_asked
    if is_asked:  # the suggested edit keeps the path
        (name,) = done.assignment["place"]
        done.module["requires"][name] = {"host": "directory"}
        assert refusals_for(done, values={"web.name": "app.example.org"}) == []


def test_laravel_options_are_settings(folder):
    done = draft_compose(
        folder, compose_text("env_file: .env"), __env="LOG_CHANNEL=daily\nQUEUE_CONNECTION=sync\n"
    )
    assert done.module["containers"]["web"]["env"] == {"LOG_CHANNEL": "daily", "QUEUE_CONNECTION": "sync"}


def test_number_named_as_a_quantity_is_a_setting(folder):
    lines = "RETENTION_AUDIT=1209600 APP_RUNTIMES=node-22,php-8.3 DB_DOOR=1209601 TTL_DOOR=sesame"
    done = draft_compose(folder, compose_text("env_file: .env"), __env=lines.replace(" ", "\n"))
    assert done.module["containers"]["web"]["env"].keys() == {"RETENTION_AUDIT", "APP_RUNTIMES"}


def test_suspected_secret_used_as_a_tag_does_not_block_import(folder):
    done = draft_compose(folder, "services: {web: {image: 'a/b:$X', env_file: .env}}", __env="X=nightly-7b")
    assert not done.leaked_secret_at and "x" not in done.module["requires"]


@pytest.mark.parametrize("address", ["127.0.0.1", "192.168.1.5", "[::1]", "${LAN}"])
def test_port_bound_to_an_address_is_private_by_default(folder, address):
    ports = [f"{address}:8080:80", f"{address}:53:53"]
    done = draft_compose(folder, f"services: {{web: {{image: a/b:1, ports: {ports}}}}}")
    assert done.module["requires"]["web"]["optional"]
    assert done.module["requires"]["dns"].get("reach") != "public"
    assert "--use web" in [each.command for each in done.ledger.with_outcome(Disposition.ASKS)]
    assert refusals_for(done) == refusals_for(done, uses=["web"], values={"web.name": "a.example.net"}) == []


def test_lone_store_is_private_by_default(folder):
    done = draft_compose(folder, "services: {minio: {image: minio/minio, ports: ['9000:9000']}}")
    assert done.module["requires"]["web"]["optional"]


RULE = "traefik.http.routers.a.rule=Host(`a.example.net`)"


@pytest.mark.parametrize(
    ("keys", "is_asked"),
    [
        ("expose: [80]", True),
        ("ports: ['8080:80']", True),
        ("ports: ['53:53/udp', '53:53']", True),
        ("ports: ['127.0.0.1:80:80'], environment: {BASE_URL: 'https://a.example.net'}", True),
        ("environment: {VIRTUAL_HOST: a.lan}", True),
        (f"labels: ['{RULE}', traefik.http.routers.a.entrypoints=lan]", True),
        (f"labels: ['{RULE}', traefik.enable=false]", True),
        (f"labels: ['{RULE}', traefik.http.routers.a.entrypoints=websecure]", False),
    ],
)
def test_public_access_needs_review_unless_already_proxied(folder, keys, is_asked):
    done = draft_compose(folder, f"services: {{web: {{image: a/b:1, {keys}}}}}")
    assert any("public" in each.message for each in done.ledger.with_outcome(Disposition.ASKS)) == is_asked


def test_one_off_service_without_dependents_is_a_job(folder):
    text = compose_text(
        "restart: always",
        seed="image: a/c:1, command: 'curl http://web/seed'",
        own="image: a/c:1, restart: 'no', command: chown 1 /data",
        load="image: a/c:1, restart: 'no'",
        setup="image: a/c:1, ports: [9000]",
    )
    done = draft_compose(folder, text)
    assert {name: job.get("after") for name, job in done.module["jobs"].items()} == {
        "seed": ["web"],
        "own": None,
    }
    assert ledger_messages(done, Disposition.ASKS).keys() >= {"seed", "own", "load", "setup"}
    assert refusals_for(done, values={"web.name": "a.example.net"}) == []


@pytest.mark.parametrize(
    "line",
    ["    user: a: b", '    user: "a', "\tuser: a", "   user: a", " user: a", "    user: [a", "    user: *a"],
)
def test_broken_yaml_does_not_affect_other_services(folder, line):
    text = "services:\n  a:\n    image: &i a/b:1\n"
    text += f'  b:\n    image: "b"\n{line}\n  c:\n    image: *i\n    user: "1"\n'
    done = draft_compose(folder, text)
    assert list(done.module["containers"]) == ["a", "b", "c"]
    (left,) = done.ledger.with_outcome(Disposition.LEFT)
    assert left.at.line == 6 and "`b.user`" in left.message


@pytest.mark.parametrize(
    ("line", "left"),
    [
        ("    user: a: b", "user"),
        ('    user: "a', "user"),
        ("\tuser: a", "user"),
        ("    ports:\n\t- 1", "ports"),
    ],
)
def test_broken_yaml_drops_only_its_key(folder, line, left):
    done = draft_compose(folder, f'services:\n  a:\n    image: a/b:1\n{line}\n    command: "c"\n')
    assert done.module["containers"]["a"]["command"] == ["c"]
    (entry,) = done.ledger.with_outcome(Disposition.LEFT)
    assert entry.at.line == 4 + line.count("\n") and f"`a.{left}`" in entry.message


@pytest.mark.parametrize(
    ("keys", "more"),
    [
        ("privileged: true", ""),
        ("devices: [/dev/ttyUSB0]", ""),
        ("volumes: ['/var/run/docker.sock:/var/run/docker.sock']", ""),
        ("environment: {BROKER: 192.168.1.5}", ""),
        ("environment: {BASE_URL: 'http://nas.lan'}", ""),
        ("environment: {VIRTUAL_HOST: a.lan}", ""),
        (f"labels: ['{RULE}', traefik.http.routers.a.entrypoints=lan]", " --set web.name=a.example.net"),
        (
            f"labels: ['{RULE}', traefik.http.routers.a.middlewares=sso], environment: [URL=https://a.example.net]",
            " --set web.name=a.example.net",
        ),
    ],
)
def test_restricted_service_has_its_route_disabled(folder, keys, more):
    done = draft_compose(folder, compose_text(keys))
    assert done.module["requires"]["web"]["optional"]
    assert f"--use web{more}" in [each.command for each in done.ledger.with_outcome(Disposition.ASKS)]
    assert not [each for each in refusals_for(done) if not each.startswith("grant-missing")]


def test_broken_line_disables_the_route(folder):
    done = draft_compose(folder, "services:\n  a:\n    image: a/b:1\n    ports:\n\t- 127.0.0.1:80:80\n")
    assert done.module["requires"]["web"]["optional"]


@pytest.mark.parametrize(
    ("keys", "is_job"),
    [
        ("image: busybox, command: chown 1 /data", True),
        ("image: a/c:1, command: ./manage.py migrate", True),
        ("image: a/c:1, command: sh -c 'a; exit 0'", True),
        ("image: busybox, command: sh -c 'while a; do b; done'", False),
        ("image: busybox, command: tail -f /dev/null", False),
        ("image: a/c:1, command: sh -c 'a migrate && a work'", False),
        ("image: busybox, command: chown 1 /data, restart: always", False),
    ],
)
def test_a_command_that_ends_is_a_job_whatever_its_service_is_called(folder, keys, is_job):
    assert ("jobs" in draft_compose(folder, compose_text("restart: always", other=keys)).module) == is_job


@pytest.mark.parametrize("keys", ["env_file: .env", "command: [run, '${DOOR}']"])
@pytest.mark.parametrize("rest", ["_-GMCANARY=", " GMCANARY", "(GMCANARY)x"])
def test_suspected_secret_is_replaced_whole(folder, keys, rest):
    done = draft_compose(folder, compose_text(keys), __env=f"DOOR=Ab3dE9xQ2mZ7kLp0Rt5vYw{rest}")
    assert "GMCANARY" not in repr(done) and "Ab3d" not in repr(done)


@pytest.mark.parametrize("keys", ["environment: {A: 'Bearer %s'}", "command: [run, '--relay=%s']"])
@pytest.mark.parametrize(
    ("word", "is_secret"),
    [
        ("3kq9ZxV0bT7mWc2LpR8yHn4s-GMCANARYu5_dF1gJ6aE0o=", True),
        ("Ab3dE9xQ2mZ7kLp0Rt5vYw_GMCANARY-n", True),
        ("XY.GMCANARY.TwL2iGABf9DHoTf7a-1s5cr", True),
        ("-x8Zq3Lw0pT5vB7nK2mR9sD4fH6jY1cE0uIGMCANARY=", True),
        ("xqZtLwpTvBnKmRsDfHjYcEuIoGMCANARY", True),
        ("qZt-LwpT_vBnKm4sDf-HjYcEuIoPx_GMCANARY", True),
        ("-Dlog4j2.formatMsgNoLookups", False),
        ("org.hibernate.dialect.MySQL5InnoDBDialect", False),
        ("getElementByIdOrNameInThePage", False),
        ("Llama-3.1-8B-Instruct-Q4_K_M.gguf", False),
        (f"part{'-' * 60}(", False),
        ("backup-20240101-120000.tar", False),
    ],
)
def test_a_key_with_dashes_or_dots_is_one_secret(folder, keys, word, is_secret):
    done = draft_compose(folder, compose_text(keys % word))
    assert ("GMCANARY" not in repr(done) and word not in repr(done)) == is_secret


@pytest.mark.parametrize(
    ("line", "is_named"),
    [
        ("TA_HOST: tube.example.net", True),
        ("API_ENDPOINT: 'https://api.ada.net'", True),
        ("APPLICATION_HOSTS: localhost", True),
        ("TRUSTED_HOSTS: 'localhost,127.0.0.1'", True),
        ("CMD_DOMAIN: localhost", True),
        ("DEFAULT_DOMAIN: 'localhost:3000', SITE_URL: 'https://a.net'", True),
        ("CMD_PROTOCOL_USESSL: 'false'", True),
        ("CMD_URL_ADDPORT: 'true'", True),
        ("APP_SCHEME: http", True),
        ("PUBLIC_PORT: 3000", True),
        ("PHOTOPRISM_DISABLE_TLS: 'false'", True),
        ("TRUSTED_PROXIES: 172.18.0.0/16", True),
        ("OPENPROJECT_HOST__NAME: 'localhost:8080'", True),
        ("OIDC_REDIRECT_URI: 'http://nas.lan/in'", True),
        ("OPTIONS: '--o:ssl.enable=false'", True),
        ("SITE_NAME: shop.example.net", True),
        ("LOADBALANCER_IPS: 10.0.0.0/8", True),
        ("APP_VERSION: 1.2.3", False),
        ("HOST: 0.0.0.0", False),
        ("API_URL: 'http://web:80/api'", False),
        ("S3_PROTOCOL: http", False),
        ("DB_HOST: localhost", False),
        ("SMTP_HOST: mail.example.net", False),
    ],
)
def test_one_question_lists_address_dependent_settings(folder, line, is_named):
    done = draft_compose(folder, compose_text(f"environment: {{{line}, USE_SSL: 'no'}}"))
    assert settings_to_review(done) == f"`{line.partition(':')[0]}`, " * is_named + "`USE_SSL`"


def test_a_server_without_a_password_is_asked_about(folder):
    done = draft_compose(folder, compose_text("environment: {POSTGRES_HOST_AUTH_METHOD: trust}"))
    assert "password" in ledger_messages(done, Disposition.ASKS)["web.environment.POSTGRES_HOST_AUTH_METHOD"]


@pytest.mark.parametrize(
    ("value", "is_asked"),
    [
        ("http://localhost:8081", True),
        ("http://a.net,ws://127.0.0.1:8081/live", True),
        ("http://api:80", False),
    ],
)
def test_an_address_at_a_port_that_was_published_is_asked_about(folder, value, is_asked):
    api = "image: a/api:1, ports: ['8081:80'], labels: {caddy: api.birds.net}"
    text = compose_text(f"labels: {{caddy: birds.net}}, environment: {{CORS: '{value}'}}", api=api)
    assert ("CORS" in settings_to_review(draft_compose(folder, text))) == is_asked


@pytest.mark.parametrize(
    ("image", "more", "stays", "is_asked"),
    [
        ("mysql:8.3", "?serverVersion=8.3.0", True, False),
        ("mysql:8.3", "', DB_VERSION: '8.0", True, False),
        ("mysql:8.3", "', APP_VERSION: '8.0", False, True),
        ("mariadb:11", "?serverVersion=11.4.2-MariaDB", False, False),
    ],
)
def test_replacing_mysql_with_mariadb_needs_review(folder, image, more, stays, is_asked):
    db = f"image: {image}, environment: {{MYSQL_DATABASE: d, MYSQL_USER: u, MYSQL_PASSWORD: GMCANARY1}}"
    done = draft_compose(
        folder, compose_text(f"environment: {{URL: 'mysql://u:GMCANARY1@db/d{more}'}}", db=db)
    )
    assert ("db" in done.module["containers"]) == stays
    assert ("MariaDB" in ledger_messages(done, Disposition.ASKS).get("db", "")) == is_asked


@pytest.mark.parametrize(
    "value",
    [
        "GMCANARYx7Qp",
        "GMCANARY4KXZ2QWJ7TVB",
        "GMCANARY+a/Zk3Lw0pT5vB7nK/2mR9sD4=",
        "0b1f57cd-12cf-4731-9301-85cc4e7ba2aa",
    ],
)
@pytest.mark.parametrize(
    "keys",
    [
        "environment: {A_NAME: '%s'}",
        "environment: {HOOK: 'https://h.net/a?b=%s'}",
        "env_file: .env",
        "entrypoint: [run, '--to=%s']",
        "healthcheck: {test: 'ask %s'}",
    ],
)
def test_random_looking_value_is_never_written(folder, keys, value):
    done = draft_compose(folder, compose_text(keys.replace("%s", value)), __env=f"LOG_LEVEL={value}")
    assert value[:8] not in repr(done) and value[-7:-1] not in repr(done)


def test_random_looking_line_in_a_copied_file_is_reported(folder):
    done = draft_compose(
        folder, compose_text("volumes: ['./c:/c:ro']"), c="a: 1\nhook: https://h.net/GMCANARYx7Qp\n"
    )
    assert "line 2 of /c" in ledger_messages(done, Disposition.ASKS)["web.volumes"]


def test_password_in_an_uncopied_file_keeps_its_value(folder):
    (folder / "data").mkdir()
    (folder / "data/settings.py").write_text("LOGIN = ('ann', 'GMCANARY1')\n")
    done = draft_compose(
        folder, compose_text("volumes: ['./data:/data'], environment: {PASSWORD: GMCANARY1}")
    )
    assert done.module["requires"]["password"]["source"] == "operator"


DESK = """
x-app: &app {image: a/desk:1, restart: always, environment: [VIRTUAL_HOST, WORKERS, FQDN=desk.example.net]}
services:
  backup: {<<: *app, command: [backup]}
  init: {<<: *app, command: [init], restart: on-failure}
  front: {<<: *app, command: [front], ports: ['8080:8080']}
  search: {image: elasticsearch:8, restart: always}
"""


@pytest.mark.parametrize("env", ["", "VIRTUAL_HOST=desk.example.net"])
def test_services_sharing_proxy_settings_have_one_route(folder, env):
    done = draft_compose(folder, DESK, __env=env)
    assert [name for name, each in done.module["containers"].items() if "publish" in each] == ["front"]
    assert done.assignment["values"] == {"web.name": "desk.example.net"}


def test_a_variable_that_is_only_passed_on_stays_unset(folder):
    done = draft_compose(folder, DESK)
    assert "WORKERS" not in repr(done.module) and "workers" not in done.module["requires"]
    assert "stays unset" in ledger_messages(done, Disposition.ASKS)["WORKERS"]


def test_job_in_the_application_image_keeps_its_stores(folder):
    assert draft_compose(folder, DESK).module["jobs"]["init"]["after"] == ["search"]
    other = DESK.replace("command: [init]", "image: busybox, command: [init]")
    assert "after" not in draft_compose(folder, other).module["jobs"]["init"]


def test_a_sender_with_a_name_and_the_options_of_libpq_are_settings(folder):
    lines = "SMTP_FROM_ADDRESS=Our Town <news@a.org>\nDB_SSLMODE=prefer\nDB_TARGET_SESSION_ATTRS=read-write"
    done = draft_compose(folder, compose_text("env_file: .env"), __env=lines)
    assert len(done.module["containers"]["web"]["env"]) == 3


def test_duplicate_entry_does_not_affect_others(folder):
    done = draft_compose(
        folder,
        "services: {web: {image: 'example/chat:1', environment: [A=1, B=2, A=3, A=1], labels: ["
        "traefik.enable=true, traefik.http.services.a.loadbalancer.server.port=8008, traefik.enable=true]}}",
    )
    assert done.module["containers"]["web"]["env"] == {"A": "1", "B": "2"}
    assert done.module["requires"]["http"]["listens"] == 8008
    assert not ledger_messages(done, Disposition.LEFT)


@pytest.mark.parametrize(
    ("more", "is_off"),
    [
        ("labels: [traefik.http.routers.web.middlewares: auth]", True),
        ("environment: [NETWORK_ACCESS: internal]", True),
        ("label_file: labels", True),
        ("env_file: gone.env", True),
        ("extends: {file: gone.yaml, service: guarded}", True),
        ("extends: guarded", True),
        ("env_file: [{path: gone.env, required: false}]", False),
        ("restrat: always", False),
    ],
)
def test_unreadable_labels_or_variables_disable_the_route(folder, more, is_off):
    done = draft_compose(
        folder, "services: {web: {image: 'example/wiki:1', ports: ['8080:80'], " + more + "}}"
    )
    assert done.module["requires"]["web"].get("optional", False) is is_off


def test_a_locale_a_folder_and_a_cache_of_nginx_are_settings(folder):
    lines = "LANGUAGE_CODE=en-us\nSTATIC_ROOT=static\nASSETS=public/assets/\nDB_ROOT=sesame\n"
    service = compose_text("env_file: .env, volumes: ['./site:/etc/nginx/site.conf:ro']")
    done = draft_compose(folder, service, __env=lines, site="proxy_cache_path /tmp/c keys_zone=pages:10m;\n")
    assert [name for name, each in done.module["requires"].items() if each.get("module") == "secret"] == [
        "db-root"
    ]


@pytest.mark.parametrize(
    ("name", "asks"),
    [
        ("ND_PASSWORDENCRYPTIONKEY", {"takes": "never"}),
        ("SIGNINGKEY", {}),
        ("ADMINPWD", {"takes": "first-start"}),
        ("DB_PASSWORD2", {"takes": "first-start"}),
        ("PASSCODE", {}),
        ("PRIVATEKEY", {"source": "operator"}),
        ("LICENSEKEY", {"source": "operator"}),
        ("AUTH_OPENID_CLIENTSECRET", {"source": "operator"}),
        ("JELLYFINKEY", {"source": "operator"}),
        ("HTTP_AUTH", {"source": "operator"}),
    ],
)
def test_numbered_or_joined_secret_word_is_recognised(folder, name, asks):
    done = draft_compose(folder, compose_text(f"environment: {{{name}: sunflower24}}"))
    assert "sunflower24" not in repr(done)
    secrets = [each for each in done.module["requires"].values() if each.get("module") == "secret"]
    assert secrets == [{"module": "secret", **asks}]


@pytest.mark.parametrize(
    "line", ["PUBLICKEY: sunflower24", "HOTKEY: ctrl", "CACHE_VALKEY: valkey", "AUTH: oauth2"]
)
def test_coincidental_secret_suffix_is_ignored(folder, line):
    name, value = line.split(": ")
    (container,) = (
        draft_compose(folder, compose_text(f"environment: {{{line}}}")).module["containers"].values()
    )
    assert container["env"][name] == value


def test_a_numbered_password_in_a_mounted_file_is_a_secret(folder):
    done = draft_compose(
        folder, compose_text("volumes: ['./a.conf:/a.conf:ro']"), a__conf="password2 = sunflower24\n"
    )
    assert "sunflower24" not in repr(done)


def test_a_login_in_one_variable_may_be_stored_at_the_first_start(folder):
    done = draft_compose(folder, compose_text("environment: {NEO4J_AUTH: neo4j/sunflower24}"))
    assert {"module": "secret", "takes": "first-start"} in done.module["requires"].values()


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("a.sql", "create user grafana with password 'sunflower24';"),
        ("a.sql", "Alter Role grafana\n  login encrypted Password\n  'sunflower24';"),
        ("a.sql", "create user 'g'@'%'\n  identified  by 'sunflower24';"),
        ("a.sql", "SET PASSWORD FOR 'g'@'%' = PASSWORD('sunflower24');"),
        ("a.sql", "set password for g = 'sunflower24';"),
        ("a.sql", "ALTER USER g IDENTIFIED VIA ed25519 USING PASSWORD('sunflower24');"),
        ("a.sql", """SET PASSWORD FOR 'g'@'%' = PASSWORD("sunflower24");"""),
        ("a.sql", "CREATE ROLE g LOGIN PASSWORD E'sunflower24';"),
        ("a.sql", "CREATE ROLE g LOGIN PASSWORD $pw$sunflower24$pw$;"),
        ("a.sql", "\\set db_password 'sunflower24'\nALTER ROLE g PASSWORD :'db_password';"),
        ("a.sql", "CREATE USER j IDENTIFIED BY \u2018sunflower24\u2019;"),
        ("a.sh", "mysql <<EOF\nSET PASSWORD FOR g = PASSWORD('sunflower24');\nEOF\n"),
        ("a.php", "<?php $db = new PDO('pgsql:host=x', 'shop', 'sunflower24');"),
        ("a.yml", "url: https://push.example.net/send?auth=sunflower24&to=me"),
    ],
)
def test_password_in_code_is_found_in_any_syntax(folder, file, text):
    done = draft_with_mounted_file(folder, file, text)
    (container,) = done.module["containers"].values()
    assert re.sub(r"\$\{[a-z-]+:value\}", "sunflower24", container["files"][f"/{file}"]["text"]) == text
    assert "sunflower24" not in repr(done)


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("a.sql", "CREATE TABLE users (\n  password text,\n  token uuid,\n  passwd citext,\n  name text\n);"),
        ("a.sql", "ALTER USER g PASSWORD EXPIRE;\nALTER ROLE h PASSWORD NULL;"),
        ("a.sql", "ALTER ROLE g PASSWORD :'given';\nALTER USER h IDENTIFIED BY '';"),
        ("a.sh", """psql -c "CREATE ROLE g PASSWORD '$DB_PASSWORD'"\n"""),
        ("a.conf", "password_encryption = scram-sha-256\n"),
        ("a.sql", "SELECT 1 FROM users\nWHERE\npassword = p_password\n;"),
        ("a.sh", "psql <<EOF\nCREATE TABLE users (\n  password varchar(60),\n  name text\n);\nEOF\n"),
    ],
)
def test_sql_keywords_are_not_passwords(folder, file, text):
    done = draft_with_mounted_file(folder, file, text)
    assert done.files == {file: text.encode()} and "may contain a secret" not in repr(done)


def test_the_line_of_a_password_in_a_row_is_named(folder):
    text = "-- CREATE USER g PASSWORD 'sunflower24';\nINSERT INTO u (name, password) VALUES ('a', 'daisy');"
    done = draft_compose(folder, compose_text("volumes: ['./a.sql:/a.sql:ro']"), a__sql=text)
    assert "line 2 of /a.sql may contain a secret" in repr(done) and "sunflower24" not in repr(done)
    assert all(each.get("module") != "secret" for each in done.module["requires"].values())


@pytest.mark.parametrize(
    ("file", "line"),
    [
        ("a.sql", "CREATE USER k WITH PASSWORD daisy;"),
        ("a.sql", "\\set db_password daisy"),
        ("a.yml", "password: sunflower24 # was daisy2023"),
        ("a.sh", "sqlplus <<< 'CREATE USER k IDENTIFIED BY daisy;'"),
    ],
)
def test_password_in_unknown_quotes_is_reported_by_line(folder, file, line):
    done = draft_with_mounted_file(folder, file, f"\n{line}\n")
    assert f"line 2 of /{file} may contain a secret" in repr(done)


@pytest.mark.parametrize(
    "key",
    [
        "volumes: [“./data:/data”]",
        "volumes: [{type: bind, source: “./a.yml”, target: /a.yml}]",
        "tmpfs: [“/run”]",
        "cap_add: [“NET_ADMIN”]",
        "command: serve --password “two words”",
        "command: serve \u2013password sunflower24",
        "entrypoint: [“run”]",
        "healthcheck: {test: “curl -f localhost”}",
    ],
)
def test_an_entry_in_curly_quotes_is_left_out(folder, key):
    done = draft_compose(folder, compose_text(key))
    assert "use straight quotes" in ledger_messages(done, Disposition.LEFT)[""] and ascii(
        done.module
    ) == repr(done.module)


@pytest.mark.parametrize(
    ("waits", "is_asked"), [("{}", True), ("{seed: {condition: service_completed_successfully}}", False)]
)
def test_rerunning_a_job_without_dependents_needs_review(folder, waits, is_asked):
    text = (
        f"services: {{app: {{image: a/b:1, depends_on: {waits}}}, seed: {{image: a/b:1, command: [seed]}}}}"
    )
    done = draft_compose(folder, text)
    assert done.module["jobs"]["seed"]["at"] == "init"
    assert ("only once" in ledger_messages(done, Disposition.ASKS).get("seed.restart", "")) is is_asked


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("a.yml", "smtp:\n  host: a\n  #password: sunflower24\n"),
        ("a.yml", "smtp:\n  #password: sunflower24\n  # The port\n  port: 25\n"),
        ("a.yml", "smtp:\n#password: sunflower24\n  port: 25\n"),
        ("a.yml", "##api_key: sunflower24\n"),
        ("a.ini", "[mail]\n#password = sunflower24\n"),
        ("a.conf", "port 6379\n# requirepass sunflower24\n"),
        ("a.conf", "\ufeff#requirepass sunflower24\n"),
    ],
)
def test_password_is_removed_from_any_comment_style(folder, file, text):
    done = draft_with_mounted_file(folder, file, text)
    assert done.files == {file: text.replace("sunflower24", "...").encode()}


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("a.yml", "\ufeffpassword: sunflower24\r\n"),
        ("a.conf", "\ufeffrequirepass sunflower24\r\n"),
        ("a.txt", "\ufeffada:sunflower24\r\nbob:sunflower24\r\n"),
        ("a.json", "{\n  “password”: “sunflower24”\n}\n"),
        ("a.ini", "[a]\npassword =\u00a0sunflower24\n"),
    ],
)
def test_pasted_characters_do_not_hide_a_password(folder, file, text):
    done = draft_with_mounted_file(folder, file, text)
    assert "sunflower24" not in repr(done) and not done.files
