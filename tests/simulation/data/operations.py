"""What an operator does with data. Each operation returns its command, or None if it does not apply."""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import UTC, datetime

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.repo.yaml.document import read
from tests.simulation.data.commands import ask
from tests.simulation.data.scene import DataScene
from tests.simulation.machines.clock import START
from tests.world import git

Words = list[str] | None
OPERATIONS: dict[str, Callable[..., Words]] = {}
MOVES = ("move", "move-server", "move-database", "upgrade")
"""The operations that begin a transfer."""
_COMMIT = ["sync", "--commit"]


def operation(function: Callable[..., Words]) -> Callable[..., Words]:
    OPERATIONS[function.__name__.replace("_", "-")] = function
    return function


def assignment_of(scene: DataScene, service: str) -> str:
    (file,) = scene.mesh.world.mesh.glob(f"assignments/*/{service}.yaml")
    return f"{service}@{file.parent.name}"


def server_of(scene: DataScene, service: str) -> str:
    (file,) = scene.mesh.world.mesh.glob(f"assignments/*/{service}.yaml")
    return read(file.name, file.read_bytes())[0]["pins"]["database"]


@operation
def move(scene: DataScene, service: str, node: str) -> Words:
    return ["move", service, node, "--sync"]


@operation
def move_server(scene: DataScene, service: str, node: str) -> Words:
    """Move the server of a service's database."""
    return ["move", server_of(scene, service), node, "--sync"]


@operation
def move_database(scene: DataScene, service: str, node: str) -> Words:
    """Pin the database to the node's server, which is added if necessary."""
    world = scene.mesh.world
    if server_of(scene, service) == f"postgres@{node}":
        return None
    if not (world.mesh / f"assignments/{node}/postgres.yaml").exists():
        name = f"server_{scene.played}"  # a server that has moved away keeps its identity and its old copy
        world.write(
            f"assignments/{node}/postgres.yaml", f"as: {name}\nplace: {{data: /var/lib/mesh/{name}}}\n"
        )
    (file,) = world.mesh.glob(f"assignments/*/{service}.yaml")
    world.edit(str(file.relative_to(world.mesh)), ["pins", "database"], f"postgres@{node}")
    return _COMMIT


@operation
def upgrade(scene: DataScene) -> Words:
    """Upgrade every server to the next major version."""
    file = scene.mesh.world.mesh / "modules/postgres/module.yaml"
    text, count = re.subn(
        r"postgres:18\.\d+@sha256:\w+", f"postgres:19.1@sha256:{'8' * 64}", file.read_text()
    )
    file.write_text(text)
    return _COMMIT if count else None


@operation
def revert_move(scene: DataScene) -> Words:
    """Revert the last commit, if it has moved a service or a database."""
    clone = scene.mesh.world.mesh
    if scene.last_move != git(clone, "rev-parse", "HEAD"):
        return None
    git(clone, "revert", "--no-commit", "HEAD")
    git(clone, "revert", "--quit")
    return _COMMIT


@operation
def restore_second(scene: DataScene, service: str, back: int) -> Words:
    """Return the database to one of the last marks."""
    if not scene.marks:
        return None
    at = datetime.fromtimestamp(START + scene.marks[-back:][0], UTC)
    return ["restore", service, "--only", "database", "--at", f"{at:%FT%TZ}", "--keep-images"]


@operation
def restore_point(scene: DataScene, service: str, back: int) -> Words:
    sets = ask(scene, "backup", "list", service).get("sets", {})
    points = [point["id"] for each in sets.values() for point in each["points"]]
    return ["restore", service, "--at", points[-back:][0]] if points else None


@operation
def purge(scene: DataScene) -> Words:
    """Delete all the data that gitmesh calls orphaned."""
    checkout = open_mesh(scene.mesh.world.mesh).as_published()
    orphans = sorted(checkout.record.orphans.keys() - set(checkout.mesh.purges))
    return ["purge", *orphans, "--sync"] if orphans else None


@operation
def stop_or_resume(scene: DataScene, service: str) -> Words:
    return ["resume" if service in stopped_services(scene) else "stop", service, "--sync"]


def stopped_services(scene: DataScene) -> list[str]:
    assignments = open_mesh(scene.mesh.world.mesh).mesh.assignments
    return sorted(id_.partition("@")[0] for id_, each in assignments.items() if each.stopped)


@operation
def switch_log(scene: DataScene) -> Words:
    """A node that is already lost is repaired with the settings for which status gave its figures."""
    if scene.lost:
        return None
    is_on = open_mesh(scene.mesh.world.mesh).mesh.backup.continuous
    return ["backup", "enable", f"--continuous={'off' if is_on else '30d'}"]


@operation
def remove_node(scene: DataScene, node: str, to: str) -> Words:
    return ["node", "remove", node, "--to", to] if len(scene.mesh.nodes) > 2 else None
