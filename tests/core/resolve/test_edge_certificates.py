"""The lego module's certificate reaches the edge on its node, or the mesh is refused."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.catalogue.bundled import release_files
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.edge_certificate import EDGE_CERTIFICATE
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.checks.routes import uncovered_name_warnings
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.repo.load.commit import load
from tests.core.resolve.test_routes import assignment, base, codes, resolved
from tests.template import bundled_module

CADDY, APP = "modules/caddy/module.yaml", "assignments/athens/app.yaml"
VALUES = "{provider: ovh, extra-names: 'example.org,*.git.example.org'}"


def with_lego(changes: dict[str, str], node: str = "delphi", values: str = VALUES) -> Resolution:
    texts = base() | {
        APP: assignment({}),
        f"assignments/{node}/lego.yaml": f"values: {values}",
        "assignments/delphi/gitmesh-vault.yaml": "holds: [mesh-vault]",
    }
    files = {path: text.encode() for path, text in (texts | changes).items()}
    mesh, refusals = load(files | bundled_module("lego") | bundled_module("gitmesh-vault"))
    assert not refusals
    return resolve(replace(mesh, handed={f"lego@{node}.credentials": "0" * 64}), EMPTY)


def test_released_caddy_module_gets_the_certificate_without_a_restart() -> None:
    released = {CADDY: release_files("0.3.0")[CADDY].decode()}
    before = build_declarations(resolved({}, released))["delphi"].assignments["caddy@delphi"]
    specs = build_declarations(with_lego(released))["delphi"].assignments
    after = specs["caddy@delphi"]
    assert after.provides["route"].options[EDGE_CERTIFICATE] == {
        "by": "lego@delphi",
        "directory": specs["lego@delphi"].directories["data"].location,
        "names": ["*.example.org", "example.org", "*.git.example.org"],
    }
    assert after.containers == before.containers and not before.provides["route"].options


@pytest.mark.parametrize(
    ("old", "new", "code"),
    [
        ("domain: example.org", "domain: home.arpa", Code.ROUTE_BAD),
        ("domain:", "behind-proxy: [127.0.0.1]\ndomain:", Code.ROUTE_BAD),
    ],
)
def test_unsuitable_mesh_is_refused(old: str, new: str, code: Code) -> None:
    assert codes(with_lego({"mesh.yaml": base()["mesh.yaml"].replace(old, new)})) == [code]


def test_node_without_an_edge_is_refused() -> None:
    assert codes(with_lego({}, node="athens")) == [Code.ROUTE_BAD]


def test_edge_with_an_admin_port_is_refused() -> None:
    (refusal,) = with_lego({CADDY: release_files("0.1.0")[CADDY].decode()}).refusals
    assert refusal.answers[0].command == "gitmesh catalogue update caddy"


@pytest.mark.parametrize("names", ["a.org,,b.org", "*", "a.*.org"])
def test_malformed_names_are_refused(names: str) -> None:
    assert codes(with_lego({}, values=f"{{provider: ovh, extra-names: '{names}'}}"))


def test_changed_domain_warns_about_the_old_names() -> None:
    changed = {"mesh.yaml": base()["mesh.yaml"].replace("domain: example.org", "domain: example.net")}
    (warning,) = uncovered_name_warnings(with_lego(changed).reader)
    assert warning.subject == "app@athens.web.name"
    kept = with_lego(changed, values="{provider: ovh, extra-names: '*.example.org'}")
    assert not list(uncovered_name_warnings(kept.reader))


def test_wildcard_alias_must_be_in_the_certificate() -> None:
    files = {APP: assignment({"aliases": ["*.git.example.org"]})}
    assert not codes(with_lego(files))
    assert codes(with_lego(files, values="{provider: ovh}")) == [Code.ROUTE_BAD]


@pytest.mark.parametrize("names", ["example.org,www.example.org", "www.example.net,*.example.net"])
def test_name_that_a_wildcard_covers_is_refused(names: str) -> None:
    assert codes(with_lego({}, values=f"{{provider: ovh, extra-names: '{names}'}}")) == [Code.ROUTE_BAD]
