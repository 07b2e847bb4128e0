"""Every command that publishes, on one small mesh. Only machines and waits are replaced."""

import time
from dataclasses import dataclass
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from gitmesh.app.errors import CommandError
from gitmesh.app.keys.first_keys import ROOT_KEY, first_root_digest
from gitmesh.app.nodes.install import Survey
from gitmesh.app.nodes.preflight import FirstMachine
from gitmesh.app.recover.plan import RecoverOptions, RecoveryPlan
from gitmesh.app.recover.stages import MeshRecovery
from gitmesh.app.release.engine import BuiltImage
from gitmesh.app.remote.access import Route
from gitmesh.app.roles.domain_change import ChangeDomainStep
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.verdict import Outcome
from gitmesh.cli.main import cli
from gitmesh.cli.output.sync import SyncOutput
from gitmesh.core.model.backup import BackupStatus, Point
from gitmesh.deploy.remote_state import newest_root
from gitmesh.images.registry import RemoteImage
from gitmesh.trust.keys import SigningKey
from tests.forge.mock_forges import TOKEN, running_mock
from tests.world import World, git
from tests.years.released import RELEASES

NOTES = f"""\
module: notes
requires:
  data: {{host: directory, owner: '0:0', mode: '0700'}}
containers:
  notes:
    image: docker.io/library/notes:1.0@sha256:{"a" * 64}
    mounts: {{/data: data}}
"""
SHOP = f"module: shop\ncontainers:\n  shop:\n    image: ghcr.io/example/shop:1@sha256:{'a' * 64}\n"
ASSIGNMENT = "assignments/athens/notes.yaml"
HOST_KEY = "127.0.0.1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIPwxhv95+8XFqwtfwICe7S0o8bWKR24t+j+FFlrTYJ9I"


def build_mesh(folder):
    """Return a deployed mesh with `notes` on athens, an empty node sparta, and a teammate's clone."""
    world = World.begin(folder, int(time.time()))
    git(world.mesh, "rm", "-rq", "assignments/athens", "assignments/sparta", "assignments/delphi/caddy.yaml")
    world.write(
        "assignments/delphi/gitmesh-controller.yaml", "holds: [mesh-controller]\ngrants: [host-job]\n"
    )
    for name in ("notes", "wiki"):
        world.write(f"modules/{name}/module.yaml", NOTES.replace("notes", name))
    world.write("modules/shop/module.yaml", SHOP)
    world.write("assignments/athens/shop.yaml", "")
    world.write(ASSIGNMENT, "values:\n  env.GREETING: hello\n")
    world.commit_push()
    assert not world.deploy().refusals
    world.round()
    with pytest.MonkeyPatch.context() as patch:
        assert Attempt(world, patch.setattr, None).backup_enable(port=2) == 0
    assert not world.deploy().refusals
    git(world.mesh, "fetch", "-q")
    git(world.mesh, "branch", "-q", "--set-upstream-to=origin/main")
    git(folder, "clone", "-q", "origin.git", "teammate")
    return world


