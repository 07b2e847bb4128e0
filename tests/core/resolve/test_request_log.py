"""`request-log` in mesh.yaml."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.request_log import REQUEST_LOG
from gitmesh.core.resolve.checks.routes import request_log_warnings
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from tests.core.resolve.test_edge_api import template


def loaded(value="true", **options):
    files = template(**options)
    return load({**files, "mesh.yaml": files["mesh.yaml"] + f"{REQUEST_LOG}: {value}\n".encode()})


def edge_of(mesh):
    return build_declarations(resolve(mesh, EMPTY))["delphi"].assignments["caddy@delphi"]


def test_setting_changes_only_the_adapters_options():
    on, off = (edge_of(loaded(each)[0]) for each in ("true", "false"))
    assert (on.provides["route"].options, off.provides["route"].options) == ({REQUEST_LOG: True}, {})
    assert replace(on, provides=off.provides) == off
    assert not list(request_log_warnings(loaded()[0]))


@pytest.mark.parametrize(("value", "is_refused"), [("true", False), ("false", False), ("7", True)])
def test_setting_is_validated(value, is_refused):
    mesh, wrong = loaded(value)
    assert bool(wrong or resolve(mesh, EMPTY).refusals) == is_refused


def test_edge_with_an_admin_port_causes_a_warning():
    mesh, _ = loaded(at_port=True)
    assert [each.code for each in request_log_warnings(mesh)] == [Code.ROUTE_BAD]
    assert edge_of(mesh).provides["route"].options == {}
