"""Patterns found in self-hosters' Compose files but not in vendors' templates."""

from __future__ import annotations

import subprocess

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.emit.module_yaml import format_document
from gitmesh.composefile.read.load import load
from gitmesh.images.registry import RemoteImage
from tests.composefile.drafts import (
    DIGEST,
    compose_text,
    draft_compose,
    ledger_messages,
    refusals_for,
    template_mesh,
)


@pytest.mark.parametrize("server", ["postgres:16", "pgvector/pgvector:pg16"])
@pytest.mark.parametrize("password", ["GMCANARY1@rest", "GMCANARY1@a/rest", "GMCANARY1@a;rest"])
def test_no_part_of_a_password_stays_in_an_address(folder, server, password):
    web = f"environment: {{DB: 'postgres://postgres:{password}@db/postgres'}}"
    done = draft_compose(
        folder, compose_text(web, db=f"image: {server}, environment: {{POSTGRES_PASSWORD: '{password}'}}")
    )
    assert b"rest" not in format_document(done.module)
    assert len(done.module["requires"].keys() & {"database", "db-password", "postgres-password"}) == 1


def test_possibly_shared_secret_is_not_replaced_silently(folder):
    names = ("IDP_CLIENT_SECRET", "SONARR_API_KEY", "DB_PASSWORD", "SESSION_SECRET")
    variables = ", ".join(f"{name}: GMCANARY{number}" for number, name in enumerate(names))
    done = draft_compose(folder, compose_text(f"environment: {{DB_HOST: nas.lan, {variables}}}"))
    assert done.module["requires"]["idp-client-secret"]["source"] == "operator"
    assert tuple(ledger_messages(done, Disposition.ASKS)) == ("web", *names)


@pytest.mark.parametrize("place", ["/home/ada/db", "/opt/app/db"])
def test_data_bound_secrets_are_fixed_and_need_review(folder, place):
    web = "environment: {APP_KEY: '${TOKEN}', RESTIC_PASSWORD: GMCANARY2, DB_PASS: GMCANARY3}"
    db = f"image: a/pg:1, environment: {{POSTGRES_PASSWORD: GMCANARY3}}, volumes: ['{place}:/data']"
    done = draft_compose(folder, compose_text(web, db=db), __env="TOKEN=GMCANARY1")
    takes = {name: each["takes"] for name, each in done.module["requires"].items() if "takes" in each}
    assert takes == {"app-key": "never", "restic-password": "never", "db-pass": "first-start"}
    assert sum("keep existing data" in each for each in ledger_messages(done, Disposition.ASKS).values()) == 3


@pytest.mark.parametrize("first", ["start ", ""])
def test_an_entrypoint_gets_its_arguments_where_a_secret_is_among_them(folder, first):
    (folder / "compose.yaml").write_text(compose_text(f"command: {first}--masterkey GMCANARY1"))
    images = {"docker.io/a/b:1": RemoteImage(DIGEST, config={"Entrypoint": ["/bin/echo"]})}
    web = draft_module(load([folder / "compose.yaml"]), "app", template_mesh().mesh, images=images).module[
        "containers"
    ]["web"]
    command = [*web.get("entrypoint", ["/bin/echo"]), *web["command"]]
    assert (
        subprocess.check_output(command, env={"MASTERKEY": "new"}, text=True) == f"{first}--masterkey new\n"
    )


def test_proxy_authentication_is_reported_as_left_out(folder):
    labels = [
        "traefik.http.routers.a.rule=Host(`a.example.net`) && ClientIP(`10.0.0.0/8`)",
        "traefik.http.routers.a.middlewares=tls,authelia@docker",
        "traefik.http.middlewares.tls.redirectScheme.scheme=https",
        "traefik.http.services.a.loadbalancer.server.scheme=h2c",
    ]
    done = draft_compose(folder, compose_text(f"labels: {labels}"))
    left = [each.message.partition(":")[0] for each in done.ledger.with_outcome(Disposition.LEFT)]
    assert left == ["a rule on the path, a header or the client", "the middleware `authelia`"]
    assert done.module["requires"]["web"]["scheme"] == "h2c"


def test_a_sidecar_is_not_the_public_service(folder):
    done = draft_compose(folder, compose_text("", socat="image: a/socat:1, depends_on: [web]"))
    assert done.module["containers"]["web"]["publish"] == ["http"]


def test_nextcloud_keeps_its_database_server(folder):
    login = "MYSQL_USER: a, MYSQL_DATABASE: b, MYSQL_PASSWORD: GMCANARY1"
    text = compose_text(
        f"environment: {{MYSQL_HOST: 'db:3306', {login}}}", db=f"image: mariadb, environment: {{{login}}}"
    )
    assert (
        "/var/www/html"
        in ledger_messages(draft_compose(folder, text.replace("a/b:1", "nextcloud")), Disposition.TAKEN)["db"]
    )


def test_writable_mount_stays_writable_or_needs_review(folder):
    (folder / "config").mkdir()
    (folder / "config/settings.json").write_text("{}")
    text = compose_text("volumes: ['./config:/config', './users.json:/users.json']")
    done = draft_compose(folder, text, users__json="[]")
    assert done.module["requires"]["config"] == {"host": "directory"}
    assert "/users.json becomes read-only" in ledger_messages(done, Disposition.ASKS)["web.volumes"]


def test_a_job_keeps_its_user_and_mounts(folder):
    web = "depends_on: {own: {condition: service_completed_successfully}}, volumes: ['./data:/data']"
    own = "image: a/b:1, user: root, command: chown 1000 /mnt, volumes: ['./data:/mnt']"
    done = draft_compose(folder, compose_text(web, own=own))
    job = done.module["jobs"]["own"]
    assert (job["user"], job["mounts"]) == ("root", {"/mnt": "data"})
    assert refusals_for(done, values={"web.name": "a.example.net"}) == []


def test_job_after_needs_a_known_container(folder):
    web = "depends_on: {own: {condition: service_completed_successfully}}"
    done = draft_compose(
        folder, compose_text(web, own="image: a/b:1, command: up, depends_on: [db]", db="image: mongo")
    )
    assert done.module["jobs"]["own"]["after"] == ["db"]
    done.module["jobs"]["own"]["after"] = ["gone"]
    assert "`gone`" in refusals_for(done)[0]


def test_config_folder_with_state_becomes_a_directory(folder):
    (folder / "config").mkdir()
    text = "services: {ldap: {image: osixia/openldap, volumes: ['./config:/etc/ldap/slapd.d']}}"
    done = draft_compose(folder, text, **{"config/cn.ldif": "dn: cn=config\n"}).module
    assert done["containers"]["ldap"]["mounts"].keys() == {"/etc/ldap/slapd.d", "/var/lib/ldap"}
    assert [*done["requires"].values()] == [{"host": "directory"}] * 2


@pytest.mark.parametrize("address", ["", "0.0.0.0:", "192.168.1.2:"])
def test_a_name_server_keeps_its_port_and_leaves_podmans_addresses_alone(folder, address):
    done = draft_compose(folder, f"services: {{dns: {{image: a/b:1, ports: ['{address}53:53/udp']}}}}")
    assert done.module["requires"]["dns"] == {"host": "port", "listens": 53, "protocol": "udp", "number": 53}
    assert "Podman" in ledger_messages(done, Disposition.ASKS)["dns.ports"] and not refusals_for(done)
