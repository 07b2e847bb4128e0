"""Patterns from the Compose files that applications publish."""

import json

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.read.load import load
from tests.composefile.drafts import (
    AnyImageRegistry,
    compose_text,
    draft_compose,
    ledger_messages,
    refusals_for,
    run_import,
    template_mesh,
)

SECRETS = "environment: {N8N_TOKEN: abcdef123, DATABASE_URL: 'postgres://app:hunter22@db.example.org/app'}"
TRAEFIK = "image: 'traefik:v3', ports: ['80:80'], volumes: ['/var/run/docker.sock:/var/run/docker.sock']"
LABELS = "labels: {traefik.http.routers.web.rule: 'Host(`shop.example.org`)'}, depends_on: [proxy]"


def draft_again(folder, before=None, mesh=None):
    project = load([folder / "compose.yaml"])
    return draft_module(
        project, "app", mesh or template_mesh().mesh, images=AnyImageRegistry(), before=before
    )


def secret_names(done):
    return {name for name, each in done.module["requires"].items() if each.get("module") == "secret"}


def test_public_url_is_added_once_a_disabled_route_is_enabled(folder):
    done = draft_compose(folder, "services: {web: {image: 'n8nio/n8n:2', ports: ['5678:5678']}}")
    assert done.module["containers"]["web"]["when"]["web"]["env"]["WEBHOOK_URL"] == "${web:url}/"
    assert not refusals_for(done)
    assert not refusals_for(done, uses=["web"], values={"web.name": "n8n.example.org"})


@pytest.mark.parametrize(("given", "value"), [("{}", "${web:url}"), ("{BASE_URL: custom}", "custom")])
def test_public_url_is_added_only_if_missing(folder, given, value):
    done = draft_compose(folder, f"services: {{web: {{image: 'miniflux/miniflux:2', environment: {given}}}}}")
    assert done.module["containers"]["web"]["env"]["BASE_URL"] == value


def test_driver_name_beside_a_complete_url_is_not_a_host(folder):
    client = "APP_DB: postgres, APP_DB_URL: 'jdbc:postgresql://postgres/shop?user=shop&password=hunter22'"
    server = "POSTGRES_DB: shop, POSTGRES_USER: shop, POSTGRES_PASSWORD: hunter22"
    text = compose_text(
        f"environment: {{{client}}}", postgres=f"image: 'postgres:17', environment: {{{server}}}"
    )
    containers = draft_compose(folder, text).module["containers"]
    assert list(containers) == ["web"]
    assert containers["web"]["env"]["APP_DB"] == "postgres"


@pytest.mark.parametrize(
    ("keys", "port"),
    [
        ("environment: {APP_HTTP_ADDRESS: '0.0.0.0:7000'}", 7000),
        ("environment: {METRICS_ADDR: ':9100', SSH_ADDR: ':22', LISTEN: '[::]:7000'}", 7000),
        ("environment: {ASPNETCORE_URLS: 'http://+:7000'}", 7000),
        ("command: serve --grpc-addr :9001 --listen=:7000", 7000),
        ("command: gunicorn -b 0.0.0.0:7000 app", 7000),
        ("environment: {DISPLAY: ':99', CACHE_ADDRESS: 'cache:7000'}", 80),
    ],
)
def test_listen_address_gives_the_port(folder, keys, port):
    done = draft_compose(folder, f"services:\n  web:\n    image: a/b:1\n    {keys}\n")
    assert done.module["requires"]["http"]["listens"] == port


def test_working_directory_is_imported(folder):
    done = draft_compose(folder, compose_text("working_dir: /app/sub/"))
    assert done.module["containers"]["web"]["workdir"] == "/app/sub"
    assert not refusals_for(done, values={"web.name": "app.example.org"})


def test_docker_proxy_is_replaced_by_routes(folder):
    done = draft_compose(folder, compose_text(LABELS, proxy=TRAEFIK))
    assert list(done.module["containers"]) == ["web"]
    assert "proxy" in ledger_messages(done, Disposition.ASKS)
    assert not ledger_messages(done, Disposition.LEFT)
    assert not refusals_for(done)


def test_docker_proxy_stays_on_request_and_after_an_earlier_import(folder):
    kept = draft_compose(folder, compose_text(LABELS, proxy=f"{TRAEFIK}, x-gitmesh: container"))
    (folder / "compose.yaml").write_text(compose_text(LABELS, proxy=TRAEFIK))
    assert "proxy" in draft_again(folder, kept.as_previous).module["containers"]


def test_secret_names_describe_their_values_and_earlier_names_are_kept(folder):
    done = draft_compose(folder, compose_text(SECRETS))
    assert secret_names(done) == {"n8n-token", "database-password"}
    before = (
        json.dumps(done.as_previous).replace("n8n-", "n8-n-").replace("database-password", "database-url")
    )
    assert secret_names(draft_again(folder, json.loads(before))) == {"n8-n-token", "database-url"}


def test_blockers_come_first_and_generated_secrets_share_one_notice(folder):
    keys = "environment: {APP_SECRET: abcdef123, JWT_SECRET: ghijkl456, SMTP_PASSWORD: mnopqr789}"
    (folder / "compose.yaml").write_text(compose_text(keys))
    review = run_import(folder).output.split(f"{Disposition.ASKS}:")[1].split(f"{Disposition.LEFT}:")[0]
    lines = review.splitlines()
    assert "SMTP_PASSWORD" in lines[1]
    assert ["JWT_SECRET" in each for each in lines if "APP_SECRET" in each] == [True]
