"""`gitmesh set` with `env.NAME` and `limits.NAME`."""

import json

import pytest
from click.testing import CliRunner

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.main import cli
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.plan.mesh_plan import plan_mesh
from tests.cli.json_output import validated_json
from tests.cli.mesh_setup import file_contents, gitmesh
from tests.cli.small_mesh import write_mesh
from tests.world import git

APP = """\
module: app
containers:
  web:
    image: docker.io/example/app:1.0@sha256:…
    env: {TZ: UTC, MODE: serve}
    limits: {cpus: 2}
  worker: {like: web}
jobs:
  migrate: {at: init, like: web, command: [migrate], env: {MODE: migrate}}
"""


@pytest.fixture
def mesh(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assignments = {f"assignments__{node}__app": "" for node in ("athens", "delphi", "sparta")}
    return write_mesh(tmp_path, modules__app__module=APP, **assignments)


def set_value(*arguments):
    done = gitmesh("set", *arguments)
    assert done.exit_code == 0, done.output


def resolved(mesh):
    resolution, refusals = open_mesh(mesh).resolve()
    assert not refusals
    return resolution


def containers(mesh, node="athens"):
    return build_declarations(resolved(mesh))[node].assignments[f"app@{node}"].runs


@pytest.mark.parametrize(
    "text", ["${key:value} $${x}", "010", "no", "'a' # b: [c]", "", " é ", "-Xshare:off"]
)
def test_variable_is_literal_and_removable(mesh, text):
    before = containers(mesh)
    set_value("app@athens", "env.TZ", text)
    assert [each.env["TZ"] for each in containers(mesh)] == [text] * 3
    set_value("app@athens", "env.TZ", "--unset")
    assert containers(mesh) == before


def test_assignment_overrides_label_and_label_overrides_mesh(mesh):
    set_value("app", "env.TZ", "mesh", "--mesh")
    set_value("app", "env.TZ", "label", "--label", "linux")
    set_value("app@sparta", "env.TZ", "own")
    zones = [containers(mesh, node)[0].env["TZ"] for node in ("athens", "delphi", "sparta")]
    assert zones == ["mesh", "label", "own"]


def test_module_name_selects_its_only_assignment(mesh):
    assert gitmesh("set", "app", "env.TZ", "own").exit_code == 2
    for node in ("delphi", "sparta"):
        (mesh / f"assignments/{node}/app.yaml").unlink()
    set_value("app", "env.TZ", "own")
    set_value("app", "env.TZ", "mesh", "--mesh")
    assert containers(mesh)[0].env["TZ"] == "own"


def test_container_key_wins_and_jobs_keep_their_own_values(mesh):
    set_value("app@athens", "web.limits.memory", "1g")
    set_value("app@athens", "limits.memory", "256m")
    set_value("app@athens", "env.MODE", "debug")
    assert [(each.plain["limits"], each.env["MODE"]) for each in containers(mesh)] == [
        ({"cpus": 2, "memory": "1g"}, "debug"),
        ({"cpus": 2, "memory": "256m"}, "debug"),
        ({"cpus": 2, "memory": "1g"}, "migrate"),
    ]


@pytest.mark.parametrize(
    ("key", "value", "code"),
    [
        ("env.HOST", "elsewhere", "value-type"),
        ("env.PASSWORD", "x", "value-type"),
        ("env.A", "two\nlines", "value-type"),
        ("limits.memory", "512", "value-type"),
        ("limits.memory", "1MB", "value-type"),
        ("limits.memory", "1,5GB", "value-type"),
        ("limits.cpus", "many", "value-type"),
        ("limits.disk", "1g", "key-unknown"),
        ("other.env.A", "x", "key-unknown"),
    ],
)
def test_invalid_setting_is_rejected_by_set_and_check(mesh, key, value, code):
    before = file_contents(mesh)
    assert gitmesh("set", "gitea@athens", key, value).exit_code == 2
    assert file_contents(mesh) == before
    write_mesh(mesh, {}, values__gitea=f"mesh:\n  {key}: {json.dumps(value)}\n")
    assert [each.code for each in open_mesh(mesh).resolve()[1]] == [code]


def test_plan_and_explain_show_settings(mesh):
    before = resolved(mesh)
    set_value("app@athens", "limits.cpus", "0.5")
    set_value("app@athens", "env.discovery.type", "single-node")
    changes = {each.subject: each.new for each in plan_mesh(before, resolved(mesh)).values}
    assert changes["app@athens.limits.cpus"] == "0.5"
    assert "single-node" not in changes["app@athens.env.discovery.type"]
    done = gitmesh("explain", "app@athens.env.discovery.type", "--format", "json")
    (row,) = validated_json("explained", done)["requirements"]
    assert (row["by"], row["fields"][0]["value"]) == ("operator", "single-node")


def test_secret_written_instead_of_its_name_is_not_printed(mesh):
    write_mesh(mesh, {}, values__app="mesh:\n  env.TOKEN: {secret: hunter2}\n")
    done = gitmesh("check")
    assert "handed-missing" in done.output and "hunter2" not in done.output


@pytest.mark.integration
def test_data_folder_cannot_be_changed_unnoticed(world):
    world.edit(
        "modules/postgres/module.yaml",
        ["containers", "postgres", "env", "PGDATA"],
        "/var/lib/postgresql/data/pgdata",
    )
    git(world.mesh, "fetch")
    resolved(world.mesh)
    set_value("postgres@sparta", "env.PGDATA", "/tmp/empty", "--repo", world.mesh)
    assert [each.code for each in open_mesh(world.mesh).resolve()[1]] == ["move-unsaid"]


@pytest.mark.integration
@pytest.mark.in_process_git
def test_secret_variable_reaches_the_node_through_the_vault(world, monkeypatch):
    monkeypatch.setattr("time.time", lambda: float(world.now))
    monkeypatch.setattr("gitmesh.host.node.memory.protect_process_memory", lambda: None)
    monkeypatch.chdir(world.mesh)
    before = set(open_mesh(None).mesh.handed)
    for key, value, code in (
        ("env.TOKEN", "GMCANARY-old", 0),
        ("env.TOKEN", "GMCANARY-new", 0),
        ("env.TOKEN", "GMCANARY-two\rlines", 3),
        ("env.KEY_FILE", "GMCANARY-'$", 0),
    ):
        done = CliRunner().invoke(cli, ["set", "gitea@athens", key, "--secret"], input=f"{value}\n")
        assert done.exit_code == code, done.output
    assert len(open_mesh(None).mesh.handed.keys() - before) == 2
    world.commit_push()
    world.deploy()
    world.pull("delphi")
    world.pull("athens")
    files = (world.root("athens") / "run/gitmesh").rglob("*")
    delivered = {each.read_bytes() for each in files if each.is_file()}
    assert ({b"TOKEN=GMCANARY-new\n", b"GMCANARY-'$"} <= delivered) is True
    for key in ("env.TOKEN", "env.KEY_FILE"):
        set_value("gitea@athens", key, "--unset")
    assert set(resolved(world.mesh).mesh.handed) == before


@pytest.mark.parametrize(
    ("typed", "size"), [("512MB", "512m"), ("2 GiB", "2g"), ("512Mi", "512m"), ("1.5g", "1610612736b")]
)
def test_memory_accepts_common_spellings(mesh, typed, size):
    set_value("app@athens", "limits.memory", typed)
    assert containers(mesh)[0].plain["limits"]["memory"] == size


def set_secret(world, key, value):
    return CliRunner().invoke(cli, ["set", "gitea", key, "--secret", "--repo", str(world.mesh)], input=value)


@pytest.mark.integration
def test_secret_variable_reaches_the_node_literally(world):
    value = """ "a$b" 'c' `d` \\n #é """
    assert set_secret(world, "env.SMTP_PASSWORD", value).exit_code == 0
    world.commit_push()
    world.deploy()
    world.round()
    file = world.root("athens") / "run/gitmesh/secrets/gitea@athens/gitea.env-file"
    assert f"SMTP_PASSWORD={value}" in file.read_text().splitlines()


@pytest.mark.integration
@pytest.mark.parametrize("value", ["two\nlines\a", pytest.param("a" * 65532, id="long")])
def test_secret_that_a_node_could_not_pass_is_offered_a_file(world, value):
    refused = set_secret(world, "env.KEY", value)
    assert refused.exit_code == 3 and "env.KEY_FILE" in refused.output
    assert set_secret(world, "env.KEY_FILE", value).exit_code == 0


@pytest.mark.parametrize(
    ("typed", "meant"), [("--secert", "--secret"), ("-unset", "--unset"), ("--snyc", "--sync")]
)
def test_misspelt_option_is_not_a_value(mesh, typed, meant):
    before = file_contents(mesh)
    for key in ("env.TZ", "env.TZ=UTC"):
        done = gitmesh("set", "app@athens", key, typed, "--sync")
        assert done.exit_code == 2 and meant in done.output
    assert file_contents(mesh) == before
    set_value("app@athens", "env.TZ", "--", typed)
    set_value("app@delphi", f"env.TZ={typed}")
    assert [containers(mesh, node)[0].env["TZ"] for node in ("athens", "delphi")] == [typed] * 2


@pytest.mark.parametrize("option", ["--sync", "--no-sync", "--dry-run", "--yes", "-y"])
def test_option_after_a_key_is_not_its_value(mesh, option):
    before = file_contents(mesh)
    done = gitmesh("set", "app@athens", "env.TZ", option)
    assert done.exit_code == 2 and "KEY=VALUE" in done.stderr, done.output
    assert file_contents(mesh) == before
    set_value("app@athens", "env.TZ", "--", option)
    set_value("app@delphi", f"env.TZ={option}")
    assert [containers(mesh, node)[0].env["TZ"] for node in ("athens", "delphi")] == [option] * 2


@pytest.mark.parametrize("value", ["--prod", "--async"])
def test_released_form_accepts_values_that_resemble_options(mesh, value):
    done = gitmesh("set", "app@athens", "env.ARGS", value)
    assert done.exit_code == 0 and done.stderr
    assert containers(mesh, "athens")[0].env["ARGS"] == value


@pytest.mark.parametrize("key", ["env.DEBGU", "env.debug", "env.DEBUG"])
def test_ineffective_unset_names_the_remaining_variable(mesh, key):
    set_value("app", "env.DEBUG=1", "--mesh")
    done = gitmesh("set", "app@athens", key, "--unset")
    assert done.exit_code == 0
    assert "env.DEBUG" in done.stderr and "values/app.yaml" in done.stderr
    assert not gitmesh("set", "app", "env.DEBUG", "--unset", "--mesh").stderr
