"""A server becomes a requirement only if every reference to it can be rewritten."""

import pytest

from gitmesh.composefile.common.ledger import Disposition
from tests.composefile.drafts import draft_compose, ledger_messages

PROJECT = """\
services:
  web: {image: a/web:1, environment: {DATABASE_URL: 'postgres://ann:GMCANARY1@db/shop', VARIABLES}, KEYS}
  other: {image: a/other:1, restart: always, OTHER}
  db:
    image: postgres:17
    container_name: shop_pg
    environment: {POSTGRES_USER: ann, POSTGRES_DB: shop, POSTGRES_PASSWORD: GMCANARY1}
    volumes: ['db:/var/lib/postgresql/data']
volumes: {db: }
configs: {c: {content: 'connect db'}}
"""


def project(other="", keys="", variables=""):
    return PROJECT.replace("OTHER", other).replace("KEYS", keys).replace("VARIABLES", variables)


@pytest.mark.parametrize(
    "text",
    [
        project("command: [sh, -c, 'pg_dump -h db -U ann shop'], environment: {PGPASSWORD: GMCANARY1}"),
        project("command: 'pg_dump -hshop_pg'"),
        project("entrypoint: [wait-for, 'db:5432']"),
        project("healthcheck: {test: 'nc -z db 5432'}"),
        project("environment: {PGPASSWORD: GMCANARY1}"),
        project("environment: {TARGETS: 'cache,db'}"),
        project("volumes: ['./dump.sh:/dump.sh:ro']"),
        project("volumes: ['./config:/config']"),
        project("volumes: ['db:/source:ro']"),
        project("configs: [c]"),
        project("network_mode: 'service:db'"),
        project(keys="command: 'sh -c \"psql -h db -U ann shop; serve\"'"),
        project(keys="command: 'sh -c \"psql $$DATABASE_URL -U ann; serve\"'"),
        project("command: 'bash -c \"until </dev/tcp/db/$$P; do :; done\"'"),
        project(keys="command: 'bash -c \"until </dev/tcp/db/5432; do :; done; serve\"'"),
        project(keys="command: 'sh -c \"nc -z $$DB_HOST 5432; serve\"'", variables="DB_HOST: db"),
        project(keys="volumes: ['./wait.sh:/wait.sh:ro']", variables="DB_HOST: db"),
        project(variables="REPLICAS: 'db other'"),
        project(variables="OPTIONS: '-h db -U ann'"),
        project(variables="WAIT_PORTS: '80,5432'"),
        project(variables="BACKUP_MODE: 'dump db'"),
    ],
)
def test_server_stays_a_container_if_still_needed(folder, text):
    (folder / "config").mkdir()
    (folder / "config/app.ini").write_text("pw = GMCANARY1\n")
    (folder / "wait.sh").write_text("#!/bin/sh\nnc -z $DB_HOST 5432\n")
    done = draft_compose(folder, text, dump__sh="#!/bin/sh\npg_dump --host=db\n")
    assert "db" in done.module["containers"]
    assert "would not reach the mesh's" in ledger_messages(done, Disposition.TAKEN)["db"]
    assert not done.leaked_secret_at


@pytest.mark.parametrize(
    "text",
    [
        project("depends_on: [db], volumes: ['./x:/data/db']"),
        project(keys="command: 'sh -c \"rails db:migrate; flask db upgrade; serve /data/db\"'"),
        project(keys="command: 'wait-for db:5432 -- serve'"),
        project(keys="command: 'serve postgres://ann:GMCANARY1@db/shop'"),
        project(variables="SESSION_DRIVER: db"),
    ],
)
def test_non_host_word_does_not_keep_a_server(folder, text):
    assert "database" in draft_compose(folder, text).module["requires"]


def test_a_shell_reaches_a_container_by_its_new_name(folder):
    text = project("command: bash -c '</dev/tcp/shop_pg/5432'")
    assert draft_compose(folder, text).module["containers"]["other"]["command"][-1] == "</dev/tcp/db/5432"


def test_published_server_port_needs_review(folder):
    done = draft_compose(folder, project().replace("container_name: shop_pg", "ports: ['5432:5432']"))
    assert "external clients" in ledger_messages(done, Disposition.ASKS)["db.ports"]


def test_server_under_another_name_reports_why_it_is_kept(folder):
    done = draft_compose(folder, project().replace("postgres:17", "mirror.lan:5000/library/postgres:17"))
    assert "docker.io/library/postgres" in ledger_messages(done, Disposition.TAKEN)["db"]


def test_dependency_on_a_missing_service_is_left_out(folder):
    assert (
        "`dbb`"
        in ledger_messages(draft_compose(folder, project("depends_on: [dbb]")), Disposition.LEFT)[
            "other.depends_on"
        ]
    )


def test_ledger_explains_why_redis_is_kept(tmp_path):
    web = "web: {image: 'a/b:1', environment: {CACHE: 'redis://cache'}}"
    done = draft_compose(tmp_path, f"services: {{{web}, cache: {{image: 'redis:7'}}}}")
    assert "key prefix" in ledger_messages(done, Disposition.TAKEN)["cache"]


