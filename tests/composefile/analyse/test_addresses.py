"""An address refers to the route only if it pointed to the routed service."""

from __future__ import annotations

import json

import pytest

from gitmesh.composefile.common.ledger import Disposition
from tests.composefile.drafts import draft_compose, refusals_for, routed_containers, settings_to_review

URL, NAME = "${web:url}", "https://money.meier.net"


def draft_two_services(folder, app, other, name="importer", ports=("80:8080", "81:8080"), more=""):
    return draft_compose(
        folder,
        f"""services:
  app: {{image: ex/app:1, ports: ['{ports[0]}'], environment: {{{app}}}}}
  {name}: {{image: ex/other:1, ports: ['{ports[1]}'], depends_on: [app], environment: {{{other}}}, {more}}}
""",
    )


def env(done):
    return {
        key: text for each in done.module["containers"].values() for key, text in each.get("env", {}).items()
    }


def questions(done):
    return "\n".join(f"{each.about}: {each.message}" for each in done.ledger.with_outcome(Disposition.ASKS))


@pytest.mark.parametrize("address", [NAME, "http://localhost", "http://nas.meier.net:80"])
@pytest.mark.parametrize("variable", ["APP_URL", "GF_SERVER_ROOT_URL", "URL"])
def test_route_goes_to_the_service_that_owns_the_address(tmp_path, variable, address):
    done = draft_two_services(tmp_path, f"{variable}: '{address}'", f"VANITY_URL: '{address}'")
    assert routed_containers(done) == {"app"}
    assert env(done) == {variable: URL, "VANITY_URL": URL}
    assert "`importer` could be" in questions(done)


@pytest.mark.parametrize("host", ["localhost", "nas.meier.net"])
@pytest.mark.parametrize("other", ["http://{}:81", "ws://{}:81/a", "http://{}:9999"])
def test_address_on_another_port_is_kept_for_review(tmp_path, host, other):
    other = other.format(host)
    done = draft_two_services(tmp_path, f"APP_URL: 'http://{host}', IMPORT_URL: '{other}'", "")
    assert env(done) == {"APP_URL": URL, "IMPORT_URL": other}
    assert settings_to_review(done) == "`IMPORT_URL`"


def test_port_identifies_the_owner_of_an_address(tmp_path):
    done = draft_two_services(tmp_path, "APP_URL: 'http://localhost:81'", "API_URL: 'http://localhost'")
    assert routed_containers(done) == {"importer"}
    assert env(done) == {"APP_URL": URL, "API_URL": "http://localhost"}


def test_a_front_end_does_not_get_the_name_of_its_back_end(tmp_path):
    done = draft_two_services(tmp_path, f"BASE_URL: '{NAME}'", f"API_URL: '{NAME}'", name="frontend")
    assert routed_containers(done) == {"frontend"} and "values" not in done.assignment
    assert set(env(done).values()) == {NAME} and "BASE_URL" in settings_to_review(done)


def test_variable_naming_a_service_gets_its_address(tmp_path):
    done = draft_two_services(
        tmp_path, f"FRONTEND_URL: '{NAME}', BASE_URL: 'https://api.meier.net'", "", name="frontend"
    )
    assert routed_containers(done) == {"frontend"} and done.assignment["values"] == {
        "web.name": "money.meier.net"
    }


def test_suggested_label_moves_the_route(tmp_path):
    assert "`caddy: NAME`" in questions(draft_two_services(tmp_path, f"APP_URL: '{NAME}'", ""))
    done = draft_two_services(
        tmp_path, f"APP_URL: '{NAME}'", "URL: 'http://localhost:81'", more="labels: {caddy: i.meier.net}"
    )
    assert (
        routed_containers(done) == {"importer"}
        and not refusals_for(done)
        and "could be" not in questions(done)
    )
    assert env(done) == {"APP_URL": NAME, "URL": URL}


def test_unnamed_route_does_not_take_another_routes_name(tmp_path):
    app = "VIRTUAL_HOST_MULTIPORTS: ''"
    done = draft_two_services(tmp_path, app, f"BASE_URL: '{NAME}'", more="labels: {caddy: money.meier.net}")
    assert "web.name" not in done.assignment["values"] and env(done)["BASE_URL"] == NAME


@pytest.mark.parametrize("variable", ["TILE_SERVER_URL", "LANGUAGETOOL_BASE_URL"])
def test_address_of_a_differently_named_server_is_kept(tmp_path, variable):
    done = draft_two_services(tmp_path, f"{variable}: '{NAME}'", "")
    assert env(done) == {variable: NAME} and "values" not in done.assignment


@pytest.mark.parametrize(
    ("variable", "is_asked"), [("JITSI_DOMAIN", True), ("CDN_PUBLIC_URL", True), ("APP_BASE_URL", False)]
)
def test_ambiguous_host_name_needs_review(tmp_path, variable, is_asked):
    done = draft_compose(
        tmp_path, f"services: {{app: {{image: ex/app:1, environment: {{{variable}: '{NAME}'}}}}}}"
    )
    assert ("may refer to another server" in questions(done)) == is_asked


def test_unpublished_port_counts_only_in_own_address(tmp_path):
    said = "APP_URL: 'http://a.meier.net:3000', OLLAMA_BASE_URL: 'http://a.meier.net:11434'"
    done = draft_compose(tmp_path, f"services: {{app: {{image: ex/app:1, environment: {{{said}}}}}}}")
    assert env(done) == {"APP_URL": URL, "OLLAMA_BASE_URL": "http://a.meier.net:11434"}


@pytest.mark.parametrize(
    ("line", "is_asked"),
    [
        ("url: https://social.mine.net/", True),
        ('  "baseUrl": "https://social.mine.net",', True),
        ("$wgServer = 'http://localhost:3000';", True),
        ("--web.external-url=http://localhost:3000/a", True),
        ("DOMAIN = social.mine.net", True),
        ("# url: https://social.mine.net/", False),
        ("url: http://app:8080/", False),
        ("proxy_set_header X-Forwarded-Proto http;", True),
        ("smtp_host: mail.mine.net", False),
        ("help: https://docs.mine.net", False),
    ],
)
def test_own_address_in_a_file_or_command_needs_review(tmp_path, line, is_asked):
    command = json.dumps([line.replace("$", "")])
    text = f"""services:
  app:
    image: a/b:1
    ports: ['3000:3000']
    command: {command}
    volumes: ['./a.conf:/etc/a.conf:ro']
"""
    done = draft_compose(tmp_path, text, a__conf=f"port: 3000\n{line}\n{line}\n")
    assert settings_to_review(done) == ("the command of `app`, /etc/a.conf:2,3" if is_asked else "")
