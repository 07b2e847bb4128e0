"""Every name by which Docker resolves a service is rewritten, still resolves, or is listed for review."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from gitmesh.composefile.common.ledger import Disposition, Topic
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.emit.module import ModuleDraft
from gitmesh.composefile.emit.module_yaml import format_document
from gitmesh.composefile.read.from_containers import project_from_containers
from gitmesh.composefile.read.load import load
from gitmesh.core.adopt.inspect_output import parse_inspect_output
from gitmesh.core.model.mesh import Json
from tests.composefile.drafts import AnyImageRegistry, draft_compose, template_mesh

BACK = {"networks": ["back"]}


def draft_shop(folder: Path, web: Json, search: Json = None, top: Json = None, **files: str) -> ModuleDraft:
    """Draft the module `app` from the project `shop`, in which `web` uses `search`."""
    services = {
        "web": {"image": "a/web:1", "ports": ["80:80"], **web},
        "search": {"image": "a/search:1", "restart": "always", **(search or {})},
    }
    return draft_compose(folder, json.dumps({"name": "shop", "services": services, **(top or {})}), **files)


def host_questions(done: ModuleDraft) -> str:
    asked = done.ledger.with_outcome(Disposition.ASKS)
    return "\n".join(each.message for each in asked if each.topic is Topic.LOST_HOSTNAME)


@pytest.mark.parametrize(
    ("host", "search", "networks"),
    [
        ("shop-search-1", {}, {}),
        ("shop_search_1", {}, {}),
        ("shop-search-3", {"deploy": {"replicas": 3}}, {}),
        ("shop_search_2", {"scale": 2}, {}),
        ("search.shop_default", {}, {}),
        ("shop-search-1.shop_default", {}, {}),
        ("search.inner", {}, {"default": {"name": "inner"}}),
        ("search.shop_back", BACK, {"back": None}),
        ("search.backend", BACK, {"back": {"name": "backend"}}),
        ("search.back", BACK, {"back": {"external": True}}),
        ("search.older", BACK, {"back": {"external": {"name": "older"}}}),
        ("index.shop_back", {"networks": {"back": {"aliases": ["index"]}}}, {"back": None}),
        ("finder.shop_default", {"container_name": "finder"}, {}),
        ("finder.shop_default", {"hostname": "finder"}, {}),
        ("linked.shop_default", {}, {}),
        ("finder.internal", {"hostname": "finder", "domainname": "internal"}, {}),
    ],
)
def test_derived_name_is_rewritten(tmp_path: Path, host: str, search: Json, networks: Json) -> None:
    forms = {"SEARCH_HOST": "{}", "SEARCH_URL": "http://{}/v1", "PEER": "{}:9200"}
    web = {
        "environment": {name: form.format(host) for name, form in forms.items()},
        "links": ["search:linked"],
    }
    done = draft_shop(tmp_path, web, search, {"networks": networks})
    assert done.module["containers"]["web"]["env"] == {
        name: form.format("search") for name, form in forms.items()
    }


@pytest.mark.parametrize("host", ["app-search-1", "shop-search-2", "search.default", "search.shop_other"])
def test_name_that_docker_does_not_resolve_is_kept(tmp_path: Path, host: str) -> None:
    done = draft_shop(tmp_path, {"environment": {"SEARCH_HOST": host}}, top={"networks": {"other": None}})
    assert done.module["containers"]["web"]["env"] == {"SEARCH_HOST": host}


@pytest.mark.parametrize(
    ("heading", "env_file", "expected"),
    [
        ("", "", "my_shop"),
        ("", "COMPOSE_PROJECT_NAME=", "my_shop"),
        ("name: named", "", "named"),
        ("name: ${STAGE}-shop", "STAGE=test", "test-shop"),
        ("", "COMPOSE_PROJECT_NAME=chosen", "chosen"),
        ("name: named", "COMPOSE_PROJECT_NAME=chosen", "chosen"),
    ],
)
def test_project_name_has_the_precedence_of_compose(
    tmp_path: Path, heading: str, env_file: str, expected: str
) -> None:
    folder = tmp_path / "My_Shop"
    folder.mkdir()
    (folder / ".env").write_text(env_file)
    (folder / "compose.yaml").write_text(
        heading + "\nservices: {web: {image: a/b, environment: {NAME: '${COMPOSE_PROJECT_NAME}'}}}"
    )
    project = load([folder / "compose.yaml"])
    assert (project.name, project.services["web"].text_at("environment", "NAME")) == (expected, expected)


@pytest.mark.parametrize("host", ["search.shop_default", "shop-search-1"])
def test_client_of_a_derived_name_gets_the_provider(tmp_path: Path, host: str) -> None:
    server = {"image": "postgres:17", "environment": {"POSTGRES_PASSWORD": "tulip"}}
    web = {"environment": {"DATABASE_URL": f"postgres://postgres:tulip@{host}/postgres"}}
    done = draft_shop(tmp_path, web, server)
    assert list(done.module["containers"]) == ["web"]
    assert "@${database:host}:" in done.module["containers"]["web"]["env-file"]["env"]["DATABASE_URL"]


@pytest.mark.parametrize("host", ["search.shop_default", "shop-search-1"])
@pytest.mark.parametrize("mount", ["./conf:/conf", "./conf/app.ini:/conf/app.ini:ro"])
def test_name_in_a_file_still_resolves_or_is_listed(tmp_path: Path, host: str, mount: str) -> None:
    (tmp_path / "conf").mkdir()
    (tmp_path / "conf/app.ini").write_text(f"[index]\npeers = {host}\n")
    done = draft_shop(tmp_path, {"volumes": [mount]})
    assert done.module["containers"]["search"]["hostname"] == host
    assert not host_questions(done)
    taken = draft_shop(tmp_path, {"volumes": [mount]}, {"hostname": "finder"})
    assert f"`{host}`" in host_questions(taken) and "/conf/app.ini:2" in host_questions(taken)


def test_unused_derived_names_need_no_review(tmp_path: Path) -> None:
    done = draft_shop(tmp_path, {"environment": {"SEARCH_HOST": "search"}})
    assert "hostname" not in done.module["containers"]["search"] and not host_questions(done)


def test_possible_login_next_to_a_derived_name_stays_secret(tmp_path: Path) -> None:
    done = draft_shop(tmp_path, {"env_file": ".env"}, __env="CONNECT=scott/tulip@shop-search-1:1521")
    assert b"tulip" not in format_document(done.module)
    assert done.module["containers"]["search"]["hostname"] == "shop-search-1"
    taken = draft_shop(tmp_path, {"env_file": ".env"}, {"hostname": "finder"})
    assert "the secret `connect`" in host_questions(taken)


def test_rewritten_name_neither_displaces_an_alias_nor_needs_review(tmp_path: Path) -> None:
    web = {"environment": {"SEARCH_HOST": "shop-search-1"}, "links": ["search:cache"]}
    done = draft_shop(tmp_path, web, {"image": "memcached"})
    assert done.module["containers"]["search"]["hostname"] == "cache" and not host_questions(done)


@pytest.mark.parametrize(
    ("search", "networks"),
    [({"hostname": "search", "domainname": "shop.net"}, {}), ({}, {"default": {"name": "shop.net"}})],
)
def test_name_that_may_be_public_is_only_listed(tmp_path: Path, search: Json, networks: Json) -> None:
    variables = {"SEARCH_HOST": "search.shop.net", "SEARCH_LINK": "https://search.shop.net/"}
    done = draft_shop(tmp_path, {"environment": variables}, search, {"networks": networks})
    assert done.module["containers"]["web"]["env"] == variables
    assert done.module["containers"]["search"].get("hostname") != "search.shop.net"
    assert "`SEARCH_HOST`" in host_questions(done)


def test_alias_does_not_capture_the_name_of_a_later_service(tmp_path: Path) -> None:
    done = draft_shop(tmp_path, {"hostname": "search", "environment": {"PEER": "search:9200"}})
    assert done.module["containers"]["web"]["env"] == {"PEER": "search:9200"}
    assert "`search` names several services" in host_questions(done)


def test_running_containers_have_names_in_their_networks() -> None:
    inspected = [
        {
            "Name": f"/{name}",
            "State": {"Running": True, "Status": "running"},
            "Config": {"Image": f"a/{name}:1", "Env": variables},
            "NetworkSettings": {"Networks": {"backend": {}}},
        }
        for name, variables in {"web": ["SEARCH_HOST=search.backend"], "search": []}.items()
    ]
    project = project_from_containers("app", [(each, {}) for each in parse_inspect_output(inspected)])
    done = draft_module(project, "app", template_mesh().mesh, images=AnyImageRegistry())
    assert done.module["containers"]["web"]["env"] == {"SEARCH_HOST": "search"}
