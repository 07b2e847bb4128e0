"""Comments and `status` need a confirmation for every part of a change. The forge is a mock."""

import pytest

from gitmesh import __version__
from gitmesh.app.ci.merge_observer import MergeObserver
from gitmesh.app.status import change_steps
from gitmesh.app.status.query import read_status
from gitmesh.trust.secret import Secret
from gitmesh.vault.handed_secrets import seal_handed
from tests.ci.merge_scene import running_scene
from tests.cli.mesh_setup import gitmesh
from tests.world import DAY, NODES, World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


@pytest.fixture
def scene(tmp_path, monkeypatch):
    with running_scene(tmp_path, monkeypatch) as made:
        yield made


def supply(world, name, value, *, readable=True):
    root = world.trusted_root()
    recipients = [root.roles.vault.age] if readable else root.recovery.age
    world.write(f"handed/{name}.yaml", seal_handed(name, Secret(value), recipients).decode())


def test_a_scheduled_rotation_is_not_overdue_at_once(scene):
    world = scene.world
    world.edit("modules/shop/module.yaml", ["requires", "token", "max-age"], "1d")
    number = scene.merge()
    scene.settle()
    assert scene.state(number) == "success", scene.comment(number)
    before = world.refs("refs/gitmesh/sealed/athens")
    while world.refs("refs/gitmesh/sealed/athens") == before:
        world.pass_time(DAY // 8)
        for node in ("sparta", "athens", "delphi"):  # the vault rotates last
            world.pull(node)
    overview = read_status(world.mesh)
    assert not overview.wrong, [each.condition for each in overview.causes]


@pytest.mark.parametrize("readable", [True, False])
def test_a_registry_credential_is_confirmed(scene, readable):
    world = scene.world
    supply(world, "hub", "user:first-password")
    world.edit("mesh.yaml", ["registries"], {"docker.io": {"credential": "hub"}})
    first = scene.merge()
    scene.settle()
    assert scene.state(first) == "success", scene.comment(first)
    supply(world, "hub", "user:second-password", readable=readable)
    number = scene.merge()
    scene.settle()
    assert scene.state(number) == ("success" if readable else "failure")
    assert "removed" not in scene.comment(number)


@pytest.mark.parametrize("lost", ["index", "confirmations"])
def test_missing_evidence_of_a_secret_means_waiting(scene, monkeypatch, lost):
    world = scene.world
    if lost == "confirmations":
        monkeypatch.setattr("gitmesh.host.pull.reporting.node_documents._MAX_COMPLETE_REPORT", 0)
    scene.shop.place()
    scene.merge()
    scene.settle()
    before = scene.shop.token("athens")
    number = scene.merge("rotate", "shop@athens.token")
    scene.run()
    world.pull("athens")
    world.pull("delphi")  # the vault seals after athens has accepted the deployment
    if lost == "index":
        world.send("refs/gitmesh/sealed/athens", {"index.json": b"unreadable"})
    scene.run()
    assert scene.shop.token("athens") == before
    assert scene.state(number) == "pending", scene.comment(number)


@pytest.mark.parametrize("mistake", ["deleted", "invalid"])
def test_a_broken_mesh_file_stops_no_comment(scene, caplog, mistake):
    world = scene.world
    if mistake == "deleted":
        git(world.mesh, "rm", "-q", "mesh.yaml")
    else:
        world.write("mesh.yaml", "{{{")
    bad = scene.merge()
    scene.run()
    revert = scene.revert(bad)
    scene.settle()
    assert "cannot post" not in caplog.text, caplog.text
    assert (scene.state(bad), scene.state(revert)) == ("failure", "success")


@pytest.mark.system
def test_a_refused_main_is_not_resolved_again_in_every_run(scene, monkeypatch):
    scene.world.write("assignments/athens/missing.yaml", "")
    scene.merge()
    for number in range(4):
        scene.world.write("README.md", f"{number}\n")
        scene.merge()
    scene.run()
    calls, real = [], MergeObserver._refusals
    monkeypatch.setattr(MergeObserver, "_refusals", lambda *each: calls.append(1) or real(*each))
    scene.run()
    assert len(calls) == 0


def test_an_unfinished_change_is_compared_only_with_deployments_that_alter_its_services(scene, monkeypatch):
    number = scene.release(2)
    scene.run()
    calls, real = [], change_steps.deploy_files
    monkeypatch.setattr(change_steps, "deploy_files", lambda each: calls.append(1) or real(each))
    scene.world.write("assignments/sparta/stage.yaml", "module: shop\nenvironment: staging\n")
    scene.merge()
    scene.run()
    assert (scene.state(number), len(calls)) == ("pending", 0)


def test_a_route_is_confirmed_only_after_its_adapter_has_checked_it(tmp_path):
    world = World.begin(tmp_path)
    world.deploy()
    for _ in range(3):
        assert not any(each.confirmed.routes for each in world.round().values())  # no Caddy runs here
    world.edit("assignments/delphi/caddy.yaml", ["stopped"], True)
    world.commit_push()
    assert not world.deploy().refusals
    assert not world.pull("delphi").confirmed.routes


def settled(scene, number, caplog):
    scene.settle()
    assert "cannot post" not in caplog.text, caplog.text
    return scene.state(number)


@pytest.mark.system
def test_ordinary_changes_end(scene, caplog):
    world, states = scene.world, []

    def check(number):
        states.append(settled(scene, number, caplog))
        return number

    scene.shop.place("athens", "sparta", lead="delphi")
    check(scene.merge())
    world.edit("assignments/delphi/shop.yaml", ["stopped"], True)
    stop = check(scene.merge())
    rotation = check(scene.merge("rotate", "shop@delphi.token"))
    check(scene.revert(rotation))
    check(scene.revert(stop))
    scene.shop.place(lead="delphi")
    check(scene.merge())
    scene.shop.place(lead="sparta")
    check(scene.merge())
    world.write("modules/empty/module.yaml", "module: empty\nrequires: {token: {module: secret}}\n")
    world.write("assignments/athens/empty.yaml", "{}\n")
    check(scene.merge())
    check(scene.merge("rotate", "empty@athens.token"))
    (world.mesh / "assignments/sparta/shop.yaml").unlink()
    world.edit("mesh.yaml", ["allow"], {"drop": ["sparta"]})
    check(scene.merge())
    assert set(states) == {"success"}


def test_an_upgrade_alters_no_service(tmp_path, monkeypatch, caplog, request):
    begin = World.begin.__func__

    def old(cls, *arguments):
        world = begin(cls, *arguments)
        world.edit("mesh.yaml", ["gitmesh"], "0.7.0")
        return world

    monkeypatch.setattr(World, "begin", classmethod(old))
    scene = request.getfixturevalue("scene")
    assert settled(scene, scene.merge("rotate", "shop@athens.token"), caplog) == "success"
    scene.world.edit("mesh.yaml", ["gitmesh"], __version__)
    scene.shop.take_events()
    assert settled(scene, scene.merge(), caplog) == "success"
    assert not scene.shop.take_events()
    assert settled(scene, scene.merge("rotate", "shop@athens.token"), caplog) == "success"


@pytest.mark.system
def test_reverting_a_rejected_file_is_done(scene, caplog):
    world = scene.world
    world.edit("modules/shop/module.yaml", ["requires", "key", "source"], "operator")
    supply(world, "shop@athens.key", "a" * 40)
    assert settled(scene, scene.merge(), caplog) == "success"
    supply(world, "shop@athens.key", "b" * 40, readable=False)
    bad = scene.merge()
    assert settled(scene, bad, caplog) == "failure"
    world.pass_time(600)
    scene.run(*NODES)
    revert = scene.revert(bad)
    assert settled(scene, revert, caplog) == "success"
    assert scene.state(bad) == "failure"


def test_a_change_waits_for_former_copies_with_the_old_version(scene):
    """A release is merged, and then a second change of the same service, which only the lead sees."""
    first = scene.release(2)
    scene.run()
    scene.shop.place()
    second = scene.merge()
    for _ in range(5):
        scene.run("athens")
    assert scene.state(second) == "pending"
    assert (scene.state(first), set(scene.shop.serving().values())) == ("error", {"1", "2"})


def test_a_rotation_is_judged_truly_while_the_vaults_node_is_paused(scene):
    scene.shop.place()
    scene.merge()
    scene.settle()
    scene.merge("node", "pause", "delphi", "--until", "2099-01-01", "--reason", "work")
    scene.settle()
    before = scene.shop.token("athens")
    number = scene.merge("rotate", "shop@athens.token")
    scene.settle()
    assert (scene.state(number) == "success") == (scene.shop.token("athens") != before)


def test_a_replaced_pause_leaves_the_release_beside_it_to_be_judged(scene):
    scene.shop.place()
    scene.merge()
    scene.settle()
    pause = ("node", "pause", "athens", "--until", "2099-01-01", "--reason", "work")
    assert gitmesh(*pause, "--repo", scene.world.mesh).exit_code == 0
    bad = scene.release(2, "fails")
    scene.settle()
    assert scene.state(bad) == "pending"
    scene.merge("node", "resume", "athens")
    scene.settle()
    assert scene.state(bad) == "failure"

    scene.merge(*pause)
    scene.run()
    scene.run(*NODES)
    assert scene.state(bad) == "failure", "a pause does not end a known failure"


def test_no_revert_is_advised_for_a_resume(scene):
    scene.shop.place()
    scene.merge("stop", "shop", "--no-sync")
    scene.settle()
    scene.release(2, "fails")
    scene.settle()
    resume = scene.merge("resume", "shop", "--no-sync")
    scene.settle()
    assert scene.state(resume) == "failure" and "git revert" not in scene.comment(resume)
