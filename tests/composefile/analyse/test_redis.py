"""Redis becomes a requirement if all clients accept a login, a database number and a key prefix."""

import pytest

from gitmesh.composefile.common.ledger import Disposition
from tests.composefile.drafts import draft_compose, ledger_messages, refusals_for

URL = "REDIS_URL: 'redis://:GMCANARY1@redis:6379/2'"
PREFIXED = f"{URL}, REDIS_KEY_PREFIX: shop"
APART = "REDIS_HOST: redis, REDIS_PORT: 6379, REDIS_USER: '', REDIS_PASSWORD: GMCANARY1, REDIS_DB: 0"
WHOLE = "redis://${redis:user}:${redis:password}@${redis:host}:${redis:port}/${redis:db}"
SERVER = "command: 'redis-server --requirepass GMCANARY1 --appendonly yes', volumes: ['keys:/data']"


def project(variables, image="a/web:1", server=SERVER, other=""):
    return f"""\
services:
  web: {{image: '{image}', environment: {{{variables}}}, depends_on: [redis]}}
  redis: {{image: 'redis:7', {server}}}
  {other}
volumes: {{keys: }}
"""


def variables(done):
    web = done.module["containers"]["web"]
    return web.get("env", {}) | web.get("env-file", {}).get("env", {})


def test_an_address_and_a_prefix_are_enough(folder):
    done = draft_compose(folder, project(f"{PREFIXED}, CACHE_DRIVER: redis"))
    assert list(done.module["containers"]) == ["web"]
    assert done.module["requires"]["redis"] == {"module": "redis"}
    expected = {"REDIS_URL": WHOLE, "REDIS_KEY_PREFIX": "${redis:prefix}shop", "CACHE_DRIVER": "redis"}
    assert variables(done) == expected
    assert "starts empty" in ledger_messages(done, Disposition.ASKS)["redis"]
    assert not done.leaked_secret_at and not refusals_for(done, values={"web.name": "a.example.net"})


@pytest.mark.parametrize("stem", ["REDIS", "KV"])
def test_each_field_may_have_its_own_variable(folder, stem):
    done = draft_compose(folder, project(f"{APART}, REDIS_PREFIX: '', SMTP_PORT: 25".replace("REDIS", stem)))
    fields = ("host", "port", "user", "password", "db", "prefix")
    assert variables(done) == {"SMTP_PORT": "25"} | {
        f"{stem}_{each.upper()}": f"${{redis:{each}}}" for each in fields
    }


@pytest.mark.parametrize(
    ("image", "given", "prefixes"),
    [
        ("langfuse/langfuse:3", "REDIS_HOST: redis, REDIS_AUTH: GMCANARY1", ["REDIS_KEY_PREFIX"]),
        ("n8nio/n8n", "QUEUE_BULL_REDIS_HOST: redis", ["QUEUE_BULL_PREFIX", "N8N_REDIS_KEY_PREFIX"]),
        ("n8nio/n8n:2.9.1", "QUEUE_BULL_REDIS_HOST: redis, N8N_REDIS_KEY_PREFIX: a", ["QUEUE_BULL_PREFIX"]),
    ],
)
def test_known_image_determines_the_variables(folder, image, given, prefixes):
    done = draft_compose(folder, project(given, image))
    assert all(variables(done)[each].startswith("${redis:prefix}") for each in prefixes)
    assert not done.leaked_secret_at and not refusals_for(done, values={"web.name": "a.example.net"})


def test_a_variable_that_is_only_called_after_redis_keeps_its_value(folder):
    others = "REDIS_UI_PORT: 8081, REDIS_UI_USER: ann, REDIS_UI_PASSWORD: GMCANARY2"
    told = variables(draft_compose(folder, project(f"{PREFIXED}, {others}")))
    assert told["REDIS_URL"] == WHOLE
    assert not [each for name, each in told.items() if "_UI_" in name and "${redis:" in each]


def test_a_database_and_a_redis_both_become_requirements(folder):
    db = "db: {image: 'postgres:17', environment: {POSTGRES_PASSWORD: GMCANARY2}}"
    done = draft_compose(
        folder, project(f"{PREFIXED}, DB: 'postgres://postgres:GMCANARY2@db/postgres'", other=db)
    )
    assert list(done.module["containers"]) == ["web"]
    assert {"redis", "database"} <= done.module["requires"].keys()


def test_requirement_name_avoids_secret_names(folder):
    done = draft_compose(folder, project(f"{PREFIXED}, REDIS: 9f86d081884c7d659a2feaa0c55ad015"))
    assert [done.module["requires"][each]["module"] for each in ("redis", "redis-2")] == ["secret", "redis"]
    assert variables(done)["REDIS_KEY_PREFIX"] == "${redis-2:prefix}shop"


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (project(URL), "key prefix"),
        (project(f"{URL}, CACHE_PREFIX: a, TABLE_PREFIX: b"), "key prefix"),
        (project("REDIS_HOST: redis, REDIS_PORT: 6379, REDIS_PREFIX: a"), "no environment variable is known"),
        (project(f"{PREFIXED}, QUEUE: 'redis://redis/3'"), "several Redis databases"),
        (project(f"{PREFIXED}, QUEUE: 'redis://redis'"), "several Redis databases"),
        (project(f"{PREFIXED}, QUEUE: 'rediss://redis/2'"), "would not reach"),
        (project(f"{PREFIXED}, RATE_LIMITER: redis"), "`RATE_LIMITER`"),
        (project(PREFIXED, other="job: {image: a/b:1, depends_on: [redis]}"), "`job` depends on this server"),
        (project(PREFIXED, other=f"job: {{image: a/b:1, environment: {{{URL}}}}}"), "`job`"),
        (project(PREFIXED, server="command: [--maxmemory-policy, allkeys-lru]"), "--maxmemory-policy"),
        (project(PREFIXED, server="command: redis-server /etc/redis.conf"), "custom settings"),
        (project(PREFIXED, server="volumes: ['./a:/etc/redis']"), "custom settings"),
        (project(f"{PREFIXED}, CELERY_BROKER_URL: 'redis://redis/2'"), "Celery"),
        (project(PREFIXED, "ghcr.io/paperless-ngx/paperless-ngx"), "Celery"),
        (project("QUEUE_BULL_REDIS_HOST: redis", "n8nio/n8n:1.50.0"), "N8N_REDIS_KEY_PREFIX"),
    ],
)
def test_irreplaceable_redis_stays_a_container(folder, text, why):
    done = draft_compose(folder, text)
    assert "redis" in done.module["containers"]
    assert why in ledger_messages(done, Disposition.TAKEN)["redis"]
    assert not done.leaked_secret_at
