"""The measured changes. Each case opens a pull request, and knows which responses end its measurement."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from benchmarks.merges.forge_mesh import DATABASE, NEW, NODES, REPLICATED, ROTATED, SINGLE, ForgeMesh
from benchmarks.releases.application import Application
from benchmarks.releases.timing import Poll, PolledSite
from tests.lab.forge_mesh import pull_request_in
from tests.lab.quick_start import SECOND

EndFinder = Callable[[Sequence[Poll]], float | None]
"""Returns the Unix time at which the polls first showed the complete change, if they did."""


@dataclass(frozen=True)
class Proposal:
    pull_request: int
    site: PolledSite
    find_end: EndFinder


def all_copies_serve(version: int, copies: int, polls: Sequence[Poll]) -> float | None:
    nodes = set()
    for poll in polls:
        if poll.version == version:
            nodes.add(poll.details[0])
        if len(nodes) == copies:
            return poll.ended
    return None


def login_changes(polls: Sequence[Poll]) -> float | None:
    answered = [each for each in polls if each.version]
    return next((each.ended for each in answered if each.details != answered[0].details), None)


def _propose(mesh: ForgeMesh, line: str, service: str, find_end: EndFinder) -> Proposal:
    output = mesh.run(f"{line} --pr || [ $? = 75 ]")
    return Proposal(pull_request_in(output), mesh.site(service), find_end)


def _release(application: Application, copies: int, mesh: ForgeMesh, number: int) -> Proposal:
    application.publish(mesh.lab, number, ())
    line = f"gitmesh image set {application.name} v{number}"
    return _propose(mesh, line, application.name, partial(all_copies_serve, number, copies))


def _new_service(mesh: ForgeMesh, number: int) -> Proposal:
    service = f"{NEW.name}{number}"
    line = f"gitmesh add {NEW.name}@{SECOND} --instance {service} {DATABASE} --yes"
    return _propose(mesh, line, service, partial(all_copies_serve, 1, 1))


def _rotation(mesh: ForgeMesh, _number: int) -> Proposal:
    return _propose(mesh, f"gitmesh rotate {ROTATED.name}.database --yes", ROTATED.name, login_changes)


CASES: Mapping[str, Callable[[ForgeMesh, int], Proposal]] = {
    "image": partial(_release, SINGLE, 1),
    "service": _new_service,
    "replicas": partial(_release, REPLICATED, len(NODES)),
    "rotation": _rotation,
}
"""Each takes a number above 1 that it has not had before."""
SLOW_CASES = ("replicas", "rotation")
