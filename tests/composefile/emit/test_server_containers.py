"""A server that stays a container keeps its data and its logins."""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.read.load import load
from gitmesh.images.registry import RemoteImage
from tests.composefile.drafts import (
    DIGEST,
    AnyImageRegistry,
    draft_compose,
    ledger_messages,
    refusals_for,
    template_mesh,
)

DATA = "/var/lib/postgresql/data"


def mount_kinds(done):
    mounts = done.module["containers"]["db"]["mounts"]
    return {path: done.module["requires"][name]["host"] for path, name in mounts.items()}


@pytest.mark.parametrize(
    ("keys", "kept"),
    [
        ("image: postgres, environment: {PGDATA: /database/}", "/database"),
        ("image: 'postgres:12', volumes: ['db:/var/lib/postgresql']", DATA),
        (f"image: 'postgres:12', volumes: ['{DATA}']", DATA),
        (f"image: 'postgres:12', environment: {{PGDATA: {DATA}/pgdata}}", DATA),
        ("image: mariadb, volumes: ['db:/var/lib']", "/var/lib/mysql"),
    ],
)
def test_database_is_stored_in_a_directory(tmp_path, keys, kept):
    done = draft_compose(tmp_path, f"services: {{db: {{{keys}, x-gitmesh: container}}}}")
    assert mount_kinds(done).get(kept) == "directory"
    assert not refusals_for(done)


def test_parent_mount_does_not_cover_an_image_volume(tmp_path):
    (tmp_path / "compose.yaml").write_text(
        "services: {db: {image: example/pg:1, volumes: ['db:/var/lib/postgresql']}}"
    )
    config = {"Env": [f"PGDATA={DATA}"], "Volumes": {DATA: {}, "/var/lib/postgresql/sockets": {}}}
    images = {"docker.io/example/pg:1": replace(RemoteImage(DIGEST, ""), config=config)}
    done = draft_module(load([tmp_path / "compose.yaml"]), "app", template_mesh().mesh, images=images)
    assert mount_kinds(done) == {
        "/var/lib/postgresql": "directory",
        DATA: "directory",
        "/var/lib/postgresql/sockets": "volume",
    }


@pytest.mark.parametrize(
    "login", ["AMQP_URI: 'amqp://guest:guest@queue'", "AMQP_HOST: queue, AMQP_PASSWORD: guest"]
)
@pytest.mark.parametrize("is_told", [False, True])
def test_password_is_generated_only_if_the_server_receives_it(tmp_path, login, is_told):
    done = draft_compose(
        tmp_path,
        f"""services:
  app: {{image: a, environment: {{{login}, ADMIN_PASSWORD: tulip-seven}}}}
  queue: {{image: rabbitmq, environment: {{RABBITMQ_DEFAULT_PASS: {"guest" if is_told else "other"}}}}}
""",
    )
    assert [name[:4] for name in supplied_secrets(done)] == ([] if is_told else ["amqp"])
    assert (
        any("`queue` does not receive" in each for each in ledger_messages(done, Disposition.ASKS).values())
        is not is_told
    )


def supplied_secrets(done):
    return [name for name, each in done.module["requires"].items() if each.get("source") == "operator"]


def with_queue(login, more="", image="rabbitmq"):
    app = f"{{image: a, environment: {{{login}, ADMIN_PASSWORD: tulip-seven}}, {more}}}"
    return f"services: {{app: {app}, queue: {{image: {image}}}}}"


@pytest.mark.parametrize(
    ("login", "more", "image"),
    [
        ("AMQP_HOST: queue, AMQP_PASSWORD: Tulip1abcdefTulipSeven==", "", "rabbitmq"),
        ("BROKER_HOST: queue, RMQ_PASSWORD: guest", "", "rabbitmq"),
        ("RMQ_PASSWORD: guest", "depends_on: [queue]", "rabbitmq"),
        ("RABBITMQ_ADMIN_PASSWORD: guest", "", "rabbitmq"),
        ("MQTT_HOST: queue, MQTT_PASSWORD: public", "", "emqx"),
    ],
)
def test_password_unknown_to_the_server_is_supplied_in_any_form(tmp_path, login, more, image):
    done = draft_compose(tmp_path, with_queue(login, more, image))
    assert len(supplied_secrets(done)) == 1 and supplied_secrets(done) != ["admin-password"]
    assert not [
        each for each in refusals_for(done, values={"web.name": "a.net"}) if "handed-missing" not in each
    ]


