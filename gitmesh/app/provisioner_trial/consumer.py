"""Declare a test consumer for a provision, without a mesh to resolve it in."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress

from gitmesh.app.errors import UsageError
from gitmesh.core.contract.values import check_value
from gitmesh.core.model.declaration import ConsumerSpec
from gitmesh.core.model.identity import dns_label
from gitmesh.core.model.mesh import Contract, ContractParameter, Json, Module, Provision
from gitmesh.core.model.reference import Ref

NODE = "lint"
ADDRESS = "127.0.0.1"


def declare_consumer(
    module: Module, provision: Provision, contract: Contract, identity: str, values: Mapping[str, str]
) -> ConsumerSpec:
    """Return the consumer, with `values` for its asks and served fields. Raises UsageError."""
    to, credential = f"consumer@{NODE}.{contract.name}", contract.credential
    asks = {name: _ask_value(name, ask, values.get(name)) for name, ask in contract.asks.items()}
    serves = {}
    for name, text in provision.serves.items():
        pieces = [each if isinstance(each, str) else _read(module, each, identity, asks) for each in text]
        if name in values or None not in pieces:
            serves[name] = values.get(name, "".join(map(str, pieces)))
    fields = {name: contract.fields[name] for name in provision.answers}
    return ConsumerSpec(
        to=to,
        as_=identity,
        node=NODE,
        address=ADDRESS,
        asks=asks,
        serves=serves,
        secret=to if credential is not None and credential.secret not in provision.serves else None,
        answers=provision.answers,
        answer_schemas={name: each.schema for name, each in fields.items() if not each.secret},
    )


def _ask_value(name: str, ask: ContractParameter, given: str | None) -> Json:
    """Return the ask's default, or `given` as text or, if the schema needs another type, as JSON."""
    if given is None:
        if not ask.has_default:
            raise UsageError(f"the parameter `{name}` has no default\npass --value {name}=VALUE")
        return ask.default
    value: Json = given
    if check_value(ask.schema, given):
        with suppress(ValueError):
            value = json.loads(given)
    if problem := check_value(ask.schema, value):
        raise UsageError(f"--value {name}: {problem}")
    return value


def _read(module: Module, ref: Ref, identity: str, asks: Mapping[str, Json]) -> Json:
    """Return the value of a reference in `serves`, or None if only a mesh has it."""
    if ref.requirement == "consumer":
        return {**asks, "as": dns_label(identity) if ref.alphabet else identity}.get(ref.field)
    requirement = module.requires[ref.requirement]
    if requirement.contract == "port":
        return ADDRESS if ref.field in ("host", "address") else requirement.asks.get("listens")
    return requirement.default if ref.field == "value" else None
