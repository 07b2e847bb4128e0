"""The outcome of a check for programs: version 1, frozen as `schemas/refusals.json` says.

A key may join it; none changes its meaning or goes away while `v` is 1.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping

from msgspec.structs import asdict

from gitmesh import explain
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import Refusal
from gitmesh.report.locations import LocatedRefusal, SourceLocation, locate_refusals


def refused(
    refusals: Iterable[Refusal],
    files: Mapping[str, bytes],
    commit: str | None = None,
    record: str | None = None,
) -> dict[str, Json]:
    """What a commit (None: a working tree) is refused for; `files` are the bytes that were checked,
    `record` says what it was resolved with, where it was."""
    found = [_refusal(each, files) for each in locate_refusals(refusals, files)]
    result: dict[str, Json] = {"v": 1, "result": "refused", "commit": commit, "refusals": found}
    return result if record is None else {**result, "record": record}


def resolved(counts: Mapping[str, int], record: str, commit: str | None = None) -> dict[str, Json]:
    """A commit that resolves: how much of what it has, and the record it was resolved with."""
    return {
        "v": 1,
        "result": "resolved",
        "commit": commit,
        "refusals": [],
        "counts": dict(counts),
        "record": record,
    }


def with_warnings(
    result: Mapping[str, Json], warnings: Iterable[Refusal], files: Mapping[str, bytes]
) -> dict[str, Json]:
    """`result` with what looks wrong and may work, in the form of refusals."""
    return {**result, "warnings": [_refusal(each, files) for each in locate_refusals(warnings, files)]}


def failed(message: str, command: str | None = None) -> dict[str, Json]:
    """A check that could not be made, and the command that may mend it."""
    return {
        "v": 1,
        "result": "failed",
        "commit": None,
        "refusals": [],
        "error": {"message": message, "command": command},
    }


def dump(value: Mapping[str, Json]) -> str:
    """One line of ASCII per outcome: what a terminal would obey is escaped by JSON itself."""
    return json.dumps(value, ensure_ascii=True, separators=(", ", ": "))


def _refusal(found: LocatedRefusal, files: Mapping[str, bytes]) -> dict[str, Json]:
    from gitmesh.report.answers import fix_as_json  # the slow reader, which only a mistake needs

    refusal = found.refusal
    return {
        "code": refusal.code.value,
        "rule": explain.rule(refusal.code.value),
        "subject": refusal.subject,
        "message": refusal.message,
        "at": None if found.place is None else _at(found.place),
        "label": refusal.label,
        "related": [{"at": _at(each), "label": each.label} for each in found.related],
        "answers": [fix_as_json(each, refusal.at, files) for each in refusal.answers],
    }


def _at(place: SourceLocation) -> dict[str, Json]:
    return {"file": place.file, **({} if place.span is None else asdict(place.span))}
