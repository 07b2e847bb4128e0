"""A Compose project becomes a module that uses the mesh's providers."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.emit.module_yaml import format_document
from gitmesh.composefile.emit.service_keys import (
    HANDLED_ELSEWHERE,
    KEY_HANDLERS,
    UNNEEDED_KEYS,
    UNSUPPORTED_KEYS,
)
from gitmesh.composefile.read.load import load
from gitmesh.composefile.read.schema import service_keys
from gitmesh.images.registry import RemoteImage
from tests.composefile.drafts import (
    DIGEST,
    draft_compose,
    ledger_messages,
    refusals_for,
    template_mesh,
)

FORGE = """\
services:
  web:
    image: example/forge:2
    restart: always
    environment:
      DB_TYPE: postgres
      DB_HOST: db:5432
      DB_NAME: forge
      DB_USER: forge
      DB_PASSWORD: ${PASSWORD}
      URL: https://git.forge.net/
      TZ: Europe/Berlin
    ports: ["8080:3000", "2222:22"]
    volumes: ["data:/data", "/etc/localtime:/etc/localtime:ro"]
    depends_on: [db]
  db:
    image: postgres:16
    environment: {POSTGRES_USER: forge, POSTGRES_PASSWORD: "${PASSWORD}", POSTGRES_DB: forge}
    volumes: ["db:/var/lib/postgresql/data"]
volumes: {data: , db: }
"""


def test_a_database_is_required_and_wired(folder: Path) -> None:
    done = draft_compose(folder, FORGE, __env="PASSWORD=GMCANARYx1")
    assert done.module["requires"] == {
        "database": {"module": "postgres-database"},
        "mesh": {"mesh": "facts"},
        "data": {"host": "directory"},
        "http": {"host": "port", "listens": 3000},
        "web": {"module": "route", "upstream": "${http:address}"},
        "ssh": {"host": "port", "listens": 22, "reach": "public", "number": 2222},
    }
    assert done.module["containers"] == {
        "web": {
            "image": f"docker.io/example/forge:2@{DIGEST}",
            "env": {
                "DB_TYPE": "postgres",
                "DB_HOST": "${database:host}:${database:port}",
                "DB_NAME": "${database:database}",
                "DB_USER": "${database:user}",
                "URL": "${web:url}/",
                "TZ": "${mesh:timezone}",
            },
            "env-file": {
                "reason": "forge is not known to read this secret from a file.",
                "env": {"DB_PASSWORD": "${database:password}"},
            },
            "mounts": {"/data": "data"},
            "publish": ["http", "ssh"],
            "health": {"tcp": "http", "within": "5m"},
        }
    }
    assert done.assignment == {"values": {"web.name": "git.forge.net"}}
    assert not done.ledger.with_outcome(Disposition.LEFT)
    assert all(
        any(one in each.message for one in ("makes this service public", "anyone who can reach"))
        or each.about == "db"
        for each in done.ledger.with_outcome(Disposition.ASKS)
    )
    assert refusals_for(done) == []


ADDRESSES = (
    "postgres://{user}:{password}@{host}:{port}/{database}?sslmode={tls}",
    "host={host} port={port} user={user} password={password} dbname={database}",
    "Server={host};Port={port};User Id={user};Password={password};Database={database}",
    "jdbc:postgresql://{host}:{port}/{database}?user={user}&password={password}",
    "{user}:{password}@{host}:{port}/{database}?timeout=5s",
)
LOGIN = {
    "user": "u",
    "password": "GMCANARY1",
    "host": "db",
    "port": 5432,
    "database": "app",
    "tls": "disable",
}


@pytest.mark.parametrize("form", ADDRESSES, ids=lambda each: each[:8])
def test_a_login_is_found_inside_addresses(folder: Path, form: str) -> None:
    done = draft_compose(
        folder,
        f"""\
services:
  web: {{image: a/b:1, environment: {{CONNECTION: "{form.format(**LOGIN)}"}}, ports: ["80:80"]}}
  db:
    image: postgres:16
    environment: {{POSTGRES_USER: u, POSTGRES_PASSWORD: GMCANARY1, POSTGRES_DB: app}}
