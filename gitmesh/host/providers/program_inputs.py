"""Remember what a module's own program was told about each consumer, for its removal and purge (D5)."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration, ProvisionSpec
from gitmesh.host.adapters.base import UNKNOWN_VALUE, Consumer
from gitmesh.host.node.consumers import ELSEWHERE, ProgramInputs, ServedRequirement, resource_key
from gitmesh.host.providers.backends import plain_fields
from gitmesh.host.providers.served_consumers import parameter_mark


def with_declared_inputs(
    stored: Mapping[str, ProgramInputs], declaration: Declaration, served: Mapping[str, ServedRequirement]
) -> dict[str, ProgramInputs]:
    """Return the inputs to store. An existing resource keeps its own until the program accepts new ones."""
    # An older release changes the mark when it provisions other values, and leaves these behind.
    found = {
        key: each for key, each in stored.items() if key in served and served[key].mark in ("", each.mark)
    }
    for id_, spec in declaration.assignments.items():
        for contract, provision in spec.provides.items():
            for consumer in provision.consumers if provision.adapter == "exec" else ():
                key = resource_key(id_, contract, consumer.as_)
                mark = served[key].mark if key in served else ""
                if mark in ("", ELSEWHERE, parameter_mark(provision, consumer)):
                    found[key] = ProgramInputs(mark, consumer.asks, consumer.serves)
                elif key in stored:
                    found[key] = replace(stored[key], mark=mark)
    return found


def with_stored_inputs(consumer: Consumer, provision: ProvisionSpec, stored: ProgramInputs) -> Consumer:
    """Return a removed consumer with its `stored` values, and `UNKNOWN_VALUE` for all that others get.

    A program could take a missing file for an empty name, which may address every consumer's data.
    """
    current = provision.consumers[0] if provision.consumers else None
    asks = dict.fromkeys(current.asks if current else provision.ask_names or (), UNKNOWN_VALUE)
    serves = dict.fromkeys(current.serves if current else provision.served_names or (), UNKNOWN_VALUE)
    return replace(consumer, asks={**asks, **stored.asks}, serves=plain_fields({**serves, **stored.serves}))
