"""The edge's admin API: a port causes a warning, and a socket does not."""

from __future__ import annotations

import pytest

from gitmesh.catalogue.lint import lint
from gitmesh.core.model.record import EMPTY
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from tests.template import TEMPLATE
from tests.world import with_api_at_a_port

CADDY = "modules/caddy/module.yaml"


def template(at_port: bool = False) -> dict[str, bytes]:
    folder = TEMPLATE
    files = {str(each.relative_to(folder)): each.read_bytes() for each in folder.rglob("*") if each.is_file()}
    if at_port:
        files[CADDY] = with_api_at_a_port(files[CADDY].decode()).encode()
    return files


@pytest.mark.rule("G8")
@pytest.mark.parametrize("at_port", [False, True])
def test_socket_and_port_are_accepted(at_port: bool) -> None:
    mesh, wrong = load(template(at_port))
    assert [each.code for each in (*wrong, *resolve(mesh, EMPTY).refusals)] == []


def test_lint_suggests_socket_instead_of_port() -> None:
    assert not lint(template()).warnings
    found = lint(template(at_port=True))
    (warning,) = found.warnings
    assert not found.refusals and "admin unix//config/admin.sock" in warning.answers[0].text
