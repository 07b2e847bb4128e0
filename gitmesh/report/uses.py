"""Who uses whom in what is deployed, and what they lack without it. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import Struct

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.record import Record
from gitmesh.report.wording import join_with_and


class Use(Struct, frozen=True):
    """`provider` answers a `requirement` of `consumer`. A `route` leads to its consumer, which runs on
    without it; what is neither that nor `needed` to start only tells an address."""

    consumer: str
    requirement: str
    provider: str
    needed: bool = False
    route: bool = False


def uses_of(declarations: Iterable[Declaration], record: Record) -> tuple[Use, ...]:
    """Every use but of the vault, without which all that runs goes on."""
    specs = {id_: spec for each in declarations for id_, spec in each.assignments.items()}
    routes = {
        consumer.to
        for spec in specs.values()
        for provision in spec.provides.values()
        if provision.adapter == "edge"
        for consumer in provision.consumers
    }
    return tuple(
        Use(id_, name, provider, provider in specs[id_].needs, f"{id_}.{name}" in routes)
        for id_ in sorted(specs)
        for name, provider in sorted(record.of(id_).providers.items())
        if provider != record.holders.get("mesh-vault")
    )


def describe_losses(uses: Iterable[Use]) -> Iterator[str]:
    """What their consumers are without, a clause for each kind: `gitea and umami have no database`."""
    kinds: dict[str, dict[str, None]] = {}
    for each in uses:
        kinds.setdefault("" if each.route else each.requirement, {})[each.consumer] = None
    for what, consumers in sorted(kinds.items(), key=lambda item: not item[0]):
        has = f"{'has' if len(consumers) == 1 else 'have'} no {what}"
        yield f"{join_with_and(consumers)} {has if what else _NO_ROUTE}"


_NO_ROUTE = "cannot be reached from outside"
