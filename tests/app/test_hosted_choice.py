"""A new service uses a hosted server, which gitmesh does not back up, only if somebody chose it."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from gitmesh import __version__
from gitmesh.app.compose_import.assignments import assign_to_node
from gitmesh.app.edits.assign import AssignOptions, assign_module
from gitmesh.app.errors import RefusedError
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.repo.yaml.edit import put
from tests.cases.support import mesh_files
from tests.core.resolve.support import APP, BASE_CASE
from tests.template import TEMPLATE, bundled_module

HOSTED = "postgres-external@sparta"


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    """Return a mesh whose only PostgreSQL server is hosted."""
    files = mesh_files(BASE_CASE) | bundled_module("postgres-external")
    del files[APP], files["assignments/sparta/postgres.yaml"]
    files["assignments/sparta/postgres-external.yaml"] = b"values: {host: db.example.org, login: admin}\n"
    files["mesh.yaml"] = put(files["mesh.yaml"], ["gitmesh"], __version__)
    contract = "contracts/postgres-database.yaml"
    files[contract] = (TEMPLATE / contract).read_bytes()
    for path, content in files.items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_bytes(content)
    return open_mesh(tmp_path)


def test_assign_names_both_choices_if_it_cannot_ask(checkout: Checkout) -> None:
    with pytest.raises(RefusedError) as raised:
        assign_module(checkout, "app", "athens", AssignOptions())
    assert f"--pin database={HOSTED}" in raised.value.message
    assert "gitmesh add postgres --node athens" in raised.value.message


def test_assign_pins_the_answer(checkout: Checkout) -> None:
    prompter = Mock(**{"choose_provider.return_value": HOSTED, "ask_value.return_value": ""})
    edit, _ = assign_module(checkout, "app", "athens", AssignOptions(), prompter=prompter)
    assert checkout.with_files(edit.changes).mesh.assignments["app@athens"].pins == {"database": HOSTED}


def test_import_names_the_command_that_chooses(checkout: Checkout) -> None:
    path = "modules/app/module.yaml"
    with pytest.raises(RefusedError) as raised:
        assign_to_node(checkout, "app", "athens", Mock(assignment={}), {path: checkout.files[path]})
    assert f"gitmesh assign app athens --pin database={HOSTED}" in raised.value.message
