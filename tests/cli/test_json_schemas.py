"""JSON output matches its published schema, on success and on failure."""

from __future__ import annotations

import json
from pathlib import Path

import jsonschema
import pytest
from click.testing import Result

from gitmesh.assets import asset
from gitmesh.core.model.mesh import Json
from tests.cli.begun import Begun, gitmesh
from tests.cli.small_mesh import make

JSON = ("--format", "json")


def fitting(name: str, done: Result) -> Json:
    """Validate and return the JSON output. On success, the schema must describe every key."""
    said, schema = json.loads(done.stdout), json.loads((asset("schemas") / f"{name}.json").read_text())
    jsonschema.validate(said, schema)
    assert done.exit_code or said.keys() <= schema["properties"].keys()
    return said


@pytest.mark.integration
def test_what_was_done(tmp_path: Path) -> None:
    mesh = Begun.enrolled(tmp_path)
    assert fitting("deployed", mesh.deploy(*JSON))["pushed"]
    assert fitting("pulled", mesh.pull("delphi", *JSON))["new"]
    assert fitting("pulled", mesh.pull("athens", *JSON))["waiting"]
    assert fitting("vault-status", gitmesh("vault", "status", "--root", mesh.root("delphi"), *JSON))[
        "secrets"
    ]
    assert fitting("trusted", gitmesh("trust", "show", "--repo", mesh.mesh, *JSON))["root"]
    assert fitting("audited", gitmesh("audit", "--repo", mesh.mesh, *JSON))["matches"]
    assert fitting("graph", gitmesh("graph", "--repo", mesh.mesh, *JSON))["edges"]


@pytest.mark.parametrize(
    ("name", "command"),
    [
        ("edited", "assign gitea athens --repo"),
        ("edited", "node adopt athens --repo"),
        ("vendored", "catalogue update --repo"),
        ("explained", "explain gitea@athens --repo"),
        ("graph", "graph --repo"),
        ("audited", "audit --repo"),
        ("trusted", "trust show --repo"),
        ("pulled", "pull --root"),
        ("deployed", "deploy --root"),
        ("vault-status", "vault status --root"),
    ],
)
def test_what_could_not_be_done(tmp_path: Path, name: str, command: str) -> None:
    done = gitmesh(*command.split(), tmp_path, *JSON)
    assert done.exit_code and fitting(name, done)["result"] == "failed"


def test_the_graph_of_a_refused_mesh_is_its_refusals(tmp_path: Path) -> None:
    done = gitmesh("graph", "--repo", make(tmp_path, assignments__athens__gitea=""), *JSON)
    assert [each["code"] for each in fitting("graph", done)["refusals"]] == ["value-missing"]
