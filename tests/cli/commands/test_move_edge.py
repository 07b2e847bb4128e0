"""`gitmesh move` for the edge."""

import pytest

from gitmesh.app.edits.move import move_or_rename
from gitmesh.app.workspace.checkout import open_mesh
from tests.cli.commands import test_adopt_imported
from tests.core.resolve.test_routes import APP, assignment, base
from tests.template import bundled_module

pytestmark = pytest.mark.integration

mesh = test_adopt_imported.mesh


def test_certificate_provider_follows_the_edge(mesh):
    lego = bundled_module("lego") | {"assignments/delphi/lego.yaml": b"values: {provider: ovh}\n"}
    checkout = open_mesh(mesh).with_files(lego)
    after = checkout.with_files(move_or_rename(checkout, "caddy", "athens").changes)
    assert after.mesh.assignments.keys() - checkout.mesh.assignments.keys() == {"caddy@athens", "lego@athens"}


def test_dns_change_is_the_first_note(mesh):
    app = {
        "contracts/api.yaml": base()["contracts/api.yaml"].encode(),
        "modules/app/module.yaml": APP.encode(),
        "assignments/athens/app.yaml": assignment({"name": "a.example.org"}).encode(),
    }
    note = move_or_rename(open_mesh(mesh).with_files(app), "caddy", "athens").notes[0]
    assert {"a.example.org", "delphi.example.org", "athens.example.org"} <= set(note.split())
