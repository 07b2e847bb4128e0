"""The keys of an assignment that operators edit as lists, for `set`, `--set`, listing and completion."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from msgspec import Struct

from gitmesh.core.model.isolation import NO_OUTBOUND
from gitmesh.core.model.mesh import Assignment, Module


class ListKey(Struct, frozen=True):
    """A top-level list in an assignment's file. `entries` returns its items as an operator types them."""

    name: str
    placeholder: str
    """What stands for one item in a message."""
    entries: Callable[[Assignment], Sequence[str]]


def _outbound_entries(assignment: Assignment) -> Sequence[str]:
    return (NO_OUTBOUND,) if assignment.outbound == () else assignment.outbound or ()


CONNECTS = ListKey("connects", "TARGET", lambda each: each.connects)
OUTBOUND = ListKey("outbound", "RANGE", _outbound_entries)
REPLICAS = ListKey("replicas", "NODE", lambda each: each.replicas)
LEAD_ONLY = ListKey("lead-only", "CONTAINER", lambda each: each.lead_only)
LIST_KEYS: Mapping[str, ListKey] = {each.name: each for each in (CONNECTS, OUTBOUND, REPLICAS, LEAD_ONLY)}


def find_list_key(module: Module, key: str) -> ListKey | None:
    """Return the list that `NAME`, `NAME+` or `NAME-` edits. A requirement with that name has priority."""
    name = key[:-1] if key.endswith(("+", "-")) else key
    return None if key in module.requires else LIST_KEYS.get(name)
