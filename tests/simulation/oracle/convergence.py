"""Once the faults have ended and main is repaired, the mesh is as main asks and nothing stays pending."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from urllib.parse import urlsplit

from tests.simulation.oracle.comments import PENDING, colour_of
from tests.simulation.oracle.intent import SERVICES
from tests.simulation.oracle.ledger import Falsehood, Ledger


def differences(ledger: Ledger, service: str) -> Iterator[Falsehood]:
    """Yield how a service's present containers and site differ from the tip of main."""
    intent, present = ledger.main.tip.services[service], ledger.truth.present
    serving = {each.node: each for each in present.serving.values() if each.service == service}
    for node in sorted({*serving, *intent.running_on}):
        container = serving.get(node)
        if node not in intent.running_on or container is None or container.settings != intent.settings:
            yield Falsehood("containers", f"{service}@{node} runs {container and container.settings}")
    if len({each.token for each in serving.values()}) > 1:
        yield Falsehood("secrets", f"the copies of {service} have different secrets")
    if intent.running_on and intent.host and {*present.visit(intent.host)} != {*serving.values()}:
        yield Falsehood("route", f"{intent.host} leads to {present.routes.get(intent.host)}")


def _wrong_calls(ledger: Ledger) -> Iterator[Falsehood]:
    """Yield how the caller's container fails to reach every running copy of `shop`."""
    tip, present = ledger.main.tip, ledger.truth.present
    callers = {each.node: each.settings.api for each in present.serving.values() if each.service == "caller"}
    if callers.keys() != {*tip.callers}:
        yield Falsehood("containers", f"the caller runs on {sorted(callers)}")
    copies = {each for each in present.serving.values() if each.service == "shop"}
    for url in callers.values():
        host, port = urlsplit(url).hostname, urlsplit(url).port
        direct = (each for each in copies if (each.node, each.port) == (host.partition(".")[0], port))
        if {*(direct if port else present.visit(host))} != copies:
            yield Falsehood("address", f"the caller uses {url}")


def unfinished_work(ledger: Ledger, comments: Mapping[int, str]) -> Iterator[Falsehood]:
    """Yield what has not converged. `comments` has each pull request's comment, by its commit's number."""
    present, tip = ledger.truth.present, ledger.main.tip
    for service in SERVICES:
        yield from differences(ledger, service)
    yield from _wrong_calls(ledger)
    for container in present.spare:
        yield Falsehood("spare-container", f"{container} still exists")
    for host in sorted(present.routes.keys() - {each.host for each in tip.services.values()}):
        yield Falsehood("route", f"{host} still has a route")
    for number, comment in comments.items():
        if colour_of(comment) in (PENDING, ""):
            yield Falsehood("pending-comment", f"the comment on commit {number} is {comment!r}")