def test_password_shared_by_applications_is_generated(tmp_path):
    both = "environment: {RPC_PASSWORD: tulip}, depends_on: [queue]"
    text = f"services: {{a: {{image: a, {both}}}, b: {{image: b, {both}}}, queue: {{image: redis}}}}"
    assert not supplied_secrets(draft_compose(tmp_path, text))


def test_a_padded_key_that_a_file_repeats_keeps_its_value(tmp_path):
    key = "Tulip1abcdefTulipSeven=="
    app = f"image: a, environment: {{APP_KEY: {key}}}, volumes: ['./secrets.yaml:/secrets.yaml']"
    text = f"services: {{app: {{{app}}}}}"
    assert "app-key" in supplied_secrets(draft_compose(tmp_path, text, secrets__yaml=f"key: {key}\n"))


def test_reimport_keeps_a_generated_login_for_review(tmp_path):
    before = draft_compose(tmp_path, with_queue("AMQP_HOST: queue, AMQP_PASSWORD: guest")).as_previous
    before["requires"]["amqp-password"] = {"module": "secret"}
    done = draft_module(
        load([tmp_path / "compose.yaml"]),
        "app",
        template_mesh().mesh,
        images=AnyImageRegistry(),
        before=before,
    )
    assert not supplied_secrets(done)
    assert "`queue` does not receive" in ledger_messages(done, Disposition.ASKS)["AMQP_PASSWORD"]


FOLDERS = """services:
  app: {image: a, volumes: ['./app/data:/data', 'web:/app/keys']}
  search: {image: b, volumes: ['./search/data:/var/data']}
  database: {image: postgres, environment: {PGDATA: /database}}
"""


def directories(done):
    return [name for each in done.module["containers"].values() for name in each["mounts"].values()]


def test_a_directory_whose_name_is_taken_is_called_after_its_service(tmp_path):
    names = directories(draft_compose(tmp_path, FOLDERS))
    assert names[:4] == ["data", "app-keys", "search-data", "database-data"]


@pytest.mark.parametrize("is_numbered", [False, True])
@pytest.mark.parametrize("has_folders", [False, True])
def test_directories_keep_the_names_that_they_had(tmp_path, is_numbered, has_folders):
    first = draft_compose(tmp_path, FOLDERS)
    text = json.dumps(first.as_previous if has_folders else first.module)
    numbered = {"app-keys": "web-2", "search-data": "data-2", "database-data": "database-2"}
    for new, old in numbered.items() if is_numbered else ():
        text = text.replace(new, old)
    had = [numbered.get(each, each) if is_numbered else each for each in directories(first)]
    more = "services:\n  new: {image: c, volumes: ['./new/data:/data']}"
    (tmp_path / "compose.yaml").write_text(FOLDERS.replace("services:", more))
    project = load([tmp_path / "compose.yaml"])
    done = draft_module(
        project, "app", template_mesh().mesh, images=AnyImageRegistry(), before=json.loads(text), in_use=had
    )
    assert directories(done) == [*had, "new-data"]


def with_server(folder, password, variable):
    text = f"""
services:
  app: {{image: a/b:1, environment: {{STORE: '{variable}'}}}}
  db: {{image: postgres:17, x-gitmesh: container, environment: {{POSTGRES_PASSWORD: '{password}'}}}}
"""
    return draft_compose(folder, text)


@pytest.mark.parametrize(
    ("password", "login"),
    [
        ("password", "pg://db:5432?u=postgres&p={}&d=postgres"),
        ("postgres", "pg://db:5432?p={}&u=postgres"),
        ("tulip", "host=db;login=postgres;with={}"),
        ("123456", "db:5432:postgres:{}"),
    ],
)
def test_short_password_in_a_login_uses_the_server_secret(tmp_path, password, login):
    app = with_server(tmp_path, password, login.format(password)).module["containers"]["app"]
    assert app["env-file"]["env"]["STORE"] == login.format("${postgres-password:value}")


@pytest.mark.parametrize("text", ["rose,tulip", "db has a tulip", "http://db/?p=2"])
def test_word_outside_a_login_is_unchanged(tmp_path, text):
    assert with_server(tmp_path, "tulip", text).module["containers"]["app"]["env"]["STORE"] == text


