"""The initial mesh of the simulation: two database servers and two applications with data."""

from __future__ import annotations

import os
import pwd
import re
import shutil
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from gitmesh.core.model.record import Record
from gitmesh.trust.secret import Secret
from tests.world import NOW, World, git
from tests.years.operated_mesh import OperatedMesh
from tests.years.simulated_containers import Addresses, Application

ASSIGNMENTS = {
    "delphi/gitmesh-vault": "holds: [mesh-vault]\n",
    "delphi/postgres": "",
    "sparta/postgres": "",
    "athens/notes": "pins: {database: postgres@sparta}\n",
    "sparta/tasks": "pins: {database: postgres@delphi}\n",
}
REQUIRES = {
    "database": "module: postgres-database",
    "key": "module: secret, takes: never",
    "files": "host: directory, owner: '0:0', mode: '0750'",
}
"""An application's requirements, by original name."""


def create_world(folder: Path, now: int = NOW, *, manual_moves: bool = False) -> World:
    """Commit two servers and two applications, without deploying them."""
    world = World.begin(folder, now)
    shutil.rmtree(world.mesh / "assignments")
    for each in (world.mesh / "modules").iterdir():
        if each.name not in ("postgres", "gitmesh-vault"):
            shutil.rmtree(each)
    if os.geteuid() == 0:
        owner, file = pwd.getpwnam("postgres"), world.mesh / "modules/postgres/module.yaml"
        file.write_text(file.read_text().replace("999:999", f"{owner.pw_uid}:{owner.pw_gid}"))
    for name, text in ASSIGNMENTS.items():
        world.write(f"assignments/{name}.yaml", text)
    if manual_moves:
        world.use_manual_moves("postgres")
    for module in ("notes", "tasks"):
        AppModule(module).write(world)
    # Allow only fast-forwards, as `git init --shared` and protected branches do.
    git(world.bare, "config", "receive.denyNonFastForwards", "true")
    world.commit_push("what runs")
    return world


# --- Applications ---


@dataclass(frozen=True)
class AppModule:
    """An application's module definition.

    `names` maps original requirement names to current ones, and `was` to previous ones during a rename.
    """

    module: str
    version: int = 1
    names: Mapping[str, str] = field(default_factory=lambda: {name: name for name in REQUIRES})
    was: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def of(cls, world: World, module: str) -> AppModule:
        """Read the definition from the clone."""
        text = (world.mesh / f"modules/{module}/module.yaml").read_text()
        names = {
            first: _first_group(rf"^  ([a-z-]+): \{{{re.escape(said)}", text)
            for first, said in REQUIRES.items()
        }
        return cls(module, int(_first_group(r"app:1\.(\d+)@", text)), names)

    def write(self, world: World) -> None:
        """Write the definition to the clone. Its moves are manual if those of the servers are."""
        was = {name: f", was: {before}" for name, before in self.was.items()}
        requires = "".join(
            f"  {name}: {{{REQUIRES[first]}{was.get(first, '')}}}\n" for first, name in self.names.items()
        )
        database, key, files = self.names.values()
        text = f"""\
module: {self.module}
requires:
{requires}containers:
  app:
    image: docker.io/library/app:1.{self.version}@sha256:{self.version:064x}
    env:
      APP__DB__HOST: '${{{database}:host}}:${{{database}:port}}'
      APP__DB__NAME: '${{{database}:database}}'
      APP__DB__USER: '${{{database}:user}}'
      APP__DB__PASSWD__FILE: {{file: '${{{database}:password}}'}}
      APP__KEY__FILE: {{file: '${{{key}:value}}'}}
    mounts:
      /app: {files}
"""
        world.write(f"modules/{self.module}/module.yaml", text)
        if world.has_manual_moves("postgres"):
            world.use_manual_moves(self.module)


def _first_group(pattern: str, text: str) -> str:
    found = re.search(pattern, text, re.MULTILINE)
    assert found is not None, f"no {pattern} in {text}"
    return found[1]


@dataclass
class TrackedApp:
    """The expected data and encryption key of an application, tracked by its permanent identity.

    `id`, `server` and `database` are its latest assignment, provider and database requirement name.
    """

    identity: str
    id: str
    server: str
    database: str = "database"
    runs: bool = True
    words: set[str] = field(default_factory=set)
    key: Secret | None = None
    retired: list[tuple[str, Secret]] = field(default_factory=list)
    """Logins and passwords that must no longer work."""
    logins: dict[str, list[tuple[str, Secret]]] = field(default_factory=dict)
    """The credentials used on each node, by the node's original name."""

    def at(self, world: World) -> Application:
        """Return the running application."""
        root = world.root(self.id.partition("@")[2])
        return Application(root, self.id, "app", "APP__DB__", "APP__KEY__FILE", "/app")

    def look(self, record: Record) -> None:
        """Update the application's location from the record."""
        here = [(id_, kept) for id_, kept in record.assignments.items() if kept.as_ == self.identity]
        self.runs = bool(here)
        for id_, kept in here:
            (self.database,) = kept.resources
            self.id, self.server = id_, kept.providers[self.database]
        if not here:
            # The node may be renamed while the application is unassigned.
            left = {int(id_[1:]): each for id_, each in record.orphans.items() if each.as_ == self.identity}
            self.id = left[max(left)].assignment


def initial_applications() -> list[TrackedApp]:
    return [
        TrackedApp("notes_athens", "notes@athens", "postgres@sparta"),
        TrackedApp("tasks_sparta", "tasks@sparta", "postgres@delphi"),
    ]


def create_snapshot(folder: Path, manual_moves: bool) -> World:
    """Run the mesh for a day with one item per application, and return a snapshot.

    Simulations restore it to the original path, one at a time, because deploys contain origin's path.
    """
    (folder / "lived/world").mkdir(parents=True)
    with Addresses().played() as addresses:
        world = create_world(folder / "lived/world", manual_moves=manual_moves)
        house = OperatedMesh(world, addresses, folder / "model")
        try:
            house.settle()
            assert {each["state"] for each in house.states().values()} == {"applied"}
            for each in initial_applications():
                each.at(house.world).keep("1")
            house.live(1)
        finally:
            house.end()
    aside = house.world.folder.rename(folder / "begun")
    shutil.rmtree(folder / "lived")
    return World(aside, house.world.now)