""",
    )
    assert done.module["containers"]["web"]["env-file"]["env"] == {
        "CONNECTION": form.format(**{name: f"${{database:{name}}}" for name in LOGIN})
    }
    assert list(done.module["containers"]) == ["web"]
    assert refusals_for(done, values={"web.name": "a.example.org"}) == []


SCRIPT = "volumes: ['./a.sql:/docker-entrypoint-initdb.d/a.sql']"
STAYS = [
    (
        "DB_HOST: db, DB_USER: u, DB_PASSWORD: GMCANARY1, DB_NAME: app",
        "",
        "no environment variable is known for the port",
    ),
    ("URL: 'postgres://u:GMCANARY1@db:5432/other'", "", "`URL` uses another database on this server"),
    ("URL: 'postgres://u:GMCANARY1@db:5432/app'", SCRIPT, "custom data or scripts"),
    ("A: b", "", "names this server in an environment variable"),
]


@pytest.mark.parametrize(("env", "more", "why"), STAYS, ids=lambda each: each[:12])
def test_a_database_that_can_not_be_wired_stays_as_it_was(
    folder: Path, env: str, more: str, why: str
) -> None:
    done = draft_compose(
        folder,
        f"""\
services:
  web: {{image: a/b:1, environment: {{{env}}}, ports: ["80:80"]}}
  db:
    image: postgres:16
    environment: {{POSTGRES_USER: u, POSTGRES_PASSWORD: GMCANARY1, POSTGRES_DB: app}}
    {more}
""",
        a__sql="create table a ()",
    )
    told = ledger_messages(done, Disposition.TAKEN)["db"]
    assert told.startswith("stays a container: ") and told.endswith(why)
    db = done.module["containers"]["db"]
    assert db["env"]["POSTGRES_PASSWORD_FILE"]["file"].endswith(":value}")
    assert refusals_for(done, values={"web.name": "a.example.org"}) == []


SECRETS = """\
services:
  web:
    image: a/b:1
    command: serve --token GMCANARYtoken --at 80
    environment:
      SMTP_PASSWORD: ${SMTP_PASSWORD}
      S3_SECRET_KEY: GMCANARY5
      ENCRYPTION_KEY: 0123456789abcdef0123456789abcdef
      APP_KEY: base64:R01DQU5BUll4eHh4eHh4eHh4eHh4eHh4eHh4eHgxMjM=
      ADMIN_PASSWORD: GMCANARY7
      CACHE: redis://:GMCANARY8@cache:6379/0
      TOKEN_TTL: 3600
      SECRET_FILE: /run/secrets/made
      MORE: what-GMCANARY7-is
    secrets: [made]
    ports: ["80:80"]
  cache:
    image: redis:7
    command: redis-server --save "" --requirepass GMCANARY8
    healthcheck: {test: redis-cli -a GMCANARY8 ping}
secrets: {made: {file: ./made.txt}}
"""


def test_secrets_are_generated_or_supplied_and_never_written(folder: Path) -> None:
    done = draft_compose(folder, SECRETS, made__txt="GMCANARY9")
    requires = {
        name: each for name, each in done.module["requires"].items() if each.get("module") == "secret"
    }
    assert requires == {
        "smtp-password": {"module": "secret", "source": "operator", "optional": True},
        "s3-secret-key": {"module": "secret", "source": "operator"},
        "encryption-key": {"module": "secret", "form": "hex", "length": 32, "takes": "never"},
        "app-key": {"module": "secret", "form": "base64", "length": 43, "takes": "never"},
        "admin-password": {"module": "secret", "takes": "first-start"},
        "cache-password": {"module": "secret", "takes": "first-start"},
        "token": {"module": "secret"},
        "made": {"module": "secret", "takes": "never"},
    }
    web, cache = done.module["containers"]["web"], done.module["containers"]["cache"]
    assert web["env-file"]["env"] == {
        "S3_SECRET_KEY": "${s3-secret-key:value}",
        "ENCRYPTION_KEY": "${encryption-key:value}",
        "APP_KEY": "base64:${app-key:value}=",
        "ADMIN_PASSWORD": "${admin-password:value}",
        "CACHE": "redis://:${cache-password:value}@cache:6379/0",
        "MORE": "what-${admin-password:value}-is",
        "TOKEN": "${token:value}",
    }
    assert web["env"] == {"TOKEN_TTL": "3600", "SECRET_FILE": {"file": "${made:value}"}}
    assert list(web["when"]) == ["smtp-password"]
    assert web["command"] == ["sh", "-c", 'exec serve --token "$TOKEN" --at 80']
    assert cache["command"] == ["sh", "-c", "exec redis-server --save '' --requirepass \"$CACHE_PASSWORD\""]
    assert cache["health"]["command"] == ["sh", "-c", "redis-cli -a $${CACHE_PASSWORD} ping"]
    assert not done.leaked_secret_at
    assert "GMCANARY" not in format_document(done.module).decode() + str(done.ledger)


def test_plain_word_password_is_recognised_by_position(folder: Path) -> None:
    done = draft_compose(
        folder,
        """\
