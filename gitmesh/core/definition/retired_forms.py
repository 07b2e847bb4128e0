"""The forms that a definition once had, and what stands for each now (A16)."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from gitmesh.core.model.refusal import Fix, Respell

RETIRED: Mapping[str, str] = {
    "bound": "refer to the requirement directly: `${requirement:field}`",
    "port": "require `http: {host: port, listens: 3000}` and read `${http:port}` or `${http:address}`",
    "machine": "require `machine: {host: machine}` and read `${machine:name}`",
    "secret": "require `key: {module: secret}` and read `${key:value}`",
    "seat": "require the seat's contract, select the provider with `seat:`, and read the contract's fields",
    "setting": "require `workers: {operator: {type: integer}}` and read `${workers:value}`",
    "settings": "require `workers: {operator: {type: integer}}` and read `${workers:value}`",
    "fact": "require `mesh: {mesh: facts}` and read `${mesh:name}`",
}
"""What such a form began with, and the answer that names the new form."""

HOST_PATH = "require `data: {host: directory, owner: '0:0', mode: '0750'}` and mount `data`"
"""What stands for a path of the host in a mount."""

_FIELDS = {"secret": ":value", "setting": ":value", "settings": ":value", "bound": ""}
"""What follows the rest of a form that named a requirement."""


def retired_fix(found: str, required: Collection[str]) -> Fix:
    """The answer to the retired form `found`, with today's where what it names is `required` already."""
    head, _, rest = found[2:-1].partition(":")
    is_known = head in _FIELDS and rest.partition(":")[0] in required
    return Fix(RETIRED[head], edits=(Respell(found, f"${{{rest}{_FIELDS[head]}}}"),) if is_known else ())
