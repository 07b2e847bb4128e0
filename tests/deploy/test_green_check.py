"""Whatever `check` accepts deploys, and its plan names what the deployment changes."""

import json
import os
from random import Random

import jsonschema
import pytest

from gitmesh.app.checks.check import check_checkout
from gitmesh.app.checks.plan import plan_checkout, plan_revisions
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assets import asset
from gitmesh.core.model import size_limits
from gitmesh.core.resolve import unsafe_places
from gitmesh.report.plans.plan import as_json
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.keys import AgeKey
from tests.cli.commands.test_revocation_races import trust
from tests.cli.mesh_setup import gitmesh
from tests.world import NODES, git

pytestmark = pytest.mark.integration

GITEA = "assignments/athens/gitea.yaml"
IMAGE = f"registry.example.org/tool:1@sha256:{'0' * 64}"


def edits_of(world, random):
    """Return edits by name. Some always deploy, some never, and some depend on the earlier ones."""
    number, node = random.randrange(100, 999), random.choice(NODES)

    def assign_tool(container="", rest=""):
        text = f"module: tool\ncontainers:\n  tool: {{image: '{IMAGE}', {container}}}\n{rest}"
        world.write("modules/tool/module.yaml", text)
        world.write(f"assignments/{node}/tool.yaml", "")

    def assign_large_files():
        world.write("modules/tool/large", "x" * 500_000)
        count = random.choice([1, size_limits.DECLARATION // 500_000 + 1])
        assign_tool("files: {" + ", ".join(f"/etc/{each}: {{from: large}}" for each in range(count)) + "}")

    def remove(pattern):
        for path in list(world.mesh.glob(pattern)):
            path.unlink()

    def move(module):
        for path in list(world.mesh.glob(f"assignments/*/{module}.yaml")):
            path.rename(world.mesh / "assignments" / node / path.name)

    return {
        "variable": lambda: world.edit(GITEA, ["values", "env.NUMBER"], number),
        "host name": lambda: world.edit(GITEA, ["values", "web.name"], f"git{number}.example.org"),
        "stop": lambda: world.edit(GITEA, ["stopped"], number % 2 == 0),
        "provider": lambda: world.edit("assignments/sparta/postgres.yaml", ["place", "sql"], 30_000 + number),
        "tool": lambda: assign_tool(f"env: {{NUMBER: '{number}'}}"),
        "host job": lambda: assign_tool(rest="jobs: {trim: {at: daily, host: [fstrim]}}\n"),
        "large files": assign_large_files,
        "remove tools": lambda: remove("assignments/*/tool.yaml"),
        "remove everything": lambda: remove("assignments/*/*.yaml"),
        "move edge": lambda: move("caddy"),
        "move vault": lambda: move("gitmesh-vault"),
        "revoke": lambda: world.edit("nodes/spare.yaml", ["state"], "revoked"),
        "retire": lambda: world.edit("nodes/spare.yaml", ["state"], "retired"),
        "address": lambda: world.edit(f"nodes/{node}.yaml", ["address"], f"10.9.0.{number % 250 + 1}"),
        "remove root": lambda: remove("trust/1.root.json"),
    }


def deployed_services(world):
    files, found = world.deployed(), {}
    for node in NODES:
        found |= read_declaration(
            files[f"nodes/{node}/declaration.json"], files, f"nodes/{node}/"
        ).assignments
    return found


@pytest.mark.rule("G2")
@pytest.mark.parametrize("seed", range(int(os.environ.get("GITMESH_EDITS", "3")) // 3))
def test_commit_that_passes_check_deploys_as_planned(world, seed):
    random, passed = Random(seed), []
    world.write("nodes/spare.yaml", "address: 10.9.1.1\n")
    world.commit_push()
    assert not world.deploy(world.pass_time(1)).refusals
    names = sorted(edits_of(world, random))
    for name in random.sample(names, len(names)):
        edits_of(world, random)[name]()
        checkout = open_mesh(world.mesh, quiet=True).fetched()
        if check_checkout(checkout).refusals:
            git(world.mesh, "reset", "--quiet", "--hard")
            git(world.mesh, "clean", "--quiet", "--force", "-d")
            continue
        passed.append(name)
        plan, before = as_json(plan_checkout(checkout, None).plan, None, None, ""), deployed_services(world)
        commit = world.commit_push()
        result = world.deploy(world.pass_time(1))
        assert not (result.refusals or result.held), passed
        after = deployed_services(world)
        named = {id_ for each in plan["services"] for id_ in (each["assignment"], each["was"])}
        assert {id_ for id_ in {*before, *after} if before.get(id_) != after.get(id_)} <= named, passed
        if before != after:
            assert commit in git(world.bare, "log", "-1", "--format=%B", "deploy")
    assert 0 < len(passed) < len(names)


@pytest.mark.rule("G2")
def test_new_trust_root_is_a_risk_that_names_the_change(world):
    key = AgeKey.generate().public_text
    trust(world, "join", "carol", key)
    plan = as_json(plan_checkout(open_mesh(world.mesh).fetched(), None).plan, None, None, "")
    assert [(each["kind"], "carol" in each["detail"]) for each in plan["risks"]] == [("recovery-keys", True)]
    changes = [each for each in plan["differences"] if each["scope"] == "trust"]
    assert "carol" in json.dumps(changes)


def test_setting_that_only_the_overview_reads_is_deployed(world):
    for shows_text in (True, False):
        world.edit("mesh.yaml", ["overview", "free-text"], shows_text)
        commit = world.commit_push()
        world.deploy(world.pass_time(1))
        assert commit in git(world.bare, "log", "-1", "--format=%B", "deploy")


@pytest.mark.parametrize("form", ["text", "markdown", "json"])
@pytest.mark.system(except_for=["text", "json"])
def test_plan_includes_the_warnings_that_a_change_introduces(world, form):
    def planned():
        return gitmesh("plan", "--repo", world.mesh, "--format", form)

    world.edit(GITEA, ["values", "env.SMTP_PASSWORD"], "sunshine")
    world.edit(GITEA, ["values", "env.HOOK_TOKEN"], "/hooks/9f8e7d6c5b4a39281706f5e4")
    result = planned()
    shown = result.stdout
    assert "9f8e7d6c" not in result.output
    assert "secret-exposed" in shown and "host-path-exposed" in shown and "sunshine" not in shown
    if form == "json":
        jsonschema.validate(json.loads(shown), json.loads((asset("schemas") / "plan.json").read_text()))
    world.commit_push()
    world.deploy(world.pass_time(1))
    assert "secret-exposed" not in planned().stdout


def test_warning_of_the_deployed_commit_is_not_new(world, monkeypatch):
    world.write("assignments/athens/redis.yaml", "place: {data: /home}\n")
    world.commit_push()
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(unsafe_places, "unsafe_place_problem", lambda _: None)
        assert not world.deploy(world.pass_time(1)).refusals
    assert "place-bad" in [each.code for each in open_mesh(world.mesh).fetched().resolve()[0].warnings]
    assert not plan_revisions(world.mesh, None, None, print).warnings


def test_plan_warns_if_it_would_undo_commits_that_only_the_base_has(world):
    world.edit(GITEA, ["values", "env.THEIRS"], 1)
    world.commit_push()
    assert not gitmesh("plan", "--repo", world.mesh, "HEAD^", "HEAD").stderr
    git(world.mesh, "checkout", "--quiet", "-b", "behind", "HEAD^")
    git(world.mesh, "commit", "--quiet", "--allow-empty", "-m", "Ours")
    assert "shows them as undone" in gitmesh("plan", "--repo", world.mesh, "origin/main", "HEAD").stderr