services:
  web:
    image: a/b:1
    environment: {DB_TYPE: forge, PGUSER: forge, PGPASSWORD: forge, UI_AUTH: "ada:sesame", LISTEN: "web:80"}
    ports: ["80:80"]
  db:
    image: example/mysql:8
    environment: {MYSQL_ROOT_PASSWORD: root, MYSQL_USER: forge, MYSQL_PASSWORD: forge}
    healthcheck: {test: mysqladmin ping -P 3306 -uroot -proot --password=forge}
    command: [mysqld, --user, root, -p, root, --port, "3306"]
""",
    )
    web, db = done.module["containers"]["web"], done.module["containers"]["db"]
    assert web["env"] == {"DB_TYPE": "forge", "PGUSER": "forge", "LISTEN": "web:80"}
    assert web["env-file"]["env"] == {"PGPASSWORD": "${pgpassword:value}", "UI_AUTH": "ada:${ui-auth:value}"}
    assert db["env"] == {"MYSQL_USER": "forge"}
    assert db["health"]["command"][2] == (
        "mysqladmin ping -P 3306 -uroot -p$${MYSQL_ROOT_PASSWORD} --password=$${MYSQL_PASSWORD}"
    )
    assert db["command"][2] == 'exec mysqld --user root -p "$MYSQL_ROOT_PASSWORD" --port 3306'


def test_mounted_file_is_copied_without_its_secrets(folder: Path) -> None:
    done = draft_compose(
        folder,
        """\
services:
  web:
    image: a/b:1
    ports: ["80:80"]
    volumes: ["./web.conf:/etc/web.conf:ro", "./key.ini:/etc/key.ini", "./data:/data", "./gone.conf:/x.conf",
              "/mnt/media:/media", "/var/run/docker.sock:/docker.sock", "cache:/var/cache"]
""",
        web__conf="listen 80;\n",
        key__ini="[a]\npassword = GMCANARY3\nname = b\n",
    )
    web = done.module["containers"]["web"]
    assert web["files"] == {
        "/etc/web.conf": {"from": "web.conf"},
        "/etc/key.ini": {"text": "[a]\npassword = ${password:value}\nname = b\n", "mode": "0444"},
    }
    assert done.files == {"web.conf": b"listen 80;\n"}
    assert web["mounts"] == {
        "/data": "data",
        "/media": "media",
        "/docker.sock": "docker-sock",
        "/var/cache": "cache",
    }
    kinds = {name: each.get("host") for name, each in done.module["requires"].items()}
    assert (kinds["data"], kinds["media"], kinds["cache"]) == ("directory", "access", "volume")
    assert done.assignment["place"] == {"media": "/mnt/media", "docker-sock": "/var/run/docker.sock"}
    assert [each.command for each in done.ledger.with_outcome(Disposition.ASKS) if each.command] == [
        "--use web",
        "gitmesh hand MODULE@NODE.password",
        "--grant access:docker-sock",
    ]
    assert [each.message.split("/")[-1] for each in done.ledger.with_outcome(Disposition.LEFT)] == [
        "gone.conf does not exist; create the file or directory and import again"
    ]


def test_one_off_service_is_a_job_and_omissions_are_reported(folder: Path) -> None:
    done = draft_compose(
        folder,
        """\
services:
  web:
    image: a/b:1
    ports: ["80:80"]
    depends_on: {migrate: {condition: service_completed_successfully}, other: {condition: service_started}}
    dns: 1.1.1.1
    privileged: true
    mem_limit: 512m
    cpus: 0.5
    stop_grace_period: 1m30s
    deploy: {resources: {limits: {memory: 1g}}}
  migrate: {image: a/b:1, command: [migrate]}
  other: {build: .}
""",
    )
    assert done.module["jobs"] == {
        "migrate": {"at": "init", "image": f"docker.io/a/b:1@{DIGEST}", "command": ["migrate"]}
    }
    web = done.module["containers"]["web"]
    assert web["limits"] == {"memory": "1g", "cpus": "0.5"}
    assert web["stop"] == {"within": "90s"}
    assert ledger_messages(done, Disposition.LEFT) == {
        "web.dns": "containers use the node's DNS settings",
        "other": "the import builds no images; push the image to a registry and set `image`",
    }
    assert ledger_messages(done, Disposition.ASKS)["web.privileged"].endswith("needs an explicit grant")


def test_unset_variable_needs_review_and_is_never_empty(folder: Path) -> None:
    done = draft_compose(
        folder,
        """\
services:
  web:
    image: a/b:${TAG}
    environment: {TITLE: "The ${NAME}", SITE_URL: "https://${DOMAIN}/x"}
    ports: ["80:80"]
    volumes: ["${MEDIA}:/media", "nas:/nas"]
