"""The constraints that password hash algorithms place on a contract's schemas."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.core.contract.values import check_value
from gitmesh.core.model.mesh import Schema

EXAMPLE_HASHES: Mapping[str, str] = {
    "bcrypt": "$2b$12$8qyQzDg.h61uzfJH56zDDue1YLaV9aco0EWDD47tGEVP9YNOcMnBK",
    "argon2id": "$argon2id$v=19$m=65536,t=3,p=4$FmPPrUplDY0G5phGRKxelQ"
    "$LJfM6roKTK4QUO1jfpYi70RhD0TvVz5u0FDICCj5sAk",
    "sha512-crypt": "$6$x0qeensHy6w7o5FU"
    "$Ngd3SAzeK1hmoi6GxVMu341EP9sUkmWBomyzdxGkl5ksYNG1gpq.nWhHJklDQNkYfMo7AcoeUM1eXtH9ngn8j0",
}
"""One sample per algorithm. Every hash from the vault has the same length and alphabet."""
_MAX_INPUT_LENGTH: Mapping[str, int] = {"bcrypt": 72}
"""The input length beyond which an algorithm ignores characters."""


def hash_fits(schema: Schema, algorithm: str) -> bool:
    """Return whether hashes produced by `algorithm` satisfy `schema`."""
    return check_value(schema, EXAMPLE_HASHES[algorithm]) is None


def hash_input_schema(schema: Schema, algorithm: str) -> Schema:
    """Return `schema` with `maxLength` capped at the algorithm's input limit."""
    if algorithm not in _MAX_INPUT_LENGTH:
        return schema
    return {
        **schema,
        "maxLength": min(_MAX_INPUT_LENGTH[algorithm], schema.get("maxLength", _MAX_INPUT_LENGTH[algorithm])),
    }
