"""`add` resumes only its own addition, and overwrites nothing that the operator has not committed."""

import json

import pytest

from gitmesh.app.add.unfinished import added_node, adds_only
from gitmesh.app.publish.committed_change import CommittedChange
from gitmesh.app.workspace.checkout import open_mesh
from tests.app.publish.conditions import clone_state, pushed_branches
from tests.app.publish.team import Team
from tests.app.waiting.scripted_nodes import ScriptedNodes, node, runs, status
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import FILES, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

GITEA = "assignments/athens/gitea.yaml"
MODULE = f"module: notes\ncontainers:\n  notes:\n    image: a.example/notes:1@sha256:{'a' * 64}\n"
NOTES = {"modules/notes/module.yaml": MODULE, "assignments/athens/notes.yaml": ""}


@pytest.mark.rule("I12")
def test_only_a_commit_with_nothing_but_the_addition_is_resumed(tmp_path):
    def is_own(files, name="notes"):
        git(team.mesh, "reset", "-q", "--hard", start)
        return adds_only(CommittedChange(team.clone, start, team.commit(files)), name)

    team = Team.create(tmp_path)
    start = team.clone.head()
    assert is_own(NOTES)
    assert is_own({**NOTES, GITEA: f"{FILES[GITEA]}pins: {{database: postgres@sparta}}\n"})
    with_database = {"modules/notes/module.yaml": f"{MODULE}requires:\n  db: {{module: postgres-database}}\n"}
    assert is_own({**NOTES, **with_database, "assignments/athens/postgres.yaml": ""})
    for extra in (
        {"runbook.md": "Mine\n"},
        {GITEA: f"{FILES[GITEA]}  workers: 4\npins: {{database: postgres@sparta}}\n"},
        {"assignments/athens/caddy.yaml": ""},
        {"assignments/delphi/caddy.yaml": None},
        {"modules/caddy/module.yaml": f"# mine\n{FILES['modules/caddy/module.yaml']}"},
    ):
        assert not is_own({**NOTES, **extra}), extra
    assert not is_own(NOTES, "gitea")
    assert not is_own({GITEA: None, "assignments/delphi/gitea.yaml": FILES[GITEA]}, "gitea")
    assert added_node(CommittedChange(team.clone, start, team.clone.head()), "gitea") is None


def add(world, *words, code=0):
    done = gitmesh("add", *words, "--yes", "--format=json", f"--repo={world.mesh}")
    assert done.exit_code == code, (done.output, done.exception)
    return json.loads(done.stdout)


@pytest.fixture
def nodes(world, monkeypatch):
    world.write("modules/notes/module.yaml", MODULE)
    world.commit_push()
    return ScriptedNodes(monkeypatch)


def test_a_pull_request_for_another_node_is_not_the_addition(world, nodes):
    first, other, again = (add(world, f"notes@{each}", "--pr") for each in ("athens", "sparta", "athens"))
    assert [each["assignment"] for each in (other, again)] == ["notes@sparta", "notes@athens"]
    assert (
        first["pull_request"]["branch"] == again["pull_request"]["branch"] != other["pull_request"]["branch"]
    )
    assert {each["result"] for each in (first, other, again)} == {"awaits-merge"} and not nodes.readings


def propose(world, *words):
    return add(world, "notes@athens", *words)["pull_request"]["branch"]


@pytest.mark.system
def test_a_repetition_keeps_its_pull_request_and_a_correction_goes_to_its_branch(world, nodes, tmp_path):
    (key := tmp_path / "key").write_text("Tulip-0123-1")
    (variables := tmp_path / "env").write_text("MODE=fast\nAPI_TOKEN=Tulip-0123-2\n")
    secrets = f"--secret=env.KEY={key}", f"--from-file={variables}"
    world.write("modules/notes/module.yaml", f"{MODULE}    env: {{MINE: x}}\n")
    first = propose(world, "--pr", "--set=env.COLOUR=one", *secrets)
    git(world.mesh, "branch", "-qD", first)  # as in a fresh clone
    git(world.mesh, "commit", "-q", "--allow-empty", "-m", "Move main on")
    git(world.mesh, "push", "-q", "origin", "main")
    before = pushed_branches(world)

    assert propose(world, "--pr", "--set=env.COLOUR=one", *secrets) == first == propose(world)
    switch = add(world, "notes@athens", "--set=env.COLOUR=two", code=1)["error"]["command"]
    assert pushed_branches(world) == before
    git(world.mesh, *switch.split()[1:])
    assert propose(world, "--pr", "--set=env.COLOUR=two") == first
    corrected = open_mesh(world.bare, first)
    assert corrected.mesh.assignments["notes@athens"].values["env.COLOUR"] == "two"
    assert b"MINE" in corrected.files["modules/notes/module.yaml"]


def test_options_that_correct_a_refused_proposal_get_a_new_one(world, nodes):
    refused = propose(world, "--pr")
    git(world.mesh, "switch", "-q", refused)
    world.write("assignments/athens/notes.yaml", "values: {unknown: 1}\n")
    git(world.mesh, "commit", "-qam", "Break it")
    git(world.mesh, "push", "-q", "origin", refused)
    git(world.mesh, "switch", "-q", "main")

    assert propose(world) == refused
    corrected = open_mesh(world.bare, propose(world, "--pr", "--set=env.COLOUR=two"))
    assert corrected.mesh.assignments["notes@athens"].values == {"env.COLOUR": "two"}


def test_the_service_on_another_node_is_not_the_addition(world, nodes):
    nodes.report(status(node("athens", **runs("notes@athens")), node("sparta", **runs("postgres@sparta"))))
    assert add(world, "notes@athens")["result"] == "running"
    assert add(world, "notes@sparta", "--wait=1", code=1)["error"]["command"].endswith("--node sparta")


@pytest.mark.rule("I12")
def test_an_edited_file_that_the_addition_needs_is_not_overwritten(world, nodes):
    """Staging shares production's edge, which edits the edge's assignment."""
    edge = world.mesh / "assignments/delphi/caddy.yaml"
    edge.write_text(f"# mine\n{edge.read_text()}")
    before = pushed_branches(world), clone_state(world)
    words = (
        "gitea@athens",
        "--instance=gitea-staging",
        "--environment=staging",
        "--set=web.name=s.example.org",
    )
    assert add(world, *words, code=1)["error"]["command"] == "git status"
    assert (pushed_branches(world), clone_state(world)) == before
