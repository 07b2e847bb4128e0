"""Operate and upgrade an archived mesh with the current code."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from gitmesh.app.demo.postgres import PostgresServer, find_postgres
from gitmesh.app.keys.first_keys import first_root_digest
from gitmesh.app.nodes.install import Survey
from gitmesh.app.remote.access import Route
from gitmesh.app.remote.waker import Waker
from gitmesh.app.upgrade import nodes as upgrade_nodes
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.verdict import Outcome
from gitmesh.core.model.ids import node_of
from gitmesh.deploy.confirmed_facts import with_reports
from gitmesh.deploy.pending import build_approval
from gitmesh.deploy.rebuild_approval import current_base
from gitmesh.deploy.run import DeployResult
from gitmesh.trust.document_bytes import sign_document
from gitmesh.trust.secret import Secret
from tests.deploy.operators import ADA, BOB, appoint_approvers
from tests.host.servers import ADDRESS, free_port, temporary_server
from tests.real import require
from tests.world import World
from tests.years.operated_mesh import OperatedMesh, States
from tests.years.released import (
    CLUSTER,
    CONFIG,
    DUMP,
    POSTGRES_ADDRESS,
    STOPPED,
    SUPERUSER,
    load_dump,
    move_cluster,
)
from tests.years.simulated_containers import QUICK, Addresses, Application

ALWAYS_WAITING = "caddy@delphi"
"""Caddy runs neither in the demo nor in these tests."""


class ReleasedMesh(OperatedMesh):
    """An archived mesh, whose server is managed by the fixture."""

    def _play(self, node: str, failed: set[str]) -> bool:
        return False

    def states(self) -> States:
        """Return the status of every assignment except Caddy and the shop, while it is stopped."""
        states = dict(super().states())
        if (self.world.mesh / "modules/caddy").exists():
            assert states.pop(ALWAYS_WAITING)["state"] == "waiting"
        if STOPPED in states and open_mesh(self.world.mesh).mesh.assignments[STOPPED].stopped:
            assert states.pop(STOPPED)["state"] == "stopped" and not self.runs(STOPPED)
        return states

    def containers(self) -> dict[Path, tuple[int, bytes]]:
        """Return the inode and content of each container's files. Replacing one would restart a service."""
        folders = ("var/lib/gitmesh/files", "run/gitmesh/secrets")
        found = (each for folder in folders for each in self.world.folder.glob(f"nodes/*/{folder}/*@*/**/*"))
        return {each: (each.stat().st_ino, each.read_bytes()) for each in found if each.is_file()}

    def has_jobs(self, id_: str) -> bool:
        return any(self.world.root(node_of(id_)).glob(f"var/lib/gitmesh/files/{id_}/*.job.json"))

    def runs(self, id_: str) -> bool:
        return any(self.world.root("athens").glob(f"var/lib/gitmesh/files/{id_}/*.json"))

    def expose_to_podman(self, node: str, server: PostgresServer, password: Path) -> None:
        self._servers.mkdir()
        (self._servers / node).write_text(f"{server.address} {server.port} {password}\n")

    def gitea(self, node: str = "athens") -> Application:
        return Application(self.world.root(node), f"gitea@{node}")


@contextmanager
def running(world: World, kind: type[ReleasedMesh] = ReleasedMesh) -> Iterator[ReleasedMesh]:
    """Run the database of an archived mesh, from its dump or else from its own files."""
    binaries = find_postgres()
    require(binaries, "no PostgreSQL server is installed here (Debian: postgresql)")
    password, has_dump = world.root("sparta") / SUPERUSER, (world.folder / DUMP).exists()

    def server(folder: Path) -> PostgresServer:
        assert binaries is not None
        if not has_dump:
            move_cluster(world.folder / CLUSTER, folder / "data", binaries)
        where, log = (ADDRESS, free_port()), folder / "log"
        return PostgresServer(binaries, folder / "data", password, *where, log=log, settings=QUICK)

    with temporary_server(server) as sparta, Addresses({POSTGRES_ADDRESS: sparta}).played() as addresses:
        if has_dump:
            load_dump((world.folder / DUMP).read_text(), Secret(password.read_bytes()))
        if has_dump and (world.folder / CONFIG).parent.exists():
            (world.folder / CONFIG).touch()  # the archive of 0.1.0 lacks it
        house = kind(world, addresses, world.folder)
        house.expose_to_podman("sparta", sparta, password)
        house.fetch()
        yield house


def require_approval(world: World) -> None:
    """Make ADA and BOB the approvers of the deployed files, as the archive's release would have."""
    appoint_approvers(world)
    controller = world.controller()
    state = with_reports(controller._remote, controller._remote.fetch_state())
    base, root = current_base(state), state.trusted.root
    approval = build_approval(
        base.files, state.source, root, seq=base.number, prev=base.digest, now=world.now
    )
    signed = sign_document(approval, [ADA, BOB])
    controller._publish(
        state, DeployResult(state.commit, 0, (), {}), base.files, approval, signed, rollout=None
    )


def run_upgrade(house: ReleasedMesh, *options: str, deploys: bool = True) -> dict[str, object]:
    """Run `gitmesh upgrade`, with a pull in place of each installation. Return its JSON result."""

    def deploy(*_: object) -> Outcome:
        if deploys:
            house.settle()
        return Outcome.HEALTHY  # the command itself would wait for Caddy

    with _installing_by_pulls(house) as patch:
        patch.setattr("gitmesh.app.upgrade.run._deploy", deploy)
        return json.loads(house.run("upgrade", "--yes", "--format=json", *options).splitlines()[-1])


def attempt_upgrade(house: ReleasedMesh) -> dict[str, object]:
    """Like `run_upgrade`, for a mesh without Caddy. The command judges the deployment, and may fail."""

    def wait(*_: object) -> None:
        house.world.pass_time(60)
        house.settle()

    with _installing_by_pulls(house) as patch:
        patch.setattr("gitmesh.app.waiting.await_deployment.monotonic", lambda: house.world.now)
        patch.setattr("gitmesh.app.remote.access._direct_host", lambda node, _: node.name)
        patch.setattr(Waker, "wake", lambda waker, node, _, tag, __: waker.finished.update({node: tag}))
        patch.setattr(Waker, "wait", wait)
        output = house.run("upgrade", "--yes", "--wait=5", "--format=json", expect=(0, 1, 3, 75))
        return json.loads(output.splitlines()[-1])


@contextmanager
def _installing_by_pulls(house: ReleasedMesh) -> Iterator[pytest.MonkeyPatch]:
    root = first_root_digest(house.world.mesh)

    def install(_: object, survey: Survey) -> tuple[()]:
        house.pull(survey.host)
        return ()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Survey, "of", lambda route, _: Survey(route, {"node": [route.host], "root": [root]}))
        patch.setattr(upgrade_nodes, "route_in", lambda _, name: Route(name))
        patch.setattr(upgrade_nodes, "machine_obstacles", lambda _: ())
        patch.setattr(upgrade_nodes, "_upgrade_steps", install)
        patch.setattr(upgrade_nodes, "_SETTLE_SECONDS", 0)
        yield patch
