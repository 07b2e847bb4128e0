"""A mesh that runs the manual's ticket provisioner on this machine."""

import json
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from click.testing import CliRunner

from gitmesh.cli.main import cli
from gitmesh.fsops import RootDir
from gitmesh.host.runtimes.base import FILES
from gitmesh.host.runtimes.container_exec import ContainerShell
from tests.world import World, git

CONTRACT, PROVIDER = "contracts/ticket.yaml", "modules/desk/module.yaml"
PROGRAM, CONSUMER = "modules/desk/provision.sh", "modules/notes/module.yaml"
MAX_ROUNDS = 12


def gitmesh(*arguments):
    done = CliRunner().invoke(cli, list(map(str, arguments)))
    assert done.exit_code == 0, done.output
    return done.stdout


def container_files(root, assignment):
    """Return where the node keeps each file of the assignment's container."""
    description = root / FILES / assignment / f"{assignment.partition('@')[0]}.json"
    return {path: root / at.lstrip("/") for path, at in json.loads(description.read_text())["files"].items()}


def desk_shell(runtime):
    """Return an opener that runs the deployed provisioner on this machine instead of in a container."""
    node = runtime._root.path

    @contextmanager
    def enter(assignment, _container):
        program = container_files(node, assignment)["/opt/mesh/provision"]
        (data := node / "desk").mkdir(exist_ok=True)
        command = ("env", f"DESK_DATA={data}", "sh", "-c", 'shift; exec sh "$0" "$@"', str(program))
        with RootDir(Path("/")) as root:
            yield ContainerShell(root, command, memory=str(data))

    return enter


class Mesh:
    """A mesh with `desk` on sparta and `notes` on athens, whose nodes pull in a fixed `order`."""

    def __init__(self, folder, order):
        folder.mkdir()
        self.world, self.order, self.has_started = World.begin(folder), order, False
        for name in ("athens/gitea", "sparta/postgres", "delphi/caddy"):
            (self.world.mesh / f"assignments/{name}.yaml").unlink()

    def run(self, *arguments):
        return gitmesh(*arguments, "--repo", self.world.mesh)

    def environment(self):
        file = self.world.root("athens") / FILES / "notes@athens/notes.environment"
        return dict(line.split("=", 1) for line in file.read_text().splitlines()) if file.exists() else {}

    def url(self):
        files = container_files(self.world.root("athens"), "notes@athens")
        return urlsplit(files[self.environment()["TICKETS_URL_FILE"]].read_text())

    def logins(self):
        return {each.name: each.read_text() for each in self.world.root("sparta").glob("desk/tokens/*")}

    def assert_consumer_works(self):
        url = self.url()
        assert self.logins()[url.username].split()[0] == sha256(url.password.encode()).hexdigest()
        space = self.world.root("sparta") / "desk/spaces" / url.path.lstrip("/")
        assert (space / "id").read_text().strip() == self.environment()["TICKETS_ID"]

    def deploy(self):
        """Deploy the clone, and pull until nothing changes. Return the last round's results."""
        self.world.commit_push()
        for _ in range(MAX_ROUNDS):
            self.world.pass_time(60)
            self.world.deploy()
            results = []
            for node in self.order:
                results.append(self.world.pull(node))
                self.has_started |= bool(self.environment())
                if self.has_started:
                    self.assert_consumer_works()
            if not any(each.changed for each in results):
                return [each.conditions for each in results if not each.settled]
        pytest.fail("the pulls do not come to rest")

    def update(self, tag):
        """Update the catalogue, and return the plan's risks."""
        git(self.world.mesh, "fetch", "-q")
        self.run("catalogue", "update", "shop", "--commit", tag, "--yes")
        git(self.world.mesh, "add", "-A")
        git(self.world.mesh, "commit", "-qm", f"Update to {tag}")
        return json.loads(self.run("plan", "--format", "json"))["risks"]
