"""Declare a test consumer for a provision, without a mesh to resolve it in."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress

from gitmesh.app.errors import UsageError
from gitmesh.core.contract.compatibility import provisioner_fields
from gitmesh.core.contract.values import check_value
from gitmesh.core.model.declaration import ConsumerSpec
from gitmesh.core.model.identity import dns_label
from gitmesh.core.model.mesh import Contract, ContractParameter, Json, Module, Provision, Schema
from gitmesh.core.model.reference import Ref, references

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
    sources = provisioner_fields(contract, provision)
    fields = {name: contract.fields[name] for name in provision.answers}
    return ConsumerSpec(
        to=to,
        as_=identity,
        node=NODE,
        address=ADDRESS,
        asks=asks,
        serves={name: serves[source] for name, source in sources.items() if source in serves},
        secret=to if credential is not None and credential.secret not in provision.serves else None,
        answers=provision.answers,
        answer_schemas={name: each.schema for name, each in fields.items() if not each.secret},
    )


def neighbour_values(provision: Provision, contract: Contract, values: Mapping[str, str]) -> dict[str, str]:
    """Return the `values` for a second consumer, with others for those that no two consumers would share."""
    varied = dict(values)
    for name in contract.unique:
        ask = contract.asks[name]
        varied[name] = _other_value(ask.schema, _ask_value(name, ask, values.get(name)))
    for name in values.keys() & provision.serves.keys():
        if any(ref.requirement == "consumer" for ref in references(provision.serves[name])):
            varied[name] = _other_value(contract.fields[name].schema, values[name])
    return varied


def _other_value(schema: Schema, value: Json) -> str:
    """Return a similar value that fits the schema, or `value` if there is none, as `--value` takes it."""
    similar = (value + 1, value - 1) if isinstance(value, int) else (f"x{value}", f"{value}x", f"{value}2")
    candidates = (each for each in (*schema.get("enum", ()), *similar) if each != value)
    other = next((each for each in candidates if not check_value(schema, each)), value)
    return other if isinstance(other, str) else json.dumps(other)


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
