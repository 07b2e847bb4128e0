"""Check that the vault can generate the secrets that a module requires."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.core.contract.hashes import hash_fits
from gitmesh.core.contract.values import (
    ALPHABETS,
    DEFAULT_SECRET_LENGTH,
    can_be_generated,
    check_value,
    generated_length,
    narrow,
)
from gitmesh.core.definition.reads import literal_value, tree_references
from gitmesh.core.model.mesh import Contract, Json, Requirement, Schema


def vault_can_satisfy(requirement: Requirement, contract: Contract, name: str, schema: Schema) -> bool:
    """Return whether the vault can generate a value of field `name` that satisfies `schema`.

    Also return True if the vault does not generate the field, or if an ask has its own refusal.
    """
    credential, hashed = contract.credential, contract.fields[name].hashed
    if hashed is not None:
        return hash_fits(schema, hashed[1])
    if credential is None or credential.by != "vault" or credential.secret != name:
        return True
    if contract.name != "secret":
        return can_be_generated(schema, contract.fields[name].form or "alnum")
    asks = _generation_asks(requirement, contract)
    if asks is None:
        return True
    return can_be_generated(schema, str(asks["form"]), int(asks["length"] or DEFAULT_SECRET_LENGTH))


def always_fits(requirement: Requirement, secret: Contract, schema: Schema) -> bool:
    """Return whether every value generated for a `secret` requirement satisfies `schema`.

    The vault does not know `schema`, so each character of the alphabet is tried in each position.
    """
    asks = _generation_asks(requirement, secret)
    if asks is None:
        return True
    own, problem = narrow(secret.fields["value"].schema, requirement.narrow.get("value", {}))
    length = generated_length(own, int(asks["length"] or DEFAULT_SECRET_LENGTH))
    alphabet = ALPHABETS[str(asks["form"])]
    ring = alphabet * (length // len(alphabet) + 2)
    tries = (ring[start : start + length] for start in range(len(alphabet)))
    return problem is not None or all(check_value(schema, each) is None for each in tries)


def _generation_asks(requirement: Requirement, secret: Contract) -> Mapping[str, Json] | None:
    """Return a secret's asks with defaults, or None if it is not generated or an ask is invalid."""
    literals = {
        key: literal_value(tree) for key, tree in requirement.asks.items() if not tree_references(tree)
    }
    asks = {key: literals.get(key, ask.default) for key, ask in secret.asks.items()}
    refused = any(check_value(ask.schema, asks[key]) is not None for key, ask in secret.asks.items())
    if refused or not asks.keys() >= {"form", "length", "source"}:
        return None
    return None if asks["source"] == "operator" or asks["form"] == "text" else asks
