"""What really runs and serves. The simulated machines write it, and the checks read it.

A setting's value decides how a container behaves, so a schedule shows its faults: see the markers below.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

CRASHES = "crashes"
"""Any setting with this word makes the container exit. `crashes-on-sparta` does so only on that node."""
ERRORS = "errors"
"""Any setting with this word makes the front page answer 500, while the health check passes."""
INCOMPATIBLE = "incompatible"
"""A version with this word answers at its own front page, but makes those of its callers answer 500."""
BAD_JOB, SLOW_JOB = "badjob", "slowjob"
"""The release job of a version with this word fails, or outlasts the pull that started it."""
SLOW_START = "slowstart"
"""A version with this word is not ready for some seconds, which its health check allows."""
NO_CERTIFICATE = "nocert"
"""A host name with this word has no DNS record, and therefore gets no certificate."""
NODES = ("athens", "sparta", "delphi")
CONTROLLER, CONTROLLER_NODE, VAULT_NODE = "controller", "delphi", "delphi"
EDGE = "caddy@delphi"


@dataclass(frozen=True)
class Settings:
    """What an application reads from its image, environment and files. An operator supplies `secret`."""

    version: str = ""
    title: str = ""
    api: str = ""
    secret: str = ""
    template: str = ""
    """What a provider finds in the file that it gets for each consumer."""

    @property
    def public(self) -> dict[str, str]:
        """Return what a deployment carries. The vault delivers the secret apart from that."""
        return {"version": self.version, "title": self.title, "api": self.api, "template": self.template}

    def crashes_on(self, node: str) -> bool:
        return any(each.endswith((CRASHES, f"{CRASHES}-on-{node}")) for each in vars(self).values())

    @property
    def page_fails(self) -> bool:
        return any(ERRORS in each for each in vars(self).values())


@dataclass(frozen=True)
class Container:
    """A started container of the copy `SERVICE@NODE`. `token` is its generated secret."""

    copy: str
    settings: Settings
    token: str = field(default="", repr=False)
    port: int = 0
    is_starting: bool = False
    backend: tuple[str, int] | None = None
    """The node and port that it calls to build its front page."""

    @property
    def service(self) -> str:
        return self.copy.partition("@")[0]

    @property
    def node(self) -> str:
        return self.copy.partition("@")[2]

    @property
    def is_alive(self) -> bool:
        return not (self.is_starting or self.settings.crashes_on(self.node))

    @property
    def answers(self) -> bool:
        return self.is_alive and not self.is_broken

    @property
    def is_broken(self) -> bool:
        """Return whether it will never work. Only a container with a port has a front page."""
        return self.settings.crashes_on(self.node) or bool(self.port and self.settings.page_fails)


@dataclass(frozen=True)
class Moment:
    """The state of all machines between two events."""

    serving: Mapping[str, Container]
    """The container that has each copy's ports, even if it keeps crashing."""
    spare: tuple[Container, ...]
    """The containers that get no traffic: those on trial, and those that finish their requests."""
    routes: Mapping[str, tuple[tuple[str, int], ...]]
    """The nodes and ports to which the running edge forwards each host name."""
    certificates: frozenset[str]
    off: frozenset[str]
    broken_calls: Mapping[str, Container]
    """The container that breaks each caller's front page, by the caller's copy."""

    def page_answers(self, copy: str) -> bool:
        return copy in self.serving and self.serving[copy].answers and copy not in self.broken_calls

    def works(self, copy: str) -> bool:
        """Return whether its own front page answers, and it breaks no other."""
        return self.page_answers(copy) and self.serving[copy] not in self.broken_calls.values()

    def visit(self, host: str) -> list[Container]:
        """Return the running containers that a visitor of `host` may reach."""
        targets = self.routes.get(host, ()) if host in self.certificates else ()
        return [each for each in self.serving.values() if each.is_alive and (each.node, each.port) in targets]


class Truth:
    """The present state of the machines, and every earlier `Moment`. Call `record` after each change."""

    def __init__(self) -> None:
        self.containers: dict[tuple[str, str], Container] = {}
        """By copy and container name. They start again when their node boots."""
        self.with_traffic: dict[str, str] = {}
        """The name of the container that has each copy's ports."""
        self.routes: dict[str, tuple[tuple[str, int], ...]] = {}
        self.certificates: set[str] = set()
        self.off: set[str] = set()
        self.failed_jobs: list[Container] = []
        """The containers whose release job has failed."""
        self.outages: list[tuple[int, str]] = []
        """The moment at which an actor was cut off, killed or skipped by the clock, and its name."""
        self.reported: dict[str, int] = dict.fromkeys(NODES, 0)
        """The moment at which each node's last undisturbed pull ended. Its report is at least that new."""
        self.reports: list[tuple[str, int]] = []
        """Each node and moment that `reported` has had."""
        self.pulled: dict[str, int] = dict.fromkeys(NODES, 0)
        """The moment at which each node's last pull ended, even if it was disturbed."""
        self.silence: dict[str, int] = dict.fromkeys(NODES, 0)
        """The seconds since then."""
        self.moments: list[Moment] = []
        self.record()

    @property
    def now(self) -> int:
        """Return the index of the present moment."""
        return len(self.moments) - 1

    @property
    def present(self) -> Moment:
        return self.moments[-1]

    def record(self) -> None:
        serving, spare = {}, []
        for (copy, name), container in self.containers.items():
            if container.node in self.off:
                continue
            if self.with_traffic.get(copy) == name:
                serving[copy] = container
            else:
                spare.append(container)
        routes = dict(self.routes) if EDGE in serving else {}
        certificates, calls = frozenset(self.certificates), self._broken_calls(serving)
        self.moments.append(Moment(serving, tuple(spare), routes, certificates, frozenset(self.off), calls))

    def _broken_calls(self, serving: Mapping[str, Container]) -> dict[str, Container]:
        """A power cut does not repair a page, or the cut could pass for evidence that the release works."""
        called = (each for key, each in self.containers.items() if key in self.with_traffic.items())
        bad = {(each.node, each.port): each for each in called if INCOMPATIBLE in each.settings.version}
        return {copy: bad[each.backend] for copy, each in serving.items() if each.backend in bad}

    def started_since(self, moment: int) -> Iterator[Container]:
        """Yield every container that has existed since `moment`, with repetitions."""
        for each in self.moments[moment:]:
            yield from each.serving.values()
            yield from each.spare
