"""The copies of a replicated service share a login, which works until each has its successor (B26)."""

import json

import pytest

from gitmesh.app.nodes.retirement import retire_node
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.rotation import Phase
from gitmesh.trust.secret import Secret
from tests.cli.commands.test_rotate import run
from tests.host.settled_mesh import copy_of
from tests.vault.rotation.rotation_mesh import RotationMesh, Servers, use_fake_servers
from tests.world import DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("B26", "D3")]

LOGIN = "worker@athens.database"
WORKER = f"""\
module: worker
requires:
  database: {{module: postgres-database}}
containers:
  worker:
    image: docker.io/library/worker:1.0@sha256:{"0" * 64}
    env:
      PASSWORD_FILE: {{file: '${{database:password}}'}}
      DATABASE_URL_FILE: {{file: '${{database:url}}'}}
"""


@pytest.fixture(scope="module")
def settled(tmp_path_factory):
    """The lead runs on athens. Its replicas run on corinth and beside the database, on sparta."""
    mesh = RotationMesh(World.begin(tmp_path_factory.mktemp("shared-login")), Servers())
    world = mesh.world
    (world.mesh / "assignments/athens/gitea.yaml").unlink()
    world.write("nodes/corinth.yaml", "address: 127.0.0.14\n")
    world.enrol("corinth")
    world.write("modules/worker/module.yaml", WORKER)
    deploy(mesh, "assign worker athens --replicas sparta,corinth")
    with use_fake_servers(mesh.servers):
        for node in ("delphi", "sparta", "delphi", "athens"):
            world.pull(node, world.pass_time(60))
        assert world.deploy().rollout is None  # releases the replicas
        for node in ("sparta", "corinth", "delphi"):
            world.pull(node, world.pass_time(60))
    return mesh


@pytest.fixture
def mesh(settled, tmp_path, monkeypatch):
    found = settled.copied(copy_of(settled.world, tmp_path / "world"))
    monkeypatch.setattr("time.time", lambda: found.world.now)
    with use_fake_servers(found.servers):
        yield found


def deploy(mesh, command):
    result = run(mesh.world, *command.split())
    assert result.exit_code == 0, result.output
    mesh.world.commit_push()
    mesh.deploy()


def login_on(mesh, node):
    """Return the login that the copy's password opens, or None if it is locked out."""
    (file,) = mesh.world.root(node).glob("run/gitmesh/secrets/worker@*/**/password_file")
    held = ("worker_athens", Secret(file.read_bytes()))
    return next((login for login, each in mesh.server.logins.items() if each == held), None)


def pull(mesh, *nodes, working):
    for node in nodes:
        mesh.world.pull(node, mesh.world.pass_time(60))
        assert all(login_on(mesh, each) for each in working)


def status(mesh):
    return json.loads(run(mesh.world, "status", "--format", "json").stdout)


def test_a_silent_replica_keeps_the_old_login_and_is_named(mesh):
    everyone, old = ("athens", "sparta", "corinth"), login_on(mesh, "corinth")
    deploy(mesh, "rotate worker.database")
    mesh.world.pass_time(DAY)
    pull(mesh, *("delphi", "sparta", "athens") * 3, working=everyone)
    assert mesh.state(LOGIN).waits_on == {"corinth": ""}
    assert [list(each["waits-on"]) for each in status(mesh)["rotations"]] == [["corinth"]]

    pull(mesh, "corinth", "delphi", "sparta", "delphi", working=everyone)
    assert mesh.state(LOGIN).phase is Phase.CURRENT and old not in mesh.server.logins


@pytest.mark.parametrize(
    ("command", "dead", "survivor"),
    [
        ("node revoke corinth --lost", "corinth", "athens"),
        ("node revoke athens --lost", "athens", "corinth"),
        ("rotate worker.database --emergency --yes", "corinth", "athens"),
    ],
)
@pytest.mark.system(
    except_for=[
        "node revoke corinth --lost-corinth-athens",
        "rotate worker.database --emergency --yes-corinth-athens",
    ]
)
def test_survivors_move_to_the_new_login_before_the_old_one_ends(mesh, command, dead, survivor):
    mesh.world.pass_time(DAY)
    pull(mesh, "delphi", "sparta", survivor, working=())
    deploy(mesh, command)
    pull(mesh, *("delphi", "sparta") * 3, working=(survivor, "sparta"))
    assert mesh.state(LOGIN).waits_on == {survivor: ""}

    pull(mesh, survivor, "delphi", "sparta", working=(survivor, "sparta"))
    assert login_on(mesh, dead) is None


def test_a_lost_lead_does_not_make_the_provider_end_the_login(mesh):
    # If the provider's node also has the vault, as after `start`, the vault obeys this entry.
    deploy(mesh, "node revoke athens --lost")
    provider = json.loads(mesh.world.joined()["nodes/sparta/slice.json"])
    assert "cut_off" not in provider["secrets"][LOGIN]


def test_the_login_of_a_stolen_replica_ends_without_waiting_even_after_lost(mesh):
    deploy(mesh, "node revoke corinth --lost")
    deploy(mesh, "node revoke corinth")
    pull(mesh, *("delphi", "sparta") * 3, working=())
    assert login_on(mesh, "corinth") is None
    pull(mesh, "athens", working=("athens", "sparta"))


def test_a_forced_rotation_awaits_a_provider_that_shares_its_node_with_a_replica(mesh):
    deploy(mesh, "node revoke corinth")
    pull(mesh, "delphi", "athens", "delphi", working=("athens",))
    assert (mesh.state(LOGIN).phase, mesh.state(LOGIN).waits_on) == (Phase.ENSURE, {"sparta": ""})


@pytest.mark.parametrize("cut_off", [["corinth"], ["athens", "corinth", "sparta"]])
def test_an_earlier_cut_off_does_not_lock_out_the_survivors_of_a_loss(mesh, cut_off):
    mesh.world.write("rotations.yaml", json.dumps({"cut-off": {LOGIN: cut_off}}))
    deploy(mesh, "node revoke corinth --lost")
    pull(mesh, *("delphi", "sparta") * 3, working=("athens", "sparta"))
    assert mesh.state(LOGIN).waits_on == {"athens": ""}


def test_a_loss_keeps_the_cut_off_of_a_stolen_node(mesh):
    deploy(mesh, "node revoke corinth")
    deploy(mesh, "node revoke athens --lost")
    assert "corinth" in open_mesh(mesh.world.mesh).mesh.cut_off[LOGIN]


def test_an_earlier_emergency_does_not_force_the_rotation_after_a_retirement(mesh):
    mesh.world.write("rotations.yaml", f"cut-off: {{{LOGIN}: [corinth]}}\n")
    deploy(mesh, "assign worker --replicas sparta")
    checkout = open_mesh(mesh.world.mesh)
    after = checkout.with_files(retire_node(checkout, "corinth").changes).mesh
    assert after.rotations[LOGIN] == 1 and LOGIN not in after.cut_off
