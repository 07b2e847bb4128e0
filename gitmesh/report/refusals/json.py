"""The JSON result of a check: version 1 of `schemas/refusals.json`.

While `v` is 1, keys may be added but never changed or removed.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping

from msgspec.structs import asdict

from gitmesh import explain
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import Refusal
from gitmesh.report.refusals.locations import LocatedRefusal, SourceLocation, locate_refusals


def refused_result(
    refusals: Iterable[Refusal],
    files: Mapping[str, bytes],
    commit: str | None = None,
    record: str | None = None,
) -> dict[str, Json]:
    """Return the result of a refused check. `commit` is None for a working tree.

    `files` is the checked content, and `record` describes the record used, if resolution ran.
    """
    found = [_refusal_json(each, files) for each in locate_refusals(refusals, files)]
    result: dict[str, Json] = {"v": 1, "result": "refused", "commit": commit, "refusals": found}
    return result if record is None else {**result, "record": record}


def resolved_result(counts: Mapping[str, int], record: str, commit: str | None = None) -> dict[str, Json]:
    """Return the result of a successful check, with object counts and the record used."""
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
    """Return `result` with `warnings` added in the format of refusals."""
    return {**result, "warnings": [_refusal_json(each, files) for each in locate_refusals(warnings, files)]}


def failed_result(message: str, command: str | None = None) -> dict[str, Json]:
    """Return the result of a check that could not run, with an optional fix command."""
    return {
        "v": 1,
        "result": "failed",
        "commit": None,
        "refusals": [],
        "error": {"message": message, "command": command},
    }


def dump(value: Mapping[str, Json]) -> str:
    """Serialise a result as one line of ASCII JSON, which also escapes terminal control characters."""
    return json.dumps(value, ensure_ascii=True, separators=(", ", ": "))


def _refusal_json(found: LocatedRefusal, files: Mapping[str, bytes]) -> dict[str, Json]:
    from gitmesh.report.refusals.fixes import fix_as_json  # lazy: it loads the slow YAML parser

    refusal = found.refusal
    return {
        "code": refusal.code.value,
        "rule": explain.rule(refusal.code.value),
        "subject": refusal.subject,
        "message": refusal.message,
        "at": None if found.place is None else _location_json(found.place),
        "label": refusal.label,
        "related": [{"at": _location_json(each), "label": each.label} for each in found.related],
        "answers": [fix_as_json(each, refusal.at, files) for each in refusal.answers],
    }


def _location_json(place: SourceLocation) -> dict[str, Json]:
    return {"file": place.file, **({} if place.span is None else asdict(place.span))}
