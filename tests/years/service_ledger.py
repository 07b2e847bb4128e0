"""What the operator expects of each service, and the checks of the real mesh against it."""

from __future__ import annotations

import json
import math
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from gitmesh.host.adapters.base import BackendDownError, RejectedError
from gitmesh.host.node.data_lock import is_fenced
from tests.years.backed_up_mesh import BackedUpMesh
from tests.years.simulated_containers import Application, DataLostError


class StoppedServiceRunsError(AssertionError):
    """A service runs after its stop or removal was deployed."""


class TwoWritersError(AssertionError):
    """Two machines can write the same data."""


class WrongStatusError(AssertionError):
    """The status differs from the real state, or from the requested one."""


@dataclass
class Content:
    """The acknowledged writes of a service during a period. Periods overlap while a restore runs."""

    words: frozenset[str]
    since: float
    until: float = math.inf


@dataclass
class Service:
    """An application, whose `name` is unique in the mesh. `state` is applied, stopped or removed."""

    name: str
    history: list[Content]
    kind: str = "production"
    state: str = "applied"
    may_have_replicas: bool = False

    @property
    def current(self) -> list[Content]:
        """The possible contents. There are several only until a restored service is read."""
        return [each for each in self.history if each.until == math.inf]

    def words_at(self, time: int) -> set[frozenset[str]]:
        return {each.words for each in self.history if each.since <= time <= each.until}

    def replace(self, possible: set[frozenset[str]], start: int, end: int) -> None:
        """Record that the content was replaced at some time from `start` to `end`."""
        for each in self.current:
            each.until = end
        self.history += [Content(words, start) for words in possible]


@dataclass
class Ledger:
    house: BackedUpMesh
    services: dict[str, Service] = field(default_factory=dict)

    def write(self) -> None:
        """Store one more item in every running service."""
        world = self.house.world
        # The time of a point includes the real seconds of its pull, so it can be ahead of this clock.
        newest_point = max(self.house.point_times.values(), default=0)
        now = world.pass_time(max(0, newest_point - world.now) + 1)
        for each in self.services.values():
            for application in self.running(each.name):
                word = f"{now} {application.assignment}"
                words = self._check_data(each, application) | {word}
                application.keep(word)
                each.replace({words}, now, now)
        world.pass_time(1)

    def running(self, name: str) -> list[Application]:
        """Return the service's containers on the machines that pull, unless a transfer has stopped them."""
        roots = map(self.house.world.root, self.house.nodes)
        found = [each for root in roots for each in installed_copies(root, name)]
        started = (each for each in found if each.assignment in self.house.started.get(each.root.name, ()))
        return [each for each in started if not is_fenced(each.root, each.login().rpartition("_")[0])]

    def check_writers(self) -> None:
        """Check what must hold at every moment, even in the middle of a command."""
        for name, each in self.services.items():
            running = self.running(name)
            if running and each.state != "applied":
                raise StoppedServiceRunsError(f"{running[0].assignment} is {each.state}, but runs")
            if each.may_have_replicas or not running:
                continue
            if len(writers := [*running, *self.lost_writers(name)]) > 1:
                raise TwoWritersError(f"{name} can write from {[str(one.root) for one in writers]}")

    def lost_writers(self, name: str) -> list[Application]:
        """Return the service's containers on lost machines whose login still works."""
        copies = (each for root in self.house.cut_off for each in installed_copies(root, name))
        return [each for each in copies if _can_sign_in(each)]

    def check(self) -> None:
        """Check the writers, the data and the status of a settled mesh."""
        self.check_writers()
        expected = dict.fromkeys(self.house.servers, "applied")
        deployed = json.loads(self.house.world.deployed()["record.json"])["assignments"]
        ids = {id_.partition("@")[0]: id_ for id_ in deployed}
        for name, each in self.services.items():
            running = self.running(name)
            if each.state == "applied" and not running:
                raise WrongStatusError(f"{name} does not run: {self.house.states()}")
            for application in running:
                self._check_data(each, application)
                expected[application.assignment] = "applied"
            if each.state == "stopped":
                replicas = (f"{name}@{node}" for node in deployed[ids[name]].get("replicas", ()))
                expected |= dict.fromkeys((ids[name], *replicas), "stopped")
        states = self.house.states()
        shown = {id_: each["state"] for id_, each in states.items() if not id_.startswith("gitmesh-")}
        if shown != expected:
            raise WrongStatusError(f"expected {expected}, but status has {states}")
        # Nobody replaces the storage credential that a lost node has taken with it.
        causes = (
            e for e in self.house.causes if not (e["reason"] == "backup-exposed" and self.house.cut_off)
        )
        if failures := [each for each in causes if each["severity"] == "failed"]:
            raise WrongStatusError(f"status reports failures: {failures}")

    def _check_data(self, service: Service, application: Application) -> frozenset[str]:
        possible = {each.words for each in service.current}
        if frozenset() in possible:
            application.create_table()
        if (words := frozenset(application.kept())) not in possible:
            raise DataLostError(f"{service.name} has {sorted(words)}, not {[*map(sorted, possible)]}")
        return words


def installed_copies(root: Path, name: str) -> Iterator[Application]:
    for each in root.glob(f"var/lib/gitmesh/files/{name}@*/app.json"):
        yield Application(root, each.parent.name, "app", "APP__DB__", "APP__KEY__FILE", "/app")


def _can_sign_in(application: Application) -> bool:
    with suppress(BackendDownError, RejectedError), application.session():
        return True
    return False
