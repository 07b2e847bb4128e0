"""Adding staging to a mesh from the command line."""

import json
from pathlib import Path

import pytest

from gitmesh.app.compose_import.assignments import update_assignments
from gitmesh.app.edits.earlier_config import with_earlier_config
from gitmesh.app.edits.lost_data import plan_lost_services, restore_services
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.workspace.checkout import open_mesh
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


@pytest.mark.system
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
    assert "environment: production → staging" in run("plan").stdout


@pytest.fixture
def staging(world, in_mesh):
    """Write staging's application and database server, without committing them."""
    run("assign caddy@delphi --shared")
    world.write("assignments/athens/db.yaml", "module: postgres\nenvironment: staging\n")
    settings = "module: gitea\nenvironment: staging\nvalues: {web.name: trial.example.org}\n"
    world.write("assignments/athens/trial.yaml", settings)


@pytest.mark.usefixtures("staging")
def test_instance_keeps_its_environment_on_another_node():
    run("assign trial@sparta --set web.name=second.example.org")
    assert open_mesh(None).resolve()[0].bindings["trial@sparta", "database"].by == "db@athens"


@pytest.mark.usefixtures("staging")
@pytest.mark.system
def test_removed_instance_returns_to_its_environment(world):
    upgrade(world)
    run("remove trial")
    upgrade(world)
    prepare(world)
    run("add gitea --instance trial --node athens --yes")
    assert committed(world).bindings["trial@athens", "database"].by == "db@athens"


@pytest.mark.usefixtures("staging")
def test_moves_between_nodes_keep_environments_apart(world):
    world.write("assignments/delphi/postgres.yaml", "environment: test\nshared: true\n")
    upgrade(world)
    before = open_mesh(None)
    assert Removal.of(before, "sparta", "delphi").databases == {}

    lost = list(plan_lost_services(before, "sparta", ["athens"], lambda _: None, is_intact=True))
    recovered = before.with_files(restore_services(before, lost))
    for after in (recovered, Removal.of(before, "athens", "sparta").with_services_moved()):
        bindings = after.resolve()[0].bindings
        assert bindings["trial@sparta", "database"].by == "db@sparta"
        assert bindings["gitea@sparta", "database"].by == "postgres@sparta"


@pytest.mark.usefixtures("staging")
def test_shared_secret_can_be_replaced_and_removed():
    run("set gitea env.TOKEN --secret --mesh", "first")
    run("hand gitea-token --shared")
    run("set gitea env.TOKEN --secret --mesh", "second")
    assert not refusals()
    run("set gitea env.TOKEN --unset --mesh")
    mesh = open_mesh(None).mesh
    assert "gitea-token" not in (*mesh.handed, *mesh.shared_secrets)


@pytest.mark.usefixtures("staging")
def test_shared_value_for_one_service_is_refused_beside_an_instance():
    run("set gitea@athens env.LEVEL=debug --mesh", status=2)


@pytest.mark.usefixtures("staging")
def test_rollback_restores_only_its_own_environments_values(world):
    world.write("values/gitea.yaml", "environments: {staging: {env.A: old}, production: {env.A: old}}\n")
    earlier = open_mesh(None)
    world.write("values/gitea.yaml", "environments: {staging: {env.A: new}, production: {env.A: new}}\n")
    restored = with_earlier_config(open_mesh(None), earlier, earlier.mesh.assignments["trial@athens"])
    values = restored.mesh.values["gitea"].environments
    assert values == {"staging": {"env.A": "old"}, "production": {"env.A": "new"}}


@pytest.mark.usefixtures("staging")
def test_import_disables_an_instances_route(world):
    path = "modules/gitea/module.yaml"
    run("pin trial web caddy@delphi")
    world.edit(path, ["requires", "extra"], {"module": "route", "as": "b", "upstream": "${http:address}"})
    run("pin trial extra caddy@delphi")
    before = open_mesh(None)
    world.edit(path, ["requires", "extra", "optional"], True)
    changes = update_assignments(before, "gitea", {path: Path(path).read_bytes()})
    assert before.with_files(changes).mesh.assignments["trial@athens"].pins.keys() == {"web"}


@pytest.mark.usefixtures("staging")
@pytest.mark.system
def test_production_added_after_staging_gets_seats_and_shares_sign_on(world):
    git(world.mesh, "rm", "-q", "assignments/athens/gitea.yaml", "assignments/sparta/postgres.yaml")
    world.edit("mesh.yaml", ["allow", "drop"], ["athens"])
    for path, blob in bundled_module("sso").items():
        world.write(path, blob.decode())
    prepare(world)
    run("add postgres --node sparta --yes")
    run("add sso --node delphi --yes")
    after = committed(world)
    assert after.holders["mesh-store"] == "postgres@sparta"
    assert after.mesh.assignments["sso@delphi"].shared


@pytest.mark.usefixtures("in_mesh")
@pytest.mark.system
def test_staging_names_omitted_settings_and_can_be_selected(world):
    run("set gitea env.LIVE_KEY=1 env.COLOUR=red")
    prepare(world)
    output = run(f"{ADD} --node athens --set env.COLOUR=blue").output
    assert "env.LIVE_KEY" in output and "env.COLOUR" not in output

    git(world.mesh, "push", "-q", "origin", "HEAD:main")
    world.deploy()
    listed = json.loads(run("list staging --format json").stdout)["services"]
    assert {each["id"] for each in listed} == {"trial@athens", "postgres-staging@athens"}
    assert "trial@athens" in run("status staging").stdout


@pytest.mark.usefixtures("in_mesh")
@pytest.mark.parametrize(("environment", "count"), [("production", 0), ("prod", 1)])
def test_values_for_an_unused_environment_warn_once(environment, count):
    result = run(f"set gitea env.A=1 env.B=2 --environment {environment} --format json")
    assert len(json.loads(result.stdout)["notes"]) == count


@pytest.mark.usefixtures("in_mesh")
@pytest.mark.parametrize("option", ["", "--environment production"])
def test_instance_offers_another_environment_before_the_confirmation(world, option):
    prepare(world)
    output = run(f"add gitea --instance trial --node athens {option}", status=2).output
    assert ("--environment" in output) == (not option)


@pytest.mark.usefixtures("in_mesh")
def test_preview_is_known_to_its_node_and_listed_with_its_latest_expiry(world):
    world.write(
        "modules/shop/module.yaml",
        f"module: shop\ncontainers: {{web: {{image: 'ghcr.io/a/b:1@sha256:{'1' * 64}'}}}}",
    )
    world.write("assignments/athens/shop.yaml", "environment: staging\n")
    for expires in ("2020-01-01T12:00:00Z", "2020-01-08T12:00:00Z"):
        world.write("assignments/athens/shop-pr-1.yaml", f"disposable: {{of: shop, expires: '{expires}'}}\n")
        upgrade(world)
    listed = json.loads(run("list --format json").stdout)["services"]
    assert {each["id"]: each["expires"] for each in listed if "expires" in each} == {
        "shop-pr-1@athens": expires
    }
    assert expires in run("list").stdout
    assert world.pull("athens").previews == ("shop-pr-1@athens",)