@pytest.mark.parametrize("image", ["pgvector/pgvector", "postgis/postgis", "ghcr.io/immich-app/postgres"])
def test_server_with_other_extensions_is_reported_as_kept(folder, image):
    done = draft_compose(folder, project().replace("postgres:17", f"{image}:17"))
    assert "db" in done.module["containers"]
    assert "extension" in ledger_messages(done, Disposition.TAKEN)["db"]


@pytest.mark.parametrize(
    ("variables", "why"),
    [
        ("APP_DATABASE_USER: app", "`APP_DATABASE_USER` uses another login"),
        ("DATABASE_APP_PASSWORD: GMCANARY2", "`DATABASE_APP_PASSWORD` uses another login"),
        ("READER: 'postgres://app:GMCANARY2@db/shop'", "`READER` uses another login"),
        ("READER: 'host=db user=app dbname=shop'", "`READER` uses another login"),
        ("PGUSER: app", "`PGUSER` uses another login"),
        ("QUEUE_DATABASE_NAME: jobs", "`QUEUE_DATABASE_NAME` uses another database"),
    ],
)
def test_server_with_several_logins_or_databases_is_kept(folder, variables, why):
    done = draft_compose(folder, project(variables=variables))
    assert "db" in done.module["containers"]
    assert why in ledger_messages(done, Disposition.TAKEN)["db"]
    assert not done.leaked_secret_at


@pytest.mark.parametrize(
    "variables",
    [
        "ADMIN_USER: root2, TMDB_USER: bob, DATABASE_POOL: 5, APP_DATABASE_USER: ''",
        "OLD_DATABASE_HOST: old.example.org, OLD_DATABASE_USER: bob",
    ],
)
def test_external_login_does_not_keep_a_server(folder, variables):
    assert "database" in draft_compose(folder, project(variables=variables)).module["requires"]


def test_one_question_lists_server_and_client_settings(folder):
    text = project(variables="PGSSLMODE: disable, DB_TYPE: postgres, OWNER: ann")
    done = draft_compose(folder, text.replace("{POSTGRES_USER", "{LC_COLLATE: C, POSTGRES_USER"))
    question = ledger_messages(done, Disposition.ASKS)["db"]
    assert "without `LC_COLLATE`; review these unchanged settings: `PGSSLMODE`, `OWNER`." in question
    assert "its own version" not in ledger_messages(draft_compose(folder, project()), Disposition.ASKS)["db"]


@pytest.mark.parametrize(
    ("command", "becomes"),
    [
        (
            "postgres://ann:GMCANARY1@db:5432/shop",
            "postgres://${database:user}:$${DATABASE_PASSWORD}@${database:host}:${database:port}/${database:database}",
        ),
        (
            "ann:GMCANARY1@db:5432/shop",
            "${database:user}:$${DATABASE_PASSWORD}@${database:host}:${database:port}/${database:database}",
        ),
        (
            "host=db port=5432 user=ann password=GMCANARY1 dbname=shop",
            "host=${database:host} port=${database:port} user=${database:user} "
            "password=$${DATABASE_PASSWORD} dbname=${database:database}",
        ),
    ],
)
def test_login_in_a_command_is_fully_replaced(folder, command, becomes):
    done = draft_compose(
        folder, project(keys=f"""command: [sh, -c, 'serve "{command}" --token GMCANARY2']""")
    )
    web = done.module["containers"]["web"]
    assert web["command"][-1] == f'serve "{becomes}" --token $${{TOKEN}}'
    assert web["env-file"]["env"]["DATABASE_PASSWORD"] == "${database:password}"
    assert "GMCANARY" not in str(done.module)


@pytest.mark.parametrize(
    "command",
    [
        "serve postgres://bob:GMCANARY2@db/shop",
        "serve postgres://ann:GMCANARY1@db/reports",
        "serve postgres://ann:GMCANARY1@db/shop; admin password=GMCANARY2",
    ],
)
def test_a_server_stays_where_a_command_has_another_login_or_database(folder, command):
    assert "db" in draft_compose(folder, project(keys=f"command: [sh, -c, '{command}']")).module["containers"]


@pytest.mark.parametrize(("head", "is_required"), [("POSTGRES", True), ("APP_DB", False)])
def test_a_servers_variable_in_a_shared_file_need_not_be_read(tmp_path, head, is_required):
    login = "{0}_USER=tube\n{0}_PASSWORD=tulip4242\n"
    env = f"{login.format('POSTGRES')}{login.format(head)}{head}_HOST=db\n{head}_PORT=5432\nPOSTGRES_DB=films"
    text = "services: {app: {image: a/b:1, env_file: .env}, db: {image: 'postgres:17', env_file: .env}}"
    assert ("database" in draft_compose(tmp_path, text, __env=env).module["requires"]) == is_required
