"""Random operations on services, backups and nodes, with the ledger's checks after each."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from random import Random

from gitmesh.app.workspace.checkout import open_mesh
from tests.world import DAY, World, git
from tests.years.backed_up_mesh import BackedUpMesh
from tests.years.initial_mesh import AppModule
from tests.years.operated_mesh import VAULT
from tests.years.service_ledger import Content, Ledger, Service
from tests.years.simulated_containers import Addresses
from tests.years.year import restore_snapshot

EMPTY = frozenset[str]()
INSTANCE, STAGING, PREVIEW = "second", "stage", "stage-pr-1"

OPERATIONS: dict[str, Callable[[Operations], list[str]]] = {}
"""For each method, a function that returns the names to which it currently applies."""


class RefusalChangedError(AssertionError):
    """A refused command has changed the clone or origin."""


class _RefusedError(Exception):
    """The product refused an operation, and changed nothing."""


def operation(targets: Callable[[Operations], list[str]]):
    def add(method):
        OPERATIONS[method.__name__] = targets
        return method

    return add


def services(*states: str, kinds: tuple[str, ...] = ("production", "staging")):
    return lambda run: [
        name for name, each in run.services.items() if each.state in states and each.kind in kinds
    ]


def if_absent(name: str):
    return lambda run: [name] * (name not in run.services)


def ordinary_nodes(run: Operations) -> list[str]:
    """Return the nodes besides the vault's, preferring those with services."""
    nodes = [node for node in run.house.nodes if node != VAULT]
    return [node for node in nodes if any(run.world.mesh.glob(f"assignments/{node}/*"))] or nodes


