"""Settings for many nodes: providers by label, spread exceptions, and warnings about ineffective settings."""

import json
import shutil
from pathlib import Path

import pytest

from gitmesh.app.checks.mesh_warnings import mesh_warnings
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.explanation import explain_requirements
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import put
from tests.cli.mesh_setup import gitmesh
from tests.real import PROJECT

AGENT = "module: agent\ncontainers: {main: {image: 'docker.io/example/agent:1@sha256:%s'}}\n" % ("a" * 64)
DATABASE = "postgres-database"


@pytest.fixture(autouse=True)
def mesh(tmp_path, monkeypatch):
    shutil.copytree(PROJECT / "tests/cases/base", tmp_path / "mesh")
    monkeypatch.chdir(tmp_path / "mesh")
    Path("modules/agent").mkdir()
    Path("modules/agent/module.yaml").write_text(AGENT)


def edit(file, **values):
    path = Path(file)
    path.parent.mkdir(exist_ok=True)
    path.touch()
    for key, value in values.items():
        path.write_bytes(put(path.read_bytes(), [key], value))


def run(*arguments):
    done = gitmesh(*arguments)
    assert done.exit_code == 0, done.output


def resolved():
    resolution, refusals = open_mesh(Path.cwd()).resolve()
    assert not refusals
    return resolution


@pytest.fixture
def sites():
    edit("nodes/athens.yaml", labels=["eu"])
    edit("assignments/delphi/postgres.yaml")
    edit(
        "mesh.yaml",
        choose={DATABASE: "postgres@sparta", f"{DATABASE}.us": "postgres@sparta"},
    )
    run("choose", DATABASE, "postgres@delphi", "--label", "eu")


def test_label_beats_mesh_wide_choice_and_is_explained(sites):
    resolution = resolved()
    (row,) = explain_requirements(resolution, resolution.record, "app@athens", "database")
    assert (row.by, row.rule) == ("postgres@delphi", "chosen for the label eu")
    assert row.rule in row.others["postgres@sparta"]


def test_conflicting_labels_are_refused_unless_pinned(sites):
    edit("nodes/athens.yaml", labels=["eu", "us"])
    (refusal,) = open_mesh(Path.cwd()).resolve()[1]
    assert (refusal.code, refusal.at.file) == (Code.AMBIGUOUS_PROVIDER, "nodes/athens.yaml")
    assert {each.at.file for each in refusal.related} == {"mesh.yaml", f"choose.d/{DATABASE}.eu.yaml"}
    run("pin", "app@athens", "database", "postgres@sparta")
    resolved()


@pytest.mark.parametrize("labels", [["us"], []])
def test_relabelling_never_moves_a_database(sites, labels):
    record = resolved().record
    edit("nodes/athens.yaml", labels=labels)
    after = resolve(open_mesh(Path.cwd()).mesh, record)
    assert [each.code for each in after.refusals] == [Code.PROVIDER_CHANGED]


@pytest.mark.parametrize("provider", ["postgres@delfi", "edge@delphi"])
def test_wrong_provider_for_label_is_one_refusal(sites, provider):
    edit(f"choose.d/{DATABASE}.eu.yaml", **{f"{DATABASE}.eu": provider})
    assert [each.code for each in open_mesh(Path.cwd()).resolve()[1]] == [Code.PIN_BAD]


@pytest.mark.parametrize("label", ["ue", "../x", ""])
def test_choose_rejects_unknown_label(label):
    assert gitmesh("choose", DATABASE, "postgres@sparta", "--label", label).exit_code == 2


def test_spread_exception_follows_node_rename():
    edit("spreads/agent.yaml", module="agent", every=True, **{"except": ["athens"]})
    for _ in range(2):
        nodes = {each.node for each in resolved().mesh.assignments.values() if each.spread}
        assert nodes == {"delphi", "sparta"}
        gitmesh("node", "rename", "athens", "corinth")
    assert "corinth" in resolved().mesh.nodes


def test_rotate_without_a_node_covers_a_spread():
    edit("modules/agent/module.yaml", requires={"key": {"module": "secret"}, "other": {"module": "secret"}})
    edit("spreads/agent.yaml", module="agent", every=True)
    assert gitmesh("rotate", "agent.key").exit_code == 0
    requested = {each.stem for each in Path("rotations.d").iterdir()}
    assert requested == {f"agent@{node}.key" for node in resolved().mesh.nodes}


FIXED_SECRET = {"key": {"module": "secret", "takes": "never", "max-age": "30d"}}


@pytest.mark.parametrize(
    ("file", "values"),
    [
        ("values/agent.yaml", {"labels": {"ue": {"env.A": "b"}}}),
        ("spreads/more.yaml", {"module": "agent", "label": "ue"}),
        ("spreads/agent.yaml", {"except": ["atens"]}),
        ("spreads/agent.yaml", {"grants": ["privileged"]}),
        ("mesh.yaml", {"registries": {"dokcer.io": {"mirror": "mirror.example.org"}}}),
        ("mesh.yaml", {"choose": {f"{DATABASE}.ue": "postgres@sparta"}}),
        ("nodes/athens.yaml", {"state": {"paused": {"reason": "disk", "until": "2020-01-31"}}}),
        ("modules/agent/module.yaml", {"requires": FIXED_SECRET}),
    ],
)
def test_ineffective_setting_is_one_warning(file, values):
    edit("spreads/agent.yaml", module="agent", every=True)
    edit(file, **values)
    warnings = mesh_warnings(open_mesh(Path.cwd()), resolved())
    assert [each.at.file for each in warnings if each.code == "setting-unused"] == [file]


@pytest.mark.parametrize("indent", [None, 2])
def test_json_files_stay_json(indent):
    node, assignment = Path("nodes/athens.yaml"), Path("assignments/athens/agent.yaml")
    before = json.dumps(read("", node.read_bytes())[0], indent=indent) + "\n"
    node.write_text(before)
    assignment.write_text(json.dumps({"values": {"env.A": "b"}}, indent=indent))
    run("node", "pause", "athens", "--reason", "Störung 🔥", "--until", "2099-01-31")
    assert json.loads(node.read_text())["state"]["paused"]["reason"] == "Störung 🔥"
    run("node", "resume", "athens")
    assert node.read_text() == before
    run("set", "agent@athens", "env.TZ", "UTC")
    assert json.loads(assignment.read_text()) == {"values": {"env.A": "b", "env.TZ": "UTC"}}


def test_ambiguous_provider_suggests_a_working_choice_by_label():
    edit("nodes/athens.yaml", labels=["eu"])
    edit("assignments/delphi/postgres.yaml")
    (refusal,) = open_mesh(Path.cwd()).resolve()[1]
    (command,) = (each.command for each in refusal.answers if each.command.endswith("--label eu"))
    run(*command.split()[1:])
    resolved()
