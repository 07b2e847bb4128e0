"""`gitmesh set` gives an application its own client at an external provider."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from gitmesh.app.checks.plaintext_passwords import plaintext_password_warnings
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.main import cli
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.resolver import resolve
from tests.apps.test_resolves import assign
from tests.template import bundled_module

pytestmark = pytest.mark.integration
APP = "assignments/athens/miniflux.yaml"


def run(command: str, given: str | None = None, status: int = 0) -> Result:
    result = CliRunner().invoke(cli, command.split(), input=given, catch_exceptions=False)
    assert result.exit_code == status, result.output
    return result


def add_provider(world, monkeypatch, name: str = "sso-external") -> None:
    monkeypatch.chdir(world.mesh)
    assignments = {}
    assign(assignments, name)
    files = bundled_module(name) | {f"assignments/delphi/{name}.yaml": json.dumps(assignments[name]).encode()}
    for path, blob in files.items():
        Path(path).parent.mkdir(exist_ok=True)
        Path(path).write_bytes(blob)
    if name == "sso-external":
        run("hand sso-external.client-secret --stdin", "shared")
    run("assign miniflux athens --use sso")


def refusals() -> set[Code]:
    return {each.code for each in resolve(open_mesh(None).mesh, Record()).refusals}


def client_on(node: str) -> tuple[str, list[str]]:
    """Return Miniflux's client ID, and the client secrets that `node` receives."""
    resolution, refused = open_mesh(None).resolve()
    assert not refused
    secrets = [each for each in build_declarations(resolution)[node].secrets if "client-secret" in each]
    return resolution.reader.field("miniflux@athens", "sso", "client-id"), secrets


def test_own_client_replaces_the_shared_one_until_it_is_unset(world, monkeypatch):
    add_provider(world, monkeypatch)
    shared, handed = ["sso-external@delphi.client-secret"], set(open_mesh(None).mesh.handed)
    assert client_on("athens") == ("example", shared)
    run("set miniflux sso.client-id=1234 sso.issuer=https://example.org/news/")
    assert refusals() == {Code.VALUE_MISSING}
    assert "hunter2" not in run("set miniflux sso.client-secret=hunter2", status=2).output
    for secret in ("first", "second"):
        run("set miniflux sso.client-secret --secret", secret)
    assert client_on("athens") == ("1234", ["miniflux@athens.sso-own-client-secret"])
    assert client_on("delphi") == ("1234", shared)
    assert not plaintext_password_warnings(open_mesh(None).mesh)
    assert "https://example.org/news/" in run("explain miniflux.sso").output
    run("plan")
    for key in ("issuer", "client-secret", "client-id"):
        run(f"set miniflux sso.{key} --unset")
    assert client_on("athens") == ("example", shared)
    assert set(open_mesh(None).mesh.handed) == handed


def test_invalid_clients_are_refused(world, monkeypatch):
    add_provider(world, monkeypatch)
    world.edit(APP, ["values", "sso.client-id"], 1234)
    world.edit(APP, ["values", "sso.client-secret"], "hunter2")
    assert refusals() == {Code.VALUE_TYPE, Code.HANDED_MISSING}
    assert "hunter2" not in CliRunner().invoke(cli, ["check"]).output
    world.edit(APP, ["values", "sso.client-id"], "news")
    assert refusals() == {Code.HANDED_MISSING}


def test_bundled_provider_takes_no_own_client(world, monkeypatch):
    add_provider(world, monkeypatch, "sso")
    world.edit(APP, ["values", "sso.client-id"], "news")
    assert refusals() == {Code.KEY_UNKNOWN}


@pytest.mark.parametrize(("provider", "warns"), [("sso-external", True), ("sso", False)])
def test_outbound_limit_warns_about_an_external_provider(world, monkeypatch, provider, warns):
    add_provider(world, monkeypatch, provider)
    world.edit("mesh.yaml", ["isolation"], "enforce")
    for service in ("miniflux", provider):
        assert ("sign-on" in run(f"set {service} outbound=none").output) is warns