class Operations:
    """One simulation. `had` has the operations that succeeded."""

    operations = OPERATIONS
    mesh_class, ledger_class = BackedUpMesh, Ledger

    def __init__(self, begun: World, seed: int, stack: ExitStack) -> None:
        self.random, self.had = Random(seed), set[str]()
        self.world = restore_snapshot(begun, stack)
        addresses = stack.enter_context(Addresses().played())
        self.house = self.mesh_class(self.world, addresses, begun.folder.with_name("model"))
        self.services = {name: Service(name, [Content(frozenset("1"), 0)]) for name in ("notes", "tasks")}
        self.ledger = self.ledger_class(self.house, self.services)
        self.house.after_pull = self.ledger.check_writers
        self.house.begin(stack)

    def live(self, days: int, *, until_all: bool = False) -> None:
        """Run an operation every day or two, then bring back and check all data.

        With `until_all`, end as soon as every operation has succeeded.
        """
        end = self.world.now + days * DAY
        while self.world.now < end and not (until_all and self.had == self.operations.keys()):
            possible = [name for name, targets in self.operations.items() if targets(self)]
            untried = [each for each in possible if each not in self.had]
            if not untried and "resumes" not in self.had and "stops" in possible:
                untried = ["stops"]  # the stopped service was removed before it could be resumed
            name = self.random.choice(untried or possible)
            self.step(name, self.random.choice(self.operations[name](self)))
            self.world.pass_time(self.random.randint(1, 2) * DAY)
            self.house.settle()
        for name in ("restores_a_removed_service", "resumes"):
            for target in OPERATIONS[name](self):
                assert self.step(name, target), self.house.told[-1]

    def step(self, name: str, target: str) -> bool:
        """Write data that no backup has, run an operation and check the mesh. Return False if refused."""
        print(f"{name} {target}", flush=True)
        self.house.told.clear()
        try:
            self.ledger.write()
            is_done = self._try(name, target)
            self.ledger.check()
            self.ledger.write()
        except Exception as error:
            error.add_note("\n".join(self.house.told))
            raise
        return is_done

    def _try(self, name: str, target: str) -> bool:
        try:
            getattr(self, name)(target)
        except _RefusedError:
            print(f"  refused: {self.house.told[-1]}")
            return False
        self.had.add(name)
        return True

    # --- Services ---

    @operation(services("applied"))
    def stops(self, name: str) -> None:
        self.edit("stop", name, "--yes")
        self.services[name].state = "stopped"

    @operation(services("stopped"))
    def resumes(self, name: str) -> None:
        self.command("resume", name)
        self.services[name].state = "applied"
        self.house.merge(f"Resume {name}")

    @operation(services("applied", "stopped", kinds=("production",)))
    def removes(self, name: str) -> None:
        self.edit("remove", name, "--yes")
        self.services[name].state = "removed"

    @operation(services("applied", "stopped", kinds=("production", "staging", "preview")))
    def moves(self, name: str) -> None:
        id_ = self.id_of(name)
        self.edit("move", id_, self.other_node(id_.partition("@")[2]))

    @operation(if_absent(INSTANCE))
    def adds_an_instance(self, name: str) -> None:
        self.add(name, "production")

    @operation(if_absent(STAGING))
    def adds_staging(self, name: str) -> None:
        self.add(name, "staging", "--environment=staging")

    def add(self, name: str, kind: str, *options: str) -> None:
        node, server = self.random.choice(self.house.nodes), self.random.choice(sorted(self.house.servers))
        place = (f"--instance={name}", f"--node={node}", f"--pin=database={server}")
        self.command("add", "notes", *place, *options, "--yes", "--no-password")
        self.services[name] = Service(name, [Content(EMPTY, 0)], kind)
        self.house.settle()

    @operation(lambda run: if_absent(PREVIEW)(run) if STAGING in run.services else [])
    def opens_a_preview(self, name: str) -> None:
        self.edit("preview", STAGING, "1", "2")
        self.services[name] = Service(name, [Content(EMPTY, 0)], "preview")

    @operation(services("applied", kinds=("preview",)))
    def closes_a_preview(self, name: str) -> None:
        self.edit("preview", STAGING, "1", "--close")
        assert not self.ledger.running(name)
        del self.services[name]

    @operation(services("applied", "stopped"))
    def rolls_back(self, name: str) -> None:
        """Deploy a new image and setting, write with them, and return to the previous ones."""
        module = "tasks" if name == "tasks" else "notes"
        before, configured = AppModule.of(self.world, module), self.configurations(name)
        replace(before, version=before.version + 1).write(self.world)
        self.edit("set", name, f"env.RELEASE={self.world.now}")
        self.ledger.write()
        self.edit("rollback", name, "--yes")
        assert self.configurations(name) == configured

    def configurations(self, name: str) -> list[tuple[str, str | None]]:
        """Return the image and the setting with which the service runs."""
        running = self.ledger.running(name)
        return [(each._said()["image"], each._environment().get("RELEASE")) for each in running]

    @operation(lambda _: ["stop", "remove", "restore", "node"])
    def makes_a_mistake(self, command: str) -> None:
        """Try something that would take a database from its users, or that names no restore point."""
        name = next(iter(services("applied", "stopped")(self)), "notes")
        server = self.random.choice(sorted(self.house.servers))
        arguments = {
            "stop": (server, "unknown", "--yes"),
            "remove": (f"gitmesh-vault@{VAULT}", "--yes"),
            "restore": (name, "--at=0123abcd", "--yes"),
            "node": ("remove", VAULT, f"--to={self.other_node(VAULT)}", "--lost", "--yes"),
        }
        try:
            self.command(command, *arguments[command])
        except _RefusedError:
            return
        raise AssertionError(f"{command} was not refused")

    # --- Backups ---

    @operation(services("applied", "stopped"))
    def backs_up(self, name: str) -> None:
        start = self.world.now
        self.house.back_up(self.id_of(name))
        self.house.settle()
        assert self.house.point_times[self.points_of(name)[-1]] >= start

    @operation(services("applied", "stopped"))
    def restores(self, name: str) -> None:
        self.restore(name, name, f"--at={self.random.choice(self.points_of(name)[-3:])}")

    @operation(lambda run: [STAGING] * (STAGING in run.services and run.services["notes"].state != "removed"))
    def copies_to_staging(self, name: str) -> None:
        self.restore(name, "notes", "--from=notes", "--with-key=key", "--at=latest")

    def restore(self, name: str, source: str, *options: str) -> None:
        start, point = self.world.now, self.request_restore(name, *options)
        self.house.settle()
        self.returned(name, source, self.house.point_times[point], start)

    @operation(services("removed"))
    def restores_a_removed_service(self, name: str) -> None:
        """The final point must have every write, so the ledger's content stays."""
        self.services[name].state = "applied"
        try:
            self.request_restore(name, "--at=latest")
        except _RefusedError:
            self.services[name].state = "removed"
            raise
        self.house.settle()
        if open_mesh(self.world.mesh).mesh.assignments[self.id_of(name)].stopped:
            self.services[name].state = "stopped"

    def request_restore(self, name: str, *options: str) -> str:
        """Return the ID of the announced point."""
        return _document(self.command("restore", name, *options, "--yes", "--format=json"))["point"]

    # --- Nodes ---

    @operation(ordinary_nodes)
    def removes_a_node(self, node: str) -> None:
        self.command("node", "remove", node, f"--to={self.successor(node)}", "--yes")
        assert node not in self.house.nodes, "it was not uninstalled"
        self.house.settle()

    @operation(ordinary_nodes)
    def loses_a_node(self, node: str) -> None:
        command = ("node", "remove", node, f"--to={self.successor(node)}", "--lost", "--yes")
        start = self.world.now
        self.house.lose(node)
        plan = _document(self.house.run(*command, "--dry-run", "--format=json"))["plan"]
        self.house.run(*command, *(f"--rewind-database={each['assignment']}" for each in plan["losses"]))
        self.house.settle()
        for each in plan["losses"]:
            time = self.house.point_times[each["point"]] if each["point"] else None
            self.lost(each["assignment"], time, start, emptied=each["empty"])

    @operation(lambda _: [VAULT])
    def recovers(self, node: str) -> None:
        start, announced = self.world.now, []
        self.house.lose(node, is_off=True)  # the command has the operator confirm this
        self.house.recover(lambda _, plan: announced.extend(plan.services))
        self.house.settle()
        for each in announced:
            self.lost(each.id, each.point and each.point.time, start, emptied=each.fresh)

    def successor(self, node: str) -> str:
        """Return a node to take over. The mesh keeps at least two."""
        if len(self.house.nodes) < 3 or self.random.random() < 0.5:
            return self.house.add_node()
        return self.other_node(node)

    # --- Shared steps ---

    def command(self, *arguments: str) -> str:
        """Run a command. If it is refused, check that nothing changed and raise `_RefusedError`."""
        before = self.written()
        output = self.house.run(*arguments, expect=(0, 2, 3))
        if not self.house.exit_code:
            return output
        if self.written() != before:
            raise RefusalChangedError(f"{before} became {self.written()}")
        raise _RefusedError

    def written(self) -> tuple[object, ...]:
        """Return the state of everything that an operator's command can write."""
        branches = self.world.refs("refs/heads/")
        del branches["refs/heads/deploy"]  # the controller renews it
        return branches, git(self.world.mesh, "status", "--porcelain=2", "--branch", "--no-ahead-behind")

    def edit(self, *arguments: str) -> None:
        self.command(*arguments)
        self.house.merge(" ".join(arguments))

    def lost(self, id_: str, time: int | None, start: int, *, emptied: Sequence[str]) -> None:
        """Accept the loss that a command has announced for an assignment."""
        name = id_.partition("@")[0]
        if name in self.services and time:
            self.returned(name, name, time, start)
        elif name in self.services and emptied:
            assert self.services[name].kind == "preview", f"{id_} starts empty"
            self.services[name].replace({EMPTY}, start, self.world.now)
            if len(emptied) == 1:  # its rows and files no longer match, so the manual says to close it
                self.closes_a_preview(name)

    def returned(self, name: str, source: str, time: int, start: int) -> None:
        """Expect `name` to have what `source` had at `time`."""
        self.services[name].replace(self.services[source].words_at(time), start, self.world.now)

    def points_of(self, name: str) -> list[str]:
        listed = _document(self.house.run("backup", "list", name, "--format=json"))
        return [each["id"] for each in listed["sets"][self.id_of(name)]["points"]]

    def id_of(self, name: str) -> str:
        (file,) = self.world.mesh.glob(f"assignments/*/{name}.yaml")
        return f"{name}@{file.parent.name}"

    def other_node(self, node: str) -> str:
        return self.random.choice([each for each in self.house.nodes if each != node])


def _document(output: str):
    """Return the JSON document among a command's messages."""
    return json.JSONDecoder().raw_decode(output[f"\n{output}".index("\n{") :])[0]
