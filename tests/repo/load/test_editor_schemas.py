"""Editor schemas and their mapping to file paths."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest
from jsonschema import Draft7Validator, Draft202012Validator

from gitmesh.core.model.mesh import Mesh
from gitmesh.repo.load.commit import load
from gitmesh.repo.load.editor_schemas import FOLDER, SETTINGS, editor_schemas, schema_of_file, with_schemas
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.validate import KINDS
from tests.core.resolve.test_assignment_schema import files_of, meshes
from tests.template import TEMPLATE

pytestmark = pytest.mark.integration

DOCUMENTS = sorted(name for name in files_of(TEMPLATE) if name.endswith(".yaml"))


@pytest.fixture(scope="module")
def mesh() -> Mesh:
    return load(files_of(TEMPLATE))[0]


def globbed(path: str, files: str) -> bool:
    """Return whether the language server would match a `yaml.schemas` pattern to the path."""
    pattern = "[^/]*".join(map(re.escape, files.split("*")))
    return re.fullmatch(f"(.*/)?{pattern}", path) is not None


def mapped(mesh: Mesh, path: str) -> dict[str, Any]:
    """Return the only schema that the settings map to the file."""
    settings = json.loads(with_schemas(None, editor_schemas(mesh)) or b"")["yaml.schemas"]
    [found] = [each for each, files in settings.items() if globbed(path, files)]
    return {each.path: dict(each.schema) for each in editor_schemas(mesh)}[found]


@pytest.mark.parametrize("name", DOCUMENTS)
def test_template_files_match_their_editor_schemas(mesh: Mesh, name: str) -> None:
    value, _ = read(name, (TEMPLATE / name).read_bytes())
    for dialect in (Draft202012Validator, Draft7Validator):
        wanted = dialect(mapped(mesh, name))
        assert [each.message for each in wanted.iter_errors(value or {})] == []
        assert not wanted.is_valid({**(value or {}), "misspelt": 1})


def test_template_contains_no_generated_schemas() -> None:
    assert not (TEMPLATE / SETTINGS).exists()
    assert f"{FOLDER.partition('/')[0]}/" in (TEMPLATE / ".gitignore").read_text().splitlines()
    for name in ("extensions", "tasks"):
        assert json.loads((TEMPLATE / f".vscode/{name}.json").read_bytes())


def test_every_kind_of_file_has_its_schema(mesh: Mesh) -> None:
    assert {
        Path(each.path.removeprefix(f"{FOLDER}/")).parts[0].partition(".")[0] for each in editor_schemas(mesh)
    } == set(KINDS)


READ = re.compile(
    r"mesh\.yaml|(contracts|nodes|spreads|values)/[^/]+\.yaml|modules/[^/]+/module\.yaml|assignments/.+\.yaml"
)


def test_every_file_of_a_mesh_is_found_by_its_path() -> None:
    for files in meshes():
        mesh, _ = load(files)
        for name in filter(READ.fullmatch, files):
            wanted = schema_of_file(mesh, name)
            assert wanted is not None, name
            assert Draft202012Validator(wanted).is_valid(read(name, files[name])[0] or {}), name


@pytest.mark.parametrize(
    ("path", "title"),
    [
        ("mesh.yaml", "mesh.yaml"),
        ("catalogue/web/modules/x/module.yaml", "modules/<name>/module.yaml"),
        ("catalogue/web/contracts/x.yaml", "contracts/<name>.yaml"),
        ("assignments/sparta/gitea.yaml", "assignments/sparta/gitea.yaml"),
        ("values/gitea.yaml", "values/gitea.yaml"),
        ("spreads/x.yaml", "spreads/<name>.yaml"),
    ],
)
def test_file_not_yet_created_has_schema(mesh: Mesh, path: str, title: str) -> None:
    found = schema_of_file(mesh, path)
    assert found is not None
    assert found["title"] == title


@pytest.mark.parametrize(
    "path", ["README.md", "other.yaml", "assignments/athens/nothing.yaml", "a/mesh.yaml", "handed/x.yaml"]
)
def test_unrelated_file_has_no_schema(mesh: Mesh, path: str) -> None:
    assert schema_of_file(mesh, path) is None


def test_refused_module_gets_generic_assignment_schema() -> None:
    files = {**files_of(TEMPLATE), "modules/gitea/module.yaml": b"module: gitea\nrequires: [\n"}
    mesh, refusals = load(files)
    assert refusals
    [found] = [each for each in editor_schemas(mesh) if each.files == "assignments/*/gitea.yaml"]
    assert Draft202012Validator(found.schema).is_valid({"values": {"anything": 1}})
    assert not Draft202012Validator(found.schema).is_valid({"value": {}})


# --- the workspace's settings --------------------------------------------------------------------------


def test_user_settings_are_preserved(mesh: Mesh) -> None:
    schemas = editor_schemas(mesh)
    old = {
        "editor.rulers": [110],
        "yaml.schemas": {"own.json": "own/*.yaml", f"{FOLDER}/assignment/gone.json": "x"},
    }
    after = with_schemas(json.dumps(old).encode(), schemas)
    assert after is not None
    said = json.loads(after)
    assert said["editor.rulers"] == [110]
    assert said["yaml.schemas"] == {**{each.path: each.files for each in schemas}, "own.json": "own/*.yaml"}
    assert with_schemas(after, schemas) is after


@pytest.mark.parametrize("settings", [b"// mine\n{}\n", b"[]", b'{"yaml.schemas": []}', b"\xff", b""])
def test_unmergeable_settings_are_left_unchanged(mesh: Mesh, settings: bytes) -> None:
    assert with_schemas(settings, editor_schemas(mesh)) is None