def test_external_login_is_supplied(tmp_path):
    done = with_server(tmp_path, "tulip", "pg://pg.example.net?u=ann&p=rose")
    assert done.module["requires"]["password"]["source"] == "operator"


def test_percent_encoded_password_is_not_regenerated(tmp_path):
    done = with_server(tmp_path, "tu#lip", "postgres://postgres:tu%23lip@db/postgres")
    requires, asked = done.module["requires"], ledger_messages(done, Disposition.ASKS)
    assert requires["postgres-password"]["source"] == requires["store-password"]["source"] == "operator"
    assert "percent-encoded" in asked["STORE"] and "percent-encoded" in asked["POSTGRES_PASSWORD"]
    assert "does not receive" not in asked["STORE"]


def test_key_fingerprint_is_not_generated(tmp_path):
    variable = f"SERVER_KEY_FINGERPRINT: {'43F978AF' * 5}"
    done = draft_compose(tmp_path, f"services: {{web: {{image: a/b:1, environment: {{{variable}}}}}}}")
    assert done.module["requires"]["server-key-fingerprint"]["source"] == "operator"


@pytest.mark.parametrize(
    ("mount", "kind"),
    [
        ("app-modules:/var/www/html/modules", "directory"),
        ("cache-db:/data", "directory"),
        ("temp-mail-data:/data", "directory"),
        ("results:/srv/run-results", "directory"),
        ("model-cache:/models", "volume"),
        ("work:/app/tmp/", "volume"),
        ("/app/run-results", "directory"),
    ],
)
def test_a_named_volume_may_be_lost_only_if_it_is_called_a_cache(tmp_path, mount, kind):
    done = draft_compose(tmp_path, f"services: {{db: {{image: a/b:1, volumes: ['{mount}']}}}}")
    assert list(mount_kinds(done).values()) == [kind]


@pytest.mark.parametrize(
    ("name", "value", "is_asked"),
    [
        ("STORE", "/etc/app/app.sqlite", True),
        ("DSN", "sqlite:////srv/app", True),
        ("UPLOAD_DIR", "/srv/app", True),
        ("DATA_DIR", "/data/app", False),
        ("DB_CA_FILE", "/etc/ssl/ca.pem", False),
    ],
)
def test_data_outside_of_every_mount_is_asked_about(tmp_path, name, value, is_asked):
    text = f"services: {{app: {{image: a/b:1, volumes: ['./d:/data'], environment: {{{name}: '{value}'}}}}}}"
    asked = ledger_messages(draft_compose(tmp_path, text), Disposition.ASKS)
    assert ("lost at each start" in asked.get(f"app.environment.{name}", "")) is is_asked


def with_job(command, store="", name="setup"):
    job = f"{{image: minio/mc, depends_on: [store], entrypoint: [sh, -c, '{command}; exit 0']}}"
    return f"services: {{store: {{image: minio/minio, ports: ['9000:9000'], {store}}}, {name}: {job}}}"


@pytest.mark.parametrize(
    "login", ["mc alias set s http://store:9000 root tulip7", "curl -u root:tulip7 http://store:9000"]
)
@pytest.mark.parametrize("told", ["", "other7", "tulip7"])
def test_job_login_unknown_to_the_store_is_supplied(tmp_path, login, told):
    store = f"environment: {{MINIO_ROOT_PASSWORD: {told}}}" if told else ""
    assert len(supplied_secrets(draft_compose(tmp_path, with_job(login, store)))) == (told != "tulip7")


def test_exiting_service_is_a_job_without_a_route(tmp_path):
    module = draft_compose(tmp_path, with_job("mc mb s/files", name="mc")).module
    assert list(module["jobs"]) == ["mc"] and module["requires"]["http"]["listens"] == 9000


@pytest.mark.parametrize("host", ["first", "second"])
def test_service_that_calls_its_dependent_stays_a_container(tmp_path, host):
    text = f"""services:
  setup: {{image: a, command: [sh, -c, 'make-keys; until curl https://{host}:9200; do sleep 1; done']}}
  first: {{image: b, ports: ['9200:9200'], depends_on: {{setup: {{condition: service_healthy}}}}}}
  second: {{image: b, depends_on: [first]}}
"""
    done = draft_compose(tmp_path, text)
    assert "jobs" not in done.module and done.module["containers"]["first"]["after"] == ["setup"]
    assert "sleep infinity" in ledger_messages(done, Disposition.ASKS)["setup"]
