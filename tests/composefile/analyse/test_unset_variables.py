"""Unset variables never get a value silently, and possible logins never become plain values."""

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.common.value import UNSET
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.read.load import load
from tests.composefile.drafts import (
    AnyImageRegistry,
    draft_compose,
    ledger_messages,
    refusals_for,
    template_mesh,
)

NAME = {"web.name": "a.example.org"}

APP = "services: {app: {image: 'a/b:1', %s}}\n"


@pytest.mark.parametrize("variable", ["[ENCRYPTION_KEY]", "{ENCRYPTION_KEY: '${ENCRYPTION_KEY}'}"])
def test_a_secret_without_a_value_is_optional(folder, variable):
    done = draft_compose(folder, APP % f"environment: {variable}")
    assert done.module["requires"]["encryption-key"]["optional"]
    assert "env-file" not in done.module["containers"]["app"]
    assert refusals_for(done, values=NAME) == refusals_for(done, values=NAME, uses=["encryption-key"]) == []


@pytest.mark.parametrize(
    "more",
    [
        "environment: ['ENCRYPTION_KEY=${ENCRYPTION_KEY:?}']",
        "environment: [ENCRYPTION_KEY], command: 'serve ${ENCRYPTION_KEY}'",
        "environment: {POSTGRES_PASSWORD: '${ENCRYPTION_KEY}'}",
    ],
)
def test_required_unset_secret_is_generated_and_reported(folder, more):
    done = draft_compose(folder, APP % more)
    assert "optional" not in done.module["requires"]["encryption-key"]
    assert any("secret has no value" in each for each in ledger_messages(done, Disposition.ASKS).values())
    assert refusals_for(done, values=NAME) == []


@pytest.mark.parametrize(
    "name", ["DATABASE_URL", "APP_DB_URI", "DB_DSN", "BROKER_URL", "HTTPS_PROXY", "ConnectionStrings__Main"]
)
@pytest.mark.parametrize("form", ["[%s]", "{%s: '${GIVEN}'}", "{X: '${%s}'}"])
def test_unset_connection_url_is_a_supplied_secret(folder, name, form):
    done = draft_compose(folder, APP % f"environment: {form % name}")
    assert [each for name, each in done.module["requires"].items() if name not in ("http", "web")] == [
        {"module": "secret", "source": "operator", "optional": True}
    ]
    assert refusals_for(done, values=NAME) == []


def test_public_url_is_not_a_secret(folder):
    done = draft_compose(folder, APP % "environment: [BASE_URL]")
    assert all(each.get("module") != "secret" for each in done.module["requires"].values())


def test_a_secret_that_was_in_use_stays_when_its_value_leaves_the_files(folder):
    before = draft_compose(folder, APP % "environment: {ENCRYPTION_KEY: GMCANARY1}").module
    (folder / "compose.yaml").write_text(APP % "environment: [ENCRYPTION_KEY]")
    done = draft_module(
        load([folder / "compose.yaml"]), "app", template_mesh().mesh, images=AnyImageRegistry(), before=before
    )
    assert done.module == before


@pytest.mark.parametrize("name", ["SMTP_PASSWORD", "DATABASE_URL"])
def test_mandatory_variable_becomes_a_required_supplied_secret(folder, name):
    done = draft_compose(folder, APP % f"environment: ['{name}=${{GIVEN:?}}']")
    assert done.module["requires"]["given"] == {"module": "secret", "source": "operator"}
    assert any("secret has no value" in each for each in ledger_messages(done, Disposition.ASKS).values())


@pytest.mark.parametrize(
    ("one", "other", "count"),
    [
        ("MAIL_PASSWORD=changeme", "STRIPE_SECRET_KEY=changeme", 2),
        ("GITHUB_CLIENT_SECRET=${A:-todo}", "EMAIL_HOST_PASSWORD=${B:-todo}", 2),
        ("MAIL_PASSWORD=changeme", "SMTP_PASSWORD=changeme", 1),
        ("S3_SECRET_KEY=${A:-todo}", "AWS_SECRET_ACCESS_KEY=${A:-todo}", 1),
        ("S3_SECRET_KEY=q8Zr2LxP0vT7mKd4Wn9B", "AWS_SECRET_ACCESS_KEY=q8Zr2LxP0vT7mKd4Wn9B", 1),
    ],
)
def test_a_placeholder_does_not_join_the_secrets_of_two_issuers(folder, one, other, count):
    done = draft_compose(folder, APP % f"environment: ['{one}', '{other}']")
    assert sum(each.get("source") == "operator" for each in done.module["requires"].values()) == count


