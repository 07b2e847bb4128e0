"""Reference syntax that is no longer supported, and its replacements (A16)."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from gitmesh.core.model.refusal import Fix, Respell

RETIRED_PREFIXES: Mapping[str, str] = {
    "bound": "refer to the requirement directly: `${requirement:field}`",
    "port": "require `http: {host: port, listens: 3000}` and read `${http:port}` or `${http:address}`",
    "machine": "require `machine: {host: machine}` and read `${machine:name}`",
    "secret": "require `key: {module: secret}` and read `${key:value}`",
    "seat": "require the seat's contract, select the provider with `seat:`, and read the contract's fields",
    "setting": "require `workers: {operator: {type: integer}}` and read `${workers:value}`",
    "settings": "require `workers: {operator: {type: integer}}` and read `${workers:value}`",
    "fact": "require `mesh: {mesh: facts}` and read `${mesh:name}`",
}
"""Advice on the replacement, by retired prefix."""

HOST_PATH_FIX = "require `data: {host: directory, owner: '0:0', mode: '0750'}` and mount `data`"
"""Advice on replacing a host path in a mount."""

_FIELDS = {"secret": ":value", "setting": ":value", "settings": ":value", "bound": ""}
"""The suffix that converts a retired reference to the current syntax, by prefix."""


def retired_fix(found: str, required: Collection[str]) -> Fix:
    """Return the fix for a retired reference, with an edit if its requirement is in `required`."""
    head, _, rest = found[2:-1].partition(":")
    is_known = head in _FIELDS and rest.partition(":")[0] in required
    return Fix(
        RETIRED_PREFIXES[head], edits=(Respell(found, f"${{{rest}{_FIELDS[head]}}}"),) if is_known else ()
    )
