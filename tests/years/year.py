"""A state machine of operator actions and machine failures, with invariants checked after each."""

from __future__ import annotations

import dataclasses
import json
import os
import shutil
import subprocess
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from hypothesis import assume, note
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule

from gitmesh.core.model.record import from_json
from gitmesh.host.adapters.base import RejectedError
from gitmesh.repo.load.last_record import last_record
from gitmesh.repo.yaml.document import read
from gitmesh.trust.secret import Secret
from tests.world import DAY, World, git
from tests.years.initial_mesh import REQUIRES, AppModule, TrackedApp, initial_applications
from tests.years.operated_mesh import VAULT, OperatedMesh, States, alternate_name
from tests.years.simulated_containers import Addresses

YEARS = int(os.environ.get("GITMESH_YEARS", "0"))
with_manual_moves = pytest.mark.parametrize("manual_moves", [True], ids=["manual"])
"""Runs a test in a mesh in which the operator copies the data of every move."""


@dataclass(frozen=True)
class ServerBackup:
    """A copy of a cluster, and the items that each application had stored in it."""

    cluster: Path
    words: Mapping[str, set[str]]

    def has(self, each: TrackedApp) -> bool:
        """Return whether the application is in this backup and still has the matching files."""
        return each.identity in self.words and self.words[each.identity] <= each.words


def copy(here: Path, there: Path) -> None:
    """Copy recursively, preserving owners and modes."""
    subprocess.run(["cp", "-a", str(here), str(there)], check=True)


def restore_snapshot(begun: World, stack: ExitStack) -> World:
    """Copy the snapshot to its original path, until `stack` closes."""
    folder = begun.folder.with_name("lived")
    folder.mkdir(mode=0o755)
    stack.callback(shutil.rmtree, folder)
    copy(begun.folder, folder / "world")
    return World(folder / "world", begun.now)


# --- Simulation ---

APP_INDEX = st.integers(0, 1)
TARGET_INDEX = st.integers(0, 1)
"""The index of a server or node."""
DAYS = st.integers(1, 2)
"""The number of days until the next action."""


ACTIONS: dict[str, Mapping[str, st.SearchStrategy[Any]]] = {}
"""The argument strategies of each action, by method name."""


