"""Export contracts as standard JSON Schema for editors and other validators."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from gitmesh.core.model.mesh import Contract, Field, Json, Schema

DIALECT = "https://json-schema.org/draft/2020-12/schema"


def json_schema(schema: Schema) -> dict[str, Json]:
    """Convert a contract schema to JSON Schema, anchoring patterns so that they match whole values."""
    result: dict[str, Json] = dict(schema)
    if "pattern" in schema:
        result["pattern"] = f"^(?:{schema['pattern']})$"
    for keyword in ("items", "propertyNames", "additionalProperties"):
        if isinstance(schema.get(keyword), Mapping):
            result[keyword] = json_schema(schema[keyword])
    if "properties" in schema:
        result["properties"] = {name: json_schema(each) for name, each in schema["properties"].items()}
    return result


def closed_object(about: str, properties: Mapping[str, Schema], required: Iterable[str]) -> dict[str, Json]:
    """Return the JSON Schema of an object that allows only `properties`, given as contract schemas."""
    needed = list(required)
    return {
        "description": about,
        "type": "object",
        "properties": {name: json_schema(each) for name, each in properties.items()},
        **({"required": needed} if needed else {}),
        "additionalProperties": False,
    }


def contract_schema(contract: Contract) -> dict[str, Json]:
    """Return a JSON Schema that describes the contract's `asks` and `fields`."""
    asks = {
        name: {**ask.schema, "default": ask.default} if ask.has_default else ask.schema
        for name, ask in contract.asks.items()
    }
    needed = [name for name, ask in contract.asks.items() if not ask.has_default]
    fields = {name: _annotated_schema(field) for name, field in contract.fields.items()}
    return {
        "$schema": DIALECT,
        "title": f"contract {contract.name}",
        "type": "object",
        "properties": {
            "asks": closed_object("Parameters set by the consumer or its operator.", asks, needed),
            "fields": closed_object(
                "Fields that a consumer reads as `${requirement:field}`.", fields, fields
            ),
        },
        "required": ["asks", "fields"],
        "additionalProperties": False,
    }


def _annotated_schema(field: Field) -> Schema:
    """Return the field's schema, annotated as write-only if the field is secret."""
    if not field.secret:
        return field.schema
    about = "A secret, which is passed to the process as a file."
    return {**field.schema, "description": field.schema.get("description", about), "writeOnly": True}
