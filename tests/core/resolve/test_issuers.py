"""Applications reach an issuer in the mesh through the edge's private address."""

from __future__ import annotations

import pytest

from tests.core.commit_sequence import MESH, declared, deploy_first, resolve_next
from tests.real import PROJECT

CASE = PROJECT / "tests/cases/refused/issuer-untrusted--local-name"
FILES = {str(each.relative_to(CASE)): each.read_text() for each in CASE.rglob("*.yaml")}


@pytest.mark.rule("B23")
@pytest.mark.parametrize(("release", "names"), [("0.3.0", ["sso.example.org"]), ("0.2.0", [])])
def test_only_clients_resolve_the_issuer_to_the_edge(release: str, names: list[str]) -> None:
    files = FILES | {
        "mesh.yaml": MESH["mesh.yaml"].replace("0.2.0", release),
        "assignments/sparta/sso.yaml": "values: {web.name: SSO.example.org.}\n",
    }
    found, _ = resolve_next(deploy_first(files), files)
    specs = declared(found).assignments
    assert specs["wiki@athens"].hosts == dict.fromkeys(names, found.mesh.nodes["delphi"].address)
    assert not specs["app@athens"].hosts


def test_local_issuer_without_clients_is_accepted() -> None:
    deploy_first(FILES, {"assignments/athens/wiki.yaml": "uses: []\n"})
