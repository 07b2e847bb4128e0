"""`set` lists the settings, and tells options from values."""

import shlex

import pytest
from click.testing import CliRunner

from gitmesh.cli.main import cli
from tests.cli.json_output import validated_json
from tests.cli.small_mesh import FILES, write_mesh

GITEA = "assignments/athens/gitea.yaml"


@pytest.fixture
def mesh(tmp_path):
    return write_mesh(tmp_path / "mesh", FILES)


def run(mesh, *words, typed=None):
    return CliRunner().invoke(cli, ["set", "gitea", *words, f"--repo={mesh}"], input=typed)


def test_the_listing_can_be_passed_back(mesh):
    given = ["env.MOTTO=Ada's code", "workers=3", "outbound=none", "web.name=code.example.org"]
    assert run(mesh, *given).exit_code == 0
    written, listed = (mesh / GITEA).read_text(), shlex.split(run(mesh).stdout)
    assert listed == sorted(given)
    assert run(mesh, *listed).exit_code == 0 and (mesh / GITEA).read_text() == written
    run(mesh, "env.TZ=UTC", "workers=9", "--mesh")
    assert shlex.split(run(mesh).stdout) == sorted([*given, "env.TZ=UTC"])
    assert run(mesh, "--mesh").stdout.split() == ["env.TZ=UTC", "workers=9"]
    assert run(mesh, "--unset").exit_code == 2


def test_secrets_are_only_named(mesh):
    values = "env.KEY: {secret: key}, env.DB_PASSWORD: Tulip0123xq, env.URL: 'redis://app:Tulip0123xq@db'"
    write_mesh(mesh, {GITEA: f"values: {{{values}}}\n"})
    text, done = run(mesh), run(mesh, "--format=json")
    listed = {each["key"]: each["value"] for each in validated_json("edited", done)["settings"]}
    assert listed == dict.fromkeys(("env.DB_PASSWORD", "env.KEY", "env.URL"))
    assert not text.stdout and "env.KEY" in text.stderr and "Tulip" not in text.output + done.output


def test_an_unknown_option_is_named(mesh, monkeypatch):
    refused = run(mesh, "env.A=1", "--delete")
    assert refused.exit_code == 2 and "--delete" in refused.stderr
    assert "Tulip" not in run(mesh, "env.A=1", "--Tulip0123").output
    with monkeypatch.context() as patch:
        patch.setattr("gitmesh.cli.commands.set.is_interactive", lambda: True)
        assert run(mesh, "env.TZ", "--delete", typed="n\n").exit_code == 1
        assert (mesh / GITEA).read_text() == FILES[GITEA]
    warned = run(mesh, "env.TZ", "--delete")
    assert warned.exit_code == 0 and "--delete" in warned.stderr and "--delete" in (mesh / GITEA).read_text()
    assert not run(mesh, "env.TZ=--other").stderr