@dataclass
class Attempt:
    """Runs commands in the clone of `world`. Each returns its exit code, and keeps its `output`."""

    world: World
    patch: object
    exits: object
    value: str = "plain"
    """A value for the commands that take one."""
    options: str = ""
    is_confirmed: bool = True
    """Whether the commands that have it keep their `--yes`."""
    typed: str = ""
    output: str = ""

    def prepare_for(self, name):
        """Deploy the previous release if `name` is the upgrade, which would otherwise change nothing."""
        if name == "upgrade":
            self.world.edit("mesh.yaml", ["gitmesh"], RELEASES[-1])
            self.world.commit_push()
            assert not self.world.deploy().refusals
            git(self.world.mesh, "fetch", "-q")
            git(self.world.folder / "teammate", "pull", "-q")

    def gitmesh(self, line):
        self.patch("gitmesh.cli.output.sync.sync_with_progress", lambda *_, **__: SyncOutput("", {}, 0))
        login = {"RESTIC_REST_USERNAME": "mesh", "RESTIC_REST_PASSWORD": "for the storage"}
        line = line if self.is_confirmed else line.replace("--yes", "")
        arguments = [*line.split(), *self.options.split(), f"--repo={self.world.mesh}"]
        done = CliRunner().invoke(cli, arguments, self.typed, env=login, catch_exceptions=False)
        self.output = done.output
        return done.exit_code

    def call(self, operation):
        try:
            operation()
        except CommandError as error:
            self.output = error.message
            return error.exit_code
        return 0

    def set_sync(self):
        return self.gitmesh(f"set notes env.URL={self.value} --sync")

    def set_pr(self):
        return self.gitmesh(f"set notes env.URL={self.value} --pr")

    def sync_commit(self):
        self.world.edit(ASSIGNMENT, ["values", "env.URL"], self.value)
        return self.gitmesh("sync --commit")

    def add(self):
        self.patch("gitmesh.app.add.run.await_service", Mock())
        return self.gitmesh(f"add wiki@athens --set env.URL={self.value} --yes")

    def release(self):
        seen, engine = RemoteImage(digest=f"sha256:{'b' * 64}"), Mock()
        engine.build.return_value, engine.push.return_value = BuiltImage("b", "local-b", seen), seen.digest
        self.patch("gitmesh.app.release.run.find_engine", lambda _: engine)
        self.patch("gitmesh.images.registry.SKOPEO", "true")
        self.patch("gitmesh.images.registry.inspect", lambda *_: seen)
        (source := self.world.folder / "source").mkdir(exist_ok=True)
        (source / "Dockerfile").touch()
        return self.gitmesh(f"release shop {source} --arch=amd64")

    def backup_enable(self, port=1):
        self.patch("gitmesh.app.backup.enable.check_storage", Mock())
        return self.gitmesh(f"backup enable rest:http://127.0.0.9:{port} --wait=0")

    def saves_a_point(self):
        saved = BackupStatus(points=(Point(generation=1, time=1, id="12345678"),))
        self.patch("gitmesh.app.backup.reassign.backups_of", lambda _: Mock(sets={"notes@athens": saved}))

    def restore(self):
        self.saves_a_point()
        return self.gitmesh("restore notes --at latest --keep-images --yes --wait=0")

    def upgrade(self):
        root = first_root_digest(self.world.mesh)
        self.patch("gitmesh.app.upgrade.nodes.route_in", lambda _, name: Route(name))
        self.patch("gitmesh.app.upgrade.nodes.machine_obstacles", lambda _: ())
        self.patch(Survey, "of", lambda route, _: Survey(route, {"node": [route.host], "root": [root]}))
        self.patch("gitmesh.app.upgrade.run.install_and_verify", Mock())
        self.patch("gitmesh.app.upgrade.run._deploy", lambda *_: Outcome.HEALTHY)
        return self.gitmesh("upgrade --yes")

    def forge_setup(self):
        if not hasattr(self, "forge"):
            self.forge = self.exits.enter_context(running_mock("github"))
        self.patch("gitmesh.forge.connect.find_token", lambda *_: TOKEN)
        self.patch("gitmesh.app.ci_files.generate.build_wheel", lambda: b"no job runs in these tests")
        self.patch("gitmesh.app.forge_setup.mesh_files.find_host_keys", lambda _: [HOST_KEY])
        self.patch("gitmesh.app.forge_setup.run.History", Mock(return_value=Mock(moved_to=lambda _: None)))
        self.patch("gitmesh.app.forge_setup.run._Setup._await_stage", Mock(side_effect=SystemExit(0)))
        return self.gitmesh(f"forge setup {self.forge.url}/acme/mesh --wait=0")

    def node_add(self):
        def enrol(_, file, host, yes):
            self.world.write(file.path, "address: 10.7.0.99\n")

        self.patch("gitmesh.cli.commands.node._enrol_machine", enrol)
        return self.gitmesh("node add thebes --address 10.7.0.99 --on . --yes")

    def node_remove(self):
        waits = Mock(settle=list)
        self.patch("gitmesh.app.remove_node.waits.RemovalWaits", lambda *_: waits)
        self.patch("gitmesh.app.remove_node.run.preview_removal", Mock())
        self.patch("gitmesh.app.remove_node.run.NodeRemoval._move_services", Mock())
        self.patch("gitmesh.app.remove_node.run.OldMachine", Mock(return_value=Mock(needs_tunnel=False)))
        return self.gitmesh("node remove sparta --yes")

    def node_remove_lost(self):
        self.patch("gitmesh.app.remove_node.lost_preview.is_gone", lambda *_: True)
        self.patch("gitmesh.app.remove_node.lost_preview.target_conflicts", lambda *_: ())
        self.patch("gitmesh.app.remove_node.lost_run.LostNodeRemoval._await_services", Mock())
        return self.gitmesh("node remove sparta --to delphi --lost --yes")

    def recover(self):
        """Replace the controller's key and revoke sparta, as a takeover by the vault's node does."""
        world = self.world
        if not hasattr(self, "plan"):
            keys = newest_root(open_mesh(world.mesh).files).root.roles.deployer.keys
            self.plan = RecoveryPlan(
                url="", host="delphi", public="", port="", address=None, node="delphi", epoch=1, taken=0,
                hosts_git=False, is_controller=True, lost=("sparta",), survivors=(), services=(),
                is_intact=True, old_controller_keys=tuple(keys),
                done=["cleared", "git", "vault", "started", "reconnected"],
            )  # fmt: skip
        self.plan.done = [each for each in self.plan.done if each != "keys-pushed"]
        new_keys = (None, SigningKey.generate().public_text)
        self.patch("gitmesh.app.recover.stages.generate_remote_keys", lambda *_: new_keys)
        self.patch("gitmesh.app.recover.stages.run_steps", Mock())
        options = Mock(RecoverOptions, keys=[world.root("delphi") / ROOT_KEY])
        return self.call(lambda: MeshRecovery(world.mesh, self.plan, options, Mock()).run(0, Mock()))

    def start(self):
        first = Mock(FirstMachine, domain="example.net", outdated_email_file=lambda: "")
        return self.call(ChangeDomainStep(place=self.world.mesh, first=first, is_pushed=True).run)


