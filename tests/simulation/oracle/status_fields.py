"""Every field of `status` is read by a check, or listed with the reason why none reads it."""

from __future__ import annotations

from collections.abc import Iterator

from tests.simulation.oracle.ledger import Falsehood

CHECKED = {
    "status": {
        *("commit", "deploy", "nodes", "causes", "replicated"),
        *("wrong", "warning", "settled", "taken", "running"),
    },
    "node": {"node", "deploy", "assignments", "paused"},
    "assignment": {"state", "urls"},
    "cause": {"subject", "severity", "reason", "commands", "follow", "on"},
    "replicated": {"lead", "state", "copies", "serving", "missing"},
}
UNCHECKED = {
    "It identifies the document.": {"status": {"v", "mesh"}},
    "It is prose or a program's output.": {
        "status": {"summary", "health-warnings"},
        "node": {"note", "notes", "alarm"},
        "assignment": {"why", "remarks"},
        "cause": {"text", "message", "lines", "run"},
    },
    "It is a time, which the oracle does not keep.": {
        "status": {"approved"},
        "node": {"age"},
        "cause": {"since"},
    },
    "These histories have no backups, image checks, uncommitted edits or restarts that nobody asks for.": {
        "status": {"can-lose", "logs", "unpublished"},
        "node": {"backups"},
        "assignment": {"newer-images", "image-notes", "restarts"},
    },
    "It says who waits for whom. Doubt is never false, and the mesh must converge.": {
        "status": {"rollouts", "rotations"},
        "cause": {"affects"},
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