def test_unset_user_id_gets_a_default(folder):
    done = draft_compose(folder, APP % "environment: {PUID: '${ME}', PGID: '${US}'}, volumes: [./data:/data]")
    assert done.module["containers"]["app"]["env"] == {"PUID": "1000", "PGID": "1000"}
    assert done.module["requires"]["data"]["owner"] == "1000:1000"
    assert refusals_for(done, values=NAME) == []
    before = {**done.module, "requires": {"me": {"operator": {"type": "string"}}}}
    again = draft_module(
        load([folder / "compose.yaml"]), "app", template_mesh().mesh, images=AnyImageRegistry(), before=before
    )
    assert again.module["containers"]["app"]["env"] == {"PUID": "${me:value}", "PGID": "1000"}


def test_mail_password_is_not_attributed_to_a_store(folder):
    more = "environment: {SMTP_PASSWORD: GMCANARY1, REDIS_URL: 'redis://cache'}}, cache: {image: 'redis:7'"
    assert (
        "cache" not in ledger_messages(draft_compose(folder, APP % more), Disposition.ASKS)["SMTP_PASSWORD"]
    )


@pytest.mark.parametrize(
    ("keys", "env", "line"),
    [
        ("environment: {SMTP_PASSWORD: '${A}'}", "A=%s", ".env:1"),
        ("env_file: .env", 'DOOR="%s"', ".env:1"),
        ("environment: {SMTP_PASSWORD: '%s'}", "", "compose.yaml:1"),
        ("environment: ['SMTP_PASSWORD=%s']", "", "compose.yaml:1"),
    ],
)
@pytest.mark.parametrize("password", ["$unflower24", "Tulip7$Unflower24!"])
def test_dollar_suffix_of_a_password_is_not_shown_as_a_name(folder, keys, env, line, password):
    done = draft_compose(folder, (APP % keys).replace("%s", password), __env=env.replace("%s", password))
    assert "nflower" not in repr(done)
    (left,) = done.ledger.with_outcome(Disposition.LEFT)
    assert str(left.at).endswith(line) and "for a literal dollar sign" in left.message
    # As in Compose, the text around the variable is the password.
    required = [each for each in done.module["requires"].values() if each.get("module") == "secret"]
    assert required == ([] if password.startswith("$") else [{"module": "secret", "source": "operator"}])


@pytest.mark.parametrize("value", ["$DOOR", "$the_door", "${door}"])
def test_variable_in_a_password_is_still_interpolated(folder, value):
    done = draft_compose(folder, APP % f"environment: {{SMTP_PASSWORD: '{value}'}}")
    assert not done.ledger.with_outcome(Disposition.LEFT)
    assert "secret has no value" in ledger_messages(done, Disposition.ASKS)["SMTP_PASSWORD"]


@pytest.mark.parametrize("dollar", ["$$", "$"], ids=["escaped", "dropped by compose"])
@pytest.mark.parametrize(
    "keys",
    [
        "environment: {MAILER_DSN: 'smtp://me:%s@mail.example.net'}",
        "environment: {CONN: 'Server=x.example.net;Uid=a;Pwd=%s;'}",
        "command: [serve, '--password=%s']",
        "command: [serve, --password, '%s']",
        "command: 'redis-server --requirepass %s'",
    ],
)
def test_a_password_that_begins_with_a_dollar_is_neither_written_nor_shown(folder, keys, dollar):
    assert "nflower" not in repr(draft_compose(folder, APP % (keys % f"{dollar}unflower24")))


@pytest.mark.parametrize("line", ["password: $unflower24", "url: rtsp://admin:$unflower24@cam.lan/1"])
def test_dollar_password_in_a_mounted_file_does_not_leak(folder, line):
    assert "nflower" not in repr(
        draft_compose(folder, APP % "volumes: ['./c.yml:/c.yml:ro']", c__yml=f"{line}\n")
    )


