"""Choices that data depends on are made once, by the first import or by the user."""

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.read.load import load
from gitmesh.composefile.reconcile.carry_over import carry_over
from tests.composefile.drafts import AnyImageRegistry, draft_compose, ledger_messages, template_mesh

URL = "app: {image: 'ex/app:1', environment: {DATABASE_URL: 'postgres://u:GMCANARY1@db/d'}}"
DB = "db: {image: 'postgres:17', environment: {POSTGRES_USER: u, POSTGRES_PASSWORD: GMCANARY1, "
DB += "POSTGRES_DB: d}}"
OWN = DB.replace("{image", "{x-gitmesh: container, image")


@pytest.fixture
def imports(tmp_path_factory):
    """Return a function that imports successive versions of `services` and returns the last draft."""
    file = tmp_path_factory.mktemp("composefile") / "compose.yaml"

    def last(*versions):
        done = None
        for services in versions:
            file.write_text("\n  ".join(("services:", *services)))
            done = draft_module(
                load([file]),
                "app",
                template_mesh().mesh,
                images=AnyImageRegistry(),
                before=done and done.as_previous,
            )
        return done

    return last


@pytest.mark.parametrize(
    "later",
    [
        (URL, DB, "ui: {image: 'adminer:4', environment: {ADMINER_DEFAULT_SERVER: db}}"),
        (URL, DB, "dump: {image: 'ex/dump:1', command: 'pg_dump -h db'}"),
        (URL, DB.replace("postgres:17", "pgvector/pgvector:pg17")),
        (URL, DB.replace("POSTGRES_DB", "POSTGRES_INITDB_ARGS: a, POSTGRES_DB")),
    ],
)
def test_requirement_is_kept_and_conflicts_are_left_out(imports, later):
    done = imports((URL, DB), later, later)
    assert "db" not in done.module["containers"] and "database" in done.module["requires"]
    assert "${database:host}" in done.module["containers"]["app"]["env-file"]["env"]["DATABASE_URL"]
    assert "x-gitmesh: container" in ledger_messages(done, Disposition.LEFT)["db"]


def test_a_new_server_does_not_take_the_requirement_of_the_old_one(imports):
    new = [each.replace("db", "pg").replace("CANARY1", "CANARY2") for each in (DB, URL)]
    done = imports((URL, DB), (new[0], new[1].replace("app:", "b:", 1), URL, DB))
    assert set(done.module["containers"]) == {"app", "b", "pg"}


@pytest.mark.parametrize("name", ["db", "pg"])
def test_renamed_container_stays_a_container(imports, name):
    done = imports((URL, OWN), (URL.replace("@db", f"@{name}"), DB.replace("db:", f"{name}:")))
    assert name in done.module["containers"] and "database" not in done.module["requires"]
    assert "last import" in ledger_messages(done, Disposition.TAKEN)[name]


def test_user_can_keep_a_server_as_a_container(imports):
    done = imports((URL, OWN))
    assert "db" in done.module["containers"] and "db" not in ledger_messages(done, Disposition.ASKS)
    assert "container" in ledger_messages(done, Disposition.TAKEN)["db.x-gitmesh"]
    later = imports((URL, DB), (URL, OWN))
    assert (
        "db" in later.module["containers"]
        and "starts empty" in ledger_messages(later, Disposition.ASKS)["db"]
    )


def test_unknown_extension_value_is_reported(imports):
    done = imports((URL, OWN.replace("container", "contianer")))
    assert "db" in done.module["containers"]
    assert "`container`" in ledger_messages(done, Disposition.LEFT)["db.x-gitmesh"]


def test_directory_name_survives_folder_and_service_renames(imports):
    def service(name, folder, target="/srv"):
        return f"{name}: {{image: 'ex/app:1', volumes: ['./{folder}:{target}']}}"

    def mounts(*versions):
        return {name: each["mounts"] for name, each in imports(*versions).module["containers"].items()}

    assert mounts([service("a", "old")], [service("a", "new")]) == mounts([service("a", "old")])
    first = [service("a", "a/data"), service("b", "b/data", "/opt")]
    later = mounts(first, [service("d", "b/data", "/opt"), service("c", "a/data")])
    assert later == {"c": mounts(first)["a"], "d": mounts(first)["b"]}


def test_directory_is_kept_when_it_resembles_configuration(imports):
    def app(folder):
        return [f"a: {{image: 'ex/app:1', volumes: ['{folder}:/srv']}}"]

    assert imports(app("./state"), app("cache")).module["requires"]["state"]["host"] == "directory"


def test_provided_redis_keeps_its_prefix(imports):
    app = "app: {image: 'ex/app:1', environment: {REDIS_URL: 'redis://redis', REDIS_PREFIX: a}}"
    redis = "redis: {image: 'redis:7'}"
    done = imports((app, redis), (app.replace("a}}", "a, CELERY_WORKERS: 2}}"), redis))
    assert done.module["containers"]["app"]["env"]["REDIS_PREFIX"] == "${redis:prefix}a"
    assert "Celery" in ledger_messages(done, Disposition.LEFT)["redis"]


def test_the_same_files_give_the_same_module(imports):
    services = (
        "first: {image: 'ex/tool:1', command: 'migrate --password GMCANARY2'}",
        "app: {image: 'ex/app:1', command: 'serve --password GMCANARY3', "
        "depends_on: {first: {condition: service_completed_successfully}}}",
    )
    assert imports(services, services).module == imports(services).module


def test_a_mounted_file_stays_when_docker_has_made_a_folder_in_its_place(tmp_path_factory):
    folder = tmp_path_factory.mktemp("composefile")
    text = "services: {app: {image: 'ex/app:1', volumes: ['./app.yml:/etc/app.yml:ro']}}"
    before = draft_compose(folder, text, app__yml="level: info\n")
    (folder / "app.yml").unlink()
    (folder / "app.yml").mkdir()
    again = carry_over(draft_compose(folder, text), before.as_previous, before.module)
    assert again.module["containers"] == before.module["containers"]
    assert (
        "keeps the old definition" in ledger_messages(again, Disposition.ASKS)["containers.app./etc/app.yml"]
    )
