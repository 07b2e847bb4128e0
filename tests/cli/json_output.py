"""Validate the JSON output of a command against its published schema."""

from __future__ import annotations

import json
from functools import cache

import jsonschema
from click.testing import Result

from gitmesh.assets import asset
from gitmesh.core.model.mesh import Json

JSON = ("--format", "json")


@cache
def _validator(name: str) -> jsonschema.protocols.Validator:
    """Check each schema only once, because that takes far longer than validating a document."""
    schema = json.loads((asset("schemas") / f"{name}.json").read_text())
    dialect = jsonschema.validators.validator_for(schema)
    dialect.check_schema(schema)
    return dialect(schema)


def validated_json(name: str, done: Result) -> Json:
    """Validate and return the JSON output. On success, the schema must describe every key."""
    said, validator = json.loads(done.stdout), _validator(name)
    validator.validate(said)
    assert done.exit_code or said.keys() <= validator.schema["properties"].keys()
    return said
