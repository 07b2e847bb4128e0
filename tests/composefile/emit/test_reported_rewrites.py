"""Guessed rewrites are reported with their line, and ambiguous text is unchanged."""

import pytest

from gitmesh.composefile.common.ledger import Disposition
from tests.composefile.drafts import draft_compose, ledger_messages, refusals_for, settings_to_review

DB = "db: {image: 'postgres:17', environment: {POSTGRES_USER: u, POSTGRES_PASSWORD: GMCANARY1, "
DB += "POSTGRES_DB: d}}"
LOGIN = "DB_HOST: db, DB_PORT: 5432, DB_USER: u, DB_PASSWORD: GMCANARY1, DB_NAME: d"
REDIS, CACHE = "redis: {image: 'redis:7'}", "cache: {image: 'redis:7'}"
PREFIXED = "REDIS_URL: 'redis://redis', REDIS_PREFIX: a"


@pytest.fixture
def app(tmp_path_factory):
    def draft(variables, *others, more="", **files):
        own = f"app: {{image: 'ex/app:1', ports: ['80:80'], environment: {{{variables}}}, {more}}}"
        text = "\n  ".join(("services:", own, *others))
        return draft_compose(tmp_path_factory.mktemp("composefile"), text, **files)

    return draft


def env(done):
    container = done.module["containers"]["app"]
    return container.get("env", {}) | container.get("env-file", {}).get("env", {})


def test_changed_values_are_listed_with_their_replacements(app):
    variables = f"{LOGIN}, {PREFIXED}, TZ: UTC, JWT_SECRET: GMCANARY2, APP_URL: 'https://a.net', A: '$${{b}}'"
    done = app(variables, DB, REDIS)
    taken = ledger_messages(done, Disposition.TAKEN)
    assert taken["app.environment.A"] == "`env`"
    for name in env(done).keys() - {"A"}:
        assert f"becomes `{env(done)[name]}`" in taken[f"app.environment.{name}"]
    assert "GMCANARY" not in str(done.ledger)


def test_rewritten_files_and_commands_are_listed(app):
    more = (
        "command: [run, 'https://a.net'], volumes: ['./a.ini:/etc/a.ini:ro'], "
        "healthcheck: {test: [CMD, ask, 'https://a.net']}"
    )
    done = app(
        "APP_URL: 'https://a.net'", DB, more=more, a__ini="url = https://a.net\npassword = GMCANARY2\n"
    )
    taken = ledger_messages(done, Disposition.TAKEN)
    assert "`POSTGRES_PASSWORD_FILE`" in taken["db.environment.POSTGRES_PASSWORD"]
    assert "becomes `run '${web:url}'`" in taken["app.command"]
    assert "$APP_URL" in taken["app.healthcheck"]
    assert any("/etc/a.ini" in each.message and ":value}" in each.message for each in done.ledger.entries)


@pytest.mark.parametrize("host", ["cache", "redis.corp.net"])
def test_variable_belongs_to_the_redis_with_the_same_stem(app, host):
    cache_settings = {"HOST": host, "PORT": "6379", "DB": "0", "PREFIX": "c"}
    given = ", ".join(f"CACHE_REDIS_{key}: {value}" for key, value in cache_settings.items())
    imported = env(app(f"{PREFIXED}, {given}", CACHE, REDIS))
    assert {key: imported[f"CACHE_REDIS_{key}"] for key in cache_settings} == cache_settings
    assert imported["REDIS_PREFIX"] == "${redis:prefix}a"


@pytest.mark.parametrize(
    "other", ["CACHE_REDIS_URL: 'redis://cache'", "CACHE_REDIS_HOST: cache", "JOBS: 'redis://r.corp.net'"]
)
def test_redis_servers_that_may_share_a_prefix_are_kept(app, other):
    done = app(f"{PREFIXED}, {other}", CACHE, REDIS)
    assert {"cache", "redis"} <= done.module["containers"].keys() and env(done)["REDIS_PREFIX"] == "a"
    assert "`REDIS_PREFIX`" in ledger_messages(done, Disposition.TAKEN)["redis"]


def test_external_database_keeps_its_variables(app):
    imported = env(
        app(
            f"{LOGIN}, OLD_DB_HOST: pg.corp.net, OLD_DB_PORT: 5432, OLD_DB_USER: u, OLD_DB_NAME: d, "
            "OLD_DB_PASSWORD: GMCANARY2",
            DB,
        )
    )
    assert [imported[f"OLD_DB_{each}"] for each in ("PORT", "USER", "NAME")] == ["5432", "u", "d"]
    assert imported["DB_PORT"] == "${database:port}"


