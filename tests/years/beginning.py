"""The mesh that a year begins with: two servers, and two applications with what they have kept."""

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
from tests.world import World, git
from tests.years.household import Household
from tests.years.played import Addresses, Application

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
"""What an application requires, by the first names."""


def begin(folder: Path) -> World:
    """Two servers and two applications, committed and not deployed."""
    world = World.begin(folder)
    shutil.rmtree(world.mesh / "assignments")
    for each in (world.mesh / "modules").iterdir():
        if each.name not in ("postgres", "gitmesh-vault"):
            shutil.rmtree(each)
    if os.geteuid() == 0:
        owner, file = pwd.getpwnam("postgres"), world.mesh / "modules/postgres/module.yaml"
        file.write_text(file.read_text().replace("999:999", f"{owner.pw_uid}:{owner.pw_gid}"))
    for name, text in ASSIGNMENTS.items():
        world.write(f"assignments/{name}.yaml", text)
    for module in ("notes", "tasks"):
        Definition(module).write(world)
    # As `git init --shared` has it, and protected branches: what stands there is only ever added to.
    git(world.bare, "config", "receive.denyNonFastForwards", "true")
    world.commit_push("what runs")
    return world


# --- the applications ----------------------------------------------------------------------------------


@dataclass(frozen=True)
class Definition:
    """The module of an application. `names` are what its requirements are called, by their first names, and
    `was` what those are said to have been that are renamed just now."""

    module: str
    version: int = 1
    names: Mapping[str, str] = field(default_factory=lambda: {name: name for name in REQUIRES})
    was: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def of(cls, world: World, module: str) -> Definition:
        """As the clone has it."""
        text = (world.mesh / f"modules/{module}/module.yaml").read_text()
        names = {
            first: _found(rf"^  ([a-z-]+): \{{{re.escape(said)}", text) for first, said in REQUIRES.items()
        }
        return cls(module, int(_found(r"app:1\.(\d+)@", text)), names)

    def write(self, world: World) -> None:
        """Write it into the clone."""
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
    image: docker.io/library/app:1.{self.version}@sha256:{"0" * 64}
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


def _found(pattern: str, text: str) -> str:
    found = re.search(pattern, text, re.MULTILINE)
    assert found is not None, f"no {pattern} in {text}"
    return found[1]


@dataclass
class Software:
    """An application through all its life, under the identity that it has for ever: what it kept, and the key
    that its files need. `id`, `server` and `database` say where it was last, and what it calls its database.
    """

    identity: str
    id: str
    server: str
    database: str = "database"
    runs: bool = True
    words: set[str] = field(default_factory=set)
    key: Secret | None = None
    retired: list[tuple[str, Secret]] = field(default_factory=list)
    """logins and passwords that may work no more"""
    logins: dict[str, list[tuple[str, Secret]]] = field(default_factory=dict)
    """by the first name of each machine, those that it had there"""

    def at(self, world: World) -> Application:
        """It as it runs."""
        root = world.root(self.id.partition("@")[2])
        return Application(root, self.id, "app", "APP__DB__", "APP__KEY__FILE", "/app")

    def look(self, record: Record) -> None:
        """Find out where it is now."""
        here = [(id_, kept) for id_, kept in record.assignments.items() if kept.as_ == self.identity]
        self.runs = bool(here)
        for id_, kept in here:
            (self.database,) = kept.resources
            self.id, self.server = id_, kept.providers[self.database]
        if not here:
            # Its machine may be called otherwise while it is away.
            left = {int(id_[1:]): each for id_, each in record.orphans.items() if each.as_ == self.identity}
            self.id = left[max(left)].assignment


def applications() -> list[Software]:
    """As they are before anything has happened."""
    return [
        Software("notes_athens", "notes@athens", "postgres@sparta"),
        Software("tasks_sparta", "tasks@sparta", "postgres@delphi"),
    ]


def first_day(folder: Path) -> World:
    """A mesh whose applications have kept one thing, put aside. Each year copies it back to where it ran,
    one at a time, since its deploys name origin by that path."""
    (folder / "lived/world").mkdir(parents=True)
    with Addresses().played() as addresses:
        house = Household(begin(folder / "lived/world"), addresses, folder / "model")
        try:
            house.settle()
            assert {each["state"] for each in house.states().values()} == {"applied"}
            for each in applications():
                each.at(house.world).keep("1")
            house.live(1)
        finally:
            house.end()
    aside = house.world.folder.rename(folder / "begun")
    shutil.rmtree(folder / "lived")
    return World(aside, house.world.now)