@pytest.mark.parametrize("word", ["$$DOOR", "$$password", "$${door}", "$$1", "$$drawn", "$$(cat /door)"])
def test_shell_expansion_is_not_a_password(folder, word):
    done = draft_compose(
        folder,
        APP % f"environment: {{DOOR: ''}}, command: [sh, -c, 'drawn=$$RANDOM; serve --password={word}']",
    )
    assert all(each.get("module") != "secret" for each in done.module["requires"].values())


@pytest.mark.parametrize("outer", ["/home/${USER}/data", "${DATA}", "~/data"])
def test_unresolved_parent_folder_needs_a_placement(folder, outer):
    text = f"""\
services:
  app: {{image: a/b:1, volumes: ['{outer}:/data']}}
  get: {{image: a/c:1, volumes: ['{outer}/torrents:/data/torrents']}}
"""
    done = draft_compose(folder, text)
    assert "place" not in done.assignment and repr(UNSET)[1:-1] not in repr(done)
    assert "--place data=PATH" in [each.command for each in done.ledger.with_outcome(Disposition.ASKS)]


@pytest.mark.parametrize("password", ["$$Sunflower_2024!", "$$SUNFLOWER"])
def test_undefined_shell_variable_is_treated_as_the_password(folder, password):
    done = draft_compose(folder, APP % f"environment: {{URL: 'smtp://me:{password}@mail.example.net'}}")
    assert "sunflower" not in repr(done).lower()


RICH = """\
services:
  app:
    image: a/b:1«»
    container_name: app«»
    hostname: app«»
    user: '1000«»'
    entrypoint: ['/start«»']
    command: ['serve«»']
    environment: {DATA_DIR: '/data«»', BASE_URL: 'https://app«».example.org'}
    ports: ['8080«»:80«»', '22:22/tcp«»']
    volumes: ['./work«»:/work«»', '/mnt/books«»:/books«»:ro', 'data«»:/data«»', './a.conf:/etc/a«».conf:ro']
    tmpfs: ['/scratch«»:size=1m«»']
    devices: ['/dev/dri«»:/dev/dri«»']
    configs: [{source: one, target: '/etc/one«»'}]
    secrets: [{source: key, target: 'key«»'}]
    cap_add: ['NET_ADMIN«»']
    stop_signal: SIGINT«»
    stop_grace_period: 5s«»
    mem_limit: 1g«»
    shm_size: 1g«»
    labels: {caddy: 'app«».example.org'}
    healthcheck: {test: 'curl -f http://localhost/up«»', interval: '5s«»'}
  job:
    image: a/b:1
    restart: 'no'
    command: ['migrate«»']
    volumes: ['data:/data«»']
volumes: {data: {name: 'data«»'}}
configs: {one: {content: 'a = b«»'}}
secrets: {key: {file: './key«»'}}
"""


@pytest.mark.parametrize("place", range(RICH.count("«»")))
def test_unset_marker_does_not_leak(folder, place):
    *before, after = RICH.split("«»", place + 1)
    text = ("".join(before) + "${GONE}" + after).replace("«»", "")
    done = draft_compose(folder, text, a__conf="a\n", key="k")
    assert ascii(UNSET)[1:-1] not in ascii(done)


def test_mount_with_an_unresolved_target_is_left_out(folder):
    done = draft_compose(folder, APP % "volumes: ['./work:/home/${USER}/work', './data:/data']")
    assert ledger_messages(done, Disposition.LEFT)["app.volumes"].startswith("`USER` has no value")
    assert (
        done.module["containers"]["app"]["mounts"] == {"/data": "data"}
        and refusals_for(done, values=NAME) == []
    )


def test_an_unset_password_that_is_also_part_of_an_address_is_not_optional(tmp_path):
    variables = "APP_PASSWORD: '${PW}', PEER: 'http://ann:${PW}@app/'"
    done = draft_compose(tmp_path, f"services: {{app: {{image: a/b:1, environment: {{{variables}}}}}}}")
    assert "optional" not in done.module["requires"]["pw"]
