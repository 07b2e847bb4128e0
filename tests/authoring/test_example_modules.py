"""The module examples in the manual resolve, as do four modules for real applications."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.catalogue.lint import lint
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.codec import encode
from gitmesh.core.model.record import Record
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from tests.authoring.guide import documented_examples
from tests.template import refusals_of, template

PAGES = ["tutorial/first-module.md", "how-to/write-modules.md", "how-to/providers.md"]
HERE = Path(__file__).parent
APPLICATIONS = sorted(each.name for each in HERE.iterdir() if (each / "modules").is_dir())


@pytest.mark.parametrize("page", PAGES)
def test_documented_examples_resolve(page: str) -> None:
    examples = documented_examples(page)
    assert examples
    for files in examples:
        assert refusals_of(template() | {"assignments/athens/notes.yaml": b""} | files) == (), files


def mesh_of(application: str) -> dict[str, bytes]:
    """Return the template's files plus the application's module and assignment."""
    folder = HERE / application
    own = {
        each.relative_to(folder).as_posix(): each.read_bytes() for each in folder.rglob("*") if each.is_file()
    }
    return template() | own


def test_all_four_applications_are_found() -> None:
    assert APPLICATIONS == ["grafana", "hedgedoc", "outline", "zammad"]


@pytest.mark.parametrize("application", APPLICATIONS)
def test_application_resolves_and_is_declared(application: str) -> None:
    mesh, refusals = load(mesh_of(application))
    resolution = resolve(mesh, Record())
    assert [*refusals, *resolution.refusals] == []
    declared = {node: encode(each) for node, each in build_declarations(resolution).items()}
    (node,) = [each.node for each in mesh.assignments.values() if each.module == application]
    assert f"{application}@{node}" in str(declared[node])


@pytest.mark.rule("A2", "A5")
@pytest.mark.parametrize("application", APPLICATIONS)
def test_application_passes_lint(application: str) -> None:
    """An application adds an env file only if it cannot read secrets from files."""
    found = lint(mesh_of(application))
    assert found.refusals == found.warnings == ()
    no_files = application in ("hedgedoc", "zammad")
    assert found.counts == {
        "exceptions": 0,
        "env-files": 2 if no_files else 1,
    }
