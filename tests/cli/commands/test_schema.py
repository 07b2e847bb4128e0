"""`gitmesh schema` prints the schema of each kind of file."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.cli.main import cli
from gitmesh.repo.load.editor_schemas import FOLDER, SETTINGS
from gitmesh.repo.yaml.validate import KINDS
from gitmesh.repo.yaml.validate import schema as schema_of
from tests.template import TEMPLATE


@pytest.mark.parametrize("kind", KINDS)
def test_each_kind_is_listed_and_printed(kind: str) -> None:
    listed = CliRunner().invoke(cli, ["schema"]).output
    assert f"{schema_of(kind)['title']}\n" in listed
    assert kind in [line.split()[0] for line in listed.splitlines()]
    assert json.loads(CliRunner().invoke(cli, ["schema", kind]).output) == schema_of(kind)


def test_misspelt_kind_suggests_closest() -> None:
    result = CliRunner().invoke(cli, ["schema", "modul"], standalone_mode=False)
    assert isinstance(result.exception.error, UsageError)
    assert result.exception.error.message.endswith("did you mean `module`?")


# --- Schemas for a specific mesh ----------------------------------------------------------------------


@pytest.fixture
def mesh(tmp_path: Path) -> Path:
    """The template, as a mesh repo."""
    return Path(shutil.copytree(TEMPLATE, tmp_path / "mesh"))


def schema_output(mesh: Path, *arguments: str) -> str:
    result = CliRunner().invoke(cli, ["schema", "--repo", str(mesh), *arguments], catch_exceptions=False)
    assert result.exit_code == 0
    return result.output


@pytest.mark.parametrize("what", ["gitea@athens", "assignments/athens/gitea.yaml"])
def test_assignment_schema_uses_module_types(mesh: Path, what: str) -> None:
    found = json.loads(schema_output(mesh, what))
    assert found["title"] == "assignments/athens/gitea.yaml"
    assert found["properties"]["values"]["properties"]["web.name"] == {"type": "string", "format": "hostname"}
    assert found["properties"]["pins"]["properties"]["database"]["enum"] == ["postgres@sparta"]


def test_future_assignment_has_schema(mesh: Path) -> None:
    assert json.loads(schema_output(mesh, "gitea@sparta"))["required"] == ["values"]


def test_contract_schema_has_asks_and_fields(mesh: Path) -> None:
    found = json.loads(schema_output(mesh, "contract", "route"))["properties"]
    assert "name" in found["asks"]["properties"]
    assert "url" in found["fields"]["properties"]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("gitae@athens",), "unknown module `gitae`; did you mean `gitea`?"),
        (("gitea@athen",), "unknown node `athen`; did you mean `athens`?"),
        (("contract", "rout"), "unknown contract `rout`; did you mean `route`?"),
        (("module", "gitea"), "only `contract` takes a second argument"),
        (("modules/gitea/other.yaml",), "`modules/gitea/other.yaml` is not a file that gitmesh reads"),
        (("module", "--write"), "--write writes every schema and takes no arguments"),
    ],
)
def test_invalid_argument_is_reported(mesh: Path, arguments: tuple[str, ...], message: str) -> None:
    result = CliRunner().invoke(cli, ["schema", "--repo", str(mesh), *arguments], standalone_mode=False)
    assert isinstance(result.exception.error, UsageError)
    assert result.exception.error.message == message


def test_invalid_contract_suggests_check(mesh: Path) -> None:
    (mesh / "contracts/route.yaml").write_text("contract: route\n")
    result = CliRunner().invoke(
        cli, ["schema", "--repo", str(mesh), "contract", "route"], standalone_mode=False
    )
    assert isinstance(result.exception.error, CommandError)
    assert result.exception.error.command == "gitmesh check"


def test_write_creates_schemas_and_removes_stale_files(mesh: Path) -> None:
    stale = mesh / FOLDER / "assignment/gone.json"
    stale.parent.mkdir(parents=True)
    stale.write_text("{}")
    assert schema_output(mesh, "--write").endswith(f" schemas to {FOLDER}/\nwrote {SETTINGS}\n")
    assert not stale.exists()
    for path, files in json.loads((mesh / SETTINGS).read_bytes())["yaml.schemas"].items():
        assert json.loads((mesh / path).read_bytes())["title"], files
    own = json.loads((mesh / FOLDER / "assignment/gitea.json").read_bytes())
    assert own["required"] == ["values"]


def test_write_adds_a_new_module_to_the_settings(mesh: Path) -> None:
    shutil.copytree(mesh / "modules/redis", mesh / "modules/cache")
    module = mesh / "modules/cache/module.yaml"
    module.write_text(module.read_text().replace("module: redis", "module: cache", 1))
    assert schema_output(mesh, "--write").endswith(f"wrote {SETTINGS}\n")
    assert "assignments/*/cache.yaml" in (mesh / SETTINGS).read_text()


def test_commented_settings_are_not_overwritten(mesh: Path) -> None:
    (mesh / SETTINGS).write_text("// mine\n{}\n")
    assert "add this setting to it:\n{" in schema_output(mesh, "--write")
    assert (mesh / SETTINGS).read_text() == "// mine\n{}\n"
