"""Applications reach an issuer in the mesh through the edge's private address."""

from __future__ import annotations

import pytest

from gitmesh.core.model.refusal import Code
from tests.core.commit_sequence import declared, deploy_first, resolve_next
from tests.core.resolve.test_routes import APP, resolved
from tests.real import PROJECT

CASE = PROJECT / "tests/cases/refused/issuer-untrusted--local-name"
FILES = {str(each.relative_to(CASE)): each.read_text() for each in CASE.rglob("*.yaml")}


@pytest.mark.rule("B23")
def test_only_clients_resolve_the_issuer_to_the_edge() -> None:
    files = FILES | {"assignments/sparta/sso.yaml": "values: {web.name: SSO.example.org.}\n"}
    found, _ = resolve_next(deploy_first(files), files)
    specs = declared(found).assignments
    assert specs["wiki@athens"].hosts == {"sso.example.org": found.mesh.nodes["delphi"].address}
    assert not specs["app@athens"].hosts


def test_local_issuer_without_clients_is_accepted() -> None:
    deploy_first(FILES, {"assignments/athens/wiki.yaml": "uses: []\n"})


@pytest.mark.parametrize("node", ["sparta", "delphi"])
def test_allow_list_of_an_issuer_must_admit_its_clients(node: str) -> None:
    files = {
        "contracts/oidc.yaml": "contract: oidc\nautomatic: true\nfields: {issuer: {type: string}}\n",
        "modules/app/module.yaml": APP.replace("{api:", "{oidc: {serves: {issuer: '${web:url}'}}, api:"),
        "modules/wiki/module.yaml": "module: wiki\nrequires: {sso: {module: oidc}}\n",
        f"assignments/{node}/wiki.yaml": "{}",
    }
    found = resolved({"allow": ["192.0.2.0/24", "fd00::/8"]}, files)
    (refusal,) = found.refusals
    fixed = refusal.answers[0].command.partition("=")[2].split(",")
    source = "10.89.0.0/16" if node == "delphi" else found.mesh.nodes[node].address
    assert (refusal.code, fixed) == (Code.ROUTE_BAD, ["192.0.2.0/24", "fd00::/8", source])
    for allowed in (fixed, ["0.0.0.0/0"], []):
        assert not resolved({"allow": allowed}, files).refusals
