"""`behind-proxy` in mesh.yaml: the edge's ports, its guard and the refusals."""

from __future__ import annotations

import re

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.checks.routes import leftover_port_warnings, podman_proxy_warnings
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.repo.load.mesh_file import check_mesh_file
from tests.core.resolve.test_routes import base, codes, resolved

MODULE, ASSIGNMENT = "modules/caddy/module.yaml", "assignments/delphi/caddy.yaml"


def behind(ranges: str = "127.0.0.1") -> dict[str, str]:
    return base() | {"mesh.yaml": f"{base()['mesh.yaml']}behind-proxy: [{ranges}]\n"}


def edge_of(resolution: Resolution) -> AssignmentSpec:
    assert not resolution.refusals
    return build_declarations(resolution)["delphi"].assignments["caddy@delphi"]


def web_ports(edge: AssignmentSpec) -> list[tuple[str, int, int]]:
    published = edge.containers["caddy"].publish
    return [(each.reach, each.port, each.listens) for each in published if each.reach != "mesh"]


def test_one_commit_adds_or_removes_the_proxy_with_an_older_module() -> None:
    older = {MODULE: re.sub(r"listens: (80|443), ", "", base()[MODULE])}
    direct = resolved({}, older)
    proxied = resolved({}, behind() | older, direct.record)
    assert web_ports(edge_of(proxied)) == [("local", 8080, 2080)]
    assert edge_of(resolved({}, older, proxied.record)) == edge_of(direct)


def test_remote_proxy_gets_a_guarded_public_port() -> None:
    files = behind("192.0.2.7, '2001:db8::/64'")
    files[ASSIGNMENT] = files[ASSIGNMENT].replace("place:", "place: {http: 8081}")
    edge, ranges = edge_of(resolved({}, files)), ["192.0.2.7/32", "2001:db8::/64"]
    assert web_ports(edge) == [("public", 8081, 2080)]
    assert [(each.port, list(each.sources)) for each in edge.guards] == [(8081, ranges)]
    assert edge.provides["route"].options == {"behind-proxy": {"ranges": ranges, "port": 2080}}


@pytest.mark.parametrize("text", ["nginx", "10.0.0.1/8", "0.0.0.0/0", "::/0", "fe80::1%eth0", ""])
def test_invalid_range_is_refused(text: str) -> None:
    assert [each.code for each in check_mesh_file({"behind-proxy": ["127.0.0.1", text]})] == [Code.SCHEMA]


@pytest.mark.parametrize(
    ("file", "old", "new", "code"),
    [
        (ASSIGNMENT, "- mesh-edge", "", Code.ROUTE_BAD),
        (MODULE, "provisioner: {adapter: edge, at: config}", "", Code.ROUTE_BAD),
    ],
)
def test_setting_is_never_ignored(file: str, old: str, new: str, code: Code) -> None:
    files = behind()
    files[file] = files[file].replace(old, new)
    assert codes(resolved({}, files)) == [code]


def test_port_left_over_from_the_proxy_gets_a_warning() -> None:
    placed = {ASSIGNMENT: base()[ASSIGNMENT].replace("place:", "place: {http: 8081}")}
    for files, expected in ((placed, [Code.PLACE_BAD]), (behind() | placed, []), ({}, [])):
        assert [each.code for each in leftover_port_warnings(resolved({}, files).mesh)] == expected


def test_certificates_belong_to_the_proxy() -> None:
    assert not codes(resolved({"aliases": ["*.app.example.org"]}, behind()))
    assert Code.ROUTE_BAD in codes(resolved({"certificate": "own"}, behind()))


@pytest.mark.parametrize(
    ("text", "network"), [("172.18.0.1/16", "172.18.0.0/16"), ("fd00::1/64", "fd00::/64")]
)
def test_interface_address_is_refused_with_its_network(text: str, network: str) -> None:
    (refusal,) = check_mesh_file({"behind-proxy": [text]})
    assert network in refusal.message


def test_proxy_in_a_podman_network_gets_a_warning() -> None:
    mesh = resolved({}, behind("10.0.0.0/8, 10.88.0.0/16, 10.89.3.2, '::1'")).mesh
    assert [each.at.keys[-1] for each in podman_proxy_warnings(mesh)] == [1, 2]
