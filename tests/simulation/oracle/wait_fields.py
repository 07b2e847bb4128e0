"""Every field of a wait's result is read by a check, or listed with the reason why none reads it."""

from __future__ import annotations

from collections.abc import Iterator

from tests.simulation.oracle.ledger import Falsehood

CHECKED = {
    "wait": {"result", "verdict", "unmet", "serving", "status", "shared_failure"},
    "gap": set(),
    "shared failure": {"changes", "commands"},
}
UNCHECKED = {
    "It identifies the document.": {"wait": {"v"}},
    "It expresses doubt, which is never false.": {
        "wait": {"unreachable", "unverified_sites"},
        "gap": {"kind", "subject", "detail"},
    },
    "These histories have no proxy in front of the edge.": {"wait": {"unreachable_sites"}},
    "It replaces the result of a wait that has not begun.": {"wait": {"pull_request", "error"}},
}


def listed_wait_fields(kind: str) -> set[str]:
    return CHECKED[kind].union(*(each.get(kind, ()) for each in UNCHECKED.values()))


def unlisted_wait_fields(wait: dict) -> Iterator[Falsehood]:
    objects = {"wait": [wait], "gap": wait["unmet"], "shared failure": [wait["shared_failure"] or {}]}
    for kind, found in objects.items():
        for name in sorted(set().union(*found) - listed_wait_fields(kind)):
            yield Falsehood("unlisted-field", f"no check reads `{name}` of a {kind}")