@pytest.mark.parametrize(
    "more", ["DB_REPLICA_HOST: pg.corp.net", "SESSIONS: db", "STATS: 'host=db port=5432 dbname=stats'"]
)
def test_database_with_an_ambiguous_variable_is_kept(app, more):
    assert "db" in app(f"{LOGIN}, {more}", DB).module["containers"]


def test_a_word_that_is_also_a_containers_old_name_stays(app):
    other = "store: {image: 'ex/store:1', container_name: shop}"
    imported = env(app("STORE_HOST: shop, DB_USER: shop, POSTGRES_DB: shop, THEME: shop", other))
    assert imported == {"STORE_HOST": "store", "DB_USER": "shop", "POSTGRES_DB": "shop", "THEME": "shop"}


@pytest.mark.parametrize("prefix", ["{bull}", "q/", "my app", "ü#"])
def test_own_prefix_is_appended_to_the_mesh_prefix(app, prefix):
    done = app(f"REDIS_URL: 'redis://redis', REDIS_PREFIX: '{prefix}'", REDIS)
    assert env(done)["REDIS_PREFIX"] == "${redis:prefix}" + prefix
    assert not refusals_for(done, values={"web.name": "a.example.net"})


def test_tied_host_names_are_both_unchanged(app):
    done = app("LOCAL_DOMAIN: meier.net, WEB_DOMAIN: social.meier.net")
    assert env(done) == {"LOCAL_DOMAIN": "meier.net", "WEB_DOMAIN": "social.meier.net"}
    assert "values" not in done.assignment
    assert settings_to_review(done) == "`LOCAL_DOMAIN`, `WEB_DOMAIN`"


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("SMTP_LOGIN", "me@meier.net"),
        ("SITE_OWNER", "me@meier.net"),
        ("SMTP_HOST", "meier.net"),
        ("EMAIL_SERVER_HOST", "meier.net"),
        ("MQTT_HOST", "meier.net"),
        ("APP_DB_HOST", "db.corp.net"),
        ("AUTH_SERVER", "ldap://meier.net"),
        ("ALLOWED_HOSTS", "meier.net.au,b.net"),
    ],
)
def test_a_mailbox_a_login_and_another_server_do_not_follow_the_route(app, name, value):
    done = app(f"APP_URL: 'https://meier.net', {name}: '{value}', TRUSTED_HOSTS: 'a.net,meier.net'")
    assert env(done) == {"APP_URL": "${web:url}", name: value, "TRUSTED_HOSTS": "a.net,${web:name}"}


def test_host_name_in_an_unknown_variable_needs_review(app):
    done = app("APP_URL: 'https://meier.net', RP_ID: meier.net")
    assert settings_to_review(done) == "`RP_ID`"


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("APP_URL: '${APP_URL}', BACK: '${APP_URL}/in'", {"APP_URL": "${web:url}", "BACK": "${web:url}/in"}),
        ("BASE_URL: '${X}'", {"BASE_URL": "${web:url}"}),
        ("DOMAIN: '${DOMAIN}'", {"DOMAIN": "${web:name}"}),
    ],
)
def test_unset_address_uses_the_route_and_needs_review(app, given, expected):
    done = app(given)
    assert env(done) == expected
    assert (
        "uses an unset variable"
        in ledger_messages(done, Disposition.ASKS)[f"app.environment.{next(iter(expected))}"]
    )


@pytest.mark.parametrize(
    ("site", "hosts", "is_asked"),
    [
        ("SITE_ROOT: 'http://localhost:8000'", "ALLOWED_HOSTS: localhost", True),
        ("SITE_ROOT: 'https://a.net'", "DJANGO_ALLOWED_HOSTS: 'localhost,b.net'", True),
        ("DEBUG: 'no'", "TRUSTED_DOMAINS: nas", True),
        ("SITE_ROOT: 'https://a.net'", "ALLOWED_HOSTS: 'localhost,a.net'", False),
        ("SITE_ROOT: 'http://localhost:8000'", "ALLOWED_HOSTS: '*'", False),
        ("SITE_ROOT: 'http://localhost:8000'", "ALLOWED_HOSTS: ''", False),
    ],
)
def test_host_list_without_the_route_name_needs_review(tmp_path_factory, site, hosts, is_asked):
    text = f"services:\n  web: {{image: a/web:1, ports: ['8000:8000'], environment: {{{site}, {hosts}}}}}\n"
    assert bool(settings_to_review(draft_compose(tmp_path_factory.mktemp("composefile"), text))) == is_asked