volumes: {nas: {driver_opts: {type: nfs, device: ":/x"}}}
""",
    )
    web = done.module["containers"]["web"]
    assert web["image"] == f"docker.io/a/b:latest@{DIGEST}"
    assert web["env"] == {"TITLE": "The ${name:value}", "SITE_URL": "${web:url}/x"}
    asked = ledger_messages(done, Disposition.ASKS)
    assert asked["web.image"] == "`TAG` is not set, so the image is docker.io/a/b:latest"
    assert {"NAME", "web.volumes"} < set(asked)
    assert list(ledger_messages(done, Disposition.LEFT)) == ["volumes.nas"]


OWNERS = [
    ("image: a/b:1", None),
    ("image: a/b:1, user: '1001'", None),
    ("image: a/b:1, user: '1001:0'", None),
    ("image: a/b:1, environment: {PUID: 911, PGID: 912}", "911:912"),
    ("image: grafana/grafana:12", None),
    ("image: a/as-node:1", None),
    ("image: a/as-1005:1", None),
    ("image: a/as-forge:1", None),
]


@pytest.mark.parametrize(("part", "owner"), OWNERS, ids=lambda each: str(each)[7:])
def test_owner_is_written_only_if_a_node_cannot_find_it(folder: Path, part: str, owner: str | None) -> None:
    done = draft_compose(folder, f"services: {{web: {{{part}, volumes: ['data:/data']}}}}\n")
    assert done.module["requires"]["data"].get("owner") == owner
    assert "web.user" not in ledger_messages(done, Disposition.ASKS)


def test_a_user_with_a_name_reads_its_secrets(folder: Path) -> None:
    done = draft_compose(
        folder,
        """\
services:
  web: {image: a/as-node:1, environment: {KEY_FILE: /run/secrets/key}, secrets: [key]}
secrets: {key: {environment: KEY}}
""",
    )
    web = done.module["containers"]["web"]
    assert (web["user"], web["reads-as"]) == ("node", "1000:1000")


def test_every_key_that_a_service_may_have_is_known() -> None:
    tables = [set(KEY_HANDLERS), set(HANDLED_ELSEWHERE), set(UNNEEDED_KEYS), set(UNSUPPORTED_KEYS)]
    assert set.union(*tables) == service_keys()
    assert sum(map(len, tables)) == len(service_keys())


def test_only_volumes_that_are_named_like_caches_are_disposable(folder):
    (folder / "compose.yaml").write_text("services: {web: {image: 'notes:1', volumes: [/data, /app/tmp]}}")
    seen = RemoteImage(DIGEST, config={"Volumes": {"/srv/notes/store": {}, "/var/cache": {}}})
    images = {"docker.io/library/notes:1": seen}
    done = draft_module(load([folder / "compose.yaml"], ()), "notes", template_mesh().mesh, images=images)
    mounts = done.module["containers"]["web"]["mounts"]
    assert {path: done.module["requires"][name]["host"] for path, name in mounts.items()} == {
        "/data": "directory",
        "/srv/notes/store": "directory",
        "/app/tmp": "volume",
        "/var/cache": "volume",
    }


def test_unmounted_image_volumes_are_kept(folder):
    (folder / "compose.yaml").write_text("services: {web: {image: 'nextcloud:31', tmpfs: [/tmp]}}")
    seen = RemoteImage(DIGEST, config={"Volumes": {"/var/www/html": {}, "/spool/": {}, "/tmp": {}}})
    done = draft_module(
        load([folder / "compose.yaml"], ()),
        "cloud",
        template_mesh().mesh,
        images={"docker.io/library/nextcloud:31": seen},
    )
    mounts = done.module["containers"]["web"]["mounts"]
    kinds = {path: done.module["requires"][name]["host"] for path, name in mounts.items()}
    assert kinds == {"/var/www/html": "directory", "/spool": "directory"}


@pytest.mark.parametrize(
    ("mounts", "is_asked"),
    [("'a:/srv/part'", True), ("'./a.conf:/srv/a.conf:ro'", True), ("'a:/srv/part', 'b:/srv/'", False)],
)
def test_the_rest_of_an_images_volume_around_a_mount_is_asked_about(folder, mounts, is_asked):
    (folder / "a.conf").write_text("size = 1\n")
    (folder / "compose.yaml").write_text(
        f"services: {{web: {{image: 'example/logs:1', volumes: [{mounts}, 'c:/cache/part']}}}}"
    )
    images = {"docker.io/example/logs:1": RemoteImage(DIGEST, config={"Volumes": {"/srv": {}, "/cache": {}}})}
    done = draft_module(load([folder / "compose.yaml"], ()), "logs", template_mesh().mesh, images=images)
    asked = " ".join(ledger_messages(done, Disposition.ASKS).values())
    assert ("Compose kept all of /srv," in asked) is is_asked
    assert "Compose kept all of /cache" not in asked
