"""Adding staging to a mesh from the command line."""

import json
from pathlib import Path

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.plan_steps import Verb
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from tests.apps.test_resolves import assign
from tests.cli.commands.test_add_bundled import assert_unchanged, committed, prepare, upgrade
from tests.cli.commands.test_own_client import add_provider, refusals, run
from tests.template import bundled_module
from tests.world import World, git

pytestmark = pytest.mark.integration
ADD = "add gitea --instance trial --environment staging --yes"


@pytest.fixture
def in_mesh(world, monkeypatch):
    monkeypatch.chdir(world.mesh)


def deploy_one_server(world):
    """Deploy Gitea with a bucket, sign-on, mail, metrics, backups and isolation on one node."""
    git(world.mesh, "rm", "-rq", "assignments", "nodes/athens.yaml", "nodes/sparta.yaml")
    services = {}
    for name in ("gitea", "seaweedfs", "sso", "postfix", "prometheus", "gitmesh-controller"):
        assign(services, name)
    services["gitea"]["uses"] = ["objects"]
    for name, settings in services.items():
        for path, blob in bundled_module(name).items():
            world.write(path, blob.decode())
        world.write(f"assignments/delphi/{name}.yaml", json.dumps(settings | {"auto-use": True}))
    run("hand postfix.password --stdin", "password")
    run("hand --new backup-storage --stdin", "KEY=value")
    world.edit("mesh.yaml", ["backup"], {"url": "s3:https://storage.example.org/backups"})
    world.edit("mesh.yaml", ["isolation"], "enforce")
    upgrade(world)


def test_staging_on_one_server_restarts_nothing(tmp_path, monkeypatch):
    world = World.begin(tmp_path / "single")
    monkeypatch.chdir(world.mesh)
    deploy_one_server(world)
    prepare(world)
    before = committed(world)
    run(f"{ADD} --set web.sign-in=true")
    after = committed(world)

    providers = after.record.of("trial@delphi").providers
    assert providers == {
        "database": "postgres-staging@delphi",
        "objects": "seaweedfs-staging@delphi",
        "web": "caddy@delphi",
        "sso": "sso@delphi",
        "web-sign-in": "sso@delphi",
    }
    old, new = (build_declarations(each)["delphi"].assignments for each in (before, after))
    assert {id_ for id_ in old if old[id_].runs != new[id_].runs} == {"sso@delphi"}
    verbs = {step.verb for each in plan_mesh(before, after).nodes["delphi"] for step in each.steps}
    assert Verb.RELOAD in verbs and not verbs & {Verb.RECREATE, Verb.STOP}

    git(world.mesh, "push", "-q", "origin", "HEAD:main")
    world.deploy()
    listed = json.loads(run("list --format json").stdout)["services"]
    assert {each["id"] for each in listed if each["environment"] == "staging"} == new.keys() - old.keys()
    assert "trial" in run("list").stdout.partition("staging:")[2]
    run(f"overview {tmp_path / 'site'}")
    production, staging = (tmp_path / "site/index.html").read_text().split('id="services-staging"')
    assert 'data-name="trial@delphi"' in staging and 'data-name="gitea@delphi"' in production


@pytest.mark.usefixtures("in_mesh")
def test_mistakes_write_nothing(world):
    prepare(world)
    run("add gitea --environment staging --yes", status=2)
    run("add gitea --instance trial --node athens --environment ../x --yes", status=2)
    run(f"{ADD} --node athens --pin database=postgres@sparta", status=3)
    run("hand unknown --shared", status=2)
    assert_unchanged(world)
    world.edit("assignments/delphi/caddy.yaml", ["values", "acme"], "unsaved@example.org")
    run(f"{ADD} --node athens", status=1)
    assert "unsaved" in Path("assignments/delphi/caddy.yaml").read_text()


@pytest.mark.usefixtures("in_mesh")
def test_staging_gets_its_own_secret_and_a_shared_server(world):
    run("set gitea env.TOKEN --secret --mesh", "live")
    run("assign postgres@sparta --shared")
    prepare(world)
    run(f"{ADD} --node athens", status=3)
    run("set gitea env.TOKEN --secret --environment staging", "test")
    prepare(world)
    run(f"{ADD} --node athens")
    assert committed(world).bindings["trial@athens", "database"].by == "postgres@sparta"


def test_secret_that_a_shared_provider_passes_on_must_be_shared(world, monkeypatch):
    add_provider(world, monkeypatch)
    for provider in ("sso-external@delphi", "caddy@delphi", "postgres@sparta"):
        run(f"assign {provider} --shared")
    run("assign miniflux@athens --environment staging")
    assert refusals() == {Code.SECRET_CROSSED}
    run("hand sso-external@delphi.client-secret --shared")
    assert not refusals()


@pytest.mark.usefixtures("in_mesh")
def test_plan_shows_a_new_environment_that_changes_no_container():
    run("assign postgres@sparta --environment staging --shared")
    assert "environment: staging" in run("plan").stdout