@dataclass(frozen=True)
class PublishingCommand:
    """The `name` of a method of `Attempt`, and a `path` that it changes."""

    name: str
    path: str
    proposal_code: int
    """The exit code if the command opens a pull request."""
    takes_value: bool = False


COMMANDS = [
    PublishingCommand("set_sync", ASSIGNMENT, 75, takes_value=True),
    PublishingCommand("set_pr", ASSIGNMENT, 0, takes_value=True),
    PublishingCommand("sync_commit", ASSIGNMENT, 75, takes_value=True),
    PublishingCommand("add", "assignments/athens/wiki.yaml", 0, takes_value=True),
    PublishingCommand("release", "modules/shop/module.yaml", 75),
    PublishingCommand("backup_enable", "mesh.yaml", 0),
    PublishingCommand("restore", ASSIGNMENT, 0),
    PublishingCommand("upgrade", "mesh.yaml", 75),
    PublishingCommand("forge_setup", "mesh.yaml", 75),
    PublishingCommand("node_add", "nodes/thebes.yaml", 0),
    PublishingCommand("node_remove", "nodes/sparta.yaml", 75),
    PublishingCommand("node_remove_lost", "nodes/sparta.yaml", 75),
    PublishingCommand("recover", "nodes/sparta.yaml", 1),
    PublishingCommand("start", "mesh.yaml", 1),
]