def action(**given: st.SearchStrategy[Any]) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Register a method as an action with these argument strategies."""

    def add(method: Callable[..., None]) -> Callable[..., None]:
        ACTIONS[method.__name__] = given
        return method

    return add


class Year(RuleBasedStateMachine):
    """A simulation that runs actions through the CLI. `holds` checks the invariants."""

    begun: World
    """The initial snapshot."""
    each_once = False
    """Whether every action must occur before any repeats."""
    left = 200
    """The number of remaining actions."""
    days = 365
    """The minimum simulated duration."""

    def __init__(self) -> None:
        super().__init__()
        self.stack = ExitStack()
        self.world = restore_snapshot(self.begun, self.stack)
        addresses = self.stack.enter_context(Addresses().played())
        self.house = OperatedMesh(self.world, addresses, self.begun.folder.with_name("model"))
        self.stack.callback(self.house.end)
        self.software, self.word = initial_applications(), 1
        self.acts: list[str] = []
        """The commits created by actions."""
        self.had: set[str] = set()
        self.saved: dict[str, ServerBackup] = {}
        with self.stack:
            self._wake()
            self.stack = self.stack.pop_all()

    def _wake(self) -> None:
        self.house.wake()
        for each in self.software:
            application = each.at(self.world)
            each.key, each.words = application.secrets()[application.key], {"1"}
        self.holds()

    def teardown(self) -> None:
        """Stop and remove everything."""
        self.stack.close()

    @initialize(words=st.integers(0, 9))
    def begins(self, words: int) -> None:
        """Start each application with `words` stored items."""
        # Whatever the seed, hypothesis tries the simplest year first, one act over and over: reject it.
        assume(words)
        for _ in range(words - 1):
            self.keep()
        # Other tests give data up on purpose.
        self.house.doubt = self.applied_is_whole

    @rule(data=st.data())
    def happens(self, data: st.DataObject) -> None:
        """Run one action. Separate rules would not do, because Hypothesis disables some in each run."""
        had = self.had if self.each_once and self.had < ACTIONS.keys() else set()
        can = [name for name in ACTIONS if name not in had and (self.acts or name != "takes_a_commit_back")]
        name = data.draw(st.sampled_from(can), label="act")
        self.had.add(name)
        given = {key: data.draw(each, label=key) for key, each in ACTIONS[name].items()}
        self.house.told.clear()
        self.house.choose = lambda ways: data.draw(st.integers(0, ways - 1), label="way out")
        try:
            getattr(self, name)(**given)
        except AssertionError:
            note("\n".join(self.house.told))
            raise
        self.left -= 1
        if not self.left:
            self.ends()

    # --- Operator actions ---

    @action(who=APP_INDEX, days=DAYS)
    def takes_another_image(self, who: int, days: int) -> None:
        now = self.definition(who)
        dataclasses.replace(now, version=now.version + 1).write(self.world)
        self.done(days)

    @action(who=APP_INDEX, what=st.sampled_from(tuple(REQUIRES)), days=DAYS)
    def calls_a_requirement_otherwise(self, who: int, what: str, days: int) -> None:
        now = self.definition(who)
        name = alternate_name(now.names[what])
        dataclasses.replace(now, names={**now.names, what: name}, was={what: now.names[what]}).write(
            self.world
        )
        self.done(days)

    @action(who=APP_INDEX, days=DAYS)
    def calls_its_module_otherwise(self, who: int, days: int) -> None:
        self.running(who, days)
        self.rename_module(who)
        self.done(days)

    def rename_module(self, who: int) -> None:
        """Rename the module's files without declaring the rename."""
        module, _, node = self.software[who].id.partition("@")
        name = alternate_name(module)
        dataclasses.replace(self.definition(who), module=name).write(self.world)
        shutil.rmtree(self.world.mesh / f"modules/{module}")
        assignments = self.world.mesh / "assignments" / node
        (assignments / f"{module}.yaml").rename(assignments / f"{name}.yaml")

    @action(who=APP_INDEX, days=DAYS)
    def rotates_its_login(self, who: int, days: int) -> None:
        each = self.running(who, days)
        before = self.login(each)
        self.house.run("rotate", f"{each.id}.{each.database}")
        self.done(days)
        assert self.login(each)[1] != before[1], "it was not rotated"
        each.retired.append(before)

    @action(who=APP_INDEX, days=DAYS)
    def leaves_or_comes_back(self, who: int, days: int) -> None:
        each = self.software[who]
        module, _, node = each.id.partition("@")
        if each.runs:
            self.house.run("remove", each.id)
        else:
            self.house.run("assign", module, node)
        self.done(days)

    @action(who=APP_INDEX, to=st.integers(0, 1), days=DAYS)
    def moves(self, who: int, to: int, days: int) -> None:
        each = self.running(who, days)
        others = [node for node in self.house.nodes if not each.id.endswith(f"@{node}")]
        self.house.run("move", each.id, others[to])
        self.done(days)

    @action(who=APP_INDEX, days=DAYS)
    def goes_to_another_server(self, who: int, days: int) -> None:
        each = self.running(who, days)
        there = next(server for server in sorted(self.house.servers) if server != each.server)
        self.house.run("pin", each.id, each.database, there)
        self.done(days)

    @action(who=APP_INDEX, days=DAYS)
    def loses_its_pin(self, who: int, days: int) -> None:
        """Remove the pin. The record keeps the provider, or a refusal asks for a choice."""
        each = self.running(who, days)
        server = each.server
        self.house.run("pin", each.id, each.database, "--unset")
        self.done(days)
        assert each.server == server or "refused[provider-changed]" in "".join(self.house.told)

    @action(which=TARGET_INDEX, days=DAYS)
    def a_server_moves(self, which: int, days: int) -> None:
        there = next(node for node in self.house.nodes if f"postgres@{node}" not in self.house.servers)
        self.house.run("move", self.server(which), there)
        self.done(days)

    @action(days=DAYS)
    def purges_older_copies(self, days: int) -> None:
        """Purge copies left by moves, except those of unassigned applications."""
        away = {each.identity for each in self.software if not each.runs}
        orphans = [
            id_ for id_, each in last_record(self.world.mesh)[0].orphans.items() if each.as_ not in away
        ]
        self.house.run("purge", *orphans, "--yes")
        self.done(days)
        assert not [each for each in last_record(self.world.mesh)[0].purging.values() if not each.gone]

    @action(back=st.integers(0, 9), days=DAYS)
    def takes_a_commit_back(self, back: int, days: int) -> None:
        """Revert the commit `back` actions ago, or the next one that reverts cleanly."""
        for commit in self.acts[-1 - min(back, len(self.acts) - 1) :]:
            try:
                git(self.world.mesh, "revert", "--no-edit", "--no-commit", commit)
            except subprocess.CalledProcessError:
                pass
            else:
                # git merges by line, so it misses conflicts that produce duplicate keys.
                if not any(read("", each.read_bytes())[1] for each in self.world.mesh.glob("*/*/*.yaml")):
                    self.done(days)
                    return
            git(self.world.mesh, "reset", "-q", "--hard")

    # --- Machine events ---

    @action(days=DAYS)
    def another_machine_deploys(self, days: int) -> None:
        """Switch to the other controller, whose cache is empty at first and outdated later."""
        self.house.controller = "other" if self.house.controller == "controller" else "controller"
        self.done(days)

    @action(which=TARGET_INDEX, days=DAYS)
    def a_machine_is_replaced(self, which: int, days: int) -> None:
        self.replace(self.machine(which), days)

    def replace(self, node: str, days: int) -> None:
        """Replace the node. The commit is never reverted, because that would undo the enrolment."""
        self.house.replace(node)
        self.done(days)
        self.acts.pop()

    @action(which=TARGET_INDEX, days=DAYS)
    def a_machine_is_stolen(self, which: int, days: int) -> None:
        """Revoke and replace a node, and assert that every login it ever held is rejected."""
        node = self.machine(which)
        for each in self.software:
            each.retired += each.logins.pop(node.removeprefix("new-"), [])
        # Backups contain the old administrator password (docs/how-to/backup-restore.md).
        self.saved.clear()
        self.house.run("node", "revoke", node)
        self.house.publish(f"{node} was stolen")
        self.house.deploy()
        self.house.fetch()
        self.replace(node, days)
        for each in self.software:
            if each.runs:
                self.opens_nothing(each, each.retired)

    @action(which=TARGET_INDEX, days=DAYS)
    def a_machine_is_called_otherwise(self, which: int, days: int) -> None:
        node = self.machine(which)
        self.house.run(
            "node", "rename", node, node.removeprefix("new-") if node.startswith("new-") else f"new-{node}"
        )
        self.done(days)

    @action(who=APP_INDEX, mounted=st.booleans(), days=DAYS)
    def a_disk_is_lost_and_found(self, who: int, mounted: bool, days: int) -> None:
        each = self.running(who, days)
        self.lose(each.id, each.at(self.world).directory(), mounted)
        self.done(days)

    @action(which=TARGET_INDEX, mounted=st.booleans(), days=DAYS)
    def a_server_loses_its_disk(self, which: int, mounted: bool, days: int) -> None:
        id_ = self.server(which)
        self.house.servers.pop(id_).stop()
        self.lose(id_, self.house.cluster(id_).parent, mounted)
        self.done(days)

    def lose(self, id_: str, directory: Path, mounted: bool) -> None:
        """Remove a directory temporarily, and assert that its service fails instead of starting empty.

        With `mounted`, an empty mount point remains.
        """
        aside = self.world.folder / "aside"
        directory.rename(aside)
        if mounted:
            directory.mkdir()
        self.house.settle()
        state = self.house.states()[id_]["state"]
        assert state == "failed", f"{id_} is {state} without its directory"
        assert not directory.exists() or not list(directory.iterdir()), "something began in its place"
        if directory.exists():
            directory.rmdir()
        aside.rename(directory)

    @action(which=TARGET_INDEX)
    def a_server_is_saved(self, which: int) -> None:
        id_ = self.server(which)
        cluster = self.world.folder / "saved" / self.identity(id_)
        cluster.parent.mkdir(exist_ok=True)
        shutil.rmtree(cluster, ignore_errors=True)
        with self.house.stopped(id_):
            copy(self.house.cluster(id_), cluster)
        self.saved[self.identity(id_)] = ServerBackup(
            cluster, {each.identity: set(each.words) for each in self.on(id_)}
        )

    @action(which=TARGET_INDEX, days=DAYS)
    def a_server_is_restored(self, which: int, days: int) -> None:
        """Restore a backup that covers all of the server's applications, and their matching files."""
        for who in range(len(self.software)):
            self.running(who, days)
        id_ = self.server(which)
        its, saved = self.on(id_), self.saved.get(self.identity(id_))
        if saved is None or not all(map(saved.has, its)):
            self.a_server_is_saved(which)
            self.house.live(days)
            self.keep()
        saved = self.saved[self.identity(id_)]
        with self.house.stopped(id_):
            shutil.rmtree(self.house.cluster(id_))
            copy(saved.cluster, self.house.cluster(id_))
        for each in its:
            for word in each.words - saved.words[each.identity]:
                (each.at(self.world).directory() / "kept" / word).unlink()
            each.words &= saved.words[each.identity]
        self.done(days)

    @action(which=TARGET_INDEX, days=DAYS)
    def a_server_is_emptied(self, which: int, days: int) -> None:
        """Start the server with an empty cluster, check the status, and restore the old cluster."""
        id_ = self.server(which)
        cluster, aside = self.house.cluster(id_), self.world.folder / "aside"
        with self.house.stopped(id_):
            cluster.rename(aside)
        self.house.settle()
        self.house.states()  # must report none of its consumers as applied
        with self.house.stopped(id_):
            shutil.rmtree(cluster)
            aside.rename(cluster)
        self.done(days)

    # --- Invariants ---

    def done(self, days: int) -> None:
        """Deploy the clone's changes and advance by `days`, checking invariants before and after."""
        self.house.merge(f"act {len(self.acts) + 1}")
        self.acts.append(git(self.world.mesh, "rev-parse", "HEAD"))
        self.holds()
        self.keep()
        self.house.live(days)
        self.holds()

    def holds(self) -> None:
        """Assert that data is intact or orphaned, keys are unchanged, and retired logins fail."""
        record = from_json(json.loads(self.world.deployed()["record.json"]))
        for each in self.software:
            each.look(record)
            if not each.runs:
                orphans = [orphan for orphan in record.orphans.values() if orphan.assignment == each.id]
                assert {orphan.kind for orphan in orphans} == {"resource", "directory"}, (
                    f"{each.id}: {orphans}"
                )
                continue
            application = each.at(self.world)
            assert application.kept() == each.words
            assert application.secrets()[application.key] == each.key, f"{each.id} has another key"
            self.opens_nothing(each, each.retired[-2:])
            had = each.logins.setdefault(each.id.partition("@")[2].removeprefix("new-"), [])
            if self.login(each) not in had:
                had.append(self.login(each))

    def applied_is_whole(self, states: States) -> None:
        """Assert that an application has all its data if it and its server are reported as applied."""
        record = from_json(json.loads(self.world.deployed()["record.json"]))
        for each in map(dataclasses.replace, self.software):
            each.look(record)
            if each.runs and {states[id_]["state"] for id_ in (each.id, each.server)} == {"applied"}:
                assert each.at(self.world).kept() == each.words, f"status calls {each.id} applied"

    def stays_small(self) -> None:
        """Assert that node state and the record do not grow with history.

        tests/repo/git/test_transport.py covers the growth of git objects.
        """
        for node in self.house.nodes:
            state = self.world.root(node) / "var/lib/gitmesh"
            found = (each for each in state.rglob("*") if "objects" not in each.parts and each.is_file())
            sizes = [each.stat().st_size for each in found]
            assert len(sizes) < 200 and sum(sizes) < 200_000, (
                f"{node}: {len(sizes)} files, {sum(sizes)} bytes"
            )
        assert len(self.world.deployed()["record.json"]) < 20_000

    def ends(self) -> None:
        """Advance through the remaining days without actions."""
        self.house.live(max(0, self.days - (self.world.now - self.begun.now) // DAY))
        self.holds()
        self.stays_small()

    def opens_nothing(self, each: TrackedApp, logins: list[tuple[str, Secret]]) -> None:
        """Assert that the application's server rejects these logins."""
        for login, password in logins:
            with pytest.raises(RejectedError):
                each.at(self.world).session(login, password)

    def keep(self) -> None:
        """Store one more item in every running application."""
        self.word += 1
        for each in self.software:
            if each.runs:
                each.at(self.world).keep(str(self.word))
                each.words.add(str(self.word))

    def running(self, who: int, days: int) -> TrackedApp:
        """Return the application, reassigning it first if necessary."""
        if not self.software[who].runs:
            self.leaves_or_comes_back(who, days)
        return self.software[who]

    def definition(self, who: int) -> AppModule:
        """Return the application's current module."""
        return AppModule.of(self.world, self.software[who].id.partition("@")[0])

    def login(self, each: TrackedApp) -> tuple[str, Secret]:
        """Return the application's database user and password."""
        application = each.at(self.world)
        return application.login(), application.secrets()[f"{application.database}PASSWD__FILE"]

    def server(self, which: int) -> str:
        """Return the assignment id of a server."""
        return sorted(self.house.servers)[which]

    def identity(self, server: str) -> str:
        """Return the server's identity, because moves can swap assignment ids."""
        return last_record(self.world.mesh)[0].of(server).as_

    def machine(self, which: int) -> str:
        """Return a node other than the vault's."""
        return [node for node in self.house.nodes if node != VAULT][which]

    def on(self, server: str) -> list[TrackedApp]:
        """Return the running applications that use the server."""
        return [each for each in self.software if each.runs and each.server == server]
