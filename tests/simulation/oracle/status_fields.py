"""Every field of `status` is read by a check, or listed with the reason why none reads it."""

from __future__ import annotations

from collections.abc import Iterator

from tests.simulation.oracle.ledger import Falsehood

CHECKED = {
    "status": {"commit", "deploy", "nodes", "causes", "replicated", "wrong", "warning"},
    "node": {"node", "deploy", "assignments"},
    "assignment": {"state"},
    "cause": {"subject", "severity", "reason", "commands"},
    "replicated": {"serving"},
}
UNCHECKED = {
    "It identifies the document or the entry.": {"status": {"v", "mesh"}, "replicated": {"lead"}},
    "It is prose or a program's output.": {
        "status": {"summary", "health-warnings"},
        "node": {"note", "notes"},
        "assignment": {"why", "remarks"},
        "cause": {"text", "message", "lines", "run"},
    },
    "It is a time, which the oracle does not keep.": {
        "status": {"approved"},
        "node": {"age"},
        "cause": {"since"},
    },
    "These histories have no backups, image checks or uncommitted edits.": {
        "status": {"can-lose", "logs", "unpublished"},
        "node": {"backups"},
        "assignment": {"newer-images", "image-notes"},
    },
    "It states a fact that no check compares with the machines yet.": {
        "status": {"settled", "taken", "running", "rollouts", "rotations"},
        "node": {"paused", "alarm"},
        "assignment": {"urls", "restarts"},
        "cause": {"on", "affects", "follow"},
        "replicated": {"state", "copies", "missing"},
    },
}


def listed_fields(kind: str) -> set[str]:
    return CHECKED[kind].union(*(each.get(kind, ()) for each in UNCHECKED.values()))


def unlisted_fields(status: dict) -> Iterator[Falsehood]:
    objects = {
        "status": [status],
        "node": status["nodes"],
        "assignment": [each for node in status["nodes"] for each in node["assignments"].values()],
        "cause": status["causes"],
        "replicated": status.get("replicated", ()),
    }
    for kind, found in objects.items():
        for name in sorted(set().union(*found) - listed_fields(kind)):
            yield Falsehood("unlisted-field", f"no check reads `{name}` of a {kind}")
