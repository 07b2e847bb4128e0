"""The dependencies between deployed assignments, and the effects of losing them. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import Struct

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.declaration_outline import DeclarationOutline
from gitmesh.core.model.hosted import HOSTED
from gitmesh.core.model.record import Record
from gitmesh.core.model.replicas import all_copies, copies
from gitmesh.text.wording import join_with_and


class Use(Struct, frozen=True):
    """A `requirement` of `consumer` that `provider` satisfies.

    `needed` means that the consumer cannot start without it. A `route` forwards traffic to the consumer,
    which keeps running without it. Any other use only supplies an address.
    """

    consumer: str
    requirement: str
    provider: str
    needed: bool = False
    route: bool = False
    sign_in: bool = False
    """Whether the provider signs in the visitors of the consumer's route."""
    hosted: bool = False
    """Whether the provider only administers a server outside the mesh, which works without it."""

    @property
    def is_essential(self) -> bool:
        """Return whether the consumer's visitors depend on the provider."""
        return self.needed or self.route or self.sign_in


def uses_of(declarations: Iterable[Declaration | DeclarationOutline], record: Record) -> tuple[Use, ...]:
    """Return all dependencies except those on the vault, which running services do not need.

    Each copy of a replicated service is a consumer. A provider is always named by its lead.
    """
    specs = {id_: spec for each in declarations for id_, spec in each.assignments.items()}
    routes = {
        consumer.to
        for spec in specs.values()
        for provision in spec.provides.values()
        if provision.adapter == "edge"
        for consumer in provision.consumers
    }
    hosted = {id_ for id_, spec in specs.items() for e in spec.provides.values() if HOSTED in e.options}
    sign_ins = {f"{each}-sign-in" for each in routes}
    vault, leads = record.holders.get("mesh-vault"), all_copies(record)
    return tuple(
        Use(
            id_,
            name,
            provider,
            needed=provider in specs[id_].needs,
            route=f"{lead}.{name}" in routes,
            sign_in=f"{lead}.{name}" in sign_ins,
            hosted=provider in hosted,
        )
        for id_ in sorted(specs)
        for lead in [leads.get(id_, id_)]
        for name, provider in sorted(record.of(lead).providers.items())
        if provider != vault
    )


def replicated_copies(record: Record) -> dict[str, tuple[str, ...]]:
    """Return the IDs of each replicated service's copies, lead first, by that lead."""
    return {id_: copies(record, id_) for id_, each in sorted(record.assignments.items()) if each.replicas}


def describe_losses(uses: Iterable[Use]) -> Iterator[str]:
    """Yield one clause per kind of lost requirement, such as `gitea and umami have no database`."""
    kinds: dict[str, dict[str, None]] = {}
    for each in uses:
        kinds.setdefault("" if each.route else _NO_SIGN_IN if each.sign_in else each.requirement, {})[
            each.consumer
        ] = None
    for what, consumers in sorted(kinds.items(), key=lambda item: not item[0]):
        has = f"{'has' if len(consumers) == 1 else 'have'} no {what}"
        yield f"{join_with_and(consumers)} {has if what else _NO_ROUTE}"


_NO_SIGN_IN = "sign-in, so visitors are denied"
_NO_ROUTE = "cannot be reached from outside"
